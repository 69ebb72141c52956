"""Slot and epoch arithmetic (protocol 4.2, 4.4, 4.7).

Times are integers, in Unix seconds or milliseconds.
"""

from __future__ import annotations

from typing import Final

from noria.consensus.parameters import ChainParameters

VOTERS_PER_SLOT: Final = 256
EARLY_TOLERANCE_MILLISECONDS: Final = 500
"""A node holds a block that arrives more than this long before its slot (protocol 4.2)."""
IDLE_PAUSE_SLOTS: Final = 480
"""The longest pause between the blocks of an idle group without finality (protocol 4.7).

It stays below the ten minutes after which hosts and owners of data take their node for outdated.
"""


def slot_start_seconds(parameters: ChainParameters, genesis_seconds: int, slot: int) -> int:
    """Return the start time of a slot, which is also its payload's timestamp (protocol 4.1, 4.2)."""
    return genesis_seconds + slot * parameters.slot_seconds


def held_milliseconds(
    parameters: ChainParameters, genesis_seconds: int, slot: int, time_milliseconds: int
) -> int:
    """Return how long a node must hold a block that arrives before its slot (protocol 4.2).

    The result is 0 if the block is at most `EARLY_TOLERANCE_MILLISECONDS` early.
    """
    wait = slot_start_seconds(parameters, genesis_seconds, slot) * 1000 - time_milliseconds
    return wait if wait > EARLY_TOLERANCE_MILLISECONDS else 0


def epoch_of(parameters: ChainParameters, slot: int) -> int:
    """Return the epoch that a slot belongs to (protocol 4.2)."""
    return slot // parameters.epoch_slots


def first_slot(parameters: ChainParameters, epoch: int) -> int:
    """Return an epoch's first slot (protocol 4.2)."""
    return epoch * parameters.epoch_slots


def feeds_randomness(parameters: ChainParameters, slot: int) -> bool:
    """Return whether a slot is among the first ⌊2·EPOCH/3⌋, whose blocks update R (protocol 4.4)."""
    return slot % parameters.epoch_slots < 2 * parameters.epoch_slots // 3


def vote_slot(parameters: ChainParameters, epoch: int, position: int = 0) -> int:
    """Return the slot in which the miner in this row of the voting set casts an epoch's vote (protocol 4.7).

    Large voting sets take turns, because a node could not verify all their votes at once.
    """
    quarter = parameters.epoch_slots // 4
    return first_slot(parameters, epoch) + quarter + position // VOTERS_PER_SLOT % quarter


def last_waiting_slot(parameters: ChainParameters, epoch: int, position: int = 0) -> int:
    """Return the first slot in which a voter no longer waits for pending checks (protocol 4.5)."""
    return vote_slot(parameters, epoch, position) + parameters.epoch_slots // 8
