"""``logs="stdout"``: write the calls' standard output to the script's, whole and once.

These bytes travel in a unit's output, and not in its log. So the log's limit does not hold for them, replicas
must agree on them, and a resume folder keeps them. Only the last attempt of a call counts.
"""

from __future__ import annotations

import codecs
import io
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import copy_context
from typing import TYPE_CHECKING, Any, Final, Literal, TypeAlias

from noria.client.errors import TooMuchPrinted, UnitFailed
from noria.client.maps.chunks import LongCallFailed
from noria.primitives.text import log_text
from noria.primitives.voice import warn
from noria.work.carried.print_guest import BYTES_MAX

if TYPE_CHECKING:
    from noria.client.files.renaming import Renaming
    from noria.work.reports import Prints

Logs: TypeAlias = bool | Literal["stdout"] | None
"""The values of the option ``logs``."""
STDOUT: Final = "stdout"

TOO_MUCH: Final = (
    f'a call has written more than {BYTES_MAX >> 20} MiB to standard output, which logs="stdout" cannot '
    "return: split the work, or write to a file"
)
LOST: Final = "What the call wrote to standard output is lost. With logs=True, its log shows that."
UNWRITTEN: Final = "Noria could not write a call's standard output to that of the script."
MISSING: Final = (
    'standard output lacks the lines of calls that ran without logs="stdout": pass changed="rerun" to run '
    "them again"
)
_WRITING: Final = threading.RLock()
"""Keeps the bytes of different calls apart, also those of different executors."""


class ScriptOutput:
    """The script's standard output as it was at a ``submit`` or ``map``.

    Calls end at any time, so a later `contextlib.redirect_stdout` must not swallow their lines.
    """

    def __init__(self) -> None:
        self._stream: Any = sys.stdout
        # In a notebook, it says below which cell the lines belong.
        self._context = copy_context()

    def write(self, data: bytes | None, renaming: Renaming) -> None:
        """Write the bytes of whole calls, with the script's names for their paths. None stands for unknown.

        Raises
        ------
        OSError, ValueError
            If the disk is full, or the pipe or the file is closed. The call's own `print` would raise these.
        """
        if data is None:
            warn(MISSING, RuntimeWarning, may_raise=False)
        if not data or self._stream is None:
            return
        if renaming.names:
            data = os.fsencode(renaming.original(os.fsdecode(data)))
        try:
            with _WRITING:
                self._context.copy().run(_write, self._stream, data)
        except (OSError, ValueError) as error:
            error.add_note(UNWRITTEN)
            raise


class UnitPrints:
    """The standard output of one unit's calls, on its way to the script's.

    The unit's future writes it before it completes. A unit that `is_chunk` leaves that to its `ChunkFuture`,
    which alone knows whether some of the calls will run again.
    """

    def __init__(self, output: ScriptOutput, renaming: Renaming, *, is_chunk: bool) -> None:
        self.output = output
        self._renaming = renaming
        self._is_chunk = is_chunk
        self._prints: Prints | None = []

    def take(self, prints: Prints | None) -> None:
        """Keep what the unit's last attempt has returned, or raise `TooMuchPrinted`."""
        if prints == []:
            raise TooMuchPrinted(TOO_MUCH)
        self._prints = prints

    @contextmanager
    def ending(self) -> Iterator[None]:
        """Surround the decoding and the saving of the result, so that a failure to write loses neither."""
        try:
            yield
        except Exception as error:
            # A unit returns no prints if it fails before its first call.
            self._prints = self._prints or []
            shown = error.error if isinstance(error, LongCallFailed) else error
            if isinstance(shown, UnitFailed):
                shown.add_note(LOST)
            raise
        finally:
            if not self._is_chunk:
                self.write()

    def write(self, start: int = 0, stop: int | None = None) -> None:
        """Write the output of the calls at these positions, and forget the rest. See `ScriptOutput.write`."""
        prints = self._prints
        self._prints = []
        self.output.write(None if prints is None else b"".join(prints[start:stop]), self._renaming)


def _write(stream: Any, data: bytes) -> None:
    if _is_terminal(stream) or is_notebook(stream):
        # A miner's control characters must not reach a screen.
        text = log_text(data.decode(errors="backslashreplace"))
        # A progress bar replaces a terminal's stream while it is shown, and keeps the lines above itself.
        stream = sys.stdout if _is_terminal(stream) and _is_terminal(sys.stdout) else stream
        stream.write(text)
    elif isinstance(stream, io.TextIOWrapper) and not _needs_encoding(stream, data):
        # The script's own lines come first.
        stream.flush()
        left = memoryview(data)
        # Under ``python -u`` there is no buffer, so a write may take only a part.
        while left:
            left = left[stream.buffer.write(left) :]
    else:
        stream.write(data.decode(errors="backslashreplace"))
    # `print` needs only the method `write`.
    if hasattr(stream, "flush"):
        stream.flush()


def _needs_encoding(stream: io.TextIOWrapper, data: bytes) -> bool:
    """Return whether the bytes are text in the calls' UTF-8, and the stream has another encoding."""
    if codecs.lookup(stream.encoding).name == "utf-8":
        return False
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return True


def is_notebook(stream: object) -> bool:
    """Return whether a stream appears below a notebook's cell."""
    return isinstance(stream, getattr(sys.modules.get("ipykernel.iostream"), "OutStream", ()))


def _is_terminal(stream: Any) -> bool:
    try:
        return os.isatty(stream.fileno())
    except (AttributeError, OSError, ValueError):
        return False
