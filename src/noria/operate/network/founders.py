"""The founders' votes: they admit and expel members, and retire founders."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria.account.providers.rpc_access import RpcAccess
from noria.account.wallet import NoFaucet, faucet, open_wallet, wallet_address
from noria.bindings import members
from noria.bindings.access import ChainAccess
from noria.bindings.member_search import MemberList, find_members
from noria.bindings.retirement import RetirementEffect, read_effect, votes_needed
from noria.bindings.sending import TransactionSender
from noria.execution.spec.forks import NATIVE, REPAIRS
from noria.node.devnet.layout import Network
from noria.node.group.issued import Issued, IssuedInvitations
from noria.operate.miner.folder import read_account
from noria.operate.miner.local_miner import configured_account
from noria.operate.network.group.folder import Member, command_for, running_pid
from noria.operate.reports import Report
from noria.primitives.addresses import checksum_address, parse_address
from noria.primitives.amounts import short_amount
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, Address, Wei

WALLET_WEI: Final = Wei(20_000 * NOR)
"""Twice the default budget of a native job."""
_LACKS_FORK: Final = "this chain lacks the fork {}: run `noria network upgrade`, and wait for it"


@dataclass(frozen=True, slots=True)
class RetirementTally:
    """The votes for a founder's retirement, and the number that retires it against its will."""

    votes: int
    needed: int


@dataclass(frozen=True, slots=True)
class RetirementPreview:
    """What a retirement would change, the tally with one more vote, and whether that vote decides."""

    effect: RetirementEffect
    tally: RetirementTally
    is_decisive: bool


@dataclass(frozen=True, slots=True)
class FounderMachine:
    """A machine from which a founder can vote.

    It is a member of a group, or a local `network`, which has the keys of all its founders.
    """

    folder: Path
    url: str
    network: Network | None = None

    async def founder_key(self, access: ChainAccess, preferred: Address | None = None) -> PrivateKey:
        """Return the key of an active founder, or raise `OperationError`."""
        if (founders := await members.read_founders(access)) is None:
            raise OperationError(_LACKS_FORK.format(NATIVE))
        if self.network is None:
            key = read_account(self.folder)
        else:
            nodes = {parse_address(node.address): node for node in self.network.nodes}
            active = [nodes[each] for each in (preferred, *founders) if each in nodes]
            key = configured_account(self.network.config((active or self.network.nodes)[0]))
        if key.address in founders:
            return key
        if key.address in (await members.read_retired(access) or ()):
            raise OperationError("this founder has retired, so it has no vote: run this on another founder")
        raise OperationError(
            "this machine joined after the start, so it is no founder: run this on a founder"
        )

    def known_accounts(self) -> list[Address]:
        """Return the user's wallet, and the accounts that have used this machine's invitations."""
        accounts = [] if (wallet := wallet_address()) is None else [wallet]
        return [*accounts, *self.invitations()]

    def invitations(self) -> dict[Address, Issued]:
        """Return the accounts that have used this machine's invitations, each with its newest one."""
        if self.network is not None:
            return {}
        store = IssuedInvitations(self.folder)
        return {account: issued for issued in store.all() for account in store.accounts(issued.id)}

    async def vote(self, accounts: list[Address], *, yes: bool) -> None:
        """Admit or expel accounts, or raise `OperationError` if this founder cannot."""
        if yes and self.network is None:
            for account in accounts:
                IssuedInvitations(self.folder).drop_expulsion(account)
        async with RpcAccess(self.url) as access:
            await _send_votes(access, await self.founder_key(access), accounts, yes=yes)
        if not yes and self.network is None:
            # The node repeats the vote if the chain loses it.
            for account in accounts:
                IssuedInvitations(self.folder).note_expelled(account)

    async def preview_retirement(
        self, access: ChainAccess, voter: Address, target: Address
    ) -> RetirementPreview:
        """Return what the vote of one founder for the retirement of `target` would do."""
        effect = await read_effect(access, target, self.known_accounts())
        votes = len({voter, *await members.read_retire_votes(access, target)})
        needed = votes_needed(len(await members.read_founders(access) or ()))
        return RetirementPreview(effect, RetirementTally(votes, needed), voter == target or votes >= needed)


