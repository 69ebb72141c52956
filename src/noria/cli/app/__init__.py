"""``noria app``: the commands of a web application's owner."""

from typing import Final

import typer

from noria.cli.shared.lazy_commands import Lazy, lazy_group

COMMANDS: Final[dict[str, Lazy]] = {}
app = typer.Typer(
    cls=lazy_group(COMMANDS), help="Try and manage web applications that miners host.", no_args_is_help=True
)
