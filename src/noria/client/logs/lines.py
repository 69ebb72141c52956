"""Turn the bytes of a log into whole lines of harmless text."""

from __future__ import annotations

import codecs
import math
import time
from collections.abc import Callable, Iterator
from typing import Final

from noria.primitives.text import log_text
from noria.work.units.logs import gap_note

LINE_BYTES_MAX: Final = 64 << 10
"""An unfinished line is broken when it grows beyond this."""
BAR_SECONDS: Final = 5.0
"""Least time between two states of a progress bar."""
CURSOR_UP: Final = "\x1b[A"
"""tqdm draws each state of an inner bar on a new line, and then goes back up."""

Clean = Callable[[bytes], bytes]
"""Removes the lines that are not meant for the user."""


def after_gap(size_bytes: int, data: bytes) -> bytes:
    """Mark a gap in a live log before the bytes, and drop their first line, which may lack its beginning."""
    first, newline, rest = data.partition(b"\n")
    # The gap may have swallowed the notes of further gaps.
    note = gap_note(size_bytes + len(first + newline) * bool(newline), is_exact=False)
    return note + b"\n" + (rest if newline else b"..." + data)


def decode_start(data: bytes) -> tuple[str, int]:
    """Return the text and the length of the bytes, without a last character that is incomplete."""
    return codecs.utf_8_decode(data, "replace", False)


class LineSplitter:
    """Cuts the bytes of one log into printable lines, and limits the updates of progress bars.

    Of a line with carriage returns, only the latest state counts, as in a terminal.
    """

    def __init__(self, clean: Clean, clock: Callable[[], float] = time.monotonic) -> None:
        self._clean = clean
        self._clock = clock
        self._unfinished = b""
        self._bar = ""
        """The state of the unfinished line that was returned last."""
        self._bar_at = -math.inf

    @property
    def has_bar_waiting(self) -> bool:
        """Whether a later `split` returns a line even without new bytes."""
        return self._state() not in ("", self._bar)

    def split(self, data: bytes) -> list[str]:
        """Return the lines that these bytes complete, and from time to time the state of a progress bar."""
        whole, newline, self._unfinished = self._clean(self._unfinished + data).rpartition(b"\n")
        lines = self._lines(whole.decode(errors="replace")) if newline else []
        # A progress bar never ends its line, so drop all states but the latest.
        if (cut := self._unfinished.rstrip(b"\r").rfind(b"\r")) > 0:
            self._unfinished = self._unfinished[cut:]
        if len(self._unfinished) > LINE_BYTES_MAX:
            text, length = decode_start(self._unfinished)
            self._unfinished = self._unfinished[length:]
            lines += self._lines(text)
        if self.has_bar_waiting and self._take_turn():
            self._bar = self._state()
            lines.append(self._bar)
        return lines

    def end(self, mark: bytes = b"") -> list[str]:
        """Return the unfinished line, if there is one, with a mark at its end."""
        return self.split(mark + b"\n") if self._unfinished else []

    def _lines(self, text: str) -> list[str]:
        lines = text.split("\n")
        if not text.replace("\n", " ").replace("\t", " ").isprintable():
            lines = [log_text(line) for line in self._thinned(lines)]
        # A bar's final state may have been returned already, before its line ended.
        is_repeated = bool(self._bar) and lines[:1] == [self._bar]
        self._bar = ""
        return lines[1:] if is_repeated else lines

    def _thinned(self, lines: list[str]) -> Iterator[str]:
        """Leave out most states of inner bars, and the empty lines between them."""
        is_bar = False
        for line in lines:
            if line:
                is_bar = line.startswith("\r") and line.endswith(CURSOR_UP)
            if not is_bar or (line and self._take_turn()):
                yield line

    def _take_turn(self) -> bool:
        """Return whether a bar's state is due. If so, the next one must wait."""
        is_due = self._clock() >= self._bar_at + BAR_SECONDS
        if is_due:
            self._bar_at = self._clock()
        return is_due

    def _state(self) -> str:
        return log_text(decode_start(self._unfinished)[0]) if b"\r" in self._unfinished else ""
