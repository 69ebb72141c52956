"""Download wheels with pip, from wherever the owner's ``pip install`` would take them."""

from __future__ import annotations

import configparser
import os
import re
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from noria.jail.interpreter import Interpreter
from noria.jail.packages.tools import POLL_SECONDS, NoWheel, WheelAbsent, name_in, run_tool
from noria.primitives.hashes import blake3
from noria.work.distributions import normalised

PIP_OPTIONS: Final = (
    *("--only-binary", ":all:", "--no-cache-dir", "--no-input", "--quiet"),
    # pip would build a dependency that a wheel names by its URL, and so run its code.
    *("--no-deps", "--disable-pip-version-check"),
)
PIP_VARIABLES: Final = {"PIP_REQUIRE_VIRTUALENV": "0", "PIP_REQUIRE_VENV": "0"}
"""The two names of a setting that guards an interpreter's own packages, which stay untouched here."""
SOURCE_VARIABLES: Final = ("PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL", "PIP_FIND_LINKS", "PIP_NO_INDEX")
_CREDENTIALS: Final = re.compile(r"(?<=://)[^/\s]*@|\?\S*")
_UNFETCHED: Final = re.compile(r"Could not fetch URL \S+ (?!404 )")
_STATUS: Final = re.compile(r"\b[45]\d\d(?= (?:Client Error|Server Error|error responses))")
_BUSY: Final = re.compile(r"\b(408|429) Client Error")
PAUSES_SECONDS: Final = (2, 8)
"""Before further attempts at a busy index. pip itself repeats only a 429 that has ``Retry-After``."""


class PackageIndex:
    """The owner's present sources of wheels for one interpreter.

    Attributes
    ----------
    identity
        Digests of the settings that name the sources. A new password does not change them.
    """

    def __init__(self, python: Interpreter) -> None:
        self._pip = python.pip()
        # pip gets all settings as variables. It would overlook a private index in the section `install`, or
        # in the file of the miner's environment under another Python, and take a stranger's package.
        self._variables = settings = pip_settings(Path(self._pip[0])) | PIP_VARIABLES
        sources = [f"{name}={settings[name]}" for name in SOURCE_VARIABLES if name in settings]
        self.identity = [blake3(os.fsencode(_CREDENTIALS.sub("", source))).hex() for source in sources]

    def download(
        self,
        lines: Sequence[str],
        folder: Path,
        check: Callable[[], None],
        platform: Sequence[str] = (),
        *,
        sha256: str = "",
        remedy: str = "",
    ) -> list[Path]:
        """Return a wheel for each requirement, in a new subfolder of `folder`, or raise `NoWheel`.

        With `sha256`, pip takes the file that has this hash, even if it would prefer another build.
        """
        target = folder / "downloads"
        listed = ", ".join(lines)
        log = folder / "pip.log"
        options = [*PIP_OPTIONS, *platform, "--dest", str(target), "--log", str(log)]
        command = [*self._pip, "download", *options]
        if sha256:
            # Only a file can give pip a hash.
            hashed = folder / "hashed.txt"
            hashed.write_text("".join(f"{line} --hash=sha256:{sha256}\n" for line in lines))
            command += ["--requirement", str(hashed)]
        else:
            command += lines
        try:
            _outlast_busy(
                lambda: run_tool(command, self._variables, listed, folder, check, remedy), log, check
            )
        except WheelAbsent as error:
            if problem := _index_problem(log):
                raise NoWheel(
                    f"one of this machine's indexes {problem}: its owner must check pip's settings and "
                    f"tokens. If that index is not needed: {error}"
                ) from error
            raise
        files = {normalised(file.name.partition("-")[0]): file for file in target.glob("*.whl")}
        if files.keys() != set(map(name_in, lines)):
            raise NoWheel(f"pip has not downloaded one wheel for {listed}")
        return [files[name_in(line)] for line in lines]


def pip_settings(program: Path) -> dict[str, str]:
    """Return this process's variables, with what ``pip install`` under `program` would read in files."""
    files = _settings_files(program)
    settings = _section(files, "global") | _section(files, "download") | _section(files, "install")
    return settings | {name: value for name, value in os.environ.items() if value}


def _outlast_busy(run_pip: Callable[[], None], log: Path, check: Callable[[], None]) -> None:
    """Run pip, and again after each pause if its log shows that a server was busy."""
    for seconds in PAUSES_SECONDS:
        try:
            return run_pip()
        except NoWheel:
            if not (log.exists() and _BUSY.search(log.read_text(errors="replace"))):
                raise
        log.unlink()
        for _ in range(round(seconds / POLL_SECONDS)):
            check()
            time.sleep(POLL_SECONDS)
    return run_pip()


def _index_problem(log: Path) -> str:
    """Say how an index has failed, if one has. pip takes it for an empty one, and tells only its log.

    The log's own words are not for the requester, because they hold the index's address.
    """
    with log.open(errors="replace") as lines:
        for line in filter(_UNFETCHED.search, lines):
            status = _STATUS.search(line)
            return f"answers with the status {status[0]}" if status else "cannot be reached"
    return ""


def _settings_files(program: Path) -> list[str]:
    """Return the files that pip's manual names, the weakest first. Asking pip would take half a second.

    The file of the miner's environment counts for every interpreter, below that interpreter's own.
    """
    chosen = os.environ.get("PIP_CONFIG_FILE", "")
    if chosen == os.devnull:
        return []
    shared = os.environ.get("XDG_CONFIG_DIRS") or "/etc/xdg"
    folders = [*(f"{folder}/pip" for folder in shared.split(os.pathsep)), "/etc"]
    if not os.access(chosen, os.F_OK):
        own = os.environ.get("XDG_CONFIG_HOME") or "~/.config"
        folders += map(os.path.expanduser, ("~/.pip", f"{own}/pip"))
    if not (program.parent.parent / "pyvenv.cfg").exists():
        program = program.resolve()
    return [*(f"{folder}/pip.conf" for folder in (*folders, sys.prefix, program.parent.parent)), chosen]


def _section(files: Sequence[str], section: str) -> dict[str, str]:
    """Return one section of pip's settings as the variables that have the same effect."""
    variables = {}
    for file in files:
        parser = configparser.RawConfigParser()
        # pip itself reports a malformed file.
        with suppress(configparser.Error, ValueError):
            parser.read(file)
            for name, value in parser.items(section):
                variables["PIP_" + name.removeprefix("--").replace("-", "_").upper()] = value
    return variables
