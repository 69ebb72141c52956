"""Leaves a group: finds the money that a member's keys control, ends their votes, and deletes them."""

from __future__ import annotations

import asyncio
import re
import shutil
import time
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from pathlib import Path
from typing import Final

from noria.account.jobs.search import find_jobs
from noria.account.providers.endpoint import Endpoint
from noria.account.providers.rpc_access import RpcAccess
from noria.account.providers.saved_network import GroupNetwork, forget_network, load_network, save_network
from noria.account.wallet import wallet_folder
from noria.bindings.access import ChainAccessError
from noria.childchain.hub.views import read_child, read_count, read_owed
from noria.execution.accounts import AccountError, Keystore
from noria.execution.system_contracts import CHAIN_HUB
from noria.operate.miner.folder import ACCOUNT, MineFolder, read_account
from noria.operate.miner.local_miner import is_current
from noria.operate.miner.registry.leaving import leave_registry, send_command
from noria.operate.miner.registry.registration import standing_of
from noria.operate.miner.registry.voters import LEAVING_EPOCHS, read_voters
from noria.operate.network.group import process
from noria.operate.network.group.folder import Member, has_chain, running_pid
from noria.operate.network.stopping import BeforeStop, at_once
from noria.operate.reports import Progress, Report
from noria.oracle.hub import views as oracle
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import short_amount
from noria.primitives.errors import OperationError
from noria.primitives.formatting import count_of
from noria.primitives.keys import PrivateKey
from noria.primitives.times import format_duration
from noria.primitives.types import NOR, Address

DUST_WEI: Final = NOR // 100
"""A smaller balance is not worth a question: a transfer of everything must leave something for its gas."""
READ_SECONDS: Final = 60.0
STILL_EPOCHS: Final = 2
"""Age of the head from which no transaction can be expected to enter a block."""
POLL_SECONDS: Final = 1.0
HALF_LEFT: Final = "the miner may have unbonded already, and then gets no new jobs"


Connect = Callable[[str], AbstractAsyncContextManager[RpcAccess]]
"""Opens the connection that sends a leaving miner's transactions to the node at a URL."""


class StillVoting(OperationError):
    """A miner could not leave the voting set. The message gives the reason."""


def describe_loss(folder: Path, member: Member) -> str:
    """Say what deleting the folder's keys would lose, and how to keep it; empty if they control no money."""
    if not has_chain(folder) or not (stake := _at_stake(folder, member)):
        return ""
    remedy = f"`noria miner exit --dir {folder}` and follow its steps"
    if only_balance := re.fullmatch(r"the balance of (0x\w+) of [^,]+", stake):
        remedy = send_command(folder, only_balance[1])
    return f"deleting the keys in {folder} loses {stake}. To keep the money, run {remedy} first"


def _at_stake(folder: Path, member: Member) -> str:
    """Describe what the folder's keys control; empty only if the node shows that it is nothing."""
    unknown = "any bond, earnings and balance of its miner"
    if running_pid(folder) is None:
        return f"{unknown}, which the stopped node cannot tell"
    stores = [folder / ACCOUNT]
    if wallet_folder().resolve().is_relative_to(folder.resolve()):
        stores.append(wallet_folder())
    try:
        accounts = [Address(account.address) for store in stores for account in Keystore(store).list()]
        found = asyncio.run(asyncio.wait_for(_read(member.url, accounts), READ_SECONDS))
        node = Endpoint(member.url)
        if member.is_public:
            # A public node does not tell its owner's earnings.
            found += ["any unpaid earnings", "a founder's right to sign the network's file"]
        elif unpaid := int((node.call("noria_earningsByDay") or {}).get("unpaidWei", 0)):
            found.append(f"unpaid earnings of {short_amount(unpaid)}")
        status = node.call("noria_status")
    except (AccountError, ChainAccessError, OperationError, TimeoutError) as error:
        return f"{unknown}, which the node does not tell ({str(error) or 'no answer in time'})"
    if not found and (status["syncing"] or status["problems"]):
        return f"{unknown}, which a node with problems may not know of"
    return ", ".join(found)


async def _read(url: str, accounts: list[Address]) -> list[str]:
    async with RpcAccess(url) as access:
        return [line for account in accounts for line in await holdings(access, account)]


