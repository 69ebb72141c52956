"""The option with which a miner's owner offers jury duty."""

from __future__ import annotations

from typing import Annotated

import typer

JuryOption = Annotated[
    bool | None,
    typer.Option("--jury/--no-jury", help="Earn fees by running disputed units.", show_default="--jury"),
]
