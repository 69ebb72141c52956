"""Keep a job's table of calls up to date, cancel single calls on request, and name the stragglers."""

from __future__ import annotations

import re
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, cast

import msgspec

from noria.client.maps.chunks import LongCallFailed
from noria.client.network_futures import AnyNetworkFuture
from noria.functions.results.decode import RemoteTraceback
from noria.jail.driver.terms import CANCEL, JAIL_CALLS, JAIL_SIGNALS
from noria.market.call_usage import usage_in
from noria.market.requester.call_table import ListedCall, split_selector, write_calls
from noria.market.requester.errors import CallCancelled, plain_text
from noria.market.requester.inside import current_grant
from noria.market.requester.job_summary import ending_of
from noria.market.requester.journal import LOG_BYTES_MAX, opened
from noria.market.requester.unit_listing import raised_in
from noria.market.requester.units import WorkUnit
from noria.primitives.errors import BadArgument
from noria.primitives.times import format_duration
from noria.primitives.types import Address
from noria.work.units.logs import clip

UNWRITTEN_MAX: Final = 100_000
"""Most changes that wait for a journal that cannot be written."""
LOG_PAUSE_SHARE: Final = 0.1
LOG_PAUSE_SECONDS_MAX: Final = 10.0
"""A running call's log is copied after this share of its time, up to this limit. A submitted script has no
limit, because each copy adds to its file."""
STRAGGLER_SECONDS: Final = 15.0
"""A straggler has run for this long, and twice as long as any call that has returned."""
RETURNED_MIN: Final = 3
"""Fewer calls do not show what is usual."""
NOTES_MAX: Final = 3
NAMED_MAX: Final = 5


