"""``noria enclave``: the commands for trusted hardware."""

import typer

from noria.cli.enclave import build, check, listing, verify

app = typer.Typer(help="Check, build, list and verify enclaves for confidential jobs.", no_args_is_help=True)
app.command("check", epilog=check.EXAMPLES)(check.check)
app.command("build", epilog=build.EXAMPLES)(build.build)
app.command("list", epilog=listing.EXAMPLES)(listing.list_enclaves)
app.command("verify", epilog=verify.EXAMPLES)(verify.verify)
