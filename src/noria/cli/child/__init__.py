"""``noria child``: the commands for child chains."""

import typer

from noria.cli.child import force, money, node_commands, status

app = typer.Typer(help="Start, use and leave an application's own chain.", no_args_is_help=True)
app.add_typer(node_commands.app)
app.command("status", epilog=status.EXAMPLES)(status.status)
app.command("add", epilog=status.ADD_EXAMPLES)(status.add)
app.command("deposit", epilog=money.DEPOSIT_EXAMPLES)(money.deposit)
app.command("withdraw", epilog=money.WITHDRAW_EXAMPLES)(money.withdraw)
app.command("claim", epilog=money.CLAIM_EXAMPLES)(money.claim)
app.command("leave", epilog=money.LEAVE_EXAMPLES)(money.leave)
app.command("force", epilog=force.EXAMPLES)(force.force)
