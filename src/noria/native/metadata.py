"""Read what a distribution requires. The client and the miner's installer share this."""

from __future__ import annotations

import re
from collections.abc import Iterator
from importlib.metadata import Distribution
from typing import Final, NamedTuple

LINE: Final = re.compile(
    r"([A-Za-z0-9][\w.-]*) *(?:\[([\w., -]*)\])?([\w .,*+!<>=~()]*)(?:;([\w .,!<>=~()'\"-]*))?", re.ASCII
)
"""A requirement that names no URL and no path."""
EXTRA: Final = re.compile(r"""\bextra *== *['"]([\w.-]+)['"]""")


class Dependency(NamedTuple):
    """One line of ``Requires-Dist``."""

    name: str
    extras: frozenset[str]
    """The extras that it asks of that distribution."""
    only_for: frozenset[str]
    """The extras that need it; empty if it is always needed."""
    line: str
    """The requirement for pip, without any extras."""


def normalised(name: str) -> str:
    """Return the name of a distribution or an extra as indexes spell it."""
    return re.sub(r"[-_.]+", "-", name).lower()


def dependencies(distribution: Distribution) -> Iterator[Dependency]:
    """Yield the dependencies that an index can supply, for all platforms."""
    for line in distribution.requires or ():
        if found := LINE.fullmatch(line):
            name, extras, versions, marker = found.groups("")
            condition = marker and ";" + EXTRA.sub('python_version > "0"', marker)
            yield Dependency(
                normalised(name),
                frozenset(map(normalised, extras.replace(",", " ").split())),
                frozenset(map(normalised, EXTRA.findall(marker))),
                normalised(name) + versions + condition,
            )
