"""The probabilities and time limits of certificate checks. Each node samples privately (protocol 4.5)."""

from __future__ import annotations

from typing import Final

from noria.consensus.parameters import WHOLE_PERCENT, ChainParameters

CERTAIN: Final = 1 << 32
"""Probability 1 in fixed point: a probability is an integer from 0 to this value."""
ORDINARY_FUEL_PER_MILLISECOND: Final = 10**7
"""The speed of the slowest ordinary code, 0.1 ns per fuel. A hostile unit can be 300 times slower."""
INSTANCE_MILLISECONDS: Final = 20
"""The time of a unit that does not depend on its fuel."""
WORKER_START_MILLISECONDS: Final = 1000
"""An allowance for starting a worker and reading a unit's input."""
RECENT_EPOCHS: Final = 3
"""A block is normally final at this age."""


def check_chance(
    parameters: ChainParameters, *, certificates_per_epoch: int, mean_run_milliseconds: int
) -> int:
    """Return the probability q that a node checks a certificate, scaled by `CERTAIN` (protocol 4.5).

    q is the largest value that keeps re-execution within ``VERIFY_SHARE`` of one core. With n honest nodes, a
    false certificate escapes with probability ``(1 - q)^n``.

    Parameters
    ----------
    certificates_per_epoch
        Number of blocks with a certificate in one epoch.
    mean_run_milliseconds
        Mean run time of a unit, excluding compilation.
    """
    cost = certificates_per_epoch * mean_run_milliseconds * WHOLE_PERCENT
    budget = parameters.epoch_slots * parameters.slot_seconds * 1000 * parameters.verify_share_percent
    return CERTAIN if cost <= budget else CERTAIN * budget // cost


def ordinary_run_milliseconds(fuel: int) -> int:
    """Return the longest time that ordinary code takes to burn some fuel (protocol 4.5)."""
    return INSTANCE_MILLISECONDS + fuel // ORDINARY_FUEL_PER_MILLISECOND


def least_check_chance(parameters: ChainParameters, fuel: int) -> int:
    """Return the least probability that a node checks a recent certificate, scaled by `CERTAIN`.

    It is the probability that would fit in ``VERIFY_SHARE`` if all blocks claimed this much fuel. It depends
    on no other block, so no proposer can lower it for another (protocol 4.5).
    """
    wins = -(-parameters.epoch_slots * parameters.win_numerator // parameters.win_denominator)
    return check_chance(
        parameters, certificates_per_epoch=wins, mean_run_milliseconds=ordinary_run_milliseconds(fuel)
    )


def is_recent(parameters: ChainParameters, block_slot: int, slot: int) -> bool:
    """Return whether `least_check_chance` applies to a block in the current slot (protocol 4.5)."""
    return slot - block_slot <= RECENT_EPOCHS * parameters.epoch_slots


def quick_run_milliseconds(parameters: ChainParameters) -> int:
    """Return the time after which a unit counts as slow: twice the largest ordinary unit (protocol 4.5)."""
    return WORKER_START_MILLISECONDS + 2 * ordinary_run_milliseconds(parameters.unit_fuel_max)


def hold_end(parameters: ChainParameters, block_slot: int) -> int:
    """Return the first slot in which an offender's unchecked block is viable (protocol 4.5).

    Votes begin a quarter of an epoch after their target. The hold thus ends before any vote on the block.
    """
    return block_slot + parameters.epoch_slots // 4
