"""Find or make the lock for a value of the option ``conda``."""

from __future__ import annotations

import hashlib
import os
import threading
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, TypeAlias

from noria.client.files.output import expanded
from noria.jail.conda.channels import own_subdir
from noria.jail.conda.locks import SUBDIRS
from noria.native.conda.lock_files import (
    TITLE,
    LockedEnvironment,
    LockOrigin,
    parse_lock,
    read_lock,
    write_lock,
)
from noria.native.conda.pip_section import PipSection, are_unchanged
from noria.native.conda.recipes import (
    CondaRecipe,
    RecipeError,
    read_text,
    recipe_of_list,
    recipe_of_text,
)
from noria.native.conda.solving import SolveTarget, refuse_in_script, solve, stated_lock
from noria.native.limits import NativeCallOptions
from noria.primitives.errors import InvalidOption
from noria.primitives.voice import tell

CondaOption: TypeAlias = str | os.PathLike[str] | Sequence[str]
USED: Final = "used-"
"""Begins the name of a run folder's copy of a file's lock, which outlasts a change to the file."""


@dataclass(frozen=True, slots=True)
class CondaFile:
    """A file as it was when the user named it, so that neither an edit nor ``chdir`` changes a later view."""

    name: str
    path: Path
    text: str


CondaSource: TypeAlias = CondaFile | CondaRecipe | LockedEnvironment


def source_of(option: CondaOption | LockedEnvironment | None) -> CondaSource:
    """Read a value, or raise `InvalidOption`. Its type tells a file from packages."""
    if isinstance(option, LockedEnvironment):
        return option
    if option is None or (isinstance(option, str | list | tuple) and not option):
        return LockedEnvironment()
    if isinstance(option, str | os.PathLike):
        name = os.fsdecode(option)
        try:
            path = Path(expanded(name)).absolute()
            text = read_text(path)
            if text.startswith(TITLE):
                return replace(parse_lock(text)[1], folder=path.parent).checked()
            return CondaFile(name, path, text)
        except RecipeError as error:
            raise error.about(repr(name)[:200]) from None
    if not isinstance(option, list | tuple):
        raise InvalidOption(
            "conda", f'must be a file such as "environment.yml" or a list of packages, not {option!r:.60}'
        )
    try:
        return recipe_of_list(option)
    except RecipeError as error:
        raise error.about("a list") from None


def lock_path(file: Path, target: SolveTarget) -> Path:
    """Return the place of a file's lock."""
    return file.with_name(f"{file.name}.{target}.lock")


