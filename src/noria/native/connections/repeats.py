"""Warn that a call runs again: at once if it has destinations, and otherwise if it may never finish."""

from __future__ import annotations

from typing import Final

from noria.jail.protocol.calls import Call
from noria.market.requester.lifecycle.warnings import CallRetried
from noria.market.requester.machine_names import machine_name
from noria.native.assignment.attempts import NativeUnit
from noria.primitives.types import Address
from noria.primitives.voice import warn

NAMED_MAX: Final = 16
"""A miner of a detached job can lose thousands of queued calls at once, so only the first ones are named."""
INTERRUPTIONS_MAX: Final = 3
"""A call that has lost so many runs probably takes longer than its machines stay on."""


def count_interruption(unit: NativeUnit) -> None:
    """Record that a running call has lost its miner."""
    unit.interruptions += 1
    if unit.interruptions == INTERRUPTIONS_MAX:
        warn(
            f"a call starts from the beginning again, because its machines have stopped {INTERRUPTIONS_MAX} "
            "times while it ran: divide it into shorter calls, or name machines that stay on in `miners`",
            CallRetried,
            may_raise=False,
        )


def warn_of_repeat(call: Call, event: str) -> None:
    """Warn of an event that repeats a call, if that call has destinations."""
    if call.connect:
        remedy = "check that this does no harm"
        warn(f"{event}. Servers may get the same requests twice: {remedy}", CallRetried, may_raise=False)


class LostCalls:
    """Warns of the calls that a job takes back from one miner, which may have begun them."""

    def __init__(self, miner: Address) -> None:
        self._miner = miner
        self._count = 0

    def reset(self) -> None:
        """Name calls again, so that a large loss does not hide the later ones of a long job."""
        self._count = 0

    def warn(self, unit: NativeUnit) -> None:
        """Warn of one unit, if it has destinations."""
        call = unit.call
        label = unit.work.label or "a call"
        if not call.connect:
            return
        self._count += 1
        miner = machine_name(self._miner)
        if self._count <= NAMED_MAX:
            warn_of_repeat(call, f"miner {miner} may have begun {label}, which may run again")
        elif self._count == NAMED_MAX + 1:
            warn_of_repeat(call, f"miner {miner} may have begun further calls, which may run again")
