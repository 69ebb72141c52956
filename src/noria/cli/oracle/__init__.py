"""``noria oracle``: the commands that bring external data to contracts."""

import typer

app = typer.Typer(help="Bring prices and other data from websites to contracts.", no_args_is_help=True)
