"""``noria child``: the commands for child chains."""

import typer

app = typer.Typer(help="Start, use and leave an application's own chain.", no_args_is_help=True)
