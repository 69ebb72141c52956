"""``noria enclave``: the commands for trusted hardware."""

import typer

from noria.cli.enclave import verify

app = typer.Typer(help="Check, build, list and verify enclaves for confidential jobs.", no_args_is_help=True)
app.command("verify", epilog=verify.EXAMPLES)(verify.verify)
