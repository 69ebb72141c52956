"""Turns the values of ``--native-python`` into the interpreters that an owner lends.

Calls can read an interpreter's whole folder. So only the owner's command searches for them, and lists them.
A node takes the resulting paths, and never adds one by itself.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections import deque
from collections.abc import Container, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Final

from platformdirs import user_config_path, user_data_path, user_state_path

from noria.jail.mounts.view import Python, View
from noria.jail.packages import FREE_BYTES_MIN
from noria.jail.process import Jail, JailUnavailable
from noria.jail.python_versions import ALL, INSTALLED, VERSION, is_request, versions_in
from noria.jail.trial import trial_call
from noria.operate.reports import Progress, Report
from noria.primitives.disk.file_lock import wait_for_lock
from noria.primitives.errors import BadArgument, OperationError, bad_argument
from noria.primitives.text import mask_unprintable, one_line

PRIVATE_PARTS: Final = ("pip.conf", ".condarc", "conda-meta/state", "envs/*/conda-meta")
"""Where a Python's folder keeps passwords of indexes, saved variables, and the owner's other environments."""


def choose_pythons(
    words: Sequence[str],
    hidden: Sequence[Path],
    report: Report,
    saved: Sequence[str] = (),
    *,
    is_new: bool = False,
) -> list[str]:
    """Return the paths of the interpreters to offer beside that of this process, and report their folders.

    Programs among the `words` replace the `saved` paths, whereas versions add to them. Unless it names
    programs, a consent that `is_new` includes the installed Pythons. No folder may hold one of `hidden`.

    Raises
    ------
    BadArgument, PythonNotFetched
        If a word names nothing, or if a version that is given by its number cannot be had.
    """
    named = [_absolute(word) for word in words if not is_request(word)]
    own = Python.find(None)
    offered = {own.version: own}
    paths = []
    for path in named or saved:
        try:
            python = Python.find(Path(path))
            offered[python.version] = python
        except ValueError:
            report("warning", f"{path} does not start as Python 3.11 or later, so it is not offered")
            # Its disk may come back, so it stays in the settings until the owner chooses anew.
            if words and not named:
                continue
        paths.append(path)
    with bad_argument(ValueError):
        View((), [python.program for python in offered.values() if python is not own], hidden)

    def add(python: Python) -> None:
        _try(python, hidden)
        offered[python.version] = python
        # The last path of a version wins, and that must be the owner's own choice.
        paths.insert(0, str(python.program))

    wanted = versions_in(words)
    takes_any = INSTALLED in words or (is_new and not named)
    for python in _installed(offered) if takes_any or wanted else ():
        if takes_any or python.version in wanted:
            try:
                _check_private_parts(python)
                add(python)
            except ValueError as error:
                report("note", f"{python.program} is left out: {error}")
    fetcher = PythonFetcher(report)
    for version in wanted:
        try:
            if version not in offered:
                with bad_argument(ValueError):
                    add(fetcher.fetch(version))
        except (PythonNotFetched, BadArgument) as error:
            if version in words:
                raise
            report("warning", str(error))
    listed = ", ".join(f"{version} in {offered[version].prefix}" for version in sorted(offered))
    report("note", f"calls get these Pythons, and can read their folders: {listed}")
    return paths


def check_programs(words: Iterable[str]) -> None:
    """Raise `BadArgument` if a word is neither a version nor a Python that starts."""
    for word in words:
        if not is_request(word):
            with bad_argument(ValueError):
                Python.find(Path(_absolute(word)))


def _absolute(name: str) -> str:
    """Return the absolute path of a program, or raise `BadArgument`.

    An absolute path may be missing, because a service or a batch job repeats its command months later.
    """
    path = Path(name).expanduser()
    if (found := path if path.is_absolute() else shutil.which(path)) is None:
        raise BadArgument(
            f"--native-python {name!r:.80} is not a program: give a path like /usr/bin/python3, "
            f"a minor version from 3.11 on, `{INSTALLED}` or `{ALL}`"
        )
    return str(Path(found).absolute())


def _installed(known: Container[str]) -> Iterator[Python]:
    """Yield the Pythons of other versions that Noria or uv has fetched, or that are on ``PATH``."""
    uv = Path(os.environ.get("UV_PYTHON_INSTALL_DIR") or user_data_path("uv") / "python")
    folders = [links_folder(), *map(Path, os.get_exec_path()), *sorted(uv.glob("cpython-*/bin"))]
    for folder in filter(Path.is_absolute, dict.fromkeys(folders)):
        programs = []
        with suppress(OSError):
            programs = sorted(folder.glob("python3.*"))
        for program in programs:
            version = program.name.removeprefix("python")
            # The shims of pyenv's inactive versions do not start.
            with suppress(ValueError):
                if VERSION.fullmatch(version) and version not in known:
                    python = Python.find(program)
                    if python.version not in known:
                        yield python


def _check_private_parts(python: Python) -> None:
    """Raise `ValueError` if a Python that the owner has not named has one of `PRIVATE_PARTS`."""
    if parts := [path for pattern in PRIVATE_PARTS for path in python.prefix.glob(pattern)]:
        raise ValueError(f"calls could read {parts[0]}; to allow that, give --native-python this program")


def _try(python: Python, hidden: Sequence[Path]) -> None:
    """Raise `ValueError` if a Python's folder holds secrets, or if it alone does not start in a jail."""
    # A Python that was built into ~/.local would show the wallet.
    private = [*hidden, user_data_path(), user_state_path(), user_config_path()]
    for secret in private:
        if secret.resolve().is_relative_to(python.prefix):
            raise ValueError(f"calls could read {secret} through its folder")
    view = View((), [python.program], ())
    # A miner without any jail can still pass its Pythons on to its batch jobs.
    if (problem := _jail_problem(view, python)) and not _jail_problem(view, view.own):
        raise ValueError(f"Python {python.version} does not start in a jail ({problem})")


def _jail_problem(view: View, python: Python) -> str:
    with tempfile.TemporaryDirectory(prefix="noria-") as folder:
        try:
            Jail(Path(folder, "trial"), view, trial_call(python.version), (), b"").close()
        except JailUnavailable as error:
            return error.problem
    return ""


# Fetches a version of Python with uv, micromamba or conda, into a folder that this user's miners share.
#
# A conda environment cannot be moved, so each version is installed in its final place. A link in
# `links_folder` is made last. An installation without one counts as interrupted, and the next attempt
# replaces it.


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
