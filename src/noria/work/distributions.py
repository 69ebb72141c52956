"""Follow the requirements of Python distributions, with their extras and markers.

The sandbox, hosting and both sides of the native tier share this walk. They differ in where they find a
distribution, and in the platform for which they read a marker.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from importlib.metadata import Distribution
from typing import Final, TypeAlias

from packaging.requirements import InvalidRequirement, Requirement
from packaging.utils import canonicalize_name

from noria.primitives.system import is_macos

Platform: TypeAlias = Mapping[str, str]
"""The values of markers, such as ``sys_platform``, that differ from those of this process."""

COMPILED: Final = (".so", ".pyd", ".dylib")
"""The endings of compiled modules and libraries, on any system."""
MAC_ONLY: Final = re.compile(r"pyobjc(-.+)?|(tensorflow|jax|mlx)-metal|mlx")
"""The distributions that work only on macOS. MLX has builds for Linux, but they need further packages."""
LINE_CHARACTERS_MAX: Final = 2000
PARSE_RETRIES: Final = 3
_VERSIONS: Final = re.compile(r"[(<>=!~][^;]*")


def normalised(name: str) -> str:
    """Return the name of a distribution or an extra as indexes spell it."""
    return canonicalize_name(name)


def is_for_mac(name: str) -> bool:
    """Return whether a distribution of this machine works only on macOS."""
    return bool(MAC_ONLY.fullmatch(normalised(name))) and is_macos()


@lru_cache(maxsize=4096)
def parse(line: str) -> Requirement | None:
    """Return a requirement, which the caller must not change, or None if the line is none.

    Old packages name versions that are invalid today, as in ``pytz>dev``. Such a line allows any version.
    """
    if len(line) <= LINE_CHARACTERS_MAX:
        head, separator, marker = line.partition(";")
        for form in line, _VERSIONS.sub("", head) + separator + marker:
            with suppress(InvalidRequirement, RecursionError, SyntaxError, ValueError):
                return _requirement(form)
    return None


def _requirement(line: str) -> Requirement:
    """Parse a line. Markers go through `ast`, which can fail in Python 3.11 while another thread uses it."""
    for _ in range(PARSE_RETRIES):
        with suppress(SystemError):
            return Requirement(line)
    return Requirement(line)


def parse_all(lines: Iterable[str]) -> list[Requirement]:
    """Return the requirements among these lines."""
    return [requirement for line in lines if (requirement := parse(line))]


def declared_by(distribution: Distribution) -> list[Requirement]:
    """Return what a distribution requires, for all extras and platforms."""
    return parse_all(distribution.requires or ())


def applies(requirement: Requirement, extras: Iterable[str], platforms: Sequence[Platform] | None) -> bool:
    """Return whether a distribution with these extras needs one of its requirements on any of `platforms`.

    None stands for the sandbox, which no package's author had in mind. It gets whatever is installed, so only
    a marker that names an extra is read, and for this machine.
    """
    marker = requirement.marker
    if marker is None or (platforms is None and "extra" not in str(marker)):
        return True
    try:
        return any(
            marker.evaluate({**platform, "extra": extra})
            for platform in platforms or [{}]
            for extra in ("", *extras)
        )
    except (ValueError, KeyError, AssertionError):
        # No installer can evaluate it either. Too much is safer than too little.
        return "extra" not in str(marker)


def required(
    roots: Iterable[Requirement],
    visit: Callable[[Requirement], Iterable[Requirement]],
    platforms: Sequence[Platform] | None = None,
) -> set[str]:
    """Visit the roots and all that they require, the nearest first. Return the normalised names.

    Parameters
    ----------
    visit
        Returns all that a distribution declares, or nothing to end the walk there. It gets a name again if
        a later requirement asks for further extras.
    platforms
        See `applies`. The markers of the roots are not read.
    """
    waiting = deque(roots)
    seen: dict[str, set[str]] = {}
    while waiting:
        requirement = waiting.popleft()
        name = normalised(requirement.name)
        extras = set(map(normalised, requirement.extras))
        if name not in seen or not extras <= seen[name]:
            seen.setdefault(name, set()).update(extras)
            waiting += [each for each in visit(requirement) if applies(each, extras, platforms)]
    return set(seen)
