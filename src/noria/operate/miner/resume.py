"""``noria miner resume``: ends a miner's pause, and restores what a penalty has taken."""

from __future__ import annotations

import asyncio
from typing import Annotated

import typer

from noria.bindings.access import CallReverted, ChainAccess, InsufficientFunds
from noria.bindings.market.calls import update_call
from noria.bindings.market.views import has_wages, read_miner_terms
from noria.bindings.sending import send_transaction
from noria.cli.mining.account import ConfigOption, DirOption, miner_account
from noria.cli.shared.node_access import NodeOption, connected
from noria.cli.shared.node_options import load_settings
from noria.execution.contract import MinerRegistry
from noria.execution.system_contracts import MINER_REGISTRY
from noria.market.miner.capacity import default_capacity, read_declaration
from noria.market.miner.pause import PAUSE_FILE
from noria.market.registry_changes import send_change
from noria.operate.miner.folder import NODE, chosen_folder
from noria.operate.miner.options import usable_cores
from noria.operate.miner.registration import with_reserve
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey


def resume(
    folder: DirOption = None,
    config: ConfigOption = None,
    node: NodeOption = None,
    top_up: Annotated[
        bool, typer.Option(help="Refill the bond from the miner's account, to 2 % above the minimum.")
    ] = True,
) -> None:
    """Let a paused miner take work again.

    A miner pauses after a conviction, or if two runs of one unit differ. Test the machine's memory first:
    each further invalid result can cost bond.
    """
    account = miner_account(folder, config)
    settings = None if config is None else load_settings(config, {})[0]
    file = (chosen_folder(folder) / NODE if settings is None else settings.data_dir) / PAUSE_FILE

    async def restore() -> None:
        async with connected(node, pays=True) as access:
            number = access.facts.number
            seconds = access.facts.epoch_seconds
            wanted = with_reserve(number("bond_min_wei"))
            terms = await read_miner_terms(access, account.address)
            covered = max(wanted, 0 if terms is None else terms.bond) // number("bond_per_capacity_wei")
            cores = usable_cores(0 if settings is None else settings.job_workers)
            capacity = default_capacity(cores, seconds, covered, has_wages=await has_wages(access))
            if (declared := read_declaration(file.parent)) is not None and declared.is_chosen:
                capacity = min(declared.capacity, covered)
            await restore_bond(access, account, wanted, capacity, seconds)

    if top_up:
        asyncio.run(restore())
    try:
        file.unlink()
    except FileNotFoundError:
        print("this miner was not paused")
    except OSError as error:
        raise OperationError(f"{file} cannot be removed: {error.strerror}; delete it to resume") from None
    else:
        print("this miner is no longer paused")


async def restore_bond(
    access: ChainAccess, account: PrivateKey, wanted: int, capacity: int, epoch_seconds: int
) -> None:
    """Raise a bond to `wanted` wei, and declare `capacity` if the miner has lost all of its own."""
    terms = await read_miner_terms(access, account.address)
    if terms is None or not terms.bond:
        return  # The miner has only an enclave, or is leaving.
    try:
        if (missing := wanted - terms.bond) > 0:
            call = MinerRegistry.encode("add_bond")
            await send_transaction(access, account, MINER_REGISTRY, call, value=missing)
            print(f"added {exact_amount(missing)} to the bond, which is now {exact_amount(wanted)}")
        if not terms.capacity:
            call = update_call(terms.peer, capacity, terms.ask_price)
            await send_change(access, account, call, epoch_seconds=epoch_seconds, say=print)
            print(f"offering {capacity:,} fuel per epoch, from the next epoch on")
    except InsufficientFunds as error:
        raise OperationError(f"the bond cannot be restored: {error}, or pass --no-top-up") from None
    except CallReverted as error:
        # A running node that is not paused declares the capacity as soon as the bond covers it.
        now = await read_miner_terms(access, account.address)
        if now is None or not now.capacity or now.bond < wanted:
            raise OperationError(f"{error}: run this again in the next epoch") from None
