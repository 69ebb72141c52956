"""A job's results over time, and its failures by exception. The size does not depend on the job's length."""

from __future__ import annotations

import re
from typing import Final

import msgspec

from noria.market.call_usage import usage_in
from noria.market.messages import NATIVE_PROGRAM
from noria.market.requester.errors import plain_text
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.primitives.addresses import checksum_address
from noria.work.units.receipts import Status

STEPS_MAX: Final = 64
FAILURES_MAX: Final = 20
"""Kinds of failure that are told apart. Further kinds share one more group."""
TEXT_MAX: Final = 200
OTHERS: Final = "other failures"
_FRAME: Final = re.compile(r'^[ |]*File "([^"\n]*)", line (\d+)', re.MULTILINE)
_LIBRARY: Final = re.compile(r"/(site|dist)-packages/|/lib(64)?/python\d|^<frozen ")
"""The places of installed packages and of the standard library."""


def ending_of(result: VerifiedResult) -> str:
    """Word a result's bad status, such as ``exit code 3``, ``signal SIGKILL`` or ``time limit``."""
    if result.program == NATIVE_PROGRAM and result.status == Status.OUT_OF_FUEL:
        return "time limit"
    if result.program == NATIVE_PROGRAM and result.status == Status.FAILED:
        return plain_text(result.output[:TEXT_MAX].partition(b"\0")[0].decode(errors="replace")) or "failed"
    return result.status.name.lower().replace("_", " ")


class Lane(msgspec.Struct):
    """One miner's row in a job's timeline: its results in each step, and how many were failures."""

    miner: str
    results: list[int]
    failed: list[int]


class Failure(msgspec.Struct):
    """A group of units that raised the same type of exception at one place, or ended in one way.

    `place` is the last line of the user's own code. `message` and `label` come from the group's first unit.
    """

    kind: str
    place: str
    message: str = ""
    label: str = ""
    units: int = 0

    def begin_with(self, label: str, traceback: bytes) -> None:
        """Take the message and the label of another unit, because the first one was retried."""
        _, found, message = traceback.decode(errors="replace").rpartition(f"{self.kind}: ")
        self.message = message.strip()[:TEXT_MAX] if found else ""
        self.label = label


class JobUsage(msgspec.Struct):
    """The highest peak and the total processor time of the attempts whose miners have reported them."""

    attempts: int = 0
    cpu_seconds: float = 0.0
    peak_memory_bytes: int | None = None
    peak_label: str = ""
    lacks_peaks: bool = False

    def add(self, result: VerifiedResult) -> None:
        """Count an attempt. A chunk counts as one, and so do replicas."""
        usage = usage_in(result.log, result.program)
        self.lacks_peaks |= usage.peak_memory_bytes is None
        if usage.cpu_seconds is None:
            return
        self.attempts += 1
        self.cpu_seconds += usage.cpu_seconds
        if (usage.peak_memory_bytes or 0) > (self.peak_memory_bytes or 0):
            self.peak_memory_bytes = usage.peak_memory_bytes
            self.peak_label = result.label


class JobSummary(msgspec.Struct):
    """A job's timeline of results, and its groups of failures.

    It counts in steps of time from the job's start. The steps double as the job goes on, which bounds the
    size.

    Attributes
    ----------
    step_seconds
        The length of a step.
    done
        The number of units that ended in each step.
    lanes
        The miners, by assignment. A unit counts for each miner that ran it.
    failures
        The groups, in the order in which they appeared. One whose units were all retried is empty.
    retried
        The number of failed attempts that a later unit repeats.
    """

    step_seconds: float = 0.25
    done: list[int] = []
    lanes: dict[int, Lane] = {}
    failures: list[Failure] = []
    usage: JobUsage = msgspec.field(default_factory=JobUsage)
    retried: int = 0

    def add(self, result: VerifiedResult, seconds: float, raised: tuple[str, str, str] | None) -> int | None:
        """Count a result, and return the index of its failure. `raised` is (type, message, traceback).

        An attempt that is repeated, or that repeats a unit, counts only for its miners.
        """
        self.usage.add(result)
        step = self._step(seconds)
        has_failed = result.is_counted and (raised is not None or bool(result.status))
        if result.is_counted:
            self.done[step] += 1
        for receipt in (signed.receipt for signed in result.replicas):
            if (lane := self.lanes.get(receipt.k)) is None:
                zeros = [0] * len(self.done)
                lane = self.lanes[receipt.k] = Lane(checksum_address(receipt.miner), zeros, zeros.copy())
            lane.results[step] += 1
            if has_failed:
                lane.failed[step] += 1
        return self._count_failure(result, raised) if has_failed else None

    def _step(self, seconds: float) -> int:
        while seconds >= STEPS_MAX * self.step_seconds:
            self.step_seconds *= 2
            for row in self._rows():
                row[:] = [sum(row[index : index + 2]) for index in range(0, len(row), 2)]
        step = int(seconds / self.step_seconds)
        if (missing := step + 1 - len(self.done)) > 0:
            for row in self._rows():
                row += [0] * missing
        return step

    def _rows(self) -> list[list[int]]:
        return [self.done, *(row for lane in self.lanes.values() for row in (lane.results, lane.failed))]

    def _count_failure(self, result: VerifiedResult, raised: tuple[str, str, str] | None) -> int:
        kind, message, traceback = raised or (ending_of(result), "", "")
        frames = _FRAME.findall(traceback)
        frames = [frame for frame in frames if not _LIBRARY.search(frame[0])] or frames
        place = ", line ".join(frames[-1])[-TEXT_MAX:] if frames else ""
        new = Failure(kind[:TEXT_MAX], place, message[:TEXT_MAX], result.label)
        known = [(each.kind, each.place) for each in self.failures]
        if (new.kind, new.place) in known:
            index = known.index((new.kind, new.place))
        elif (index := min(len(known), FAILURES_MAX)) == len(known):
            self.failures.append(new)
        if not self.failures[index].units:
            self.failures[index] = new if index < FAILURES_MAX else Failure(OTHERS, "", "", result.label)
        self.failures[index].units += 1
        return index
