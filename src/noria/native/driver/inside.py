"""The wrapper: the first program in a driver's jail. It prepares the account, and runs the script.

The node starts it as ``python -m noria.native.driver.inside PROJECT STARTS COMMAND…`` with the log as its
output, and asks for Ctrl-C through a file. It passes its standard input on, and waits for the script's
background work. The script can change all that the wrapper does, so the node enforces each limit itself.
"""

from __future__ import annotations

import ctypes
import math
import os
import platform
import shlex
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.jail.driver import terms
from noria.native.driver import background
from noria.primitives.errors import Error

POLL_SECONDS: Final = 0.25
SHUTDOWN_SECONDS: Final = 5.0
"""In a shutdown, the script's signal may come before the jail's, and must not pass for the script's end."""
SIGNALLED: Final = 128
"""Like a shell, the wrapper adds this to the signal that has ended the script."""
NOT_FOUND: Final = 127
KILLED: Final = SIGNALLED + signal.SIGKILL
STOPPED: Final = tuple(SIGNALLED + getattr(signal, f"SIG{each}") for each in ("HUP", "INT", "PIPE", "TERM"))
"""A background process with one of these exit codes has not failed: scripts end their helpers so."""
GRACE_SECONDS: Final = 1.0
"""A process that ends this soon after the script, like the tracker of `multiprocessing`, is not named."""
_SET_CHILD_SUBREAPER: Final = 36
IMPORT_VARIABLES: Final = ("PYTHONHOME", "PYTHONPATH", "PYTHONPLATLIBDIR")
SET_ASIDE: Final = (
    "it has the submitted files again. Those that it had written are set aside in ~/{}, which `collect` "
    "fetches. If it continues from a checkpoint of its own, submit it with --keep-files"
)


def say(text: str) -> None:
    """Add a line to the log. A full disk must not end the script."""
    with suppress(OSError):
        os.write(2, f"noria: {time.strftime('%a %H:%M:%S %Z')}: {text}\n".encode(errors="replace"))


def _is_interrupted() -> bool:
    return Path(terms.JAIL_SIGNALS, terms.INTERRUPT).exists()


def _move_in(project: str) -> None:
    os.chdir(project)
    os.environ |= terms.FIXED_VARIABLES
    os.environ |= {"HOME": f"{terms.JAIL_KEPT}/{terms.HOME}", "PWD": project, "PYTHONUNBUFFERED": "1"}


def _enter() -> None:
    """Prepare the account. That may wait for the purse, so a request for Ctrl-C ends the wrapper."""
    from noria.native.driver.client import enter

    has_entered = threading.Event()

    def watch() -> None:
        while not has_entered.wait(POLL_SECONDS):
            if _is_interrupted():
                os._exit(SIGNALLED + signal.SIGINT)

    threading.Thread(target=watch, name="interrupt", daemon=True).start()
    try:
        enter()
    finally:
        has_entered.set()
    os.environ.pop(terms.KEY_VARIABLE, None)


