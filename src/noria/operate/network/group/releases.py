"""Finds the members that run another release, and whether a group lacks the fork that prevents splits."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import msgspec

from noria.account.machines.known import recall_names
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.miner_list import read_miner_peers
from noria.execution.spec.forks import HANDOVER
from noria.market.requester.machine_names import machine_name
from noria.primitives.addresses import checksum_address
from noria.primitives.releases import release_of, release_problem
from noria.primitives.types import Address

LACKS_HANDOVER: Final = (
    f"this chain lacks the fork {HANDOVER}, so members that run apart can still split the group: run "
    "`noria network upgrade` on each member"
)


class _AskedNode(msgspec.Struct):
    """A part of ``noria_status``."""

    peerId: str
    version: str
    forks: dict[str, int] = {}


class _ListedPeer(msgspec.Struct):
    """A part of a row of ``noria_peers``."""

    peerId: str
    agent: str
    address: str


@dataclass(frozen=True, slots=True)
class SplitRisks:
    """A group's problems with forks and releases, and the members whose release the node does not know."""

    problems: list[str]
    unknown: list[str]


async def read_risks(access: RpcAccess) -> SplitRisks:
    """Ask a group's node what its peers have announced. Raises `ChainAccessError`."""
    own = await access.ask("noria_status", kind=_AskedNode)
    recall_names(access.genesis_root)
    return split_risks(await read_miner_peers(access), await _announced(access, own), own.forks)


async def _announced(access: RpcAccess, own: _AskedNode) -> dict[str, tuple[str, str]]:
    """Return the agent string and the address of the asked node and of each of its peers."""
    peers = await access.ask("noria_peers", kind=list[_ListedPeer])
    return {each.peerId: (each.agent, each.address) for each in peers} | {
        own.peerId: (own.version, access.url)
    }


def split_risks(
    members: Mapping[str, Address], announced: Mapping[str, tuple[str, str]], forks: Mapping[str, int]
) -> SplitRisks:
    """Judge the members, given the agent string and the address of each connected peer."""
    found = SplitRisks([] if HANDOVER in forks else [LACKS_HANDOVER], [])
    for peer, miner in members.items():
        agent, address = announced.get(peer, ("", ""))
        if release_of(agent) is None:
            found.unknown.append(checksum_address(miner))
        elif problem := release_problem(agent):
            place = address.partition("/p2p/")[0]
            found.problems.append(f"member {machine_name(miner)} at {place} {problem}")
    return found
