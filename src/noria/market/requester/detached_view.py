"""What the miners of a detached job hold, as numbers and in words. This module does no I/O."""

from __future__ import annotations

from typing import Final

import msgspec

from noria.primitives.amounts import short_amount
from noria.primitives.times import format_duration, format_time

NOT_FINAL: Final = (
    "The job's payments are not final. Return within a day: if the group undoes them, the calls wait for "
    "you, and the miners keep the results only that long."
)


class DetachedView(msgspec.Struct, frozen=True):
    """A snapshot of a detached job: a prepaid native job whose calls run without the client.

    Amounts are wei as decimal text.

    Attributes
    ----------
    folder
        The resume folder, or a command's output folder, quoted for a shell.
    deadline
        The Unix time at which the job ends.
    calls, miners
        The calls whose results are not collected, and the miners that have them. A chunk counts as one call.
    waiting
        The calls that no miner has.
    prepaid, largest
        What all miners together, and what one of them, could charge beyond the collected results.
    earlier
        What the folder's earlier detached jobs have cost.
    longest_seconds
        How long the calls need if each takes its whole time limit, and the miners have no other work.
    obstacle
        Why the client cannot leave yet; empty if it can.
    skips_finality
        Whether leaving no longer waits for the payments' finality, because the group stalls.
    remarks
        Sentences about the machines that rest, are left out, or would drop their calls at a restart.
    is_command
        Whether the calls come from ``noria job run``.
    is_script
        Whether the only call runs a script of ``noria job submit``.
    """

    folder: str
    deadline: int
    calls: int
    miners: int
    waiting: int
    prepaid: str
    largest: str
    earlier: str
    longest_seconds: float
    obstacle: str
    skips_finality: bool = False
    remarks: tuple[str, ...] = ()
    is_command: bool = False
    is_script: bool = False

    @property
    def origin(self) -> str:
        """The word for what the user runs again to get the results."""
        return "command" if self.is_command else "script"

    @property
    def can_leave(self) -> bool:
        """Whether all calls would run without the client."""
        return not self.obstacle


def leaving_lines(job: int | None, view: DetachedView, now: float) -> list[str]:
    """Return the lines that tell the user that the client may now be stopped, and at what risk."""
    prefix = "all " if view.calls > 1 else ""
    lines = [
        f"job {job}: {prefix}{describe_calls_and_prepayment(view)}. You can leave.",
        f"A miner could take its whole share without working: at most {short_amount(int(view.largest))}.",
        *view.remarks,
        *([] if view.is_command else ["Retries wait for your return."]),
        describe_how_to_collect(job, view),
    ]
    if view.skips_finality:
        lines.append(NOT_FINAL)
    if now + view.longest_seconds > view.deadline:
        needed = format_duration(view.longest_seconds)
        lines.append(f"If the calls use their whole time limits, they need {needed}, and miss that deadline.")
    return lines


def describe_calls_and_prepayment(view: DetachedView, *, is_past: bool = False) -> str:
    """Say where the calls are or were, and what is prepaid."""
    singular, plural = ("was", "were") if is_past else ("is", "are")
    calls = f"1 call {singular}" if view.calls == 1 else f"{view.calls:,} calls {plural}"
    miners = "1 miner" if view.miners == 1 else f"{view.miners} miners"
    return f"{calls} at {miners}, with up to {short_amount(int(view.prepaid))} prepaid"


def describe_how_to_collect(job: int | None, view: DetachedView) -> str:
    """Say how to collect the results, and how to stop the job."""
    if view.is_script:
        return f"It runs a submitted script: `noria job collect {job}` fetches its files."
    return (
        f"Run the {view.origin} again, or `noria job collect {view.folder}`, before "
        f"{format_time(view.deadline)}. `noria job cancel {job}` stops the job."
    )
