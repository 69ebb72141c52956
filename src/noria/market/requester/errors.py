"""Errors that end a job or leave a unit without a result."""

from __future__ import annotations

from typing import Final

from noria.primitives.errors import Error
from noria.primitives.text import mask_unprintable

NOT_OPENED: Final = "no job was opened, and nothing was spent"
OPENING_MAY_COME: Final = (
    "the transaction that opens the job is not confirmed yet, but it may still come: your next job or "
    "`noria job cancel` will then close the job and refund its budget"
)


class JobError(Error):
    """Base class for the failures of a job or of one of its units."""


class NotFunded(JobError):
    """The account cannot pay the budget and the transaction fees."""


class FundingUnknown(NotFunded):
    """The account lacks money, and its sponsor has neither paid nor refused."""


class JobNotOpened(JobError):
    """The contract refused to open the job, or no block included the transaction."""


class OpeningReverted(JobNotOpened):
    """The contract refused to open the job: in a block if `was_included`, and else before it was sent."""

    def __init__(self, message: str, was_included: bool = False) -> None:
        super().__init__(message)
        self.was_included = was_included


class OpeningOverdue(JobNotOpened):
    """The transaction that opens the job was not included in time. A later block may still include it."""


class NoMiners(JobError):
    """No miner could be drawn at this price, or none is left that the court could punish."""


class NoEnclave(JobError):
    """Too few miners have an enclave that the job's rule accepts; the message gives the reasons."""


class BudgetSpent(JobError):
    """The budget is used up."""


class TopUpRefused(BudgetSpent):
    """A job without a budget gets no more money, so a larger budget would not help."""


class JobClosed(JobError):
    """The job is over, by its deadline or because it was cancelled elsewhere."""


class NoAgreement(JobError):
    """A result is unknown: miners differ or need a check, and this machine cannot run the call itself."""


class NoMachine(JobError):
    """No miner could run the unit. This does not mean that the unit is faulty."""


class JobStalled(JobError):
    """The job made no progress for `patience` seconds, and no miner is working on it."""


class UnitRefused(JobError):
    """Every miner refused the unit, because of its input, fuel limit, files or runtime."""


class CallCancelled(JobError):
    """The job's owner has ended this call with ``noria job cancel``. The job's other calls go on."""

    position = 0
    """The call's position in its unit."""


class MinersUnreachable(JobStalled):
    """None of the job's miners has ever answered this machine."""


class MinerLost(JobError):
    """A miner did not finish a unit that was sent to it alone. Another miner may."""


class UnitCancelled(JobError):
    """The unit was cancelled before any output was sent, so it has no receipt and no price."""


def closed_port(host: str, port: int | str, reason: str) -> str:
    """Describe a failed connection to a node or a miner."""
    return f"{host} does not accept connections from this machine on port {port} ({reason})"


def plain_text(text: str, length: int = 200) -> str:
    """Shorten another machine's text to one line without control characters."""
    return mask_unprintable(" ".join(text[:length].split()))


def first_of(reasons: set[str]) -> str:
    """Return one reason and the number of others, so that a message stays short."""
    return min(reasons, default="") + (f", and {len(reasons) - 1} more" if len(reasons) > 1 else "")