class ScriptProcesses:
    """A started script and the processes that it leaves behind.

    Attributes
    ----------
    code
        The script's exit code; None while it runs.
    later_codes
        Those of the processes that have ended after it.
    """

    def __init__(self, words: Sequence[str], variables: dict[str, str]) -> None:
        # Orphans then become the wrapper's children, also after a double fork.
        ctypes.CDLL(None).prctl(_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        self.script = subprocess.Popen(words, env=variables, process_group=0)
        self.code: int | None = None
        self.later_codes: list[int] = []

    def have_ended(self) -> bool:
        """Collect the processes that have ended, and return whether none is left."""
        try:
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                code = os.waitstatus_to_exitcode(ended[1])
                code = code if code >= 0 else SIGNALLED - code
                if ended[0] == self.script.pid:
                    self.code = self.script.returncode = code
                elif self.code is not None:
                    self.later_codes.append(code)
        except ChildProcessError:
            return True
        return False

    def wait(self, until: float, is_enough: Callable[[], bool] = _is_interrupted) -> bool:
        """Return whether all processes end before a monotonic time, and before the wait `is_enough`."""
        while not self.have_ended():
            if time.monotonic() >= until or is_enough():
                return False
            time.sleep(POLL_SECONDS)
        return True

    def await_background(self) -> None:
        """Wait while the processes that the script has left work, and say so in each period."""
        have_ended = self.wait(time.monotonic() + GRACE_SECONDS)
        # The script has killed these itself. A later kill, as for lack of memory, is a failure.
        self.later_codes = [code for code in self.later_codes if code != KILLED]
        if have_ended:
            return
        minutes = f"{background.IDLE_SECONDS / 60:.0f} minutes"
        while not _is_interrupted():
            say(
                f"the script has exited, but the job goes on while its background processes work: "
                f"{background.names()}. They are ended after {minutes} without work, or by `noria job cancel`"
            )
            period = background.WorkPeriod([os.environ["PWD"], terms.JAIL_KEPT, "/tmp"])
            if self.wait(period.ends_at):
                return
            if not (_is_interrupted() or period.has_worked()):
                say(f"these processes have done nothing for {minutes}, and are ended: {background.names()}")
                return

    def stop(self) -> None:
        """Give the script Ctrl-C, and then ask the other processes to end. The jail's end kills the rest."""
        until = time.monotonic() + terms.STOP_SECONDS
        if self.code is None:
            say(f"the script gets Ctrl-C, and has {terms.STOP_SECONDS} s to end")
            # A terminal also signals the whole group, so that the programs of a shell script get it.
            with suppress(ProcessLookupError):
                os.killpg(self.script.pid, signal.SIGINT)
            self.wait(until, lambda: self.code is not None)
        if self.code is None:
            say("the script has not ended, and is killed")
            self.script.kill()
            self.code = KILLED
        # A shell lets its background processes ignore Ctrl-C.
        for process in background.processes():
            with suppress(ProcessLookupError):
                os.kill(process.pid, signal.SIGTERM)
        self.wait(until, lambda: False)


def supervise(command: Sequence[str]) -> int:
    """Run the script and its background work to their end, and return the first exit code of a failure."""
    # A script inherits an ignored SIGINT, as from a node in the background, but never a handler.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    words = list(command)
    variables = dict(os.environ)
    if words[0] == terms.COMMAND[0]:
        # A conda environment may have another Python, and its activation may name that one's modules.
        words[0] = sys.executable
        variables = {name: value for name, value in variables.items() if name not in IMPORT_VARIABLES}
    try:
        running = ScriptProcesses(words, variables)
    except OSError as error:
        say(f"cannot run {command[0]!r}: {error.strerror}")
        return NOT_FOUND
    running.wait(math.inf, lambda: running.code is not None or _is_interrupted())
    running.await_background()
    later = list(running.later_codes)
    if not running.have_ended():
        running.stop()
    code = running.code or 0
    if SIGNALLED + signal.SIGTERM in (code, *later):
        time.sleep(SHUTDOWN_SECONDS)
    if not code and (code := next((each for each in later if each and each not in STOPPED), 0)):
        say("a background process has failed")
    say(f"the script has ended with exit code {code}")
    return code


def main(project: str, starts: str, *command: str) -> int:
    """Run one start of a driver, and return the exit code."""
    _move_in(project)
    if int(starts) > 1:
        say("the machine has interrupted the script, so it starts again from the top")
        with suppress(OSError), Path(terms.JAIL_CALLS).open("ab") as calls:
            calls.write(b"\n\n")
        os.environ[terms.PROJECT_VARIABLE] = project
        if (aside := Path.home() / f"{terms.INTERRUPTED}{int(starts) - 1}").exists():
            say(SET_ASIDE.format(aside.name))
    try:
        _enter()
    except Error as error:
        say(f"the script cannot start: {error}")
        return 1
    except Exception:
        say(f"the script cannot start:\n{traceback.format_exc()}")
        return 1
    say(f"starting {shlex.join(command)} (Python {platform.python_version()})")
    return supervise(command)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