class CallRecorder:
    """Has a row for each future of a job. Any thread may `add`, and the job's loop calls the rest.

    A short call costs two changes in memory, which mostly become one row in the next `write`. The rows of a
    job that `is_secret` have no arguments, messages or logs.

    Attributes
    ----------
    is_detached
        Whether the miners go on with a call whose future is cancelled.
    """

    def __init__(self, *, is_secret: bool) -> None:
        self.is_detached = False
        self._is_secret = is_secret
        self._is_submitted = current_grant() is not None
        # Reentrant, because a finaliser may cancel a call while its thread holds the lock.
        self._lock = threading.RLock()
        self._open: dict[int, tuple[ListedCall, AnyNetworkFuture, int]] = {}
        """Each unfinished row by its id, with its future and the number of the future's first call."""
        self._running: dict[int, float] = {}
        """The ids of the running rows, each with the time at which its log is copied again."""
        self._changed: deque[ListedCall] = deque(maxlen=UNWRITTEN_MAX)
        self._last_id = self._returned = self._notes = self._written_job = 0
        self._patience = STRAGGLER_SECONDS
        self._named: set[int] = set()

    def add(self, unit: WorkUnit, future: AnyNetworkFuture, label: str) -> None:
        """Give a unit the row of its future, which all attempts share."""
        with self._lock:
            if not future.row_id:
                future.row_id = self._last_id = max(time.time_ns(), self._last_id + 1)
                row = ListedCall.labelled(future.row_id, label)
                row.text = "" if self._is_secret else row.text
                self._open[row.id] = row, future, row.first
                self._changed.append(row)
                numbers = range(row.first, row.last + 1)
                future._keep_calls = partial(self._keep, row, numbers, row.text)
                future.add_done_callback(cast("Callable[[object], None]", self._end))
        unit.rows = (future.row_id,)

    def _keep(self, row: ListedCall, numbers: range, text: str, positions: slice) -> None:
        """Narrow a chunk's row to some of its calls. The others have not run, or get other rows."""
        kept = numbers[positions] if len(numbers) > 1 or not positions.stop else numbers
        with self._lock:
            # The text has the arguments of the chunk's first call.
            row.text = text.removeprefix("first ") if len(kept) == 1 else text
            row.text = re.sub(r"\(.*", "(…)", row.text) if positions.start else row.text
            row.first, row.last = kept.start, kept.stop - 1
            self._changed.append(row)

    def _end(self, future: AnyNetworkFuture) -> None:
        result = future.settled
        # The future's own method would count the error as seen by the program.
        error = None if future.cancelled() else Future.exception(future)
        error = error.error if isinstance(error, LongCallFailed) else error
        ending = "" if error is None or isinstance(error, CallCancelled) else type(error).__name__
        # The error's class may be the user's.
        with suppress(Exception):
            ending += f": {plain_text(str(error))}" if ending and not self._is_secret else ""
        traceback = ""
        # The futures of `noria job run` return a failure as their value.
        if error is None and result is not None and result.status:
            ending = ending_of(result)
        elif error is None and result is not None and (raised := raised_in(result)):
            ending, traceback = f"{raised[0]}: {plain_text(raised[1])}", raised[2]
        elif error is not None and isinstance(error.__cause__, RemoteTraceback):
            traceback = error.__cause__.text
        with self._lock:
            row = self._open.pop(future.row_id)[0]
            self._running.pop(row.id, None)
            row.state, row.ending = "failed" if ending else "done", ending
            if future.cancelled() or isinstance(error, CallCancelled):
                row.state = "unknown" if self.is_detached else "cancelled"
            if result is not None:
                usage = usage_in(result.log, result.program)
                row.peak_memory_bytes, row.cpu_seconds = usage.peak_memory_bytes, usage.cpu_seconds
                row.miners = b"".join(each.receipt.miner for each in result.replicas) or row.miners
                row.seconds, row.unit = future._run_seconds, result.unit_id
                row.ending = ending_of(result) if result.status else row.ending
            elif row.began is not None:
                row.seconds = round(max(0.0, time.time() - row.began), 1)
            else:
                row.miners = b""
            if row.state == "done":
                self._returned += 1
                self._patience = max(self._patience, 2 * (row.seconds or 0))
            row.began = None
            row.log = "" if self._is_secret else _log_of(future, traceback)
            self._changed.append(row)

    def follow(self, running: Iterable[tuple[Address, WorkUnit]]) -> None:
        """Learn which units run at which miners. Of joined calls, the first unfinished one runs."""
        with self._lock:
            miners: dict[int, bytes] = {}
            for miner, unit in running:
                for position, (row, _, _) in enumerate(filter(None, map(self._open.get, unit.rows))):
                    if not position:
                        miners[row.id] = miners.get(row.id, b"") + miner
                    elif row.id not in self._running:
                        # A call that returns ahead of a long one has no receipt that names its machine.
                        row.miners = miner
            for row, _, _ in filter(None, map(self._open.get, self._running.keys() - miners)):
                del self._running[row.id]
                row.state, row.began = "queued", None
                self._changed.append(row)
            for row, future, _ in filter(None, map(self._open.get, miners)):
                self._note_running(row, future, miners[row.id])

    def _note_running(self, row: ListedCall, future: AnyNetworkFuture, miners: bytes) -> None:
        now = time.time()
        before = row.state, row.miners, row.log
        row.state, row.miners, row.began = "running", miners, row.began or now
        if (log := future.live_log) is not None and now >= self._running.get(row.id, 0):
            pause = LOG_PAUSE_SHARE * (now - row.began)
            self._running[row.id] = now + (pause if self._is_submitted else min(pause, LOG_PAUSE_SECONDS_MAX))
            row.log = _log_of(future)
            if row.first < row.last and (position := log.long_call()) is not None:
                future._keep_calls(slice(position, position + 1))
        self._running.setdefault(row.id, now)
        if before != (row.state, row.miners, row.log):
            self._changed.append(row)

    def write(self, journal: Path, job: int) -> None:
        """Store the changed rows in the job's row of the journal, or keep them and raise `JournalError`."""
        with self._lock:
            count = len(self._changed)
            rows = {row.id: row for row in self._changed.copy()}.values()
        if not rows:
            return
        write_calls(journal, job, rows, is_new_start=job != self._written_job)
        self._written_job = job
        if self._is_submitted:
            with suppress(OSError), Path(JAIL_CALLS).open("ab") as file:
                file.write(msgspec.json.Encoder().encode_lines(rows))
        for _ in range(count):
            self._changed.popleft()

    def cancellations(self, journal: Path) -> Iterable[Callable[[], None]]:
        """Yield what ends each call that the owner has asked to cancel. Raise `JournalError`."""
        if not self._open or self.is_detached:
            return
        with opened(journal) as database:
            keys = [key for (key,) in database.execute("select key from cancellations")]
        if self._is_submitted:
            with suppress(OSError, ValueError):
                keys.append(Path(JAIL_SIGNALS, CANCEL).read_text())
        for key in keys:
            with suppress(BadArgument, KeyError):
                number, row_id = split_selector(key)
                row, future, first = self._open[row_id or 0]
                error = CallCancelled(f"{row.noun} {number} was cancelled with `noria job cancel`")
                error.position = number - first
                yield partial(future._abort, error)

    def stragglers(self, job: int | None) -> str:
        """Return a note if a few calls run far longer than the others, and one of them is not named yet."""
        with self._lock:
            now = time.time()
            running = [self._open[each][0] for each in self._running.copy()]
            slow = [row for row in running if now - (row.began or now) > self._patience]
            new = [row for row in slow if row.id not in self._named]
            if not new or self._returned < max(RETURNED_MIN, len(slow)) or self._notes >= NOTES_MAX:
                return ""
            self._notes += 1
            self._named.update(row.id for row in slow)
            lines = [
                f"  {row.name}, for {format_duration(now - (row.began or now))} on {', '.join(row.machines)}"
                + (row.text and f": {row.text}")
                for row in slow[:NAMED_MAX]
            ]
            number = new[0].first
            namesakes = sum(row.first <= number <= row.last for row, _, _ in self._open.copy().values())
        one = f"{job} --{new[0].noun} {number}" + (f"@{new[0].id}" if namesakes > 1 else "")
        advice = f"`noria job show {job}` lists the calls, and `noria job logs {one}` prints a log."
        lines.append(
            advice if self.is_detached else f"{advice}\n`noria job cancel {one}` ends only that call."
        )
        return "\n".join(["still waiting for calls that take far longer than the others:", *lines])


def _log_of(future: AnyNetworkFuture, traceback: str = "") -> str:
    """Return what a call has printed, and its traceback if it has raised."""
    log = future.log if future.settled or future.live_log else ""
    if traceback:
        log = "\n".join(filter(None, (log.removesuffix("\n"), traceback)))
    return log and clip(log.encode(), LOG_BYTES_MAX).decode(errors="replace")
