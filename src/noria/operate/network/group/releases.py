"""Finds the members whose release of Noria can split a group."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import msgspec
from packaging.version import InvalidVersion, Version

from noria.bindings.miner_list import read_miner_peers
from noria.client.providers.rpc_access import RpcAccess
from noria.execution.spec.forks import HANDOVER
from noria.primitives.addresses import checksum_address
from noria.primitives.types import Address

FIRST_SAFE: Final = Version("0.7.0.dev0")
"""The first release whose proposers keep the rules of `noria.chain.group_consent`."""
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
    """What can split a group, and the members whose release the asked node does not know."""

    problems: list[str]
    unknown: list[str]


async def read_risks(access: RpcAccess) -> SplitRisks:
    """Ask a group's node what its peers have announced. Raises `ChainAccessError`."""
    own = await access.ask("noria_status", kind=_AskedNode)
    peers = await access.ask("noria_peers", kind=list[_ListedPeer])
    announced = {each.peerId: (each.agent, each.address) for each in peers}
    announced[own.peerId] = own.version, access.url
    return split_risks(await read_miner_peers(access), announced, own.forks)


def split_risks(
    members: Mapping[str, Address], announced: Mapping[str, tuple[str, str]], forks: Mapping[str, int]
) -> SplitRisks:
    """Judge the members, given the agent string and the address of each connected peer."""
    found = SplitRisks([] if HANDOVER in forks else [LACKS_HANDOVER], [])
    for peer, miner in members.items():
        agent, address = announced.get(peer, ("", ""))
        if (release := _release(agent)) is None:
            found.unknown.append(checksum_address(miner))
        elif release < FIRST_SAFE:
            found.problems.append(
                f"member {checksum_address(miner)} at {address.partition('/p2p/')[0]} runs Noria {release}, "
                "which splits the group if it is cut off for a day: restart it with 0.7 or later"
            )
    return found


def _release(agent: str) -> Version | None:
    name, _, rest = agent.partition("/")
    try:
        return Version(rest.partition("/")[0]) if name == "noria" else None
    except InvalidVersion:
        return None
