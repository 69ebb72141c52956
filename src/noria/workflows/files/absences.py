"""Tells which of the outside paths that a job has looked for in vain a local job would have found.

A miner chooses these paths, so they only fail its job, and never make a file travel.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Set
from itertools import islice
from pathlib import Path
from typing import Final

from noria.client.files.inputs.snapshot import steps_of
from noria.workflows.files.inputs import is_hidden, is_plain_path
from noria.workflows.files.listing import SKIPPED
from noria.workflows.files.undeclared import UndeclaredFiles
from noria.workflows.jail.lacks import some
from noria.workflows.jail.orders import HIDDEN_SCRATCH, LOOKUPS_MAX, FailureReport

JAILS_USER: Final = re.compile(r"(?<=/)noria(?=/|\Z)")
ENTRIES_MAX: Final = 100
"""A folder with so many subfolders is taken to hold a file."""
NOT_KEPT: Final = (
    "it uses {names}, which an earlier job has left in its machine's scratch space: declare that as an "
    "output. If jobs can miss it, as they can a cache, name it in --noria-without"
)
SETTINGS: Final = (
    "it reads your settings in {names}, which jobs do not get: move what matters into the rule, and name the "
    "file in --noria-without"
)
UNSENT: Final = (
    "it looks for {names}, which only this machine has: add that to the rule's input or to --noria-files. "
    "If it can do without, name that or its folder in --noria-without"
)


def missed_paths(report: FailureReport, accepted: Set[str]) -> list[str]:
    """Return the report's absent paths that may matter, except for those in the `accepted` ones."""
    # Python examines each folder of its search path, and those above a missing one. Its imports are checked.
    searched = {os.path.dirname(path.removesuffix("/")) for path in report["lookups"][:LOOKUPS_MAX]}  # noqa: PTH120
    known = {step for folder in filter(is_plain_path, searched) for step in steps_of(folder)}
    spelled = list(filter(is_plain_path, report["absent"][:LOOKUPS_MAX]))
    # A path such as /scratch/$USER has this machine's user here.
    user = os.environ.get("USER") or Path.home().name
    paths = dict.fromkeys([*spelled, *(JAILS_USER.sub(lambda _: user, path) for path in spelled)])
    kept = (path for path in paths if path not in known and accepted.isdisjoint(steps_of(path)))
    return [path for path in kept if set(SKIPPED).isdisjoint(path.split("/"))]


def absence_reason(paths: Iterable[str], report: FailureReport, undeclared: UndeclaredFiles) -> str:
    """Say why a job that has missed these `paths` may differ here; nothing if this machine lacks them too."""
    # A program makes its own state anew in each job.
    remade = {name for name, size, _, _ in report["scratch"] if size == HIDDEN_SCRATCH}
    home = f"{Path.home()}/"
    reasons: dict[str, list[str]] = {NOT_KEPT: [], SETTINGS: [], UNSENT: []}
    for path in paths:
        if undeclared.is_hidden_scratch(path) and path not in remade:
            reasons[NOT_KEPT].append(path)
        elif undeclared.is_removed(path) or not os.path.lexists(path):
            continue
        elif not path.startswith(home) or not is_hidden(path.removeprefix(home)):
            reasons[UNSENT].append(path)
        elif _has_content(Path(path)):
            reasons[SETTINGS].append(f"~/{path.removeprefix(home)}")
    return next((text.format(names=some(names)) for text, names in reasons.items() if names), "")


def _has_content(path: Path) -> bool:
    """Return whether a path is or holds a file. Programs often make empty folders for their settings."""
    folders = list(islice(os.walk(path), ENTRIES_MAX))
    return not os.path.isdir(path) or len(folders) == ENTRIES_MAX or any(files for _, _, files in folders)  # noqa: PTH112
