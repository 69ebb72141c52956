"""Fetches a version of Python with uv, micromamba or conda, into a folder that this user's miners share.

A conda environment cannot be moved, so each version is installed in its final place. A link in `links_folder`
is made last. An installation without one counts as interrupted, and the next attempt replaces it.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import time
from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import IO, Final

from platformdirs import user_data_path

from noria.jail.mounts.view import Python
from noria.jail.packages import FREE_BYTES_MIN
from noria.operate.reports import Progress, Report
from noria.primitives.disk.file_lock import wait_for_lock
from noria.primitives.errors import OperationError
from noria.primitives.text import mask_unprintable, one_line

TOOLS: Final = {"uv": "UV", "micromamba": "MAMBA_EXE", "conda": "CONDA_EXE"}
"""Each tool, and the variable in which it names its program. Conda is often only a function of the shell."""
SECONDS_MAX: Final = 600
"""For one tool and one version. This suffices for 150 MB at 2 Mbit/s."""
PROGRESS_SECONDS: Final = 15
NEEDED_BYTES: Final = FREE_BYTES_MIN + (1 << 30)
"""An interpreter and its downloads take less than 1 GiB, and must leave the space that calls need."""


class PythonNotFetched(OperationError):
    """A version of Python could not be installed."""


def links_folder() -> Path:
    """Return the folder with a link to each fetched Python. It is no cache, because settings name them."""
    return user_data_path("noria", appauthor=False) / "pythons" / "bin"


class PythonFetcher:
    """Installs Pythons with the first of this machine's tools that succeeds."""

    def __init__(self, report: Report) -> None:
        self._report = report
        self._tools = {
            tool: Path(program).absolute()
            for tool, variable in TOOLS.items()
            if (program := shutil.which(tool) or shutil.which(os.environ.get(variable, tool)))
        }

    def fetch(self, version: str) -> Python:
        """Return a fetched Python of a version such as ``3.13``, or raise `PythonNotFetched`."""
        link = links_folder() / f"python{version}"
        folder = link.parent.with_name(version)
        progress = Progress(self._report)
        busy = f"another process is fetching Python {version}"
        try:
            link.parent.mkdir(parents=True, exist_ok=True)
            with Path(f"{folder}.lock").open("a") as lock:
                if not wait_for_lock(lock, SECONDS_MAX, lambda: progress(busy)):
                    raise PythonNotFetched(f"{busy}: repeat this when it has ended")
                with suppress(ValueError):
                    return Python.find(link)
                link.unlink(missing_ok=True)
                python = self._install(version, folder, lock)
                link.symlink_to(python.program)
                return python
        except OSError as error:
            raise PythonNotFetched(
                f"Python {version} cannot be stored ({error}): set XDG_DATA_HOME to another folder"
            ) from error

    def _install(self, version: str, folder: Path, lock: IO[str]) -> Python:
        if not self._tools:
            raise PythonNotFetched(
                f"fetching Python {version} needs uv, micromamba or conda: put one on PATH, and repeat this"
            )
        shutil.rmtree(folder, ignore_errors=True)
        if shutil.disk_usage(folder.parent).free < NEEDED_BYTES:
            raise PythonNotFetched(
                f"fetching Python {version} needs {NEEDED_BYTES >> 30} GiB in {folder.parent}: "
                "free the disk, or set XDG_DATA_HOME to another folder"
            )
        problems = []
        for tool in list(self._tools):
            python = None
            try:
                self._report("note", f"fetching Python {version} with {tool} into {folder}")
                # A new path changes the settings, which restarts a node that has found the old one broken.
                place = folder / os.urandom(4).hex()
                place.mkdir(parents=True)
                self._run(tool, version, place, lock)
                python = _installed_in(place, version)
                return python
            except (OSError, ValueError) as error:
                problems.append(f"{tool}: {error}")
                # Its server may be out of reach, so the next version begins with another tool.
                self._tools[tool] = self._tools.pop(tool)
            finally:
                if python is None:
                    shutil.rmtree(folder, ignore_errors=True)
        raise PythonNotFetched(
            f"Python {version} could not be fetched ({'; '.join(problems)}): "
            f"repeat this when that is mended, or when python{version} is on PATH"
        )

    def _run(self, tool: str, version: str, folder: Path, lock: IO[str]) -> None:
        """Run a tool, or raise `OSError` with its last words."""
        began = time.monotonic()
        with (folder / "log").open("w+", errors="replace") as log:
            process = subprocess.Popen(
                [self._tools[tool], *_arguments(tool, version, folder)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=folder,
                # An older uv ignores an unknown variable, but would refuse the option.
                env={**os.environ, "UV_PYTHON_INSTALL_DIR": str(folder), "UV_PYTHON_INSTALL_BIN": "0"},
                # The jails of a miner that is root have another user.
                umask=0o022,
                # If this process is killed, the lock lasts until the tool has stopped writing.
                pass_fds=[lock.fileno()],
                start_new_session=True,
            )
            try:
                while process.returncode is None:
                    try:
                        process.wait(PROGRESS_SECONDS)
                    except subprocess.TimeoutExpired as cause:
                        seconds = time.monotonic() - began
                        if seconds > SECONDS_MAX:
                            raise TimeoutError(f"it has not ended in {SECONDS_MAX} s") from cause
                        self._report("waiting", f"{tool} has been working for {seconds:.0f} s")
            finally:
                if process.poll() is None:
                    os.killpg(process.pid, signal.SIGKILL)
                    process.wait()
            if process.returncode:
                log.seek(0)
                last = " ".join(line[:200] for line in deque(filter(str.strip, log), 3))
                raise ChildProcessError(mask_unprintable(one_line(last)) or f"status {process.returncode}")


def _arguments(tool: str, version: str, folder: Path) -> list[str]:
    if tool == "uv":
        return ["python", "install", version]
    package = "python-freethreading" if version.endswith("t") else "python"
    # Conda's default channel has terms of service that the owner may not have accepted.
    channel = ["--override-channels", "--channel", "conda-forge"]
    packages = [f"{package}={version.removesuffix('t')}", "pip"]
    # With --quiet, micromamba would not say why it fails.
    return ["create", "--yes", "--prefix", str(folder / "conda"), *channel, *packages]


def _installed_in(folder: Path, version: str) -> Python:
    for program in folder.glob(f"*/bin/python{version}"):
        if (python := Python.find(program)).version == version:
            return python
    raise ValueError(f"it has installed no Python {version}")
