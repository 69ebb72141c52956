"""The chain id and the genesis of a child."""

from __future__ import annotations

from typing import Final

from noria._core import child_specification
from noria.execution.system_contracts import artifact
from noria.primitives.types import UINT64_MAX

_IDS_PER_PARENT: Final = 2**24


def child_chain_id(parent_chain_id: int, child: int) -> int:
    """Return the chain id of the child with this number, or raise `ValueError` if it can have none."""
    if not 0 < child < _IDS_PER_PARENT:
        raise ValueError(f"{child} is not a child's number: use 1 to {_IDS_PER_PARENT - 1}")
    chain_id = parent_chain_id * _IDS_PER_PARENT + child
    if chain_id > UINT64_MAX:
        raise ValueError(f"chain id {parent_chain_id} is too large for children: use a parent below 2^40")
    return chain_id


def child_engine_json(chain_id: int) -> bytes:
    """Return the specification with which `noria._core.Engine` is the child with this chain id."""
    return child_specification(chain_id, artifact("Gateway").code)
