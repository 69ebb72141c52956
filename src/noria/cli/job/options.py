"""The argument that names a stored job."""

from __future__ import annotations

from typing import Annotated

import typer

JobArgument = Annotated[
    int | None, typer.Argument(help="Job number.", metavar="JOB", min=1, show_default="the latest")
]
