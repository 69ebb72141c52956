"""Bundle installed pure Python packages and their requirements, for `package_guest` to import."""

from __future__ import annotations

import io
import os
import re
import sys
import zipfile
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import lru_cache
from importlib import metadata
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from pathlib import Path, PurePosixPath
from typing import Final

from packaging.requirements import Requirement

from noria.functions.capture.archive import MAX_FUNCTION_BYTES
from noria.functions.capture.origins import (
    SOURCE_BYTES_MAX,
    CannotTravel,
    GuestModules,
    ImportNotSent,
    attribute_of,
    is_own_package,
)
from noria.functions.captured import SCIENCE
from noria.functions.package_metadata import (
    editable_owners,
    installed_plugins,
    missing_plugins,
    package_of,
    plugin_file,
    plugins_of,
    search_path,
)
from noria.primitives.voice import warn
from noria.work.distributions import COMPILED, declared_by, is_for_mac, normalised, parse, parse_all, required

BUNDLE_BYTES_MAX: Final = MAX_FUNCTION_BYTES - (1 << 20)
"""Largest compressed bundle. It shares the function part with the function."""
FILE_BYTES_MAX: Final = 64 << 20
QUOTED_NAME: Final = re.compile(rb"""["']([\w.-]+)["']""")
SKIPPED: Final = frozenset({"__pycache__", "tests"})


@dataclass(frozen=True, slots=True)
class Bundle:
    """Packages as a zip archive, and the modules that a unit can import once it has them."""

    data: bytes
    guest: GuestModules
    own: frozenset[str]
    """The packages among them that are the user's own code."""


def bundle(names: Iterable[str], guest: GuestModules) -> Bundle:
    """Pack packages, given by import or distribution name, with the requirements that `guest` lacks.

    A distribution may have extras, as in ``beta[fast]``. The bundle is for python-science if it needs one
    of that runtime's compiled packages.

    Raises
    ------
    CannotTravel
        If a named package is not installed or not pure Python, or if the bundle is too large.
    """
    index = _DistributionIndex()
    names = list(names)
    named = {package for name in names for package in index.resolve(name)}
    with_extras = [requirement for requirement in parse_all(names) if requirement.extras]
    found = index.with_requirements(named, guest, with_extras)
    if any(name in SCIENCE.packages and _is_compiled(files) for name, files in found.items()):
        guest = SCIENCE
        found = index.with_requirements(named, guest, with_extras)
    sent = {name: files for name, files in found.items() if not _is_compiled(files)}
    left_out = found.keys() - sent.keys() - guest.packages
    if refused := left_out & named:
        raise CannotTravel(
            f"package {min(refused)}", "it has compiled modules", "name only pure Python packages", ""
        )
    if left_out:
        warn(
            f"requirements with compiled modules are not sent, so a call that imports one fails: "
            f"{', '.join(sorted(left_out))}",
            ImportNotSent,
        )
    available = guest.packages.union(sent, sys.stdlib_module_names)
    _warn_of_plugins({name: sent[name] for name in named & sent.keys()}, available)
    data = _zipped(entry for name in sorted(sent) for entry in index.contents(name, sent[name], available))
    own = frozenset(name for name, files in sent.items() if is_own_package(name, *min(files.items())))
    return Bundle(data, replace(guest, packages=guest.packages | frozenset(sent)), own)


def _warn_of_plugins(named: dict[str, dict[str, Path]], available: frozenset[str]) -> None:
    """Warn if these packages ask for a group of entry points of which some stay behind."""
    unsent = [one for one in installed_plugins() if package_of(one) not in available | {"noria"}]
    paths = (path for files in named.values() for path in files.values() if unsent and path.suffix == ".py")
    readers = b"".join(text for text in map(Path.read_bytes, paths) if b"entry_points" in text)
    texts = set(QUOTED_NAME.findall(readers))
    # Code may also compute the name of its own group, or import it.
    own = tuple(f"{name}." for name in named if readers)
    if missing := [one for one in unsent if one.group.encode() in texts or one.group.startswith(own)]:
        warn(missing_plugins(missing), ImportNotSent)


@lru_cache(maxsize=256)
def needs_native_tier(name: str) -> bool:
    """Return whether `bundle` refuses a top-level package for its compiled modules."""
    return name not in SCIENCE.packages and _is_compiled(_files_of(name))


def suits_plain_python(names: Iterable[str]) -> bool:
    """Return whether these packages are installed, and they and their requirements are pure Python."""
    named = set(names)
    found = _DistributionIndex().with_requirements(named, GuestModules())
    return named <= found.keys() and not any(map(_is_compiled, found.values()))


def is_light(name: str) -> bool:
    """Return whether sending a package costs less than the scientific runtime, which has it compiled."""
    size_bytes = sum(path.stat().st_size for path in _files_of(name).values())
    return size_bytes <= SOURCE_BYTES_MAX and suits_plain_python([name])


@lru_cache(maxsize=1)
def _distributions_by_package(_search_path: object) -> Mapping[str, list[str]]:
    """Read the installed distributions. This checks each of their files, and can take seconds."""
    return metadata.packages_distributions()


