"""The options that select one of this machine's miners, and that miner's account."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from noria.cli.shared.node_options import load_settings
from noria.operate.miner.accounts import configured_account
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
    return configured_account(config)


def named_folder(folder: Path | None, config: Path | None) -> Path | None:
    """Return `--dir`, or the data directory of `--config`."""
    if config is None:
        return folder
    if folder is not None:
        raise BadArgument("--dir and --config both name a miner: pass one of them")
    return load_settings(config, {})[0].data_dir
