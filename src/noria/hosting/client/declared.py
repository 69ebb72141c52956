"""Reads the requirements that an application declares in ``requirements.txt`` and ``pyproject.toml``."""

from __future__ import annotations

import os
import re
import tomllib
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from packaging.requirements import Requirement

from noria.primitives.decoding import decode_text
from noria.work.distributions import parse, parse_all

FILES_MAX: Final = 64
INCLUDE: Final = re.compile(r"(?:-r|--requirement)[\s=]*(.+)")
EGG: Final = re.compile(r"[#&]egg=([^&\s]+)")
ITSELF: Final = re.compile(r"(-e|--editable)?[\s=]*\./?")
EDITABLE: Final = ("-e", "--editable")


@dataclass(slots=True)
class DeclaredRequirements:
    """An application's requirements.

    Attributes
    ----------
    unread
        The places of the lines that name no package and no readable file. Their text may hold a password.
    """

    requirements: list[Requirement] = field(default_factory=list)
    unread: list[str] = field(default_factory=list)


def declared(folder: Path) -> DeclaredRequirements:
    """Return what the application in a folder declares, also in the files that ``-r`` includes."""
    found = DeclaredRequirements()
    _read(folder / "requirements.txt", folder, found, set())
    with suppress(OSError, ValueError, KeyError, TypeError):
        project = tomllib.loads(decode_text((folder / "pyproject.toml").read_bytes()))["project"]
        found.requirements += parse_all(project["dependencies"])
    return found


def _read(file: Path, folder: Path, found: DeclaredRequirements, seen: set[Path]) -> bool:
    """Add the requirements of a file in pip's format. Return whether it was readable."""
    try:
        if file.resolve() in seen:
            return True
        if len(seen) >= FILES_MAX or not file.is_file():
            return False
        seen.add(file.resolve())
        text = decode_text(file.read_bytes(), is_lossy=True)
    except (OSError, ValueError, RuntimeError):
        return False
    for number, line in _lines(text):
        if include := INCLUDE.fullmatch(line):
            if _read(file.parent / include[1].strip("'\""), folder, found, seen):
                continue
        elif ITSELF.fullmatch(line) or (line.startswith("-") and not line.startswith(EDITABLE)):
            continue
        elif requirement := _requirement(line):
            found.requirements.append(requirement)
            continue
        found.unread.append(f"{os.path.relpath(file, folder)}:{number}")
    return True


def _lines(text: str) -> list[tuple[int, str]]:
    """Return the lines that say something, with their numbers. A backslash joins two."""
    lines = []
    start = ""
    for number, line in enumerate([*text.splitlines(), ""], 1):
        line = re.split(r"(?:^|\s)#", line)[0]
        if line.endswith("\\"):
            start += line[:-1]
            continue
        if whole := (start + line).strip():
            lines.append((number, whole))
        start = ""
    return lines


def _requirement(line: str) -> Requirement | None:
    """Parse a line without its options, such as ``--hash``. A URL may name its package with ``#egg=``."""
    egg = EGG.search(line)
    return parse(re.split(r"\s--?[A-Za-z]", line)[0]) or (parse(egg[1]) if egg else None)
