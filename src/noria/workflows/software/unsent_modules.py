"""Tells which of the outside modules that a job has looked for in vain exist on this machine.

A miner chooses these paths, so they only fail its job, and never make a file travel.
"""

from __future__ import annotations

import inspect
import os
from collections.abc import Iterable
from contextlib import suppress
from functools import lru_cache
from importlib.machinery import all_suffixes
from itertools import islice
from pathlib import Path
from typing import Final
from zipimport import zipimporter

from noria.client.files.inputs.snapshot import steps_of
from noria.workflows.files.inputs import is_plain_path
from noria.workflows.jail.lacks import SHOWN_MAX, some
from noria.workflows.jail.orders import LOOKUPS_MAX

ENTRIES_MAX: Final = 1000
"""A folder with more entries is taken to hold modules, since to search a data folder can take minutes."""
UNSENT: Final = (
    "it imports {names}, which it does not get: add that to the rule's input or to --noria-files. If it can "
    "do without, name that in --noria-without"
)
TOO_MANY: Final = f"it looks for over {LOOKUPS_MAX:,} modules outside the project: shorten its sys.path"


def unsent_reason(lookups: list[str], without: Iterable[str]) -> str:
    """Say why a job with these `lookups` may differ here; nothing if it may run `without` all they find."""
    if len(lookups) > LOOKUPS_MAX:
        return TOO_MANY
    accepted = set(map(os.path.abspath, without))
    stems = {lookup.removesuffix("/") for lookup in lookups}
    failed = set(lookups) - stems
    plain = filter(is_plain_path, sorted(stems))
    found = (path for stem in plain for path in _modules_at(stem, has_failed=f"{stem}/" in failed))
    names = list(islice((path for path in found if accepted.isdisjoint(steps_of(path))), SHOWN_MAX))
    return UNSENT.format(names=some(sorted(set(names)))) if names else ""


def _modules_at(stem: str, *, has_failed: bool) -> list[str]:
    """Return what Python would import at a path without an ending. A mere folder serves only last."""
    folder, name = os.path.split(stem)
    with suppress(ImportError, OSError, EOFError, ValueError):
        archive = zipimporter(folder)
        return [archive.archive] if archive.find_spec(name) else []
    is_package = any(os.path.isfile(f"{stem}/__init__{ending}") for ending in all_suffixes())  # noqa: PTH113
    if is_package or (has_failed and _may_have_modules(os.path.realpath(stem))):
        return [stem]
    return list(filter(os.path.isfile, (stem + ending for ending in all_suffixes())))


@lru_cache(4096)
def _may_have_modules(folder: str) -> bool:
    try:
        names = [path.name for path in islice(Path(folder).rglob("*"), ENTRIES_MAX)]
    except OSError:
        return False
    return len(names) == ENTRIES_MAX or any(map(inspect.getmodulename, names))
