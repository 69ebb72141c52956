"""An owner's offer on the chain. Each change reads the chain first, so a repetition sends nothing twice.

The parameter `node` is the node or network that the user has named, if any.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing
from functools import partial

from noria.account.wallet import FaucetsDecline, NoFaucet, request_funds
from noria.bindings.access import CallReverted, ChainAccess
from noria.bindings.sending import TransactionReverted, TransactionSender
from noria.datasets.hub.calls import close_call, publish_call, set_price_call
from noria.datasets.hub.views import Published, read_set
from noria.datasets.listing import Listing
from noria.datasets.owner.costs import covered_fuel
from noria.datasets.owner.private_folder import PrivateFolder, check_tables
from noria.datasets.sample import list_files
from noria.execution.system_contracts import DATA_MARKET
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.concurrency.daemon_calls import call_in_daemon
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey


async def published(access: ChainAccess, folder: PrivateFolder, node: str | None) -> Published:
    """Return the chain's entry for a folder, after checking that this is its chain."""
    folder.check_chain(access.genesis_root, node)
    if (found := await read_set(access, folder.set)) is None:
        name = folder.rules.name
        raise OperationError(f"the chain does not have {name}: run `noria data publish --resume {name}`")
    return found


async def publish_offer(
    access: ChainAccess,
    key: PrivateKey,
    folder: PrivateFolder,
    node: str | None,
    report: Callable[[str], None],
) -> tuple[Published, Listing]:
    """Register a data set. Return its entry, and the listing that researchers need."""
    folder.check_chain(access.genesis_root, node)
    listing = folder.listing()
    if listing.tables and await read_set(access, folder.set) is None:
        # The copy and its rules are what the note fixes. They may differ from what an earlier check has read.
        report("checking the private copy of the records")
        check = partial(check_tables, folder.rules, list_files(folder.path / "data"), listing.sample)
        await asyncio.wrap_future(call_in_daemon(check, "noria-records"))
    await _fund_new_account(access, key, report)
    call = publish_call(listing.data_hash, listing.key, listing.price, listing.note)
    entry = await _send_unless_done(access, key, folder, call, lambda _: True)
    if entry.note != listing.note:
        raise OperationError(f"the sample or the rules in {folder.path} have changed: restore them")
    if not entry.is_open:
        raise OperationError(f"{folder.rules.name} is closed for ever: publish the data under another name")
    return entry, listing


async def set_price(access: ChainAccess, key: PrivateKey, folder: PrivateFolder, wei: int) -> Published:
    """Set the price of new requests for a data set that is `published`."""
    return await _send_unless_done(
        access, key, folder, set_price_call(folder.set, wei), lambda now: now.price == wei
    )


async def close_offer(access: ChainAccess, key: PrivateKey, folder: PrivateFolder) -> Published:
    """Stop new requests for a data set that is `published`. It can never open again."""
    return await _send_unless_done(access, key, folder, close_call(folder.set), lambda now: not now.is_open)


async def covers_costs(access: ChainAccess, folder: PrivateFolder, price: int) -> bool:
    """Return whether a price pays for an answer of the approval with the most fuel."""
    with closing(folder.database()) as database:
        fuel = max((each.fuel for each in database.approvals() if each.fuel), default=1)
    return await covered_fuel(access, folder.rules, price) >= fuel


async def _fund_new_account(access: ChainAccess, key: PrivateKey, report: Callable[[str], None]) -> None:
    """Draw on the network's faucet. Without one, the transaction's own error names the amounts."""
    if await access.balance(key.address):
        return
    try:
        payout = await request_funds(access, key.address)
    except NoFaucet as error:
        if isinstance(error, FaucetsDecline):
            report(str(error))
    else:
        report(f"the faucet sent {exact_amount(payout.wei)} to {checksum_address(key.address)}")


async def _send_unless_done(
    access: ChainAccess,
    key: PrivateKey,
    folder: PrivateFolder,
    call: bytes,
    holds: Callable[[Published], bool],
) -> Published:
    """Send a call unless its effect `holds`. A killed command's transaction may still get there first."""
    if (entry := await read_set(access, folder.set)) and holds(entry):
        return entry
    problem: object = "a reorganisation has undone the transaction"
    try:
        await TransactionSender(access, key).send_call(DATA_MARKET, call)
    except (CallReverted, TransactionReverted) as error:
        problem = error
    if (entry := await read_set(access, folder.set)) and holds(entry):
        return entry
    raise OperationError(f"{problem}: repeat the command")