async def holdings(access: RpcAccess, account: Address) -> list[str]:
    """Describe the money and the offices that only an account's key can recover."""
    standing = await standing_of(access, account)
    amounts = {"a bond of": standing.bond + standing.unbonding}
    if await oracle.has_oracle(access):
        seat = await oracle.read_seat(access, account)
        amounts["a bond in the oracle of"] = 0 if seat is None else seat.bond
        amounts["credit in the oracle of"] = await oracle.read_credit(access, account)
    jobs = await find_jobs(access, account, ended=0)
    amounts["budgets of jobs of"] = jobs.locked
    if (balance := await access.balance(account)) >= DUST_WEI:
        amounts[f"the balance of {checksum_address(account)} of"] = balance
    found = [f"{name} {short_amount(wei)}" for name, wei in amounts.items() if wei]
    if jobs.unread:
        found.append(f"any budgets among {count_of(jobs.unread, 'job')} that could not be searched in time")
    if await access.code(CHAIN_HUB):
        if owed := await read_owed(access, account):
            found.append(f"{short_amount(owed)} that the children's hub owes")
        for number in range(1, await read_count(access) + 1):
            if (child := await read_child(access, number)) is not None and child.bond_owner == account:
                found.append(f"the operator's bond of child {number}")
    return found


def remove_member(
    folder: Path,
    member: Member,
    report: Report,
    *,
    force: bool = False,
    connect: Connect = RpcAccess,
    before_stop: BeforeStop = at_once,
) -> str:
    """Leave the voting set, stop the node, and delete its folder. Consult `describe_loss` first.

    Return why the others will miss the miner's votes, or an empty string if they will not.

    Raises
    ------
    OperationError
        If the miner could not leave the voting set in time, unless `force` is set. Nothing is then deleted.
    """
    process.prepare_stop(folder, before_stop)
    try:
        absence = leave_voting_set(folder, member, report, connect)
    except StillVoting as error:
        if not force:
            raise OperationError(
                f"the miner has not left the voting set ({error}), so nothing was deleted: start the members"
                " that are away and repeat this command, or add --yes"
            ) from error
        absence = str(error)
    try:
        # If its rest could not be renewed, the miner may have started calls meanwhile.
        process.prepare_stop(folder, before_stop)
    except OperationError as error:
        raise OperationError(f"{error}. Nothing was deleted, but {HALF_LEFT}") from error
    except KeyboardInterrupt:
        report("warning", HALF_LEFT)
        raise
    process.stop(folder)
    with MineFolder(folder):
        shutil.rmtree(folder)
    if (saved := load_network()) is not None and _came_with(saved, member):
        forget_network()
    elif saved is not None and saved.own_sponsor is not None and member.url in saved.own_sponsor.urls:
        save_network(replace(saved, own_sponsor=None))
    return absence


def _came_with(saved: GroupNetwork, member: Member) -> bool:
    """Return whether the user's saved network is the one that a member's node has selected."""
    if saved.public is not None:
        return member.is_public and saved.rpc_urls == (member.url,)
    return saved.invitation.endswith(member.code) or saved.invitation == member.invited_by


def leave_voting_set(folder: Path, member: Member, report: Report, connect: Connect = RpcAccess) -> str:
    """Unbond a member's miner, and wait while its votes still count.

    Return why the others will miss its votes, or an empty string if they will not.

    Raises
    ------
    StillVoting
        If the chain runs, but the miner could not leave in time.
    """
    if not has_chain(folder):
        return ""
    if running_pid(folder) is None:
        return "its node is stopped"
    try:
        return asyncio.run(_leave(member.url, read_account(folder), report, connect))
    except (AccountError, ChainAccessError, OperationError) as error:
        raise StillVoting(str(error)) from None


async def _leave(url: str, account: PrivateKey, report: Report, connect: Connect) -> str:
    async with RpcAccess(url) as access:
        epoch_seconds = access.facts.epoch_seconds
        if not await is_current(access, STILL_EPOCHS * access.facts.number("epoch_slots")):
            return "its node has no recent block"
        voters = await read_voters(access)
        progress = Progress(report)
        if voters == {account.address}:
            return ""
        if (await standing_of(access, account.address)).bond:
            progress("unbonding this machine's miner")
            async with connect(url) as paying:
                await leave_registry(paying, account, report)
        limit_seconds = LEAVING_EPOCHS * epoch_seconds
        end = time.monotonic() + limit_seconds
        usual = format_duration(limit_seconds / 2)
        while account.address in await read_voters(access):
            if time.monotonic() > end:
                raise OperationError(f"finality still needs its votes after {format_duration(limit_seconds)}")
            progress(f"the miner votes until it has left the voting set: about {usual}")
            await asyncio.sleep(POLL_SECONDS)
    return ""
