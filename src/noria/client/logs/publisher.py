"""Print the lines of an executor's calls, and store them for other processes."""

from __future__ import annotations

import dis
import itertools
import os
import re
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import lru_cache
from types import CodeType, FunctionType
from typing import TYPE_CHECKING, Final

from noria.client.logs.call_log import CallLog
from noria.client.logs.lines import Clean
from noria.client.logs.masking import masking
from noria.client.logs.repeats import SANDBOX_WARNING, ShownWarnings
from noria.client.logs.standard_output import STDOUT, Logs, is_notebook
from noria.client.survey import is_own
from noria.primitives.errors import InvalidOption
from noria.primitives.text import mask_unprintable
from noria.primitives.voice import Once, show

if TYPE_CHECKING:
    from noria.client.logs.store import LogWriter
    from noria.client.network_futures import AnyNetworkFuture
    from noria.market.requester.units import WorkUnit


PAUSE_SECONDS_MIN: Final = 0.25
PAUSE_SECONDS_MAX: Final = 0.75
CORE_SHARE: Final = 0.01
"""Between these bounds, the thread pauses long enough to use only this share of a core."""
FLUSH_SECONDS: Final = 2.0
"""A flush waits only this long for the thread, because a blocked terminal can hold that for ever."""
LABEL_LENGTH_MAX: Final = 80
_NUMBERED: Final = re.compile(r"(item|line)s? [0-9]")
REPEATED: Final = "a warning came again; equal warnings are shown only once"
_explained_outputs: Final[list[object]] = []
"""The last standard output of which the user was told. A script may open many executors."""


def check_logs(logs: Logs, *, is_confidential: bool = False, is_program: bool = False) -> Logs:
    """Return the option ``logs``, which is off in a confidential job, or raise `InvalidOption`."""
    if logs is None:
        return False if is_confidential else None
    if not isinstance(logs, bool | str) or logs not in (True, False, STDOUT):
        raise InvalidOption("logs", f'must be True, False or "stdout", not {logs!r:.40}')
    if logs == STDOUT and is_program:
        raise InvalidOption("logs", "cannot pass on a program's output, which is its result: print that")
    if logs and is_confidential:
        raise InvalidOption(
            "logs",
            "cannot show a confidential job, whose logs leave the enclave only sealed and with the result: "
            "remove it",
        )
    return logs


def labelled(label: str, lines: Iterable[str]) -> str:
    """Join lines, each after its call's label."""
    return f"[{label}] " + f"\n[{label}] ".join(lines)


