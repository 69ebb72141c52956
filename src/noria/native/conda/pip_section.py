"""Read the lines of a ``pip:`` section, and the files that they include, as plain requirements.

See https://pip.pypa.io/en/stable/reference/requirements-file-format/.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeAlias

from packaging.requirements import InvalidRequirement, Requirement

from noria.jail.conda.locks import LOCK_LINES_MAX
from noria.native.conda.channel_names import shown
from noria.native.conda.recipes import RecipeError, read_text

IncludedFiles: TypeAlias = tuple[tuple[str, str], ...]
"""The path of each file of ``-r``, from the environment's folder, and the hash of its text."""
FILES_MAX: Final = 32
"""Also ends a file that includes itself."""
_INCLUDE: Final = re.compile(r"""(?:-r\s*|--requirement[\s=]+)["']?(?:file:(?!//))?(.+?)["']?""")
_INDEX: Final = re.compile(r"-[if]|--(index-url|extra-index-url|find-links|no-index|trusted-host)")
_ARCHIVE: Final = re.compile(r".*\.(whl|zip|tar|tgz|tar\.(gz|bz2|xz))", re.IGNORECASE)
"""Such a word is a valid name too, but pip takes it for a file."""


class DirectRequirement(RecipeError):
    """A line names a URL, a repository or a local path."""


def requirements_of(
    lines: Iterable[str], folder: Path, direct: list[str] | None = None
) -> tuple[tuple[str, ...], IncludedFiles]:
    """Return the requirements of a section in a file in `folder`, or raise `RecipeError`.

    If there is a list `direct`, it gets the lines that would raise `DirectRequirement`.
    """
    included: list[tuple[str, str]] = []
    found = []
    for line in _expanded(lines, folder, Path(), included):
        try:
            found.append(_requirement(line))
        except DirectRequirement:
            if direct is None:
                raise
            direct.append(line)
    requirements = tuple(dict.fromkeys(found))
    if len(requirements) > LOCK_LINES_MAX:
        raise RecipeError(f"has more than {LOCK_LINES_MAX} packages for pip: divide it between the calls")
    return requirements, tuple(included)


def are_unchanged(included: IncludedFiles, folder: Path) -> bool:
    """Return whether all included files still have their text."""
    try:
        return all(_digest(read_text(folder / name)) == digest for name, digest in included)
    except RecipeError:
        return False


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def _expanded(
    lines: Iterable[str], folder: Path, within: Path, included: list[tuple[str, str]]
) -> Iterator[str]:
    """Yield the lines of a file that lies in the subfolder `within`."""
    for line in filter(None, (re.sub(r"(^|\s)#.*", "", each).strip() for each in lines)):
        found = _INCLUDE.fullmatch(line)
        if found is None or "://" in line:
            yield line
            continue
        if len(included) >= FILES_MAX:
            raise RecipeError(f"includes more than {FILES_MAX} files with -r, or one in itself: join them")
        name = within / found[1]
        try:
            text = read_text(folder / name)
        except RecipeError as error:
            raise RecipeError(
                f"includes {str(name)!r:.120} for pip, but it is unreadable or too large: correct the "
                "path, which starts at the including file"
            ) from error
        included.append((str(name), _digest(text)))
        # A comment does not continue.
        joined = re.sub(r"(?m)^\s*#.*", "", text).replace("\\\n", "")
        yield from _expanded(joined.split("\n"), folder, name.parent, included)


def _requirement(line: str) -> str:
    requirement = None
    if re.fullmatch(r"[\t -~]{1,1000}", line):
        with suppress(InvalidRequirement, RecursionError, SyntaxError, ValueError):
            requirement = Requirement(line)
    if requirement is not None and not requirement.url and not _ARCHIVE.fullmatch(requirement.name):
        return str(requirement)
    if _INDEX.match(line):
        remedy = "miners use their owners' index, so remove the line, and choose yours in pip's settings"
    elif re.search(r"(^|\s)-", line) and not line.startswith(("-e", "--editable", "-r", "--requirement")):
        remedy = "remove the option, since only -r applies; the lock has exact versions and hashes"
    elif requirement is not None or re.search(r"^[-.~]|[/\\]", line):
        remedy = (
            "miners install no URL, repository or local path, so name a release from the index or from "
            "conda, or send the code with the call's files"
        )
        # A file from a URL could choose another index.
        if not _INCLUDE.fullmatch(line):
            raise DirectRequirement(f"has {shown(line)} for pip: {remedy}")
    else:
        remedy = 'write a requirement such as "tabulate==0.9.0"'
    raise RecipeError(f"has {shown(line)} for pip: {remedy}")
