"""The distributions on this machine: their modules, and whether an index is likely to have them."""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from functools import lru_cache
from importlib.metadata import Distribution, distributions
from importlib.util import find_spec
from itertools import chain
from pathlib import Path
from typing import Final

from packaging.version import InvalidVersion, Version

from noria.native.bootstrap.builds import WheelBuild, build_of
from noria.work.distributions import COMPILED, is_for_mac, normalised

CONDA_NAMES: Final = {
    "faiss": "faiss-cpu=={}",
    # The index's versions have a fourth number. A jail has no display.
    "opencv-python": "opencv-python-headless=={}.*",
    "opencv-python-headless": "opencv-python-headless=={}.*",
}
"""The index's name for what conda builds under another."""
LINUX_NAMES: Final = {"tensorflow-macos": "tensorflow"}
"""The name of Linux's build of what macOS gets under another."""
UNRECORDED: Final = {"opencv-python": "cv2"}
"""The module of a distribution and its variants, which conda's and Debian's metadata do not name."""
WITHOUT_WHEEL: Final = {"antlr4-python3-runtime": Version("4.9.3"), "docopt": Version("0.6.2")}
"""The last version for which PyPI has no wheel. This helps if the installer has left no trace of a build."""
VARIANT: Final = re.compile(r"(-(cpu|gpu|cuda\d*x?|cu\d+|rocm|binary|bin|headless|contrib|simd)(?=-|$))+")
"""Marks another build of the same modules, as in ``faiss-cpu``."""
SYSTEM_FOLDERS: Final = re.compile(r"/usr/lib(64)?/python3[\d.]*/(dist|site)-packages")


class PackageOrigin(Enum):
    """How a top-level module reaches a jail."""

    INSTALLED = "miners install it"
    SOURCE = "it is installed here, but miners cannot install it"
    OWN = "it is the user's own, which includes an editable install"


@dataclass(frozen=True, slots=True)
class Installed:
    """A distribution on this machine.

    Attributes
    ----------
    pin
        What miners install for it, such as ``numpy==2.1.0``; empty unless its origin is `INSTALLED`.
    requires
        Its lines of ``Requires-Dist``.
    has_label
        Whether its version has a label such as ``+cu118``, so that the index's build is another.
    is_system
        Whether the system's package manager has installed it, under a name that the index may not share.
    is_for_mac
        Whether it works only on macOS. It is then neither pinned nor sent.
    is_private
        Whether it has a classifier such as ``Private :: Do Not Upload``, which PyPI refuses.
    metadata, changed_ns
        Its ``dist-info`` folder, and the time of its installation.
    is_doubtful
        Whether another version's metadata lies beside it, and may be the right one.
    """

    name: str
    origin: PackageOrigin
    pin: str = ""
    modules: frozenset[str] = frozenset()
    requires: tuple[str, ...] = ()
    is_compiled: bool = False
    has_label: bool = False
    is_system: bool = False
    is_for_mac: bool = False
    is_private: bool = False
    metadata: Path = Path()
    changed_ns: int = 0
    is_doubtful: bool = False

    @property
    def build(self) -> WheelBuild | None:
        """The wheel that miners should have too; None if theirs is expected to differ."""
        is_comparable = self.pin and not (self.has_label or self.is_system)
        return _build(self.metadata, self.changed_ns) if is_comparable else None


@lru_cache(maxsize=1024)
def _build(metadata: Path, changed_ns: int) -> WheelBuild | None:
    return build_of(metadata)


def family(name: str) -> str:
    """Return the name that the builds of a distribution share."""
    return VARIANT.sub("", normalised(name))


def places(top: str) -> list[str]:
    """Return the folders of a top-level package, or the file of a module, without importing it."""
    try:
        spec = find_spec(top)
    except (ValueError, ImportError):
        return []
    if spec is None:
        return []
    return list(spec.submodule_search_locations or ([str(spec.origin)] if spec.has_location else []))


def providers(top: str) -> list[Installed]:
    """Return the distributions whose files hold a top-level module."""
    found = []
    for place in map(Path, places(top)):
        # A compiled module may have registered itself under a short name.
        for inner in [place, *place.parents[:-1]] if place.suffix == ".so" else [place]:
            name = inner.name.partition(".")[0]
            found += [one for one in installed_in(str(inner.parent)) if name in one.modules]
    return found


def installed_in(folder: str) -> tuple[Installed, ...]:
    """Return the distributions in a folder of the import path."""
    try:
        return _read_folder(folder, os.stat(folder).st_mtime_ns)  # noqa: PTH116
    except OSError:
        return ()


@lru_cache(maxsize=256)
def _read_folder(folder: str, changed: int) -> tuple[Installed, ...]:
    found = list(distributions(path=[folder]))
    built = _built_by_pip() if found else set()
    named: dict[str, dict[Path, Installed]] = {}
    for each in found:
        if (one := _read(each, folder, built)).name:
            # Python has no public way to learn where a distribution's metadata lies.
            path = Path(str(getattr(each, "_path", folder)))
            changed_ns = path.stat().st_mtime_ns if path.exists() else 0
            named.setdefault(one.name, {})[path] = replace(one, metadata=path, changed_ns=changed_ns)
    return tuple(one for versions in named.values() for one in _without_leftovers(versions))


def _without_leftovers(versions: dict[Path, Installed]) -> list[Installed]:
    found = list(versions.values())
    # An editable package records no modules to compare.
    if len({one.pin for one in found}) == 1 or any(one.origin is PackageOrigin.OWN for one in found):
        return found
    path, is_certain = current_metadata(list(versions))
    return [replace(versions[path], is_doubtful=not is_certain)]


