"""Finds the miner on this machine that takes agents, and reads its tickets and its state."""

from __future__ import annotations

import json
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from noria.account.providers.local_network import HERE, pointed_folder
from noria.cluster.tickets import TicketRecord, TicketStore
from noria.node.config import NodeConfig
from noria.node.devnet.layout import NetworkError, has_network, load_network
from noria.node.storage.node_folder import NodeFolder
from noria.operate.miner.folder import NODE, known_folders
from noria.primitives.errors import BadArgument
from noria.primitives.times import format_iso_time
from noria.primitives.types import Address


def fleet_folder(folder: Path | None) -> Path:
    """Return the folder of a miner's `TicketStore`, or raise `BadArgument` unless exactly one miner has one.

    `folder` belongs to a miner, a group's member, a node or a local network. None means any of this user's.
    """
    nodes = fleet_nodes(folder)
    if not nodes:
        where = "on this machine" if folder is None else f"in {folder}"
        raise BadArgument(
            f"found no miner {where} that takes agents: start it with --agents PORT, or name it with --dir"
        )
    if len(nodes) > 1:
        paths = " and ".join(str(node.path) for node in nodes)
        raise BadArgument(f"the miners in {paths} take agents: choose one with --dir")
    return nodes[0].fleet


def is_listening(tickets: TicketStore) -> bool:
    """Return whether the miner of these tickets has started with agents and not stopped."""
    return NodeFolder(tickets.folder.parent).fleet_status.exists()


def is_batch_edited(folder: Path, file: str | None) -> bool:
    """Return whether the batch settings in `file` differ from those that the miner in `folder` has read.

    Raises
    ------
    InvalidProfile
        If the file is invalid, so that a restart would fail.
    """
    if file is None:
        return False
    from noria.cluster.jobqueue.profiles import read_profiles
    from noria.node.services.batch import digest_of, read_site

    digest = digest_of(read_profiles(folder / Path(file).expanduser()))
    sites = (read_site(node.fleet) for node in fleet_nodes(folder))
    return any(site.digest != digest for site in sites if site is not None and site.file)


def fleet_url() -> str | None:
    """Return the RPC URL of this user's miner that takes agents, if there is just one and it runs."""
    nodes = fleet_nodes(None)
    recorded = nodes[0].read_address() if len(nodes) == 1 else None
    return None if recorded is None else recorded.rpc


def fleet_status(folder: Path | None, miner: Address) -> dict[str, Any] | None:
    """Return the agents of a running miner, or None if this user has no access to any."""
    for node in fleet_nodes(folder):
        with suppress(OSError, ValueError):
            status: dict[str, Any] = json.loads(node.fleet_status.read_bytes())
            if status.pop("miner", None) == f"0x{miner.hex()}":
                grants = TicketStore(node.fleet).all()
                suspended = {grant.id: grant.reason for grant in grants if grant.ended == "suspended"}
                return {**status, "suspendedTickets": suspended}
    return None


def describe_grant(grant: TicketRecord) -> dict[str, Any]:
    """Return a ticket's terms and state as JSON values."""
    return {
        "id": grant.id,
        "state": grant.state(time.time()),
        "issued": format_iso_time(grant.issued),
        "expires": format_iso_time(grant.expires),
        "cores": grant.cores,
        "native": grant.native,
        "single_use": grant.single_use,
        "note": grant.note,
        "reason": grant.reason,
    }


def fleet_nodes(given: Path | None) -> list[NodeFolder]:
    """Return the nodes that take agents, in a folder that `fleet_folder` accepts."""
    folders = [given] if given else [*known_folders(), Path(HERE), pointed_folder(), NodeConfig().data_dir]
    found: dict[Path, NodeFolder] = {}
    for folder in filter(None, folders):
        # Another user's folder or a damaged network must not hide the other miners.
        with suppress(OSError, NetworkError):
            paths = [folder, folder / NODE]
            if has_network(folder):
                network = load_network(folder)
                paths = [network.node_folder(node) for node in network.nodes]
            found |= {node.path.resolve(): node for node in map(NodeFolder, paths) if node.fleet.is_dir()}
    return list(found.values())
