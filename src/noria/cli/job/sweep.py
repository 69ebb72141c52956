"""The options of ``noria job run`` that limit its calls, and end it at the first failure."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Literal

import typer

from noria.cli.job.terms import JobTermOptions
from noria.primitives.errors import BadArgument


@dataclass(frozen=True, slots=True)
class SweepOptions:
    """How many inputs run at once, and what a failed one means for the others."""

    jobs: Annotated[
        int | None,
        typer.Option(
            min=1,
            help="Most calls that run at once. With --native, each replica counts.",
            show_default="as many as fit",
        ),
    ] = None
    halt: Annotated[
        Literal["soon", "now"] | None,
        typer.Option(
            help="Begin no further call after the first failure. With soon, the calls that miners have got "
            "may finish; with now, they are stopped.",
            show_default="run all inputs",
        ),
    ] = None

    def check(self, terms: JobTermOptions, *, counts_replicas: bool) -> None:
        """Raise `BadArgument` if the job's terms contradict these options."""
        if self.halt is not None and terms.audit is not None:
            raise BadArgument(
                "--halt would act on a failure that an audit may correct: remove one of the two"
            )
        if counts_replicas and self.jobs is not None and self.jobs < (terms.replicas or 1):
            raise BadArgument(f"--jobs counts each native replica, so it must be at least {terms.replicas}")
