"""``noria data``: the commands of a private data set's owner, and of its researchers."""

from typing import Final

import typer

from noria.cli.shared.lazy_commands import Lazy, lazy_group

COMMANDS: Final[dict[str, Lazy]] = {
    "ask": Lazy("data.ask:ask", "Pay for the result of an approved script.", "Researchers"),
    "requests": Lazy(
        "data.ask:requests", "List your questions with their answers, and collect refunds.", "Researchers"
    ),
}
app = typer.Typer(
    cls=lazy_group(COMMANDS),
    help="Run approved scripts on private data, or offer your own.",
    no_args_is_help=True,
)
