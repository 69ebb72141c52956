"""Lets a call on a block's state see the number and the time of a block that does not exist yet."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final

from noria._core import Header
from noria.execution.system_contracts import BEACON_ROOTS, BLOCK_HASHES
from noria.primitives.hexes import format_data

_RING_SLOTS: Final = 8_191
"""The length of the ring buffers of EIP-2935 and EIP-4788."""


@dataclass(frozen=True, slots=True)
class BlockMoment:
    """The number and the time, in Unix seconds, of a block in which a transaction may run."""

    number: int
    timestamp: int

    @classmethod
    def of(cls, header: Header) -> BlockMoment:
        """Return the moment of an existing block."""
        return cls(header.number, header.timestamp)

    def after(self, blocks: int, seconds: int) -> BlockMoment:
        """Return a later moment. A development chain's clock can stand at the highest time."""
        return BlockMoment(self.number + blocks, min(self.timestamp + seconds, 2**64 - 1))

    def overrides(self, header: Header) -> tuple[dict[str, Any], dict[str, Any]]:
        """Return the state overrides and block overrides that move a call from `header` to this moment.

        The header's hash and root stand in for those that nobody knows yet. Zero would cost less to store.
        """
        state: dict[str, Any] = {}
        block: dict[str, Any] = {}
        if self.timestamp > header.timestamp:
            state |= beacon_root_override(self.timestamp, header.parent_beacon_block_root)
            block["time"] = hex(self.timestamp)
        if passed := range(header.number, self.number):
            known = format_data(header.hash)
            ring = {_word(number % _RING_SLOTS): known for number in passed}
            state[format_data(BLOCK_HASHES)] = {"stateDiff": ring}
            block["number"] = hex(self.number)
            block["blockHash"] = dict.fromkeys(passed, known)
        return state, block


def beacon_root_override(timestamp: int, root: bytes) -> dict[str, Any]:
    """Return the state override with the entry that a block of this time would write (EIP-4788)."""
    slot = timestamp % _RING_SLOTS
    entry = {_word(slot): _word(timestamp), _word(slot + _RING_SLOTS): format_data(root)}
    return {format_data(BEACON_ROOTS): {"stateDiff": entry}}


def _word(number: int) -> str:
    return format_data(number.to_bytes(32))
