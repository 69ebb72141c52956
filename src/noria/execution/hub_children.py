"""What the children in ``ChainHub`` still need from their main chain, after one block."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, Protocol

import msgspec

from noria._core import CallResult
from noria.execution.contract import ChainHub
from noria.primitives.hexes import format_data

CHILDREN_MAX: Final = 1_024
"""Records that one search reads. Anybody can add more, so the further children count as running."""
_VIEW_GAS: Final = 200_000


class StateReader(Protocol):
    """The part of `noria._core.Engine` that reads a contract's state."""

    def call(self, block_hash: bytes, request: bytes, *, gas_cap: int) -> CallResult:
        """Run a call on the state after a block."""
        ...


@dataclass(frozen=True, slots=True)
class HubChild:
    """A part of the hub's record of a child.

    Attributes
    ----------
    created, anchor
        The numbers of the block that created it, and of its last batch's anchor or 0.
    is_running
        Whether it has an operator or a batch that is not final.
    locked_wei, slashed_wei
        The money that can leave it, and the rest of slashed bonds.
    """

    created: int
    anchor: int
    is_running: bool
    locked_wei: int
    slashed_wei: int


def read_child(reader: StateReader, block_hash: bytes, child: int) -> HubChild | None:
    """Return a child's record, or `None` if the child or the hub does not exist."""
    call = {"to": format_data(ChainHub.address), "data": format_data(ChainHub.encode("children", child))}
    output = reader.call(block_hash, msgspec.json.encode(call), gas_cap=_VIEW_GAS).output
    words = [int.from_bytes(output[at : at + 32]) for at in range(0, 11 * 32, 32)]
    operator, _, _, slashed, locked, created, batches, final, _, _, anchor = words
    if not created:
        return None
    return HubChild(created, anchor, bool(operator) or final < batches, locked, slashed)


def read_children(reader: StateReader, block_hash: bytes) -> Iterator[HubChild]:
    """Return the children by age. One that counts as running stands for all beyond `CHILDREN_MAX`."""
    for number in range(1, CHILDREN_MAX + 2):
        if (child := read_child(reader, block_hash, number)) is None:
            return
        yield child if number <= CHILDREN_MAX else HubChild(child.created, 0, True, 0, 0)
