"""``noria app``: the commands of a web application's owner."""

from typing import Final

import typer

from noria.cli.shared.lazy_commands import Lazy, lazy_group

COMMANDS: Final[dict[str, Lazy]] = {
    "run": Lazy("app.run:run", "Serve a web application on this machine, free of charge."),
}
app = typer.Typer(
    cls=lazy_group(COMMANDS), help="Try and manage web applications that miners host.", no_args_is_help=True
)
