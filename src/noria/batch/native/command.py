"""An installed command with its options and its lines."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from noria.batch.halt import When
from noria.batch.native.lines import Line
from noria.native.commands.checks import CommandCheck
from noria.native.commands.packages import pinned_versions
from noria.native.commands.variables import CommandVariables
from noria.native.conda.lock_files import LockedEnvironment
from noria.native.connections.option import owner_list
from noria.native.dependencies.requirements import PackageResolver
from noria.native.limits import NativeCallOptions
from noria.primitives.hashes import blake3


@dataclass(frozen=True)
class NativeCommand:
    """An installed command and its calls.

    Attributes
    ----------
    template
        The program and its arguments, in which a line replaces ``{}``.
    lines
        The calls, from `plan_lines`.
    files
        Files and folders that every call can open.
    output_dir
        Folder for the files that calls write. Only a run with such a folder resumes.
    writes
        Files and folders whose returned files keep their paths.
    mirror
        See `NativeExecutor`.
    packages
        The Python packages whose programs and modules the command gets.
    conda
        The conda environment whose programs the command gets.
    variables
        The variables of ``--env``.
    labels
        The labels that a miner's machine must have.
    options
        The limits, retries and destinations of each call.
    is_local
        Whether the calls run in this machine's jail, so that the job never begins.
    halt
        Whether and how the first failure ends the run.
    detach
        The time for which the calls go on without the command, such as ``"3d"``.
    check
        The check that the command has passed, with its standard input and the copies of its scripts.
    """

    template: Sequence[str]
    lines: Sequence[Line]
    files: Sequence[str] = ()
    output_dir: Path | None = None
    writes: Sequence[str] = field(default=(), kw_only=True)
    mirror: bool | None = field(default=None, kw_only=True)
    packages: Sequence[str] = field(default=(), kw_only=True)
    conda: LockedEnvironment = field(default_factory=LockedEnvironment, kw_only=True)
    variables: CommandVariables = field(default_factory=CommandVariables, kw_only=True)
    labels: Sequence[str] = field(default=(), kw_only=True)
    options: NativeCallOptions = field(default_factory=NativeCallOptions)
    is_local: bool = False
    halt: When | None = field(default=None, kw_only=True)
    detach: str | None = field(default=None, kw_only=True)
    check: CommandCheck = field(default_factory=CommandCheck, kw_only=True)

    @property
    def connect(self) -> tuple[str, ...]:
        """The destinations in their canonical form."""
        return tuple(map(str, owner_list(self.options.connect).entries))

    @property
    def environment_id(self) -> str:
        """What tells the results of another conda environment, other variables or another input apart."""
        data = self.check.input
        return self.conda.digest + self.variables.digest + (blake3(data).hex() if data else "")

    @cached_property
    def pins(self) -> tuple[str, ...]:
        """The versions of the `packages`."""
        return pinned_versions(PackageResolver(self.packages)) if self.packages else ()
