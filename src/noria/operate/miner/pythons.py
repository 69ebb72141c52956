"""Turns the values of ``--native-python`` into the interpreters that an owner lends.

Calls can read an interpreter's whole folder. So only the owner's command searches for them, and lists them.
A node takes the resulting paths, and never adds one by itself.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Container, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from platformdirs import user_config_path, user_data_path, user_state_path

from noria.jail.mounts.view import Python, View
from noria.jail.process import Jail, JailUnavailable
from noria.jail.python_versions import ALL, INSTALLED, VERSION, is_request, versions_in
from noria.jail.trial import trial_call
from noria.operate.miner.python_fetch import PythonFetcher, PythonNotFetched, links_folder
from noria.operate.reports import Report
from noria.primitives.errors import BadArgument, bad_argument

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
