"""``noria oracle mirror``: a feed of the main chain on a child chain."""

from __future__ import annotations

import asyncio
import json
from typing import Annotated, Final

import typer

from noria.childchain.client.names import find_child
from noria.childchain.client.payments import reach_operator
from noria.childchain.genesis import child_chain_id
from noria.cli.oracle.session import run_on_node
from noria.cli.shared.child_options import MAX_FEE, MaxFeeOption, ParentOption
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.keys import KeyOptions
from noria.cli.shared.node_access import address_option, amount_option
from noria.cli.shared.option_groups import with_groups
from noria.cli.shared.output import note
from noria.client.providers.rpc_access import RpcAccess
from noria.oracle.client import mirrors
from noria.oracle.client.mirror_keeper import MirrorKeeper
from noria.oracle.client.mirrors import MirrorStatus
from noria.oracle.client.names import find_feed
from noria.oracle.mirror import verify_mirror
from noria.oracle.sources.values import show_number
from noria.primitives.errors import OperationError
from noria.primitives.times import format_duration

EXAMPLES: Final = examples(
    "noria oracle mirror ETH-USD --child shop", "noria oracle mirror ETH-USD --child shop --once"
)
GRACE_SECONDS: Final = 600
"""How much longer than expected ``--once`` waits."""


@with_groups
def mirror(
    *,
    feed: Annotated[str, typer.Argument(help="The feed's address or title.", metavar="FEED")],
    chain: Annotated[
        str,
        typer.Option(
            "--child", "--chain", help="The child's number, or its name on this machine.", metavar="CHILD"
        ),
    ],
    at: Annotated[
        str | None, typer.Option("--at", help="Verify and keep an existing mirror.", metavar="ADDRESS")
    ] = None,
    once: Annotated[bool, typer.Option("--once", help="Stop when the present value has arrived.")] = False,
    max_fee: MaxFeeOption = MAX_FEE,
    parent: ParentOption = None,
    keys: KeyOptions,
    json_output: JsonOption = False,
) -> None:
    """Deploy a feed's mirror on a child chain, print its address, and keep it current."""
    limit = amount_option(max_fee, "--max-fee")
    existing = None if at is None else address_option(at, "--at")
    key = keys.key()

    async def keep(access: RpcAccess) -> None:
        child = find_child(access.genesis_root, chain)
        state = await find_feed(access, feed, key.address)
        delay = await mirrors.mirror_delay(access)
        present = state.latest.number if state.latest else 0
        async with reach_operator(child, child_chain_id(access.chain_id, child.number)) as operator:
            if existing is not None:
                await verify_mirror(operator, existing, state.definition)
                mirrors.remember_mirror(child, state.address, existing)
            note(f"Reports need up to {format_duration(delay)} to arrive. {mirrors.MIRROR_LIMITS}")
            if warning := mirrors.age_warning(state.terms, delay):
                note(f"warning: {warning}")
            keeper = MirrorKeeper(access, operator, child, state.definition, key, limit)
            shown = None
            try:
                async with asyncio.timeout(delay + GRACE_SECONDS if once else None):
                    async for found in keeper.follow(note, present if once else None):
                        status = mirrors.MirrorStatus(state.address, child, found.address, found.latest)
                        _show(status, shown, state.terms.decimals, json_output)
                        shown = status
            except TimeoutError:
                raise OperationError(
                    f"round {present} has not reached {child.label} within "
                    f"{format_duration(delay + GRACE_SECONDS)}: run the command again to keep waiting"
                ) from None

    run_on_node(parent, keep, pays=True, child=chain)


def _show(status: MirrorStatus, previous: MirrorStatus | None, decimals: int, json_output: bool) -> None:
    if previous is not None and previous.address != status.address:
        note("warning: the mirror has a new address: contracts that use the old one get no more updates")
        previous = None
    if json_output:
        if status.round is not None or previous is None:
            event = "deployed" if not status.round else "updated" if previous and previous.round else "ready"
            typer.echo(json.dumps({"event": event, **status.fields()}))
        return
    if previous is None:
        typer.echo(status.fields()["mirror"])
    if status.round is not None:
        value = show_number(status.round.value, decimals)
        note(f"round {status.round.number} on {status.child.label}: {value}")