class CondaLocks:
    """The locks of an executor and its views. Any thread may ask, and each recipe is solved once.

    A lock lies beside its file. That of a list, or of a file in a read-only folder, lies in `run_folder`, the
    hidden part of a resume folder, so that a resumed run keeps it. Without one, it lasts as long as this
    object. The locks are for this machine's processor if the calls are local. For miners they are for x86-64,
    unless conda's variable ``CONDA_SUBDIR`` says ``linux-aarch64``.
    """

    def __init__(self, run_folder: Path | None = None, *, is_local: bool = False) -> None:
        self._folder = None if run_folder is None else run_folder.absolute() / "conda"
        subdir = own_subdir() if is_local else os.environ.get("CONDA_SUBDIR")
        self.subdir = subdir if subdir and subdir in SUBDIRS.values() else SUBDIRS["x86_64"]
        self._known: dict[tuple[CondaSource, SolveTarget], LockedEnvironment] = {}
        self._turn = threading.RLock()

    @classmethod
    def for_resume(cls, resume: object, *, is_local: bool) -> CondaLocks:
        """Return the locks of an executor with the option ``resume``, which is checked later."""
        if not isinstance(resume, str | os.PathLike) or not os.fspath(resume):
            return cls(is_local=is_local)
        from noria.client.resume.folder import NAME

        return cls(Path(expanded(resume), NAME), is_local=is_local)

    def environment(self, source: CondaSource, *, has_gpus: bool = False) -> LockedEnvironment:
        """Return a source's lock and variables, or raise `InvalidOption`."""
        if isinstance(source, LockedEnvironment):
            return source
        target = SolveTarget(self.subdir, has_gpus)
        if (known := self._known.get((source, target))) is not None:
            return known
        with self._turn:
            if (source, target) not in self._known:
                self._known[source, target] = self._find(source, target)
            return self._known[source, target]

    def store(self, name: str, *, has_gpus: bool = False) -> Path:
        """Lock a file, and return the lock's path: its own, if it has all hashes. Raise `InvalidOption`."""
        source = source_of(Path(name))
        environment = self.environment(source, has_gpus=has_gpus)
        if not isinstance(source, CondaFile):
            return Path(name)
        target = SolveTarget(self.subdir, has_gpus)
        if (found := read_lock(lock_path(source.path, target))) is not None and found[1] == environment:
            return lock_path(Path(name), target)
        if stated_lock(recipe_of_text(source.text, self.subdir)):
            return Path(name)
        raise RecipeError("lies where no lock can be written: copy it to another folder").about(repr(name))

    def _find(self, source: CondaFile | CondaRecipe, target: SolveTarget) -> LockedEnvironment:
        subject = repr(source.name)[:200] if isinstance(source, CondaFile) else f"{list(source.specs)!r:.100}"
        try:
            if isinstance(source, CondaFile):
                return replace(self._of_file(source, target), folder=source.path.parent).checked()
            if (kept := self._kept(source.digest, target)) is not None:
                return kept[1]
            environment = solve(source, target, "conda", PipSection(Path()), Path())
            self._keep(source.digest, target, environment, target.versions)
        except RecipeError as error:
            raise error.about(subject) from None
        return environment

    def _of_file(self, file: CondaFile, target: SolveTarget) -> LockedEnvironment:
        place = lock_path(file.path, target)
        shown = lock_path(Path(file.name), target)
        text_digest = hashlib.sha256(file.text.encode()).hexdigest()
        origin, stored = read_lock(place) or (None, LockedEnvironment())
        folder = file.path.parent
        is_for_target = origin is not None and not target.rejects(origin.system)
        if origin is not None and not origin.system and target.overrides:
            tell(f"{shown} does not say for which CUDA and glibc it is: delete it to solve for yours")
        is_unedited = origin is not None and origin.text == text_digest
        if origin is not None and is_for_target and is_unedited and are_unchanged(origin.included, folder):
            self._keep(USED + origin.recipe, target, stored, origin.system)
            return stored
        try:
            recipe = recipe_of_text(file.text, target.subdir)
        except RecipeError:
            # A script's jail usually lacks PyYAML, and installing that would not help.
            refuse_in_script(target)
            raise
        section = PipSection.of(recipe, folder)
        projects = section.project_files()
        recipe = replace(
            recipe, pip=tuple(dict.fromkeys([*section.decisive, *(text for _, text in projects)]))
        )
        if lock := stated_lock(recipe):
            return LockedEnvironment(lock)
        is_current = origin is not None and origin.recipe == recipe.digest
        earlier = (
            (origin, stored) if origin and is_current and is_for_target else self._kept(recipe.digest, target)
        )
        if earlier is None and origin is not None:
            # A change has been undone. A deleted lock, in contrast, asks for newer packages.
            earlier = self._kept(USED + recipe.digest, target)
            if earlier is not None:
                tell(f"{file.name} is as in an earlier run, so it gets that run's packages again")
        for note in recipe.notes:
            tell(f"{file.name}: {note}")
        if earlier is None and origin is not None:
            cause = "has a lock for another CUDA or glibc than you have chosen"
            tell(f"{file.name} {cause if is_current else 'has changed since its lock was made'}")
        solved = solve(recipe, target, file.name, section, file.path) if earlier is None else earlier[1]
        system = target.versions if earlier is None else earlier[0].system
        environment = replace(solved, variables=recipe.variables)
        included = (*section.included, *section.project_files())
        origin = LockOrigin(
            text_digest, recipe.digest, environment.digest, recipe.variables, included, solved.built, system
        )
        self._keep(USED + recipe.digest, target, environment, system)
        try:
            write_lock(place, origin, environment)
        except OSError as error:
            self._keep(recipe.digest, target, replace(solved, variables=()), system)
            outcome = f"cannot write {shown} ({error.strerror}), so other runs may get other versions"
        else:
            count = len(solved.lock) + len(solved.built)
            outcome = f"locked {count:,} {'package' if count == 1 else 'packages'} in {shown}"
        if earlier is None:
            tell(f"{file.name}: {outcome}")
        return environment

    def _kept(self, name: str, target: SolveTarget) -> tuple[LockOrigin, LockedEnvironment] | None:
        found = None if self._folder is None else read_lock(lock_path(self._folder / name, target))
        return None if found is None or target.rejects(found[0].system) else found

    def _keep(
        self, name: str, target: SolveTarget, environment: LockedEnvironment, system: dict[str, str]
    ) -> None:
        if self._folder is None:
            return
        # The resume folder reports a full or read-only disk itself, and a lost lock is noticed by its hash.
        with suppress(OSError):
            self._folder.parent.mkdir(0o700, parents=True, exist_ok=True)
            self._folder.mkdir(exist_ok=True)
            origin = LockOrigin(
                "",
                name.removeprefix(USED),
                environment.digest,
                environment.variables,
                (),
                environment.built,
                system,
            )
            write_lock(lock_path(self._folder / name, target), origin, environment)


@dataclass(frozen=True, slots=True)
class CondaChoice:
    """The option of one executor or view. A view with GPUs needs another lock for the same source."""

    locks: CondaLocks
    source: CondaSource

    def for_view(self, option: CondaOption | None) -> CondaChoice:
        """Return the choice of a view. None keeps this one."""
        return self if option is None else CondaChoice(self.locks, source_of(option))

    def applied_to(self, options: NativeCallOptions, base: Path = Path()) -> NativeCallOptions:
        """Return the options with the environment for calls in the folder `base`, or raise `ValueError`."""
        if self.source != LockedEnvironment():
            # A mistake in another option should not wait for the solver.
            replace(options, conda=()).header()
        found = self.locks.environment(self.source, has_gpus=bool(options.gpus))
        return replace(options, conda=found.lock, conda_variables=found.call_variables(base))

    def with_files(
        self, files: Iterable[str | os.PathLike[str]] | None, options: NativeCallOptions, base: Path = Path()
    ) -> Iterable[str | os.PathLike[str]] | None:
        """Return the option ``files`` with those of the environment's built packages."""
        own = self.locks.environment(self.source, has_gpus=bool(options.gpus)).files(base)
        # The executor refuses a single path.
        return files if not own or isinstance(files, str | bytes | os.PathLike) else [*(files or ()), *own]


def lock_of(option: CondaOption | None, *, has_gpus: bool = False) -> tuple[str, ...]:
    """Return the lock for miners of a file or a list of packages, or raise `InvalidOption`."""
    return CondaLocks().environment(source_of(option), has_gpus=has_gpus).lock
