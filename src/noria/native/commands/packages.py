"""Give an executor's commands the packages of its option ``packages``."""

from __future__ import annotations

import re
from functools import cached_property
from importlib.metadata import PackageNotFoundError, distribution
from typing import Final

from packaging.specifiers import SpecifierSet

from noria.jail.protocol.calls import SENT, Call, CommandPackages
from noria.jail.protocol.notes import UNPACKAGED
from noria.native.bootstrap.builds import pack_builds
from noria.native.dependencies.requirements import PackageOrigin, PackageResolver, Requirements
from noria.native.functions import PYTHON
from noria.native.image.origins import ModuleTransferPolicy
from noria.native.reports import CallReport
from noria.primitives.voice import Once, warn

NOT_INSTALLED: Final = (
    "{name} ran without the packages that you have named, because its machine could not install them: "
    "{reason}"
)
OTHER_PYTHON: Final = (
    "{name} ran where the machine's usual Python lacks the packages that you have named, because they do not "
    "fit it: {reason}. If a script needs them, start it with `python{version}`"
)
_PROGRAM: Final = re.compile(r"^(?:\.\./)*bin/([^/,]+),", re.MULTILINE)
"""A program in a distribution's ``RECORD``."""


def pinned_versions(resolver: PackageResolver) -> tuple[str, ...]:
    """Return the packages on which a command's result depends, whatever this process has imported."""
    return resolver.assuming((), lambda _module: False).packages


def warn_of_missing_packages(name: str, report: CallReport, told: Once) -> None:
    """Warn of each way in which commands have lacked their packages, unless the user was `told` of it."""
    if not (lacks := report.missed(UNPACKAGED)):
        return
    _, version, reason = lacks[0]
    words = OTHER_PYTHON if version else NOT_INSTALLED
    if told.claim(words):
        warn(words.format(name=name, version=version, reason=reason), RuntimeWarning, may_raise=False)


class PackageOption:
    """The option ``packages`` as commands get it. It is resolved once, for the first command."""

    def __init__(self, origins: ModuleTransferPolicy, *, is_local: bool) -> None:
        self._is_given = origins.has_packages
        self._resolver = origins.packages
        self._is_local = is_local

    def added_to(self, call: Call) -> Call:
        """Return a command's header with the packages; unchanged if miners would install none."""
        if not self._is_given:
            return call
        packages = self._requirements.packages
        if self._is_local:
            # This machine's jail has all packages of this process, so any entry asks for them.
            packages = packages or (f"noria{SENT}",)
        if not packages:
            return call
        name = call.command[0]
        has_program = "/" not in name and (self._programs is None or name in self._programs)
        return call.with_packages(CommandPackages(PYTHON, has_program, packages))

    @property
    def builds(self) -> bytes:
        """The section of a payload that names this machine's builds of the packages."""
        return b"" if self._is_local else pack_builds(self._requirements.builds.values())

    @cached_property
    def _requirements(self) -> Requirements:
        requirements = self._resolver.resolve(())
        modules = self._resolver.modules
        lacking = {top for top in modules if self._resolver.origin(top) is PackageOrigin.OWN}
        if not self._is_local:
            lacking |= {top for top in modules if self._resolver.origin(top) is PackageOrigin.SOURCE}
            lacking |= requirements.source_modules
        if lacking:
            warn(
                f"commands get only the packages that miners can install, and so not "
                f"{', '.join(sorted(lacking))}: if a command needs such a module, send it among its files",
                RuntimeWarning,
                may_raise=False,
            )
        if self._is_local and (absent := [pin for pin in self._resolver.pins if not _is_installed(pin)]):
            warn(
                f"a local command gets the packages of this process, which lacks {', '.join(absent)}: "
                "install that here, or run the command on miners",
                RuntimeWarning,
                may_raise=False,
            )
        return requirements

    @cached_property
    def _programs(self) -> set[str] | None:
        """The programs that come with the packages; None if one is not installed here, and may have any."""
        names = {"python", "python3"}
        for line in self._requirements.packages:
            if line.endswith(SENT):
                continue
            try:
                installed = distribution(line.partition("==")[0])
            except PackageNotFoundError:
                return None
            names.update(_PROGRAM.findall(installed.read_text("RECORD") or ""))
            names.update(installed.entry_points.select(group="console_scripts").names)
        return names


def _is_installed(pin: str) -> bool:
    name, _, version = pin.partition("==")
    try:
        return SpecifierSet(f"=={version}").contains(distribution(name).version, prereleases=True)
    except (PackageNotFoundError, ValueError):
        return False
