"""The receipt of a call that has shared a unit."""

from __future__ import annotations

from concurrent.futures import Future, InvalidStateError
from dataclasses import dataclass, field
from typing import Final

from noria.client.receipt_files import JobReceipt
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.primitives.types import Wei
from noria.work.units.receipts import Status

LATE_SECONDS: Final = 900.0
"""A unit may end so long after its time limit, if its miner is away for a while."""


@dataclass(frozen=True, slots=True)
class SharedReceipt(JobReceipt):
    """The signed evidence for a whole unit, with the status and the share of one call's `own` result."""

    own: VerifiedResult = field(kw_only=True, repr=False)

    @property
    def status(self) -> Status:
        """How the call ended."""
        return self.own.status

    @property
    def fuel(self) -> int:
        """The call's share of the unit's fuel."""
        return self.own.fuel

    @property
    def cost(self) -> Wei:
        """The call's share of the unit's price, in wei."""
        return self.own.cost


def receipt_of(name: str, own: VerifiedResult, payment: Future[VerifiedResult | None] | None) -> JobReceipt:
    """Return a call's receipt once its unit has ended, or raise `InvalidStateError` if that is unpaid."""
    if payment is None:
        return JobReceipt(name, own)
    if (whole := payment.result(own.fuel_limit / FUEL_PER_CORE_SECOND + LATE_SECONDS)) is None:
        raise InvalidStateError(
            f"{name} was free and has no receipt, because a longer call of its unit never completed there: "
            "pass join=False if each call needs one"
        )
    return SharedReceipt(name, whole, own=own)
