"""A lock on disk: a comment, a line of JSON that says what the lock was made from, and its lines."""

from __future__ import annotations

import hashlib
import json
import os
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

from noria.jail.conda.locks import Lock
from noria.jail.conda.sent import VARIABLE, SentPackages
from noria.native.conda.built import BuiltPackage
from noria.native.conda.pip_section import IncludedFiles
from noria.native.conda.recipes import RecipeError, read_text
from noria.primitives.disk.files import write_atomically

TITLE: Final = "# Noria's lock of a conda environment. Commit it, or delete it to get newer packages."


@dataclass(frozen=True, slots=True)
class LockedEnvironment:
    """All that a call gets from the option ``conda``: a lock, and the file's ``variables:``.

    The paths of the `built` packages start at the file's `folder`.
    """

    lock: Lock = ()
    variables: tuple[tuple[str, str], ...] = ()
    built: tuple[BuiltPackage, ...] = ()
    folder: Path = field(default=Path(), compare=False)

    @property
    def digest(self) -> str:
        """What tells results of different environments apart; empty without one. Resume folders store it."""
        if not self.lock:
            return ""
        decisive = [self.lock, self.variables, *msgspec.to_builtins(self.built)]
        return hashlib.sha256(json.dumps(decisive).encode()).hexdigest()

    def files(self, base: Path) -> list[str]:
        """Return the paths that a call in the folder `base` needs for the `built` packages."""
        paths = (self.folder / name for each in self.built for name in (each.archive, *each.sources))
        return [os.path.relpath(path, base) for path in paths if path.exists()]

    def call_variables(self, base: Path, *, is_absolute: bool = False) -> tuple[tuple[str, str], ...]:
        """Return the `variables`, and the one that leads such a call to the `built` packages."""
        if not self.built:
            return self.variables

        def spelled(name: str) -> str:
            path = os.path.normpath(self.folder / name)
            return path if is_absolute else os.path.relpath(path, base)

        sent = SentPackages(
            tuple(spelled(each.archive) for each in self.built),
            tuple(spelled(name) for each in self.built for name in each.folders),
            tuple(program for each in self.built for program in each.programs),
        )
        return (*self.variables, (VARIABLE, msgspec.json.encode(sent).decode()))

    def checked(self) -> LockedEnvironment:
        """Return this environment, or raise `RecipeError` if a built package is gone."""
        for each in self.built:
            if not each.is_intact(self.folder):
                raise RecipeError(
                    f"has a lock that needs {each.archive!r:.200}, but that is missing or changed: keep it "
                    "with the lock, or delete the lock to build it again"
                )
        return self


class LockOrigin(msgspec.Struct, frozen=True, omit_defaults=True):
    """The hashes of a file's text, of its `CondaRecipe`, and of the `LockedEnvironment` that they gave.

    An equal text with equal `included` files needs no parser, which a submitted script may lack. `system`
    has the `SolveTarget.versions`, unless the lock is from release 0.8.0 or an earlier one.
    """

    text: str
    recipe: str
    digest: str
    variables: tuple[tuple[str, str], ...] = ()
    included: IncludedFiles = ()
    built: tuple[BuiltPackage, ...] = ()
    system: dict[str, str] = {}


def parse_lock(text: str) -> tuple[LockOrigin, LockedEnvironment]:
    """Read a lock file's text, or raise `RecipeError`."""
    _, origin_line, *lines = [*text.split("\n"), ""]
    with suppress(msgspec.MsgspecError, RecursionError):
        origin = msgspec.json.decode(origin_line.removeprefix("#"), type=LockOrigin)
        lock = msgspec.convert(list(filter(None, map(str.strip, lines))), Lock)
        environment = LockedEnvironment(lock, origin.variables, origin.built)
        if lock and environment.digest == origin.digest:
            return origin, environment
    raise RecipeError("is damaged or edited, as after a merge: restore it, or delete it to solve again")


def read_lock(path: Path) -> tuple[LockOrigin, LockedEnvironment] | None:
    """Return a stored lock, or None if there is none. Raise `InvalidOption` if it is damaged."""
    try:
        if not path.exists():
            return None
    except OSError:
        return None  # No lock can be written there either.
    try:
        return parse_lock(read_text(path))
    except RecipeError as error:
        raise error.about(f"an environment with the lock {path}") from None


def write_lock(path: Path, origin: LockOrigin, environment: LockedEnvironment) -> None:
    """Store a lock, or raise `OSError`."""
    lines = [TITLE, f"# {msgspec.json.encode(origin).decode()}", *environment.lock, ""]
    write_atomically(path, "\n".join(lines).encode(), sync="folder", shared=True)