def _built_by_pip() -> set[tuple[str, str]]:
    """Return the names and versions that pip has built, because it has found no wheel. It caches these."""
    home = os.environ.get("HOME")
    usual = os.environ.get("XDG_CACHE_HOME") or f"{home}/.cache"
    chosen = os.environ.get("PIP_CACHE_DIR")
    caches = [chosen] if chosen else [f"{usual}/pip", f"{home}/Library/Caches/pip"]
    wheels = (wheel for cache in caches for wheel in Path(cache).glob("wheels/*/*/*/*/*-*.whl"))
    names = [wheel.name.split("-") for wheel in wheels]
    return {(normalised(name), version) for name, version, *_ in names}


def _read(distribution: Distribution, folder: str, built: Collection[tuple[str, str]]) -> Installed:
    fields = distribution.metadata
    name = normalised(fields["Name"]) if fields and "Name" in fields else ""
    if not name:
        return Installed("", PackageOrigin.OWN)
    record = distribution.read_text("RECORD") or ""
    modules = _modules(distribution, name, record)
    # The property would parse the metadata again, which takes a third of the time to read a folder.
    requires = tuple(fields.get_all("Requires-Dist") or distribution.requires or ())
    is_conda = _is_conda(distribution, folder)
    # Conda records the folder of its build.
    url = None if is_conda else distribution.read_text("direct_url.json")
    # A project's own folder has metadata without a record.
    if _is_editable(url) or not (record or folder.endswith("-packages")):
        return Installed(
            name, PackageOrigin.OWN, "", modules or frozenset({name.replace("-", "_")}), requires
        )
    if is_for_mac(name):
        return Installed(
            name, PackageOrigin.INSTALLED, "", modules, requires, is_compiled=True, is_for_mac=True
        )
    if record:
        is_compiled = any(f"{ending}," in record for ending in COMPILED)
    else:
        is_compiled = any(_has_compiled_files(folder, top) for top in modules)
    version = _version(fields["Version"]) if "Version" in fields else None
    as_source = Installed(name, PackageOrigin.SOURCE, "", modules, requires, is_compiled)
    if url or version is None or (version.local and version.is_devrelease):
        return as_source
    was_built = (name, str(version)) in built or (not is_conda and _has_trace_of_build(distribution))
    # This is a guess. After a miss, the miner's error names the remedy.
    lacks_wheel = was_built or (name in WITHOUT_WHEEL and version <= WITHOUT_WHEEL[name])
    if lacks_wheel and modules and not is_compiled:
        return as_source
    form = CONDA_NAMES[name] if is_conda and name in CONDA_NAMES else LINUX_NAMES.get(name, name) + "=={}"
    return replace(
        as_source,
        origin=PackageOrigin.INSTALLED,
        pin=form.format(version.public),
        has_label=version.local is not None,
        is_system=bool(SYSTEM_FOLDERS.fullmatch(folder)),
        is_private=any(each.startswith("Private ::") for each in fields.get_all("Classifier") or ()),
    )


def _modules(distribution: Distribution, name: str, record: str) -> frozenset[str]:
    modules = set(re.findall(r"^(\w+)(?:/|\.py,|\.(?:[\w.-]*\.)?so,)", record, re.MULTILINE))
    if len(modules) < 2:
        modules.update((distribution.read_text("top_level.txt") or "").split())
    if not modules and not record:
        modules.add(UNRECORDED.get(family(name), name.replace("-", "_")))
    return frozenset(one for one in modules if one.isidentifier() and not one.startswith("__"))


def _has_compiled_files(folder: str, top: str) -> bool:
    files = chain(Path(folder).glob(f"{top}.*"), Path(folder, top).rglob("*"))
    return any(file.name.endswith(COMPILED) for file in files)


def _version(text: str) -> Version | None:
    try:
        return Version(text)
    except InvalidVersion:
        return None


def _is_conda(distribution: Distribution, folder: str) -> bool:
    if (installer := distribution.read_text("INSTALLER")) is not None:
        return "conda" in installer
    return Path(folder, "../../../conda-meta").is_dir()


def _is_editable(direct_url: str | None) -> bool:
    try:
        return bool(json.loads(direct_url or "")["dir_info"]["editable"])
    except (ValueError, LookupError, TypeError):
        return False


def _has_trace_of_build(distribution: Distribution) -> bool:
    """Whether uv or an old pip has built a distribution from a source archive."""
    return any(distribution.read_text(file) is not None for file in ("uv_build.json", "installed-files.txt"))


# Find the installed version of a package that has several folders of metadata.
#
# ``pip install --upgrade --target`` replaces a package's files, but leaves the earlier version's
# ``dist-info``.


MODULE: Final = re.compile(r"^(\w[^,\n]*\.(?:py|so)),sha256=([\w-]+)", re.MULTILINE)


def current_metadata(folders: Sequence[Path]) -> tuple[Path, bool]:
    """Return the folder whose record fits the modules on disk best, and whether no doubt remains."""
    fits = {folder: _fit(folder) for folder in folders}
    *_, second, best = sorted(folders, key=lambda folder: (fits[folder], folder.stat().st_mtime_ns))
    is_whole, _ = fits[best]
    return best, is_whole and fits[best] != fits[second]


def _fit(metadata: Path) -> tuple[bool, int]:
    """Return whether all recorded modules are on disk unchanged, and how many are."""
    record = metadata / "RECORD"
    rows = MODULE.findall(record.read_text(errors="replace")) if record.is_file() else []
    count = sum(_digest(metadata.parent / name) == digest for name, digest in rows)
    return 0 < count == len(rows), count


def _digest(path: Path) -> str:
    try:
        with path.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").digest()
    except OSError:
        return ""
    return base64.urlsafe_b64encode(digest).decode().rstrip("=")
