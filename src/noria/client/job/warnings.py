"""Warnings about problems that do not stop a job."""

import warnings
from typing import Any, Final

_SHOWN: Final[dict[Any, Any]] = {}


def warn_of_job(message: str, kind: type[Warning]) -> None:
    """Warn from a job's own thread. Its stack has no line of the user, so the warning shows no source."""
    warnings.warn_explicit(message, kind, "<noria>", 1, module=__name__, registry=_SHOWN)


def warn_without_raising(message: str, kind: type[Warning]) -> None:
    """Like `warn_of_job`, but only show a warning that a filter makes an error, which would end paid work."""
    try:
        warn_of_job(message, kind)
    except Warning as warning:
        warnings.showwarning(warning, kind, "<noria>", 1)


class BudgetRunsOut(UserWarning):
    """Most of a job's budget is spent."""


class MachineTrouble(UserWarning):
    """A failure that does not stop the job, such as a full disk here, or a machine that fails every call."""


class JobWaits(UserWarning):
    """Nothing has happened in a job for a while; the message says what it waits for."""


class WorkersExceeded(UserWarning):
    """More calls run at once than ``max_workers``, which limits nothing on a network."""


class NetworkTrouble(UserWarning):
    """A miner is unreachable or missing, finality has stopped, or the choice of network may surprise."""


class SimulatedEnclaves(UserWarning):
    """The job's rule accepts simulated enclaves, so its miners can read everything."""


class ResultsCorrected(UserWarning):
    """Results that the executor has returned are void. With audits, ``job.corrections`` replaces them."""


class NotCovered(UserWarning):
    """The court cannot punish a lie in some units, so audits would not deter it."""


class UnitsWithoutWeight(UserWarning):
    """Before the fork ``wages``, calls earn miners no weight: too much fuel or input, or an own program."""


class CallRetried(UserWarning):
    """A call runs again, which matters because it is long and paid, or because it connects to servers."""


class ConnectionTrouble(UserWarning):
    """A native call was refused a connection, or some bytes that it wrote may not have arrived."""


class BudgetExceedsCover(UserWarning):
    """A job is about to pay a miner more than the court can refund."""
