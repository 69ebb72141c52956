"""Whether finality still needs the votes of a miner that leaves."""

from __future__ import annotations

from typing import Final

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccessError
from noria.market.standing import MinerStanding
from noria.primitives.hexes import parse_data
from noria.primitives.times import format_duration

LEAVING_EPOCHS: Final = 14
"""Twice the time in which an unbonded miner leaves both voting sets."""


async def read_voters(access: RpcAccess) -> set[bytes]:
    """Return the miners whose votes count now, or will count because a snapshot is already fixed."""
    status = await access.ask("noria_status", kind=dict)
    now = status["headSlot"] // access.facts.number("epoch_slots")
    # The last final epoch supplies voters, unless it is too old. Later ones follow as they become final.
    final = status["finalised"]["epoch"]
    first = final if now - final <= access.facts.number("leak_epochs") else now
    epochs = {first, *range(max(first, now - LEAVING_EPOCHS), now + 2)}
    # Their predecessors vote too. A node without this field cannot have the fork ``handover``.
    epochs.update(status.get("votingEpochs", ()))
    snapshots = [await access.ask("noria_weights", epoch, kind=dict) for epoch in epochs]
    return {parse_data(row["address"]) for each in snapshots for row in each["miners"]}


async def describe_voting(access: RpcAccess, standing: MinerStanding) -> str:
    """Tell a miner that has unbonded everything when it may stop its node."""
    usual = format_duration(LEAVING_EPOCHS // 2 * standing.epoch_seconds)
    wait = f"for about {usual} after unbonding, and longer if finality pauses"
    try:
        voters = await read_voters(access)
    except ChainAccessError:
        return f"the node does not tell whether finality needs the miner's votes: keep it running {wait}"
    if standing.address in voters:
        return (
            f"keep the miner running: finality needs its votes {wait}. `noria miner exit` tells you when it"
            " may stop"
        )
    return "finality no longer needs the miner's votes: it may stop once its earnings are paid"
