"""The wrapper: the first program in a driver's jail. It prepares the account, and runs the script.

The node starts it as ``python -m noria.native.driver.inside PROJECT STARTS COMMAND…`` with the log as its
output, and asks for Ctrl-C through a file. Its exit code is the script's. The script can change all that the
wrapper does, so the node enforces each limit itself.
"""

from __future__ import annotations

import os
import platform
import shlex
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.jail.driver import terms
from noria.primitives.errors import Error

POLL_SECONDS: Final = 0.25
SHUTDOWN_SECONDS: Final = 5.0
"""In a shutdown, the script's signal may come before the jail's, and must not pass for the script's end."""
SIGNALLED: Final = 128
"""Like a shell, the wrapper adds this to the signal that has ended the script."""
NOT_FOUND: Final = 127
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


def supervise(command: Sequence[str]) -> int:
    """Run the script to its end, and return its exit code."""
    # A script inherits an ignored SIGINT, as from a node in the background, but never a handler.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    words = list(command)
    variables = dict(os.environ)
    if words[0] == terms.COMMAND[0]:
        # A conda environment may have another Python, and its activation may name that one's modules.
        words[0] = sys.executable
        variables = {name: value for name, value in variables.items() if name not in IMPORT_VARIABLES}
    try:
        script = subprocess.Popen(words, env=variables, stdin=subprocess.DEVNULL, process_group=0)
    except OSError as error:
        say(f"cannot run {command[0]!r}: {error.strerror}")
        return NOT_FOUND
    while script.poll() is None and not _is_interrupted():
        time.sleep(POLL_SECONDS)
    if script.poll() is None:
        say(f"the script gets Ctrl-C, and has {terms.STOP_SECONDS} s to end")
        # A terminal also signals the whole group, so that the programs of a shell script get it.
        with suppress(ProcessLookupError):
            os.killpg(script.pid, signal.SIGINT)
        try:
            script.wait(terms.STOP_SECONDS)
        except subprocess.TimeoutExpired:
            say("the script has not ended, and is killed")
            script.kill()
    code = script.wait()
    code = code if code >= 0 else SIGNALLED - code
    if code == SIGNALLED + signal.SIGTERM:
        time.sleep(SHUTDOWN_SECONDS)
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