class _DistributionIndex:
    """The installed distributions and their top-level packages."""

    def __init__(self) -> None:
        self._owners: dict[str, set[str]] = {}
        self._packages: dict[str, set[str]] = {}
        for package, owners in _distributions_by_package(search_path()).items():
            if package.isidentifier() and package not in SKIPPED:
                self._owners[package] = {normalised(owner) for owner in owners if owner}
                for owner in self._owners[package]:
                    self._packages.setdefault(owner, set()).add(package)

    def resolve(self, name: str) -> set[str]:
        """Return the top-level packages that a user's name stands for."""
        if name in sys.stdlib_module_names or name in ("noria", "__main__"):
            raise CannotTravel(f"package {name}", "it is part of Python or Noria", "leave it out", "")
        if name.isidentifier() and _files_of(name):
            return {name}
        if found := self._packages.get(normalised(name.partition("[")[0] if parse(name) else name)):
            return found
        if found := _loaded_from_editable(normalised(name)):
            return found
        raise CannotTravel(
            f"package {name!r:.80}", "it is not installed", "install it, and give its top-level name", ""
        )

    def with_requirements(
        self, named: set[str], guest: GuestModules, with_extras: Iterable[Requirement] = ()
    ) -> dict[str, dict[str, Path]]:
        """Return the files of these packages and of their installed requirements, by package."""
        found = {name: files for name in named if (files := _files_of(name))}

        def owners(packages: set[str]) -> list[Requirement]:
            pure = [name for name in packages & found.keys() if not _is_compiled(found[name])]
            return parse_all(owner for name in pure for owner in self._owners.get(name, ()))

        def visit(requirement: Requirement) -> list[Requirement]:
            if is_for_mac(requirement.name):
                return []
            packages = self._packages.get(normalised(requirement.name), set())
            if packages.isdisjoint(guest.packages):
                found.update({name: files for name in packages - found.keys() if (files := _files_of(name))})
            if packages and not owners(packages):
                return []
            try:
                return owners(packages) + declared_by(metadata.distribution(requirement.name))
            except metadata.PackageNotFoundError:
                return []

        required([*owners(named), *with_extras], visit)
        return found

    def contents(
        self, name: str, files: dict[str, Path], available: frozenset[str]
    ) -> Iterator[tuple[str, bytes]]:
        """Yield a package's files, and the metadata from which it may read its version and its plugins."""
        recorded = self._owners.get(name, set())
        owners = {owner: metadata.distribution(owner) for owner in recorded}
        if not owners:
            owners = editable_owners(min(files.values()))
        for owner, distribution in sorted(owners.items()):
            stem = owner.replace("-", "_")
            folder = f"{stem}.dist-info" if recorded else f"{stem}.editable.dist-info"
            text = f"Metadata-Version: 2.1\nName: {stem}\nVersion: {distribution.version}\n"
            yield f"{folder}/METADATA", text.encode()
            if plugins := [one for one in plugins_of(distribution) if package_of(one) in available]:
                yield f"{folder}/entry_points.txt", plugin_file(plugins)
        for entry, path in sorted(files.items()):
            if path.stat().st_size > FILE_BYTES_MAX:
                raise _too_large(entry)
            yield entry, path.read_bytes()


def _loaded_from_editable(name: str) -> set[str]:
    """Return the loaded packages of an editable distribution whose metadata does not list them."""
    found = set()
    for top, module in sys.modules.copy().items():
        file = attribute_of(module, "__file__") if top.isidentifier() and top[0] != "_" else None
        is_package = isinstance(file, str) and file.endswith(f"{top}/__init__.py")
        path = Path(str(file))
        if is_package and name in editable_owners(path) and is_own_package(top, f"{top}/__init__.py", path):
            found.add(top)
    return found


def _files_of(name: str) -> dict[str, Path]:
    """Find a top-level package's files without importing it. Hidden files often hold secrets."""
    try:
        spec = find_spec(name)
    except ValueError:
        spec = None
    return {} if spec is None else package_files(spec)


def package_files(spec: ModuleSpec) -> dict[str, Path]:
    """Return the files of a top-level package or module, by their paths below the import path."""
    if spec.submodule_search_locations is None:
        return {Path(spec.origin).name: Path(spec.origin)} if spec.origin and spec.has_location else {}
    found = {}
    for root in spec.submodule_search_locations:
        for folder, folders, files in os.walk(root):
            folders[:] = [each for each in folders if each not in SKIPPED and not each.startswith(".")]
            for path in (Path(folder, file) for file in files if not file.startswith(".")):
                if path.suffix != ".pyc" and path.is_file() and not _is_idle_stub(path):
                    found[f"{spec.name}/{path.relative_to(root).as_posix()}"] = path
    return found


def _is_idle_stub(path: Path) -> bool:
    """Whether a file serves only type checkers. With lazy_loader, a module reads its stub at its import."""
    if path.suffix != ".pyi":
        return False
    module = path.with_suffix(".py")
    return not module.is_file() or b"attach_stub" not in module.read_bytes()


def _is_compiled(files: dict[str, Path]) -> bool:
    return any(name.endswith(COMPILED) for name in files)


def _zipped(files: Iterable[tuple[str, bytes]]) -> bytes:
    """Write files and their folders without dates, so that equal packages give equal unit ids."""
    stream = io.BytesIO()
    written: set[str] = set()
    with zipfile.ZipFile(stream, "w") as archive:
        for name, data in files:
            folders = [(f"{folder}/", b"") for folder in PurePosixPath(name).parents[:-1]]
            for entry, content in (*folders, (name, data)):
                if entry not in written:
                    written.add(entry)
                    archive.writestr(zipfile.ZipInfo(entry), content, zipfile.ZIP_DEFLATED)
            if stream.tell() > BUNDLE_BYTES_MAX:
                raise _too_large(name)
    return stream.getvalue()


def _too_large(file: str) -> CannotTravel:
    reason = (
        f"packages may have {BUNDLE_BYTES_MAX >> 20} MiB compressed, and {FILE_BYTES_MAX >> 20} MiB per file"
    )
    return CannotTravel(file, reason, "name fewer packages, or pass data as arguments", "")
