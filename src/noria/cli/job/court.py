"""``noria court``: inspect cases."""

from __future__ import annotations

from typing import Annotated

import typer

from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import NodeOption

app = typer.Typer(help="Inspect the court's cases.", no_args_is_help=True)


@app.command(
    "show", epilog=examples("noria court show", "noria court show 3 --no-run", "noria court show 0x838e")
)
def show(
    case: Annotated[
        str | None,
        typer.Argument(
            help="Case number, or the start of a unit id.", metavar="CASE", show_default="the latest"
        ),
    ] = None,
    run: Annotated[bool, typer.Option(help="Run the unit in this machine's sandbox, and compare.")] = True,
    node: NodeOption = None,
    json_output: JsonOption = False,
) -> None:
    """Show a case's result and its jurors' answers, and run its unit again.

    The command fails if this machine contradicts the jury.
    """
    from noria.cli.job.court_report import show_case

    show_case(case, node, run=run, json_output=json_output)
