"""Tells which of the outside paths that a job has looked for in vain a local job would have found.

A miner chooses these paths, so they only fail its job, and never make a file travel.
"""

from __future__ import annotations

import os
import re
from bisect import bisect_left
from collections.abc import Iterable, Set
from itertools import islice
from pathlib import Path
from typing import Final

from noria.workflows.files.inputs import is_hidden, is_plain_path
from noria.workflows.files.listing import SKIPPED, entries_of
from noria.workflows.files.undeclared import UndeclaredFiles
from noria.workflows.jail.lacks import some
from noria.workflows.jail.orders import LOOKUPS_MAX, FailureReport
from noria.workflows.jail.scratch import TEMPORARY, digest_of

JAILS_USER: Final = re.compile(r"(?<=/)noria(?=/|\Z)")
FONTS: Final = (
    ".fonts",
    ".fonts.conf",
    ".fonts.conf.d",
    ".fontconfig",
    ".config/fontconfig",
    ".local/share/fonts",
)
"""Each program that draws looks there. A job has its machine's fonts, whatever the user has added."""
ENTRIES_MAX: Final = 100
"""So many of a folder's entries are examined. One with more subfolders is taken to hold a file."""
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
    spelled = list(filter(is_plain_path, report["absent"][:LOOKUPS_MAX]))
    for folder in filter(is_plain_path, report["listed_settings"][:ENTRIES_MAX]):
        spelled += (entry.path for entry in entries_of(folder, ENTRIES_MAX) or ())
    # A path such as /scratch/$USER has this machine's user here.
    user = os.environ.get("USER") or Path.home().name
    paths = dict.fromkeys([*spelled, *(JAILS_USER.sub(lambda _: user, path) for path in spelled)])
    tops = tuple(f"{top}/" for top in (*accepted, *(Path.home() / name for name in FONTS)))
    # Python examines each folder of its search path, and those above a missing one. Its imports are checked.
    searched = sorted(lookup.removesuffix("/") for lookup in report["lookups"][:LOOKUPS_MAX])
    kept = (path for path in paths if not f"{path}/".startswith(tops) and not _holds_any(path, searched))
    return [path for path in kept if set(SKIPPED).isdisjoint(path.split("/"))]


def _holds_any(folder: str, sorted_paths: list[str]) -> bool:
    index = bisect_left(sorted_paths, f"{folder}/")
    return index < len(sorted_paths) and sorted_paths[index].startswith(f"{folder}/")


def absence_reason(
    paths: Iterable[str], report: FailureReport, undeclared: UndeclaredFiles, words: Set[str]
) -> str:
    """Say why a job that has missed these `paths` may differ here; nothing if this machine lacks them too.

    Its code has the `words`.
    """
    made = {name: digest for name, _, _, digest in report["scratch"]}
    named = set(map(os.path.basename, words))
    home = f"{Path.home()}/"
    reasons: dict[str, list[str]] = {NOT_KEPT: [], SETTINGS: [], UNSENT: []}
    for path in paths:
        # A program makes its own state anew in each job, but a rule may mean to go on with its own.
        if undeclared.is_hidden_scratch(path) and (path not in made or Path(path).name in named):
            reasons[NOT_KEPT].append(path)
        elif undeclared.is_removed(path) or not os.path.lexists(path):
            continue
        elif path in made and os.path.dirname(path) in TEMPORARY:  # noqa: PTH120
            # A local run has left the same temporary file here, which `cp` examines before it writes.
            continue
        elif not path.startswith(home) or not is_hidden(path.removeprefix(home)):
            reasons[UNSENT].append(path)
        # A program that finds no settings often writes its defaults, which the user may never have changed.
        elif made.get(path) != digest_of(path) and _has_content(Path(path)):
            reasons[SETTINGS].append(f"~/{path.removeprefix(home)}")
    return next((text.format(names=some(names)) for text, names in reasons.items() if names), "")


def _has_content(path: Path) -> bool:
    """Return whether a path is or holds a file. Programs often make empty folders for their settings."""
    folders = list(islice(os.walk(path), ENTRIES_MAX))
    return not os.path.isdir(path) or len(folders) == ENTRIES_MAX or any(files for _, _, files in folders)  # noqa: PTH112
