"""Finds the folder of the network that a command means."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

import typer

from noria.account.providers.local_network import HERE, pointed_folder
from noria.account.providers.saved_network import GroupNetwork, load_network
from noria.cli.network.output import note
from noria.node.devnet.layout import has_network
from noria.operate.network.group.folder import Member, find_member

DEFAULT_FOLDER: Final = Path(HERE)

AnyDirOption = Annotated[
    Path | None,
    typer.Option(
        "--dir", help="The network's folder.", show_default="./noria-network, or this machine's group"
    ),
]


def find_folder(given: Path | None) -> tuple[Path, Member | None]:
    """Return the folder that a command means, and its settings if it belongs to a member of a group."""
    folder, member = find_member(given or (DEFAULT_FOLDER if has_network(DEFAULT_FOLDER) else None))
    return (given or DEFAULT_FOLDER, None) if member is None else (folder, member)


def used_group(given: Path | None) -> GroupNetwork | None:
    """Return the group that this user sends jobs to, unless the command means a local network."""
    return None if given is not None or has_network(DEFAULT_FOLDER) else load_network()


def local_folder(given: Path | None) -> Path:
    """Return the folder of the local network that a command means: the one that jobs from here find."""
    if given is None and not has_network(DEFAULT_FOLDER) and (last := pointed_folder()) and has_network(last):
        note(f"using the network in {last}")
        return last
    return given or DEFAULT_FOLDER