class LogPublisher:
    """Prints the lines of one executor's calls, and stores them in the journal.

    It has a thread of its own while lines arrive, so that a slow terminal or disk delays no running call.

    Parameters
    ----------
    logs
        Whether the lines go to standard error. With None they do, although the user has not asked for them.
        With ``"stdout"`` they do too, but the logs then lack the calls' standard output.
    writer
        Stores them in the journal, if the calls belong to a job.
    attempts_repeat
        Whether a call's next attempt repeats the same computation, as in the sandbox.
    restore
        Gives the files in a text the names that they have on this machine.
    warning_form
        Matches a whole warning.
    reports_stdout
        Says whether a result's log reports that the call has written to standard output.
    long_call
        Returns the position of the call that holds up a chunk, if its log reports that.

    Attributes
    ----------
    lock
        Guards the state of this object and of its logs. Nothing blocks while holding it.
    """

    def __init__(
        self,
        logs: Logs,
        writer: LogWriter | None = None,
        clean: Clean = bytes,
        *,
        attempts_repeat: bool = True,
        restore: Callable[[str], str] = str,
        warning_form: re.Pattern[str] = SANDBOX_WARNING,
        reports_stdout: Callable[[bytes], bool] = lambda _: False,
        long_call: Callable[[bytes], int | None] = lambda _: None,
    ) -> None:
        self.prints = check_logs(logs) is not False
        self._is_requested = logs is True
        self._explains = logs is None
        self.restore = restore
        self._warnings = ShownWarnings(warning_form)
        self.clean = clean
        self.reports_stdout = reports_stdout
        self.long_call = long_call
        self.attempts_repeat = attempts_repeat
        # Reentrant, because a finaliser may stop a call while its thread holds a lock.
        self.lock = threading.RLock()
        self._publishing = threading.RLock()
        self._writer = writer
        self._numbers = itertools.count()
        self._due: dict[CallLog, None] = {}
        self._told = Once()
        self._has_thread = False
        self._thread_idle = threading.Event()
        self._thread_idle.set()

    def open(self, label: str, conclude: object = None) -> CallLog:
        """Return a new call's log.

        `conclude` decodes the call's outcome. For a function in the sandbox, it knows the sent code.
        """
        return CallLog(self, self.numbered(label), getattr(conclude, "code", ()))

    def numbered(self, label: str) -> str:
        """Give a label without a number the next one, so that equal calls differ."""
        return label if _NUMBERED.match(label) else f"call {next(self._numbers)}: {label}"

    def attach(self, unit: WorkUnit, owner: AnyNetworkFuture) -> None:
        """Give a unit the log of its future, unless it has one."""
        if unit.log is None:
            owner.live_log = owner.live_log or self.open(unit.label, owner.conclude)
            unit.log = masking(owner.live_log, unit.secrets)

    def tell(self, message: str) -> None:
        """Publish a line of Noria's own, once. It is printed only on request, since calls may be quiet."""
        if self._told.claim(message):
            note = CallLog(self, "noria")
            note.is_printed = self._is_requested
            note.end_attempt(b"", f"{message}\n".encode())

    def schedule(self, log: CallLog) -> None:
        """Publish a log's new lines soon."""
        if not self.prints and self._writer is None:
            return
        with self.lock:
            self._due[log] = None
            if not self._has_thread:
                # No thread starts while Python exits. The lines then come when their call ends.
                with suppress(RuntimeError):
                    threading.Thread(target=self._run, name="noria-logs", daemon=True).start()
                    self._has_thread = True

    def publish(self, log: CallLog) -> None:
        """Print a log's new lines now, and queue them for the journal."""
        if not self.prints and self._writer is None:
            return
        with self._publishing:
            if not (lines := log.take_lines()):
                return
            text = self.restore("\n".join(lines))
            label = mask_unprintable(log.label[:LABEL_LENGTH_MAX])
            if len(log.label) > LABEL_LENGTH_MAX:
                label += "…"
            if self._writer is not None:
                self._writer.add(log.unit, label, text)
                # The writer only buffers. Keep the thread running, so that it flushes these lines.
                self.schedule(log)
            if log.is_printed:
                log.context.run(self._show, label, f"{text}\n", log.code)

    def _show(self, label: str, text: str, code: Iterable[object]) -> None:
        new = self._warnings.without_repeats(text)
        if new:
            show(labelled(label, new.split("\n")[:-1]))
        if new != text and self._told.claim(REPEATED):
            show(labelled("noria", [REPEATED]))
        # Nobody expects a warning in standard output.
        if self._explains and self._warnings.form.sub("", new).strip() and has_print(code):
            self.explain_redirection()

    def explain_redirection(self) -> None:
        """Say once that standard output lacks the calls' lines, unless the user has chosen ``logs``."""
        if self._explains and sys.stdout not in _explained_outputs and is_output_redirected():
            _explained_outputs[:] = [sys.stdout]
            show(labelled("noria", [REDIRECTED]))

    def flush(self) -> None:
        """Publish and store all that is due, and wait for the lines that the thread has taken."""
        self._publish_due()
        self._thread_idle.wait(FLUSH_SECONDS)

    def _publish_due(self) -> None:
        with self.lock:
            due = self._due
            self._due = {}
        for log in due:
            self.publish(log)
        if self._writer is not None:
            self._writer.flush()

    def _run(self) -> None:
        while True:
            begin = time.thread_time()
            self._thread_idle.clear()
            self._publish_due()
            self._thread_idle.set()
            pause_seconds = (time.thread_time() - begin) / CORE_SHARE
            time.sleep(min(max(PAUSE_SECONDS_MIN, pause_seconds), PAUSE_SECONDS_MAX))
            with self.lock:
                if not self._due:
                    self._has_thread = False
                    return


# Decide whether to tell the user that a redirected standard output lacks what the calls print.
#
# A log joins a call's two streams. A native call reports whether it has used standard output. In the sandbox,
# that report would change the fuel and the id of every unit, so the call's code must show it.


REDIRECTED: Final = (
    'what calls print goes to standard error: pass logs="stdout" to get their standard output in your '
    "redirected one; logs=True hides this note"
)
WRITERS: Final = ("stdout", "__stdout__", "pprint", "pp")


def is_output_redirected() -> bool:
    """Return whether standard output leads neither to a screen nor to the same place as standard error."""
    # A notebook shows both streams below the cell, whatever their descriptors are.
    if sys.stdout is sys.stderr or is_notebook(sys.stdout):
        return False
    try:
        return not (sys.stdout.isatty() or os.path.sameopenfile(sys.stdout.fileno(), sys.stderr.fileno()))
    except (AttributeError, OSError, ValueError):
        return True


def has_print(sent: Iterable[object]) -> bool:
    """Return whether one of the user's functions among the sent code can write to standard output."""
    return any(type(one) is FunctionType and _has_print(one.__code__) and is_own(one) for one in sent)


@lru_cache(1024)
def _has_print(code: CodeType) -> bool:
    steps = list(dis.get_instructions(code))
    names = Counter(step.argval for step in steps if step.opcode in dis.hasname)
    # The names of a call's keywords are one constant, which older versions of `dis` do not resolve.
    constants = [code.co_consts[step.arg or 0] for step in steps if step.opcode in dis.hasconst]
    elsewhere = sum(type(constant) is tuple and "file" in constant for constant in constants)
    if names["print"] > elsewhere or any(name in names for name in WRITERS):
        return True
    return any(_has_print(constant) for constant in constants if type(constant) is CodeType)
