"""``noria oracle``: the commands that bring external data to contracts."""

import typer

from noria.cli.oracle import new, publish, trying

app = typer.Typer(help="Bring prices and other data from websites to contracts.", no_args_is_help=True)
app.command("new", epilog=new.EXAMPLES)(new.new)
app.command("try", epilog=trying.EXAMPLES)(trying.try_source)
app.command("publish", epilog=publish.EXAMPLES)(publish.publish)