async def list_members(access: ChainAccess, known: list[Address]) -> MemberList:
    """Return the members among `known` and the chain's accounts. Raises `OperationError` without the fork."""
    if await members.read_founders(access) is None:
        raise OperationError(_LACKS_FORK.format(NATIVE))
    return await find_members(access, known)


def local_machine(network: Network) -> FounderMachine:
    """Return the machine of a local network's founders."""
    return FounderMachine(network.folder, network.nodes[0].rpc_url, network)


def member_machine(folder: Path, member: Member) -> FounderMachine:
    """Return a member's machine, or raise `OperationError` if its node has stopped."""
    if running_pid(folder) is None:
        raise OperationError(f"this machine's node has stopped: start it with {command_for('up', folder)}")
    return FounderMachine(folder, member.url)


async def _send_votes(access: ChainAccess, key: PrivateKey, accounts: list[Address], *, yes: bool) -> None:
    founders = await members.read_founders(access) or ()
    retired = await members.read_retired(access) or ()
    for account in accounts:
        shown = checksum_address(account)
        if yes and account in retired:
            raise OperationError(
                f"{shown} is a retired founder, and never a member again: admit a new account"
            )
        if not yes and account in founders:
            raise OperationError(
                f"{shown} is a founder, and stays a member: vote it out with `noria network "
                "retire`, or shut it out with --native-for"
            )
    sender = TransactionSender(access, key)
    await asyncio.gather(*(members.vouch(sender, account, yes) for account in accounts))
    for account in accounts if yes else ():
        if account not in founders and (objectors := await members.read_objectors(access, account)):
            raise OperationError(
                f"{checksum_address(account)} stays expelled: also run this command on the founders "
                + ", ".join(map(checksum_address, objectors))
            )


async def can_retire(access: ChainAccess, target: Address) -> bool:
    """Return False if the target has retired already, and raise `OperationError` if it never can."""
    if (retired := await members.read_retired(access)) is None:
        raise OperationError(_LACKS_FORK.format(REPAIRS))
    if target in retired:
        return False
    founders = await members.read_founders(access) or []
    shown = checksum_address(target)
    if target not in founders:
        raise OperationError(
            f"{shown} is no founder: end its membership with `noria network expel`, or name "
            f"one of {', '.join(map(checksum_address, founders))}"
        )
    if len(founders) == 1:
        raise OperationError(
            f"{shown} is the last founder, and cannot retire: if its key was copied, start a new group"
        )
    return True


async def vote_on_retirement(
    access: ChainAccess, key: PrivateKey, target: Address, *, yes: bool
) -> RetirementTally | None:
    """Cast or withdraw a founder's vote. Return the tally, or None if the target has now retired."""
    await members.retire(TransactionSender(access, key), target, yes)
    founders = await members.read_founders(access) or []
    if target not in founders:
        return None
    return RetirementTally(len(await members.read_retire_votes(access, target)), votes_needed(len(founders)))


async def admit_wallet(network: Network, report: Report) -> None:
    """Make the user's wallet a member of a local network, and fill it for a native job."""
    machine = local_machine(network)
    wallet = open_wallet().address

    async def fill(access: ChainAccess) -> None:
        # Without --native at its creation, a network's development accounts have 10,000 NOR each.
        for amount in (WALLET_WEI, WALLET_WEI // 4, WALLET_WEI // 16):
            with suppress(NoFaucet):
                while await access.balance(wallet) < WALLET_WEI:
                    await faucet(access, wallet, Wei(amount))

    async with RpcAccess(machine.url) as access:
        key = await machine.founder_key(access)
        missing = [] if await members.is_member(access, wallet) else [wallet]
        await asyncio.gather(_send_votes(access, key, missing, yes=True), fill(access))
        balance = short_amount(await access.balance(wallet))
    report("note", f"your wallet {checksum_address(wallet)} can run native code here, and contains {balance}")
