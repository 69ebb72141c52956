"""Read the lines of a ``pip:`` section, and the files that they include.

See https://pip.pypa.io/en/stable/reference/requirements-file-format/.
"""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, TypeAlias

from packaging.requirements import InvalidRequirement, Requirement

from noria.jail.conda.locks import LOCK_LINES_MAX
from noria.native.conda.channel_names import shown
from noria.native.conda.recipes import CondaRecipe, RecipeError, read_text
from noria.work.distributions import normalised

IncludedFiles: TypeAlias = tuple[tuple[str, str], ...]
"""The path of each file of ``-r``, from the environment's folder, and the hash of its text."""
FILES_MAX: Final = 32
"""Also ends a file that includes itself."""
PROJECT_FILES: Final = ("pyproject.toml", "setup.py", "setup.cfg", "requirements.txt")
"""These usually decide what a local package needs."""
_INCLUDE: Final = re.compile(
    r"""(?:-([rc])\s*|--(r)equirement[\s=]+|--(c)onstraint[\s=]+)["']?(?:file:(?!//))?(.+?)["']?"""
)
_INDEX: Final = re.compile(r"(-[if]|--index-url|--extra-index-url|--find-links)[\s=]*(https?://\S+)")
_IDLE: Final = re.compile(r"--(prefer-binary|upgrade|no-cache-dir|trusted-host[\s=]+\S+)")
"""Options that change no choice here. Only pip's settings can switch off the check of a certificate."""
_HASH: Final = re.compile(r"\s+--hash[\s=]+sha256:([0-9a-f]{64})\b")
_SOURCE: Final = re.compile(
    r"(?:(?:-e|--editable)[\s=]*)?(?:[\w.-]+\s*(?P<extras>\[[^]]*\])?\s*@\s*)?(?:file:(?!//))?"
    r"(?P<location>[^-\s]\S*?)(?P<late>\[[^]]*\])?(?P<marker>\s*;\s.*|\s+;.*)?"
)
_ARCHIVE: Final = re.compile(r".*\.(whl|zip|tar|tgz|tar\.(gz|bz2|xz))", re.IGNORECASE)
"""Such a word is a valid name too, but pip takes it for a file."""


class DirectRequirement(RecipeError):
    """A line names a URL, a repository or a local path that gives no package for miners."""


@dataclass(frozen=True, slots=True)
class PipSource:
    """A package that the client builds, from a URL, a folder, or a requirement without a wheel.

    `wish` is a requirement with the line's extras and marker, and `subject` begins a sentence on the line.
    """

    location: str = field(repr=False)
    wish: Requirement
    subject: str
    is_folder: bool = False


