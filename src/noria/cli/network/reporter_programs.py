"""``--reporter-program``: the models and runtimes that a network's reporters run."""

from __future__ import annotations

from typing import Annotated

import typer

from noria.node.programs.science import install_science
from noria.primitives.types import Hash32
from noria.work.runtimes import SCIENCE, pinned, stderr_progress

ReporterProgramOption = Annotated[
    list[str] | None,
    typer.Option(
        help="A model, or python-science, that the oracle's reporters run for contracts. Repeatable. It "
        "replaces the network's list, and `none` empties it.",
        metavar="NAME",
    ),
]


def install_programs(names: list[str] | None) -> tuple[Hash32, ...] | None:
    """Make sure that this machine has the named programs, and return their ids. None keeps the list."""
    if not names:
        return None
    from noria.inference.models.builtin import resolve_model
    from noria.inference.models.store import ModelStore

    programs = set[Hash32]()
    for name in names:
        if name == SCIENCE:
            install_science()
            programs.add(pinned(SCIENCE).program_id)
        elif name != "none":
            with stderr_progress() as progress:
                programs.add(resolve_model(name, ModelStore(), progress=progress).program_id)
    return tuple(sorted(programs))
