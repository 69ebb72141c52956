"""``noria miner oracle``: shows, gives up and retakes a miner's seat in the oracle."""

from __future__ import annotations

import typer

from noria.account.providers.endpoint import Endpoint
from noria.cli.mining.account import UNSETTLED, MinerChoice
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.output import CliOutput, warn
from noria.operate.miner.seat import SeatExit, join_oracle, leave_oracle
from noria.primitives.errors import OperationError
from noria.primitives.formatting import count_of
from noria.primitives.text import one_line

app = typer.Typer(help="Manage a miner's seat in the oracle.", no_args_is_help=True)


@command(app, examples=["noria miner oracle status", "noria miner oracle status --json"])
def status(choice: MinerChoice, json_output: JsonOption = False) -> None:
    """Show what a reporter does, or what it waits for."""
    url = choice.own_url()
    found = Endpoint(url).call("noria_oracle")
    if found is None:
        raise OperationError(f"the node at {url} is not a reporter: start it with --oracle")
    text = (
        f"{one_line(found['reason'])}\n"
        f"{count_of(found['observations'], 'observation')} signed and {count_of(found['reports'], 'report')}"
        " posted since the start"
    )
    CliOutput(text, found, indent=2).print(as_json=json_output)
    if not json_output:
        for problem in found["problems"]:
            warn(problem)


@command(
    app,
    examples=["noria miner oracle leave", "noria miner oracle leave --config node.toml"],
    interrupted=UNSETTLED,
)
async def leave(choice: MinerChoice) -> CliOutput:
    """Give up the seat and get its bond back two terms later.

    Keep the reporter running: its panel still needs it, and it then withdraws the bond by itself. Otherwise
    run this command again when the bond is free.
    """
    async with choice.paying() as (access, account):
        left = await leave_oracle(access, account) or SeatExit("this miner has no bond in the oracle")
    return CliOutput(
        left.text, {"bound_wei": str(left.bound), "free_term": left.free_term, "paid_wei": str(left.paid)}
    )


@command(app, examples=["noria miner oracle join"], interrupted=UNSETTLED)
async def join(choice: MinerChoice) -> CliOutput:
    """Take a seat again after leaving. A node with --oracle takes its first seat by itself."""
    async with choice.paying() as (access, account):
        is_new = await join_oracle(access, account)
    when = "from the next term on; its node must run with --oracle" if is_new else "already"
    return CliOutput(f"this miner has a seat {when}", {"new": is_new})