@dataclass(slots=True, repr=False)
class PipSection:
    """What the section of a file in `folder` asks for. The methods raise `RecipeError`.

    Attributes
    ----------
    indexes
        The option and the URL of each line that names an index.
    only_binary
        The packages whose source must not be built, or ``:all:``.
    hashes, places
        The SHA-256 hashes that a package's file may have, and the line that names the package.
    decisive
        All lines in a normal form, without their passwords.
    """

    folder: Path
    requirements: list[str] = field(default_factory=list)
    constraints: list[str] = field(default_factory=list)
    sources: list[PipSource] = field(default_factory=list)
    indexes: list[tuple[str, str]] = field(default_factory=list)
    allows_prereleases: bool = False
    requires_hashes: bool = False
    only_binary: set[str] = field(default_factory=set)
    hashes: dict[str, set[str]] = field(default_factory=dict)
    places: dict[str, str] = field(default_factory=dict)
    decisive: list[str] = field(default_factory=list)
    included: list[tuple[str, str]] = field(default_factory=list)

    @classmethod
    def of(cls, recipe: CondaRecipe, folder: Path) -> PipSection:
        """Read a recipe's section."""
        section = cls(folder)
        section.read(((line, recipe.places.get(line, "a line")) for line in recipe.pip), Path())
        if len({*section.requirements, *(each.location for each in section.sources)}) > LOCK_LINES_MAX:
            raise RecipeError(f"has more than {LOCK_LINES_MAX} packages for pip: divide it between the calls")
        return section

    def project_files(self) -> IncludedFiles:
        """Return the `PROJECT_FILES` of the local packages."""
        names = [Path(one.location, name) for one in self.sources if one.is_folder for name in PROJECT_FILES]
        present = (name for name in names if (self.folder / name).is_file())
        return tuple((str(name), _digest(read_text(self.folder / name))) for name in present)

    def read(self, lines: Iterable[tuple[str, str]], within: Path, *, is_constraint: bool = False) -> None:
        """Take lines with their places, from a file that lies in the subfolder `within`."""
        for text, place in lines:
            line = re.sub(r"(^|\s)#.*", "", text).strip()
            if (found := _INCLUDE.fullmatch(line)) and "://" not in line:
                self._include(
                    within / found[4], place, is_constraint=is_constraint or "c" in found.groups()[:3]
                )
            elif line and not _IDLE.fullmatch(line):
                self._take(line, place, is_constraint=is_constraint)

    def _include(self, name: Path, place: str, *, is_constraint: bool) -> None:
        if len(self.included) >= FILES_MAX:
            raise RecipeError(f"includes more than {FILES_MAX} files with -r, or one in itself: join them")
        try:
            text = read_text(self.folder / name)
        except RecipeError as error:
            raise RecipeError(
                f"includes {str(name)!r:.120} for pip in {place}, but it is unreadable or too large: correct "
                "the path, which starts at the including file"
            ) from error
        self.included.append((str(name), _digest(text)))
        lines = []
        number = 1
        # A comment does not continue.
        for line in re.split(r"(?<!\\)\n", re.sub(r"(?m)^[ \t]*#.*", "", text)):
            lines.append((line.replace("\\\n", ""), f"line {number} of {name}"))
            number += 1 + line.count("\n")
        self.read(lines, name.parent, is_constraint=is_constraint)

    def _take(self, line: str, place: str, *, is_constraint: bool) -> None:
        subject = f"has {shown(line)} for pip in {place}"
        requirement = _parsed(_HASH.sub("", line))
        if requirement is not None and not requirement.url and not _ARCHIVE.fullmatch(requirement.name):
            (self.constraints if is_constraint else self.requirements).append(str(requirement))
            name = normalised(requirement.name)
            self.places.setdefault(name, place)
            if hashes := sorted(_HASH.findall(line)):
                self.hashes.setdefault(name, set()).update(hashes)
            self.decisive.append(" ".join([*["-c"] * is_constraint, str(requirement), *hashes]))
            return
        # Only a hash of this is stored. A URL's query stays, because it may choose the version.
        self.decisive.append(re.sub(r"(?<=//)[^/\s]*(?=@)", "...", line))
        # As in pip, a variable keeps a password out of the file.
        line = re.sub(r"\$\{([A-Z0-9_]+)\}", lambda found: os.environ.get(found[1], found[0]), line)
        if index := _INDEX.fullmatch(line):
            self.indexes.append((index[1], index[2]))
        elif names := re.fullmatch(r"--only-binary[\s=]+(\S+)", line):
            self.only_binary.update(map(normalised, names[1].split(",")))
        elif line == "--pre":
            self.allows_prereleases = True
        elif line == "--require-hashes":
            self.requires_hashes = True
        elif (found := _SOURCE.fullmatch(line)) and (requirement or re.search(r"^[-.~]|[/\\]", line)):
            wish = _parsed(f"source{found['extras'] or found['late'] or ''} {found['marker'] or ''}")
            if wish is None:
                raise RecipeError(f"{subject}: correct its extras or its marker")
            self.sources.append(PipSource(found["location"], wish, subject, "://" not in found["location"]))
        elif re.search(r"(^|\s)-", line):
            raise RecipeError(
                f"{subject}: remove the option. Only -r and -c with a file, an index with a URL, -e, "
                "--pre and --hash=sha256 apply"
            )
        else:
            raise RecipeError(f'{subject}: write a requirement such as "tabulate==0.9.0"')


def are_unchanged(included: IncludedFiles, folder: Path) -> bool:
    """Return whether all included files still have their text."""
    try:
        return all(_digest(read_text(folder / name)) == digest for name, digest in included)
    except RecipeError:
        return False


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def _parsed(line: str) -> Requirement | None:
    if re.fullmatch(r"[\t -~]{1,1000}", line):
        with suppress(InvalidRequirement, RecursionError, SyntaxError, ValueError):
            return Requirement(line)
    return None
