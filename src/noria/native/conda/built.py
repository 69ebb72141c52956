"""Keep the pure Python packages that the client has built, because miners build none.

Each is a zip file of its installed files, in a folder beside the environment's file. That of an editable
package has only the metadata, since calls get its source as it is when they are submitted.
`noria.jail.conda.sent` is the machines' side.
"""

from __future__ import annotations

import hashlib
import io
import json
import os
from importlib.metadata import PathDistribution
from pathlib import Path
from typing import Final
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

import msgspec

from noria.native.conda.pip_section import DirectRequirement
from noria.primitives.disk.files import write_atomically
from noria.work.distributions import normalised

_INSTALLERS_OWN: Final = ("RECORD", "REQUESTED", "direct_url.json", "uv_cache.json", "uv_build.json")
"""These files of the metadata hold times, this machine's paths, or a repository's address."""


class BuiltPackage(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a lock says of such a package. Paths start at the folder of the environment's file.

    Attributes
    ----------
    commit
        The commit of a package from a repository.
    folders, sources
        The folders in which Python finds an editable package, and its modules and packages in them.
    programs
        The names and functions of its entry points.
    """

    name: str
    version: str
    archive: str
    sha256: str
    commit: str = ""
    folders: tuple[str, ...] = ()
    sources: tuple[str, ...] = ()
    programs: tuple[tuple[str, str], ...] = ()

    def is_intact(self, folder: Path) -> bool:
        """Return whether the archive is still there."""
        try:
            return hashlib.sha256((folder / self.archive).read_bytes()).hexdigest() == self.sha256
        except OSError:
            return False


def store(installed: Path, file: Path, subject: str) -> tuple[BuiltPackage, list[str]]:
    """Pack a folder's only package for an environment's `file`, and return it with its requirements.

    Raises
    ------
    DirectRequirement
        If the package cannot travel. The message begins with `subject`.
    OSError
        If it cannot be stored.
    """
    [metadata] = installed.glob("*.dist-info")
    facts = PathDistribution(metadata)
    if "-none-any" not in (facts.read_text("WHEEL") or ""):
        raise DirectRequirement(f"{subject}, which has compiled code: list it among conda's packages")
    origin = json.loads(facts.read_text("direct_url.json") or "{}")
    roots = _take_roots(installed, subject) if origin.get("dir_info", {}).get("editable") else []
    name = normalised(facts.name)
    tops = {name.replace("-", "_"), *(facts.read_text("top_level.txt") or "").split()}
    # A root may be the whole project, whose data travels only if the user names it.
    sources = [
        each
        for root in roots
        for each in sorted(root.iterdir())
        if each.name.removesuffix(".py") in tops or (each / "__init__.py").is_file()
    ]
    content = _zipped(installed, metadata)
    sha256 = hashlib.sha256(content).hexdigest()
    archive = f"{file.name}.built/{name}-{sha256[:12]}.zip"
    (file.parent / archive).parent.mkdir(exist_ok=True)
    write_atomically(file.parent / archive, content, sync="folder", shared=True)
    entries = (each for each in facts.entry_points if each.group in ("console_scripts", "gui_scripts"))
    base = file.parent.resolve()
    package = BuiltPackage(
        name,
        facts.version,
        archive,
        sha256,
        commit=origin.get("vcs_info", {}).get("commit_id", ""),
        folders=tuple(os.path.relpath(each, base) for each in roots),
        sources=tuple(os.path.relpath(each, base) for each in sources),
        programs=tuple((each.name, f"{each.module}:{each.attr}") for each in entries),
    )
    return package, facts.requires or []


def _take_roots(installed: Path, subject: str) -> list[Path]:
    """Return the folders that an editable package adds to the search path, and remove their lists."""
    lines = []
    for listing in installed.glob("*.pth"):
        lines += listing.read_text("utf-8").splitlines()
        listing.unlink()
    if not lines or not all(Path(line).is_absolute() for line in lines):
        raise DirectRequirement(f"{subject}, whose source is not a plain folder: name its repository instead")
    return [Path(line).resolve() for line in dict.fromkeys(lines)]


def _zipped(installed: Path, metadata: Path) -> bytes:
    """Return equal bytes for equal files."""
    skipped = {installed / ".lock", *(metadata / name for name in _INSTALLERS_OWN)}
    with ZipFile(packed := io.BytesIO(), "w") as archive:
        for path in sorted(filter(Path.is_file, set(installed.rglob("*")) - skipped)):
            # The scripts there start this machine's Python.
            if not path.is_relative_to(installed / "bin"):
                entry = ZipInfo(path.relative_to(installed).as_posix())
                entry.external_attr = (0o755 if os.access(path, os.X_OK) else 0o644) << 16
                archive.writestr(entry, path.read_bytes(), ZIP_DEFLATED)
    return packed.getvalue()
