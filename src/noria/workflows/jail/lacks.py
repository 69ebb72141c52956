"""Says what a job has lacked, in an error from which the client learns what a repeat needs."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final, TypeAlias

from noria.workflows.jail.environment import NOT_FOUND
from noria.workflows.jail.links import OUTSIDE
from noria.workflows.jail.lookups import noted_listings
from noria.workflows.jail.orders import JobOrder, Missed
from noria.workflows.jail.programs import found_programs
from noria.workflows.jail.stand_ins import StandIns
from noria.workflows.jail.traces import listed_places

SHOWN_MAX: Final = 5
LACKED: Final = (
    "it starts {names}, which its machine lacks: add that to the rule's conda: file and pass --sdm conda, or "
    "give all rules an environment with --noria-conda FILE. For a program from pip, use --noria-packages. If "
    "the rule asks about your own machine, as `conda env export` does, give it `localrule: True`"
)
OWN_BUILD: Final = (
    "it starts your {names}, or looks for that, but jobs do not get it: name it in --noria-files, or give "
    "--noria-conda an environment with it. If it is Python or from pip, run Snakemake from the same "
    "environment, and name its package in --noria-packages. To accept a miner's program instead, name yours "
    "or its folder in --noria-without. If the rule asks about your machine, as `conda env export` does, give "
    "it `localrule: True`"
)
USED: Final = (
    "it uses {names}, which it does not declare, and so did not get: add that to the rule's input or to "
    "--noria-files. If another rule writes it, add it to that rule's output too"
)
BEYOND: Final = (
    "it reads {names}, which lies outside the project, and so does not travel: add that to the rule's "
    "input or to --noria-files. If it can do without, name that in --noria-without"
)
ENTERED: Final = (
    "it looks into {names}, which jobs do not get: add what it needs there to the rule's input, or make the "
    "rule local. If that does not matter, name the folder in --noria-without"
)
SEARCHED: Final = (
    "it searches a folder in which its machine also keeps outside files: search only the folders that it "
    "needs, or make the rule local. If further finds do not matter, pass --noria-any-paths"
)

Naming: TypeAlias = Callable[[Iterable[str]], list[str]]
"""Returns the names that some stand-ins have in the listing."""


def miss_error(
    order: JobOrder, stand_ins: StandIns, names_of: Naming, watched: dict[str, str]
) -> RuntimeError | None:
    """Return the error of a job that has missed something, such as entries of the `watched` folders."""
    importers, own_listings = noted_listings()
    listed = sorted({watched[place] for place in watched.keys() & (listed_places(importers) | own_listings)})
    missed: Missed = {
        "files": names_of(stand_ins.used()),
        "folders": names_of(stand_ins.entered(listed_places())) + listed,
        "programs": sorted(found_programs().union(Path(NOT_FOUND).read_text(errors="replace").splitlines())),
    }
    folders = order["programs"]
    own = [
        f"{folder}/{name}" for name in missed["programs"] for folder, names, *_ in folders if name in names
    ]
    fenced = {name for name, *_ in order["fence"]} if missed["files"] else set()
    top = os.readlink(order["mount"])
    # All its true entries are there, so only the moved folders can make its listing differ.
    crowded = [top] if order["ways"].get(top) and top in listed else []
    reasons = {
        OWN_BUILD: own,
        BEYOND: [name for name in missed["files"] if name in fenced],
        USED: missed["files"],
        SEARCHED: crowded + [one for one in missed["folders"] if os.path.basename(one).startswith(OUTSIDE)],
        ENTERED: missed["folders"],
        LACKED: missed["programs"],
    }
    texts = [text.format(names=some(names)) for text, names in reasons.items() if names]
    return lack_error(texts[0], missed) if texts else None


def lack_error(reason: str, missed: Missed) -> RuntimeError:
    """Return an error that has what was `missed` as its attributes."""
    error = RuntimeError(reason)
    vars(error).update(missed)
    return error


def some(names: list[str]) -> str:
    """Name the first of some paths."""
    more = f" and {len(names) - SHOWN_MAX:,} more" if len(names) > SHOWN_MAX else ""
    return ", ".join(map(repr, names[:SHOWN_MAX])) + more
