"""``noria network rejoin``."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Annotated

import typer

from noria.account.providers.local_network import PEERS_FILE
from noria.account.providers.saved_network import load_network
from noria.cli.network.folder import AnyDirOption, find_folder
from noria.cli.network.output import printer, sentences
from noria.cli.network.stopping import DrainOptions, StopGuard
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.confirmation import confirm
from noria.cli.shared.output import CliOutput, warn
from noria.node.devnet.layout import has_network
from noria.operate.miner.folder import known_folders, sole_folder
from noria.primitives.errors import BadArgument

app = typer.Typer()
_PEER = "12D3KooWK99VoVxNE7XzyBwXEzW7xhK7Gpv85r9F3V3fyKSUKPH5"


@command(app, examples=[f"noria network rejoin {_PEER}"])
def rejoin(
    *,
    peer: Annotated[
        str | None,
        typer.Argument(
            help="Peer ID or multiaddress of a node of the chain that stays. Optional on a laptop."
        ),
    ] = None,
    given: AnyDirOption = None,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask.")] = False,
    draining: DrainOptions,
    json_output: JsonOption = False,
) -> CliOutput:
    """After a split, give up this machine's final chain for a peer's.

    The command shows what is lost, and asks. It keeps keys, signing records, work, applications' data and the
    old chain. It restarts a group's node itself: stop any other node first. On a laptop, it discards the
    remembered checkpoint.
    """
    from noria.operate.network import rejoining

    def ask(loss: str) -> None:
        warn(loss)
        asyncio.run(confirm("Go on?", yes))

    folder, member = find_folder(given)
    if member is None and (laptop := _laptop_folder(given, peer)):
        done = rejoining.rejoin_laptop(laptop, peer, ask)
    elif peer is None:
        raise BadArgument(
            "name a node of the chain that stays: after a split, `noria network status` shows them"
        )
    elif member is not None:
        guard = StopGuard(draining, is_sure=yes)
        done = rejoining.rejoin_member(folder, member, peer, printer(json_output), ask, guard)
    elif has_network(folder):
        raise BadArgument(f"{folder} holds several nodes: stop one, and pass its own folder with --dir")
    else:
        done = rejoining.rejoin_node(sole_folder(given), peer, ask)
    return CliOutput(sentences(done.text), {"old_chain": done.old_chain and str(done.old_chain)})


def _laptop_folder(given: Path | None, peer: str | None) -> Path | None:
    """Return the light client's folder, unless the command means a node."""
    if given is not None:
        return given if (given / PEERS_FILE).is_file() else None
    if (saved := load_network()) is None or not saved.folder:
        return None
    if peer is not None and (miners := known_folders()):
        raise BadArgument(f"pass --dir {miners[0]} for the miner, or --dir {saved.folder} for your jobs")
    return Path(saved.folder)
