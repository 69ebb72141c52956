"""How a machine reaches the other nodes of a child."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

import msgspec

from noria.bindings.access import ChainAccess
from noria.childchain.hub.views import read_committee
from noria.childchain.snapshots.sources import ChildRpc


class NodeStanding(msgspec.Struct):
    """The part of the answer to ``noria_child`` that says what a node is, and how far it has checked."""

    safe: int
    fault: str | None
    role: str = ""


class Directory(Protocol):
    """The owner of the clients for a child's nodes."""

    @property
    def given(self) -> Sequence[ChildRpc]:
        """The nodes that the user has chosen."""
        ...

    def named(self, url: str, *, is_trusted: bool = False) -> ChildRpc:
        """Return the client for a URL from the main chain. Its calls fail if the URL is malformed.

        A stranger may have chosen the URL. Unless it `is_trusted`, they also fail for a private address.
        """
        ...


async def nodes_of(
    directory: Directory, access: ChainAccess, child: int, *, is_trusted: bool = False
) -> list[ChildRpc]:
    """Return the user's nodes, and then those of the current keepers. Raise `ChainAccessError`."""
    committee = await read_committee(access, child)
    keepers = () if committee is None else committee.roster.keepers
    named = [directory.named(keeper.url, is_trusted=is_trusted) for keeper in keepers if keeper.url]
    return list({node.url: node for node in (*directory.given, *named)}.values())
