"""Tells which of the outside paths that a job has looked for in vain a local job would have found.

A miner chooses these paths, so they only fail its job, and never make a file travel.
"""

from __future__ import annotations

import os
import re
from bisect import bisect_left
from collections.abc import Callable, Iterable, Set
from functools import cache
from pathlib import Path
from typing import Final

from noria.workflows.files.inputs import is_hidden, is_plain_path
from noria.workflows.files.listing import SKIPPED, entries_of
from noria.workflows.files.undeclared import UndeclaredFiles
from noria.workflows.jail.lacks import some
from noria.workflows.jail.orders import LOOKUPS_MAX, FailureReport
from noria.workflows.jail.scratch import LEFT_MAX, digest_of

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
NOTEBOOK_STATE: Final = (
    *(f".ipython/profile_default/{name}" for name in ("history.sqlite", "db", "log", "pid", "security")),
    *(f".local/share/jupyter/{name}" for name in ("runtime", "nbsignatures.db", "notebook_secret")),
    *(".jupyter/lab", ".jupyter/migrated"),
)
"""IPython and Jupyter keep these beside their settings, and no cell's result depends on them."""
ENTRIES_MAX: Final = 100
"""So many of a folder's entries are examined. One with more counts as settings."""
NOT_KEPT: Final = (
    "it uses {names}, which an earlier job has left in its machine's scratch space: declare that as an "
    "output. If jobs can miss it, as they can a cache, name it in --noria-without"
)
SETTINGS: Final = (
    "it reads your settings in {names}, which jobs do not get: move what matters into the rule, and name "
    "them or their folder in --noria-without"
)
UNSENT: Final = (
    "it looks for {names}, which only this machine has: add that to the rule's input or to --noria-files. "
    "If it can do without, name that or its folder in --noria-without"
)


def missed_paths(report: FailureReport, accepted: Set[str]) -> list[str]:
    """Return the report's absent paths that may matter, except for those in the `accepted` ones."""
    spelled = list(filter(is_plain_path, report["absent"][:LOOKUPS_MAX]))
    listed = filter(is_plain_path, report["listed_settings"][:ENTRIES_MAX])
    for folder in (one for one in listed if one.startswith(f"{Path.home()}/.")):
        spelled += (entry.path for entry in entries_of(folder, ENTRIES_MAX) or ())
    # A path such as /scratch/$USER has this machine's user here.
    user = os.environ.get("USER") or Path.home().name
    paths = dict.fromkeys([*spelled, *(JAILS_USER.sub(lambda _: user, path) for path in spelled)])
    tops = tuple(f"{top}/" for top in accepted)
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
    made = {name: digest for name, _, _, digest in report["scratch"][: 2 * LEFT_MAX]}
    home = f"{Path.home()}/"
    harmless = tuple(f"{home}{name}/" for name in (*FONTS, *NOTEBOOK_STATE))

    @cache
    def differs(path: str) -> bool:
        # A program that finds no settings often writes its defaults, which the user may never have changed.
        is_remade = bool(made.get(path)) and made[path] == digest_of(path)
        return not is_remade and not f"{path}/".startswith(harmless)

    # A program makes its own state anew in each job, but a rule may mean to go on with a file that it names.
    files = {
        path.removeprefix(home) for path, digest in made.items() if digest and path.startswith(f"{home}.")
    }
    renewed = made.keys() - {home + name for name in files if any(word.endswith(name) for word in words)}
    reasons: dict[str, list[str]] = {NOT_KEPT: [], SETTINGS: [], UNSENT: []}
    for path in (one for one in paths if not f"{one}/".startswith(harmless)):
        if undeclared.is_hidden_scratch(path) and path not in renewed:
            reasons[NOT_KEPT].append(path)
        elif not os.path.lexists(path) or undeclared.is_removed(path) or not differs(path):
            continue
        elif not path.startswith(home) or not is_hidden(path.removeprefix(home)):
            reasons[UNSENT].append(path)
        elif _has_file(Path(path), differs):
            reasons[SETTINGS].append(f"~/{path.removeprefix(home)}")
    return next((text.format(names=some(names)) for text, names in reasons.items() if names), "")


def _has_file(path: Path, is_wanted: Callable[[str], bool]) -> bool:
    """Return whether a path is or holds a wanted file. Programs often make empty folders for settings."""
    pending = [str(path)]
    for name in pending:
        if not is_wanted(name):
            continue
        entries = entries_of(name, ENTRIES_MAX)
        if entries is None or len(pending) + len(entries) > ENTRIES_MAX:
            return True
        pending += (entry.path for entry in entries)
    return False
