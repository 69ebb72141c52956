"""Join the logs of a call's replicas, attempts and results into one, in which no line comes twice."""

from __future__ import annotations

from collections.abc import Iterable
from contextvars import copy_context
from os.path import commonprefix
from typing import TYPE_CHECKING, Final

from noria.client.logs.lines import LineSplitter, after_gap, decode_start
from noria.primitives.text import log_text
from noria.work.units.logs import GAP, LOG_BYTES_MAX, LogBuffer, clip, gap_bytes

if TYPE_CHECKING:
    from noria.client.logs.publisher import LogPublisher

HEAD_BYTES: Final = LOG_BYTES_MAX // 2
"""Two runs that agree on this much of their start count as equal."""
KEPT_BYTES: Final = 3 * LOG_BYTES_MAX
AGAIN: Final = b"[noria: another run of the call follows]\n"
BEHIND: Final = b"[noria: another run of the call is catching up; the lines that it repeats are left out]\n"


class CallLog:
    """The log of one call, joined from all its runs so that no line appears twice.

    A *source* is one run on one machine. The first source that sends bytes is shown until it is released. The
    next one then continues at the same offset, if its beginning is equal. Otherwise a note marks a new run.

    This is the `LiveLog` of a future. Any thread may use it, and only `close` can block.

    Attributes
    ----------
    unit
        The id of the latest attempt.
    context
        In a notebook, it says below which cell the lines belong.
    code
        The functions and classes that a call in the sandbox has got, until it ends.
    """

    def __init__(self, publisher: LogPublisher, label: str, code: Iterable[object] = ()) -> None:
        self.label = label
        self.code = code
        self.unit = b""
        self.is_printed = publisher.prints
        self.context = copy_context()
        self._publisher = publisher
        self._source: object = None
        self._is_complete = False
        self._is_closed = False
        self._has_stdout = False
        self._is_repeated = False
        self._head = b""
        self._position = 0
        """How much of the run's log has arrived."""
        self._joined = LogBuffer(KEPT_BYTES)
        self._clipped = b""
        self._published = 0
        self._lines: LineSplitter | None = None

    @property
    def text(self) -> str:
        """The log so far, with control characters escaped. Above 64 KiB, it lacks its middle."""
        # The last line may be the start of one that is not for the user.
        cleaned = self._publisher.clean(self._clipped + b"\n")
        return log_text(decode_start(cleaned.removesuffix(b"\n"))[0])

    def long_call(self) -> int | None:
        """Return the position of the call that holds up a chunk, if that is known."""
        return self._publisher.long_call(self._clipped)

    # ------------------------------------------------------------ sources

    def feed(self, unit: bytes, source: object, offset: int, data: bytes) -> None:
        """Take a piece of a run's log, unless another run is shown."""
        with self._publisher.lock:
            if self._is_closed or not data:
                return
            self._enter(unit)
            is_new = self._source is None
            if is_new or source is self._source:
                self._source = source
                self._take(offset, data)
            if is_new and offset + len(data) < self._position and self._last_byte == b"\n":
                self._note(BEHIND)

    def complete(self, source: object) -> None:
        """Record that a source has sent the end of its log."""
        with self._publisher.lock:
            self._is_complete |= source is self._source

    def release(self, source: object) -> None:
        """Let another run continue the log, unless it is complete."""
        with self._publisher.lock:
            if source is self._source and not self._is_complete:
                self._source = None

    def explain_delay(self, reason: str) -> None:
        """Tell the user why the lines will come only with the result."""
        self._publisher.tell(f"some logs come only with their results, because {reason}")

    def end_attempt(self, unit: bytes, log: bytes) -> None:
        """Take from a result's log what no source has sent."""
        with self._publisher.lock:
            self._enter(unit)
            self._has_stdout |= self._publisher.reports_stdout(log)
            # Most short calls print nothing, and need not wake the publisher.
            if self._publisher.clean(log) and not self._is_complete:
                self._take_result(log)
            self._source = None
            self._is_complete = False

    def drop_attempt(self) -> None:
        """End an attempt that does not count. The next one shows only what this one has not shown."""
        with self._publisher.lock:
            self._source = None
            self._is_complete = False
            self._is_repeated = True
            # The reports at its end differ from run to run, but the user has seen none of them.
            shown = self._publisher.clean(self._head)
            if self._position == len(self._head) and self._head.startswith(shown):
                self._head = shown
                self._position = len(shown)

    def close(self) -> None:
        """Publish the rest, and take nothing more."""
        with self._publisher.lock:
            self._is_closed = True
            self._source = None
            self._head = b""
        if self._joined.end:
            self._publisher.publish(self)
        if self._has_stdout:
            self.context.copy().run(self._publisher.explain_redirection)
        self.code = ()

    def _enter(self, unit: bytes) -> None:
        """Switch to another attempt's unit. Its log starts anew, unless attempts repeat one computation."""
        if unit == self.unit:
            return
        self.unit = unit
        self._source = None
        self._is_complete = False
        if self._position and not (self._publisher.attempts_repeat or self._is_repeated):
            self._start_again(0)
        self._is_repeated = False

    def _take_result(self, log: bytes) -> None:
        """Take a result's log. The part behind a gap has the offset that it had in the whole log."""
        if (gap := GAP.search(log)) is None:
            self._take(0, log)
            return
        self._take(0, log[: gap.start()])
        offset = gap.start() + gap_bytes(gap)
        if self._position == gap.start():
            self._append(gap[0])
            self._position = offset
        self._take(offset, log[gap.end() :])

    def _take(self, offset: int, data: bytes) -> None:
        """Append the bytes beyond the current position, and mark a gap or a run that differs."""
        known = self._head[offset : offset + len(data)]
        if not data.startswith(known):
            # This run differs from the one that was shown. Show it from the first line that differs.
            data = self._head[:offset] + data
            offset = 0
            common = commonprefix([self._head, data]) or b""  # noqa: RUF071
            self._start_again(common.rfind(b"\n") + 1)
        if offset > self._position:
            self._note(after_gap(offset - self._position, data), b"...")
        elif new := data[self._position - offset :]:
            if len(self._head) == self._position:
                self._head = (self._head + new)[:HEAD_BYTES]
            self._append(new)
        self._position = max(self._position, offset + len(data))

    def _start_again(self, position: int) -> None:
        # A quiet call stays quiet, even if its log holds reports. These need the line break before them.
        if self._last_byte:
            self._note(AGAIN)
        else:
            position = 0
        self._position = position
        self._head = self._head[:position]

    @property
    def _last_byte(self) -> bytes:
        """The last byte that is meant for the user, if there is one."""
        return self._publisher.clean(self._clipped)[-1:]

    def _note(self, note: bytes, mark: bytes = b"") -> None:
        """Add text at the start of a line. An unfinished line gets the mark."""
        self._append(note if self._last_byte in (b"", b"\n") else mark + b"\n" + note)

    def _append(self, data: bytes) -> None:
        self._joined.write(self._joined.end, data)
        self._clipped = clip(self._clipped + data)
        self._publisher.schedule(self)

    # ------------------------------------------------------------ the publisher

    def take_lines(self) -> list[str]:
        """Return the lines since the last call. One thread at a time may call this."""
        is_last = self._is_closed
        self._lines = self._lines or LineSplitter(self._publisher.clean)
        offset, data = self._joined.read(self._published)
        if offset > self._published:
            lines = self._lines.end(b"...") + self._lines.split(after_gap(offset - self._published, data))
        else:
            lines = self._lines.split(data)
        self._published = offset + len(data)
        if is_last:
            lines += self._lines.end()
        elif self._lines.has_bar_waiting:
            self._publisher.schedule(self)
        return lines
