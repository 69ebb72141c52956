"""The share of certificates that a node re-executes. Each node picks its sample privately (protocol 4.5)."""

from __future__ import annotations

from typing import Final

from noria.consensus.parameters import WHOLE_PERCENT, ChainParameters

CERTAIN: Final = 1 << 32
"""Probability 1 in fixed point: a probability is an integer from 0 to this value."""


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
