"""``noria miner oracle``: shows, gives up and retakes a miner's seat in the oracle."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from pathlib import Path

import typer

from noria.bindings.access import ChainAccess
from noria.bindings.sending import TransactionSender
from noria.cli.mining.account import ConfigOption, DirOption, OwnRpcOption, miner_account
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import NodeOption, connected
from noria.cli.shared.output import warn
from noria.client.providers.endpoint import Endpoint
from noria.execution.system_contracts import REPORTER_REGISTRY
from noria.operate.miner.folder import chosen_folder, running_url
from noria.operate.miner.leaving import leave_oracle
from noria.oracle.hub.views import read_seat
from noria.oracle.panel.signer import enlistment
from noria.primitives.errors import OperationError
from noria.primitives.formatting import count_of
from noria.primitives.keys import PrivateKey
from noria.primitives.text import one_line

app = typer.Typer(help="Manage a miner's seat in the oracle.", no_args_is_help=True)


@app.command(epilog=examples("noria miner oracle status", "noria miner oracle status --json"))
def status(folder: DirOption = None, rpc: OwnRpcOption = None, json_output: JsonOption = False) -> None:
    """Show what a reporter does, or what it waits for."""
    url = rpc or running_url(chosen_folder(folder))
    found = Endpoint(url).call("noria_oracle")
    if found is None:
        raise OperationError(f"the node at {url} is not a reporter: start it with --oracle")
    if json_output:
        print(json.dumps(found, indent=2))
        return
    print(one_line(found["reason"]))
    print(
        f"{count_of(found['observations'], 'observation')} signed and {count_of(found['reports'], 'report')}"
        " posted since the start"
    )
    for problem in found["problems"]:
        warn(problem)


@app.command(epilog=examples("noria miner oracle leave", "noria miner oracle leave --config node.toml"))
def leave(folder: DirOption = None, config: ConfigOption = None, node: NodeOption = None) -> None:
    """Give up the seat and get its bond back two terms later.

    Keep the reporter running: its panel still needs it, and it then withdraws the bond by itself. Otherwise
    run this command again when the bond is free.
    """
    _run(leave_oracle, folder, config, node)


@app.command(epilog=examples("noria miner oracle join"))
def join(folder: DirOption = None, config: ConfigOption = None, node: NodeOption = None) -> None:
    """Take a seat again after leaving. A node with --oracle takes its first seat by itself."""
    _run(join_oracle, folder, config, node)


async def join_oracle(access: ChainAccess, account: PrivateKey) -> str:
    """Enlist a miner unless it has a seat, and describe the result."""
    seat = await read_seat(access, account.address)
    if seat is not None and seat.listed:
        return "this miner has a seat already"
    await TransactionSender(access, account).send_call(REPORTER_REGISTRY, *await enlistment(access, account))
    return "this miner has a seat from the next term on; its node must run with --oracle"


def _run(
    action: Callable[[ChainAccess, PrivateKey], Awaitable[str | None]],
    folder: Path | None,
    config: Path | None,
    node: str | None,
) -> None:
    account = miner_account(folder, config)

    async def run() -> str | None:
        async with connected(node, pays=True) as access:
            return await action(access, account)

    print(asyncio.run(run()) or "this miner has no bond in the oracle")
