"""The warnings of a running job."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final


def _ignore(message: str) -> None:
    pass


@dataclass(frozen=True, slots=True, kw_only=True)
class JobNotices:
    """The callbacks for a job's warnings, one for each kind. By default, they do nothing.

    Attributes
    ----------
    budget
        Called when most of the budget is spent.
    cover
        Called once, before the job pays a miner more than the court refunds.
    replicas
        Called once for each reason why units run on two miners instead of being audited.
    machine
        Called once for each kind of failure on this machine.
    waiting
        Called once, with the reason, when the job has made no progress for a while.
    miners
        Called once for each unreachable miner, once if all are out of reach, once if local runs replace
        miners, and at the end for each miner that the chain has paid more than its receipts.
    installing
        Called now and then while miners install the packages of native calls.
    void
        Called for each returned result that turns out wrong or doubtful, in a job without audits.
    """

    budget: Callable[[str], None] = _ignore
    cover: Callable[[str], None] = _ignore
    replicas: Callable[[str], None] = _ignore
    machine: Callable[[str], None] = _ignore
    waiting: Callable[[str], None] = _ignore
    miners: Callable[[str], None] = _ignore
    installing: Callable[[str], None] = _ignore
    void: Callable[[str], None] = _ignore


NO_NOTICES: Final = JobNotices()
