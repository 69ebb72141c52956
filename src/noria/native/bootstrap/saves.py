"""Tell the jail whether a ``with open(...)`` block has written the whole checkpoint.

From outside, a file that an exception has closed looks like a finished one.
"""

from __future__ import annotations

import io
import os
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

VARIABLE: Final = "NORIA_CHECKPOINT"
"""Holds the checkpoint's absolute path in the jail."""
COMPLETE: Final = ".noria-checkpoint-complete"
TORN: Final = ".noria-checkpoint-torn"
"""A call reports on its last write by making one of these folders in its home."""
_HOME: Final = "/.home"
CHECKPOINT: Final = os.environ.get(VARIABLE, "")


class _Reporting:
    def __exit__(self: Any, kind: object, *_: object) -> None:
        if self.closed:
            return
        verdict = TORN
        try:
            self.close()
            if kind is None:
                verdict = COMPLETE
        finally:
            with suppress(OSError):
                Path(_HOME, verdict).mkdir()
                Path(_HOME, verdict).rmdir()


_REPORTING: Final[dict[type, type]] = {
    kind: type(kind.__name__, (_Reporting, kind), {})
    for kind in (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)
}


def reporting(file: Any, given: tuple[Any, ...], named: dict[str, Any]) -> Any:
    """Return what `open` has made of these arguments, as a file that reports if it writes the checkpoint."""
    if not CHECKPOINT or type(file) not in _REPORTING or not file.writable() or not _is_checkpoint(file):
        return file
    kind = _REPORTING[type(file)]
    if not isinstance(file, io.TextIOWrapper):
        return kind(file.detach())
    newline = given[5] if len(given) > 5 else named.get("newline")
    settings = file.encoding, file.errors, newline, file.line_buffering
    mode = file.mode
    text = kind(file.detach(), *settings)
    text.mode = mode
    return text


def _is_checkpoint(file: Any) -> bool:
    with suppress(OSError):
        return Path(f"/proc/self/fd/{file.fileno()}").readlink() == Path(CHECKPOINT)
    return False
