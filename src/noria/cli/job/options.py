"""The argument that names a stored job, and the option that names one of its calls."""

from __future__ import annotations

from typing import Annotated

import typer

JobArgument = Annotated[
    int | None, typer.Argument(help="Job number.", metavar="JOB", min=1, show_default="the latest")
]
CallOption = Annotated[
    str | None,
    typer.Option(
        "--line",
        "--item",
        "--call",
        help="Only the call that `noria job show` lists with this number. --item and --call mean the same.",
        metavar="N",
    ),
]
