"""The chain id and the genesis of a child."""

from __future__ import annotations

from typing import Final

from noria._core import child_specification
from noria.execution.system_contracts import artifact

_IDS_PER_PARENT: Final = 2**24
_PARENT_IDS: Final = 2**28 - 2
"""Larger ids of parents wrap around, because wallets refuse chain ids near 2^52."""


def child_chain_id(parent_chain_id: int, child: int) -> int:
    """Return the chain id of the child with this number, or raise `ValueError` if it can have none."""
    if not 0 < child < _IDS_PER_PARENT:
        raise ValueError(f"{child} is not a child's number: use 1 to {_IDS_PER_PARENT - 1}")
    return ((parent_chain_id - 1) % _PARENT_IDS + 1) * _IDS_PER_PARENT + child


def child_engine_json(chain_id: int) -> bytes:
    """Return the specification with which `noria._core.Engine` is the child with this chain id."""
    return child_specification(chain_id, artifact("Gateway").code)
