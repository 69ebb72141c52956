"""What a job's call gets and returns. These are plain data, so that a jail needs no class for them."""

from __future__ import annotations

from typing import Literal, TypeAlias, TypedDict

Listed: TypeAlias = tuple[str, int, int, int]
"""A path with its size, mode and time in ns. A folder has one of the four sizes below."""
FOLDER = -1
UNLISTED = -2
"""A folder whose entries the listing leaves out. A job that enters it fails."""
FENCED = -6
"""Such a folder in a fence. No repeat shows all below it, so a search counts only where the disk notes it."""
CLOSED = -7
"""Such a folder that a search would pass by on the user's machine too: a link, or an unreadable one."""
TRAPS = UNLISTED, FENCED, CLOSED

REMOVED = -3
"""The size in a report of a path that a job has removed. No listing has it."""

HIDDEN_SCRATCH = -8
"""The size in a report of a hidden path in scratch space. It gets no stand-in, since it is often a program's
own state, which each job makes anew."""

PROGRAMS_MAX = 256
LOOKUPS_MAX = 20_000
"""A large library looks for a few hundred modules in each folder of the search path."""

STATE = ".snakemake/noria"
ASIDE = f"{STATE}/outside"
"""Holds the moved paths if a jail has mounted nothing above the project."""
PRIVATE = "/dev/shm/.noria"
"""Holds what Noria puts on a job's search paths. The worker removes it after each call."""
R_LIBRARY = "lib/R/library"
"""The place of R's packages in the `user_base` of an order."""

Change: TypeAlias = tuple[str, int, int, str]
"""An undeclared path that a job has changed, with its size, its mode, and its text if it is a link."""
OutsideLink: TypeAlias = tuple[str, str]
"""The text and the real target of a link that leaves the project, or lies outside it."""
Build: TypeAlias = tuple[str, str]
"""The name of the file to which a program's path leads, and its SHA-256."""
Measure: TypeAlias = tuple[float, float, int]
"""The seconds, CPU seconds and peak resident bytes of one command. The peak is 0 if unknown."""
ProgramRole: TypeAlias = Literal["yields", "precedes", "python"]
"""Whether a program yields to those of a job's packages, precedes them, or does so as Snakemake's Python."""
ProgramFolder: TypeAlias = tuple[str, list[str], ProgramRole, list[str]]
"""A folder, the names of those of the user's programs there that have one role, and those of its others."""


class FailureReport(TypedDict):
    """What every job tells. For a failed one, these are attributes of its error.

    Attributes
    ----------
    scratch
        What it has left in the home folder or a temporary one, with each `scratch.digest_of` as the text.
        None of that returns.
    lookups
        The outside paths, without endings, at which Python has found no module.
    absent
        The outside paths that any program has looked for in vain.
    listed_settings
        The hidden folders in the home folder whose entries it has read.
    builds
        The programs of its machine that it has started.
    """

    scratch: list[Change]
    lookups: list[str]
    absent: list[str]
    listed_settings: list[str]
    builds: dict[str, Build]


class JobReport(FailureReport):
    """What a successful job tells beside its outputs.

    Attributes
    ----------
    measures
        Those of each step.
    changes
        The undeclared ones. In the side folder, the content of a file has its index as its name.
    appended
        The changed files of which only the new end is there.
    remoded
        The new modes of the project's paths that are otherwise unchanged.
    times
        Those that the steps have set back, for products and undeclared files.
    links, modes
        The products' link texts and unusual modes.
    """

    measures: list[list[Measure]]
    changes: list[Change]
    appended: list[str]
    remoded: dict[str, int]
    times: dict[str, int]
    links: dict[str, str]
    modes: dict[str, int]


class Missed(TypedDict):
    """What a job has lacked. These are attributes of its error."""

    files: list[str]
    folders: list[str]
    programs: list[str]


class RuleStep(TypedDict):
    """One rule's part of a job.

    It has one of `commands` for each repeat of a benchmark, and `scripts` holds the files that these start.
    Those that are cached sources have their modes and times in `sources`.
    `products` are its outputs and `logs`, of which `touched` need not be written and `pipes` are no files.
    Some outputs are `folders`, which end with a slash in `touched`. `shadow` is the rule's directive, and
    then it also has `inputs`.
    """

    shell: str
    commands: list[str]
    scripts: dict[str, bytes]
    sources: dict[str, tuple[int, int]]
    env: dict[str, str]
    products: list[str]
    logs: list[str]
    folders: list[str]
    touched: list[str]
    pipes: list[str]
    shadow: str
    inputs: list[str]


class JobOrder(TypedDict):
    """One job.

    Attributes
    ----------
    layers
        The steps. Those of one layer run at the same time.
    listing
        The project's paths. Each that the jail lacks gets a stand-in.
    fence
        The real paths beside the way to the job's outside paths. These get stand-ins too.
    ways
        The real folders above the project and the outside paths, and whether the rows have all their entries.
    links, outside_links
        The texts of the links that stay in the project or lead nowhere, and all other links.
    growing
        The undeclared files of earlier jobs. A job may append to these without their content.
    mount, detour
        A link to the highest folder above the project in which a job can write, and the one through which the
        jail reaches the moved paths.
    side_folder
        The folder in which the job's undeclared files return.
    home, real_home
        The user's home folder, and its path without links.
    tracer
        The address of the jail's tracer; empty if the user does without.
    variables, python_path
        The user's variables that the job may read, and the folders of the user's ``PYTHONPATH``.
    programs
        The user's own, which get stand-ins on ``PATH``.
    lacks_user_site
        Whether the user's ``python3``, for which the jail's stands, does not search the user site.
    checks_paths
        Whether the job fails if it shows the path at which a jail keeps an outside file.
    expected
        Paths outside the project that the steps name, and that the user's machine has.
    collation
        The locale by which the user's programs sort; empty if they sort by code points.
    has_conda, is_conda_chosen, has_snakemake
        Whether the call has a conda environment, whether a rule or a setting names that, and whether the
        user's Snakemake runs from it.
    user_base, own_packages
        The folders with the carried packages of that environment, and of the one that runs Snakemake, if any.
    """

    layers: list[list[RuleStep]]
    listing: list[Listed]
    fence: list[Listed]
    ways: dict[str, bool]
    links: dict[str, str]
    outside_links: dict[str, OutsideLink]
    growing: list[str]
    mount: str
    detour: str
    side_folder: str
    home: str
    real_home: str
    tracer: str
    variables: dict[str, str]
    python_path: list[str]
    programs: list[ProgramFolder]
    lacks_user_site: bool
    checks_paths: bool
    umask: int
    expected: list[str]
    collation: str
    has_conda: bool
    is_conda_chosen: bool
    has_snakemake: bool
    user_base: str
    own_packages: str
