"""What a job's call gets and returns. These are plain data, so that a jail needs no class for them."""

from __future__ import annotations

from typing import TypeAlias, TypedDict

Listed: TypeAlias = tuple[str, int, int, int]
"""A path that is not sent, with its size, mode and time in ns. A folder has one of the two sizes below."""
FOLDER = -1
UNLISTED = -2
"""A folder whose entries the listing leaves out."""

REMOVED = -3
"""The size in a report of a file that a job has removed. No listing has it."""

Measure: TypeAlias = tuple[float, float, int]
"""The seconds, CPU seconds and peak resident bytes of one command. The peak is 0 if unknown."""
JobReport: TypeAlias = tuple[list[list[Measure]], list[tuple[str, int]]]
"""The measures of each step, and the names and sizes of the undeclared files that the job has changed."""


class RuleStep(TypedDict):
    """One rule's part of a job.

    It has one of `commands` for each repeat of a benchmark, and `scripts` holds the files that these start.
    `products` are its outputs and logs, of which `touched` need not be written and `pipes` are no files.
    A folder in `touched` ends with a slash.
    """

    shell: str
    commands: list[str]
    scripts: dict[str, bytes]
    env: dict[str, str]
    products: list[str]
    touched: list[str]
    pipes: list[str]


class JobOrder(TypedDict):
    """One job.

    Attributes
    ----------
    layers
        The steps. Those of one layer run at the same time.
    listing
        The project's paths. Each that the jail lacks gets a stand-in.
    expected
        Paths outside the project that the steps name, and that the user's machine has.
    collation
        The locale by which the user's programs sort; empty if they sort by code points.
    has_conda
        Whether the call has a conda environment.
    """

    layers: list[list[RuleStep]]
    listing: list[Listed]
    expected: list[str]
    collation: str
    has_conda: bool
