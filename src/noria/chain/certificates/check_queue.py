"""The order in which waiting certificate checks get a worker (protocol 4.5)."""

from __future__ import annotations

import asyncio
from bisect import insort
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from enum import Enum
from typing import Final

from noria.consensus.certificates.certificate import Certificate
from noria.primitives.types import Address, Hash32


class CheckState(Enum):
    """The state of this node's check of a block's certificate."""

    EMPTY = "empty"
    """The draw selected the proposer's grant, so the block has no unit to run."""
    PAID = "paid"
    """The draw selected paid work that nodes cannot repeat."""
    NOT_DRAWN = "not drawn"
    """This node did not sample the certificate and relies on other nodes."""
    WAITING = "waiting"
    CHECKING = "checking"
    SUSPECT = "doubted"
    """Re-execution gave a different result, and the second engine has not confirmed it yet."""
    RIGHT = "right"
    REFUTED = "refuted"
    UNDECIDED = "undecided"
    """This machine could not reach a verdict. An alarm triggers another attempt."""


PENDING: Final = (CheckState.WAITING, CheckState.CHECKING, CheckState.SUSPECT)
"""States of a check that will finish, unless its block becomes final or is pruned."""


@dataclass(eq=False, slots=True)
class Check:
    """The check of one receipt. All blocks that show the receipt share it.

    Attributes
    ----------
    receipt
        The key of the verdict.
    proposer, slot, height
        Those of the highest block that shows the receipt.
    blocks
        The certificate of each such block, by root.
    alarms
        The weight of each signer of an alarm about these blocks.
    is_required
        Whether the proposer is an offender, so that sampling does not apply.
    mismatch
        A digest of the first engine's result, while that contradicts the receipt.
    queue
        The queue in which the check waits, if any.
    """

    receipt: Hash32
    proposer: Address
    slot: int
    height: int
    blocks: dict[Hash32, Certificate] = field(default_factory=dict)
    state: CheckState = CheckState.NOT_DRAWN
    alarms: dict[Address, int] = field(default_factory=dict)
    is_required: bool = False
    mismatch: Hash32 | None = None
    queue: CheckQueue | None = None

    @property
    def certificate(self) -> Certificate:
        """One of the blocks' certificates. They all name the same unit and result."""
        return next(iter(self.blocks.values()))


class CheckQueue:
    """Checks that wait for one worker.

    Checks with and without an alarm take turns, so neither kind can starve the other. Among alarms, blocks of
    the head's chain come first, and then the greatest weight of signers: splitting a key gains nothing.

    Without an alarm, the highest block comes first. A proposer can publish any number of blocks on old forks
    at once, but it can add height only at its rate of wins.

    Parameters
    ----------
    head_chain
        Returns the roots of the head and its ancestors.
    draw
        If given, private random numbers in [0, 1) choose among the checks without an alarm, those of the
        head's chain first. This suits a worker that cannot keep up, where a proposer could plan for any fixed
        order. Each proposer's chance then follows its weight, whatever its number of keys.
    """

    def __init__(
        self, head_chain: Callable[[], Collection[Hash32]], draw: Callable[[], float] | None = None
    ) -> None:
        self._head_chain = head_chain
        self._draw = draw
        self._alarmed: list[Check] = []
        self._by_height: list[Check] = []
        self._is_alarms_turn = True
        self._added = asyncio.Event()

    def __len__(self) -> int:
        """Return the number of waiting checks."""
        return len(self._alarmed) + len(self._by_height)

    def add(self, check: Check) -> None:
        """Queue a check. Add a waiting check again after a change of its height or alarms."""
        if check.queue is not None:
            check.queue.remove(check)
        check.queue = self
        self._added.set()
        if check.alarms:
            self._alarmed.append(check)
        else:
            insort(self._by_height, check, key=lambda each: each.height)

    def remove(self, check: Check) -> None:
        """Remove a waiting check."""
        check.queue = None
        (self._alarmed if check in self._alarmed else self._by_height).remove(check)

    async def take(self) -> Check:
        """Wait for a check, and remove and return the next one."""
        while not self:
            self._added.clear()
            await self._added.wait()
        if self._alarmed and (self._is_alarms_turn or not self._by_height):
            check = max(self._preferred(self._alarmed), key=lambda each: sum(each.alarms.values()))
            self._alarmed.remove(check)
        elif self._draw is None:
            check = self._by_height.pop()
        else:
            candidates = self._preferred(self._by_height)
            check = candidates[int(self._draw() * len(candidates))]
            self._by_height.remove(check)
        self._is_alarms_turn = not check.alarms
        check.queue = None
        return check

    def _preferred(self, checks: list[Check]) -> list[Check]:
        """Return the checks of the head's chain, or all if none belongs to it."""
        if len(checks) == 1:
            # Listing the head's chain takes long while finality stalls.
            return checks
        chain = self._head_chain()
        return [check for check in checks if any(root in chain for root in check.blocks)] or checks
