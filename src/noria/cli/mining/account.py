"""The options that select one of this machine's miners, and that miner's account."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from noria.cli.shared.node_options import load_settings
from noria.operate.miner.folder import chosen_folder, read_account
from noria.primitives.errors import BadArgument
from noria.primitives.keys import PrivateKey

DirOption = Annotated[
    Path | None, typer.Option("--dir", help="The miner's folder.", show_default="this machine's miner")
]
OwnRpcOption = Annotated[
    str | None,
    typer.Option(
        "--node",
        "--rpc",
        metavar="URL",
        help="JSON-RPC URL of the miner's node.",
        show_default="the node in --dir",
    ),
]
ConfigOption = Annotated[
    Path | None, typer.Option(help="Instead of --dir: the configuration file of the miner's `noria node`.")
]


def miner_account(folder: Path | None, config: Path | None) -> PrivateKey:
    """Decrypt the account of the miner that `--dir` or `--config` names."""
    if config is None:
        return read_account(chosen_folder(folder))
    if folder is not None:
        raise BadArgument("--dir and --config both name a miner: pass one of them")

    from noria.node.services.market import account_key

    account = account_key(load_settings(config, {"mine_jobs": True})[0])
    if account is None:
        raise BadArgument(f"{config} has no miner_account_keystore: pass the file of a miner's node")
    return account
