"""The gas limit that an honest proposer gives its block."""

from __future__ import annotations

from typing import Final

BOUND_DIVISOR: Final = 1024
"""A valid block's gas limit differs from its parent's by less than the parent's over this (EIP-1559)."""


def next_gas_limit(parent_gas: int, target_gas: int) -> int:
    """Return the valid gas limit after a parent's that is nearest to the target.

    Any proposer may move the limit, so the target itself can be out of reach. The step is the largest valid
    one, so that a minority of the proposers cannot drag the limit away.
    """
    step = parent_gas // BOUND_DIVISOR - 1
    return min(max(target_gas, parent_gas - step), parent_gas + step)
