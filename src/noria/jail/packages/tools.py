"""Run pip and the unpacker as processes that can be stopped, and explain their failures."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import tempfile
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria._core import MachineFailure
from noria.jail.protocol.calls import SENT
from noria.work.distributions import normalised

POLL_SECONDS: Final = 0.5
_URL: Final = re.compile(r"\w+://\S*|(?<=url: )\S+")
"""An index's address may hold a token. pip hides only a password."""


class NoWheel(MachineFailure):
    """A requirement's wheel cannot be downloaded or unpacked."""


class WheelAbsent(NoWheel):
    """The index has answered, and lists no such wheel."""


def run_tool(
    command: Sequence[str],
    variables: Mapping[str, str],
    line: str,
    folder: Path,
    check: Callable[[], None],
    remedy: str = "",
) -> None:
    """Run a command for the requirement `line` in `folder`, or raise `NoWheel`. `check` may end it."""
    with tempfile.TemporaryFile("w+", errors="replace", dir=folder) as log:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            cwd=folder,
            env={**os.environ, **variables, "TMPDIR": str(folder)},
            umask=0o022,
            start_new_session=True,
        )
        try:
            while process.returncode is None:
                check()
                with suppress(subprocess.TimeoutExpired):
                    process.wait(POLL_SECONDS)
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        if process.returncode:
            log.seek(0)
            last = "\n".join(_URL.sub("the index", one[:1000]).rstrip()[:140] for one in deque(log, 2))
            failure = WheelAbsent if "No matching distribution" in last else NoWheel
            raise failure(f"pip cannot install {line} as a wheel. {remedy or _remedy(line)}\n{last}")


def name_in(line: str) -> str:
    """Return the normalised name in a requirement that has neither extras nor markers."""
    return normalised(re.split("[<>=!~]", line)[0])


def _remedy(line: str) -> str:
    return (
        f'If it is plain Python, use packages=["{name_in(line)}{SENT}"]. Otherwise name another build, '
        "or the owner gives --native-python an environment that has it."
    )
