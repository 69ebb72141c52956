"""Ends a miner's pause, and restores what a penalty has taken."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Final

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import AccountAccess, CallReverted, InsufficientFunds
from noria.bindings.attestation_registry import read_enclave
from noria.bindings.market.calls import update_call
from noria.bindings.market.views import read_miner_terms
from noria.market.miner.pause import PAUSE_FILE
from noria.market.registry_changes import send_change
from noria.operate.miner.local_miner import LocalMiner
from noria.operate.miner.registry.bonding import add_bond, usual_capacity
from noria.operate.miner.registry.registration import with_reserve
from noria.operate.reports import Report
from noria.primitives.amounts import exact_amount
from noria.primitives.disk.files import delete_file
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey

NOT_REGISTERED: Final = (
    "this miner is not registered, so it gets no jobs; a bond that stays below half of the minimum returns to"
    " its account: run `noria miner bond`"
)


def end_pause(data_dir: Path) -> bool:
    """Let the miner of a node's folder take work again. Return whether it was paused."""
    file = data_dir / PAUSE_FILE
    try:
        return delete_file(file)
    except OSError as error:
        raise OperationError(f"{file} cannot be removed: {error.strerror}; delete it to resume") from error


async def restore_terms(access: RpcAccess, account: PrivateKey, miner: LocalMiner, report: Report) -> int:
    """Call `restore_bond` with the usual bond and capacity."""
    wanted = with_reserve(access.facts.number("bond_min_wei"))
    terms = await read_miner_terms(access, account.address)
    capacity = await usual_capacity(access, miner, max(wanted, 0 if terms is None else terms.bond))
    return await restore_bond(access, account, wanted, capacity, access.facts.epoch_seconds, report)


async def restore_bond(
    access: AccountAccess, account: PrivateKey, wanted: int, capacity: int, epoch_seconds: int, report: Report
) -> int:
    """Raise a bond to `wanted` wei, and declare `capacity` if the miner has lost all of its own.

    Return the amount that this call has added, in wei.
    """
    terms = await read_miner_terms(access, account.address)
    if terms is None and await read_enclave(access, account.address) is None:
        report("warning", NOT_REGISTERED)
    if terms is None or not terms.bond:
        return 0  # The miner has only an enclave, or is leaving.
    added = 0
    try:
        if (missing := wanted - terms.bond) > 0:
            await add_bond(access, account, terms.bond, wanted)
            added = missing
            report("info", f"added {exact_amount(missing)} to the bond, which is now {exact_amount(wanted)}")
        if not terms.capacity:
            call = update_call(terms.peer, capacity, terms.ask_price)
            await send_change(access, account, call, epoch_seconds=epoch_seconds, say=partial(report, "info"))
            report("info", f"offering {capacity:,} fuel per epoch, from the next epoch on")
    except InsufficientFunds as error:
        raise OperationError(f"the bond cannot be restored: {error}, or pass --no-top-up") from error
    except CallReverted as error:
        # A running node that is not paused declares the capacity as soon as the bond covers it.
        now = await read_miner_terms(access, account.address)
        if now is None or not now.capacity or now.bond < wanted:
            raise OperationError(f"{error}: run this again in the next epoch") from error
    return added
