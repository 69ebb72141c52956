"""A log file of bounded size."""

from __future__ import annotations

import io
import os
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

LOG_BYTES_MAX: Final = 16 << 20
TAIL_BYTES: Final = 256 * 1024


class RotatingLog(io.TextIOWrapper):
    """A text stream that appends to `path` and renames it to ``<path>.1`` when it exceeds `bytes_max`."""

    def __init__(self, path: Path, bytes_max: int = LOG_BYTES_MAX) -> None:
        super().__init__(path.open("ab", buffering=0), encoding="utf-8", errors="replace")
        self._path = path
        self._bytes_max = bytes_max
        self._rotating = threading.Lock()

    def write(self, text: str) -> int:
        """Append text whole. A full disk loses all of it, but does not fail the code that logs."""
        data = text.encode(errors="replace")
        with self._rotating, suppress(OSError):
            if (written := os.write(self.fileno(), data)) < len(data):
                os.ftruncate(self.fileno(), os.fstat(self.fileno()).st_size - written)
        return len(text)

    def flush(self) -> None:
        """Start a new file if this one is full."""
        with self._rotating, suppress(OSError):
            super().flush()
            if os.fstat(self.fileno()).st_size > self._bytes_max:
                with suppress(FileNotFoundError):
                    self._path.replace(f"{self._path}.1")
                with self._path.open("ab") as fresh:
                    os.dup2(fresh.fileno(), self.fileno(), inheritable=False)


def last_lines(path: Path, count: int) -> list[str]:
    """Return the last lines of a log; none if it does not exist."""
    try:
        with path.open("rb") as file:
            file.seek(max(0, os.fstat(file.fileno()).st_size - TAIL_BYTES))
            return file.read().decode(errors="replace").splitlines()[-count:]
    except FileNotFoundError:
        return []
