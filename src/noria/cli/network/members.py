"""``noria network admit``, ``expel`` and ``retire``, and the admission of a local network's user."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.bindings import members
from noria.bindings.access import ChainAccess
from noria.bindings.retirement import read_effect, votes_needed
from noria.bindings.sending import TransactionSender
from noria.cli.mining.account import miner_account
from noria.cli.network.folder import AnyDirOption, find_folder, local_folder
from noria.cli.network.output import note, say
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import address_option
from noria.cli.shared.output import confirm, warn
from noria.client.providers.rpc_access import RpcAccess
from noria.client.wallet import NoFaucet, faucet, open_wallet, wallet_address
from noria.execution.spec.forks import NATIVE, REPAIRS
from noria.node.devnet.layout import Network, has_network, load_network
from noria.node.group.issued import IssuedInvitations
from noria.operate.network.group.folder import command_for, running_pid
from noria.primitives.addresses import checksum_address, parse_address
from noria.primitives.amounts import short_amount
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, Address, Wei

app = typer.Typer()
WALLET_WEI: Final = Wei(20_000 * NOR)
"""Twice the default budget of a native job."""
_ACCOUNT: Final = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8"
_LACKS_FORK: Final = "this chain lacks the fork {}: run `noria network upgrade`, and wait for it"

AccountsArgument = Annotated[list[str], typer.Argument(help="Addresses of wallets or miners.")]


@app.command(epilog=examples(f"noria network admit {_ACCOUNT}"))
def admit(accounts: AccountsArgument, given: AnyDirOption = None) -> None:
    """Make accounts members, who can run native code on the machines that allow it. Run this on a founder."""
    _vote(accounts, given, yes=True)


@app.command(epilog=examples(f"noria network expel {_ACCOUNT}"))
def expel(accounts: AccountsArgument, given: AnyDirOption = None) -> None:
    """End the membership of accounts, and their native calls. Run this on a founder.

    No invitation admits them again. Only `noria network admit` on the same founder does.
    """
    _vote(accounts, given, yes=False)


@app.command(
    epilog=examples(f"noria network retire {_ACCOUNT}", f"noria network retire {_ACCOUNT} --withdraw")
)
def retire(
    founder: Annotated[str, typer.Argument(help="The address of a founder's miner.")],
    withdraw: Annotated[bool, typer.Option("--withdraw", help="Take this founder's vote back.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask.")] = False,
    given: AnyDirOption = None,
) -> None:
    """Vote to retire a founder for good, for example after its key was copied. Run this on a founder.

    The founder's own vote suffices, or those of two thirds of all founders. It is then no member, and its
    admissions and expulsions end. It keeps its money and its weight.
    """
    target = address_option(founder, "FOUNDER")
    machine = _find_machine(given)

    async def check() -> PrivateKey | None:
        async with RpcAccess(machine.url) as access:
            if not await _can_retire(access, target):
                return None
            key = await machine.founder_key(access, target)
            if not withdraw:
                await _describe_retirement(access, machine, key.address, target)
            return key

    async def send(key: PrivateKey) -> str:
        async with RpcAccess(machine.url) as access:
            await members.retire(TransactionSender(access, key), target, not withdraw)
            if target not in (founders := await members.read_founders(access) or []):
                return "has retired"
            votes = len(await members.read_retire_votes(access, target))
            needed = votes_needed(len(founders))
            return f"stays a founder: its retirement has {votes} of the {needed} votes that it needs"

    if (key := asyncio.run(check())) is None:
        say(f"{checksum_address(target)} has retired already.")
        return
    confirm("Vote for the retirement?", yes or withdraw)
    say(f"{checksum_address(target)} {asyncio.run(send(key))}.")


@dataclass(frozen=True, slots=True)
class _Machine:
    """A member of a group, or a local `network`, which has the keys of all its founders."""

    folder: Path
    url: str
    network: Network | None = None

    async def founder_key(self, access: ChainAccess, preferred: Address | None = None) -> PrivateKey:
        """Return the key of an active founder, or raise `OperationError`."""
        if (founders := await members.read_founders(access)) is None:
            raise OperationError(_LACKS_FORK.format(NATIVE))
        if self.network is None:
            key = miner_account(self.folder, None)
        else:
            nodes = {parse_address(node.address): node for node in self.network.nodes}
            active = [nodes[each] for each in (preferred, *founders) if each in nodes]
            key = miner_account(None, self.network.config((active or self.network.nodes)[0]))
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
        if self.network is None:
            store = IssuedInvitations(self.folder)
            accounts += [account for issued in store.all() for account in store.accounts(issued.id)]
        return accounts


def _find_machine(given: Path | None) -> _Machine:
    folder, member = find_folder(given)
    if member is None:
        if not has_network(folder := local_folder(given)):
            raise OperationError(f"{folder} holds no network: run this on a founder's machine, or pass --dir")
        return _local_machine(load_network(folder.absolute()))
    if running_pid(folder) is None:
        raise OperationError(f"this machine's node has stopped: start it with {command_for('up', folder)}")
    return _Machine(folder, member.url)


def _local_machine(network: Network) -> _Machine:
    return _Machine(network.folder, network.nodes[0].rpc_url, network)


def _vote(named: list[str], given: Path | None, *, yes: bool) -> None:
    accounts = list(dict.fromkeys(address_option(each, "ACCOUNTS") for each in named))
    machine = _find_machine(given)
    for account in accounts if yes and machine.network is None else ():
        IssuedInvitations(machine.folder).drop_expulsion(account)

    async def send() -> None:
        async with RpcAccess(machine.url) as access:
            await _send_votes(access, await machine.founder_key(access), accounts, yes=yes)

    asyncio.run(send())
    for account in accounts:
        say(f"{checksum_address(account)} is {'a member' if yes else 'expelled'}.")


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


async def _can_retire(access: ChainAccess, target: Address) -> bool:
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


async def _describe_retirement(
    access: ChainAccess, machine: _Machine, voter: Address, target: Address
) -> None:
    effect = await read_effect(access, target, machine.known_accounts())
    for heading, accounts in (
        ("Members that lose their membership, until another founder admits them", effect.leaving),
        ("Expelled accounts that return, with another founder's yes or invitation", effect.returning),
    ):
        say(f"{heading}:" if accounts else f"{heading}: none found.")
        for account in accounts:
            print(f"    {checksum_address(account)}")
    if effect.gap:
        warn(f"{effect.gap}, so these lists may lack wallets: admit or expel those on another founder first")
    votes = len({voter, *await members.read_retire_votes(access, target)})
    needed = votes_needed(len(await members.read_founders(access) or ()))
    if voter == target or votes >= needed:
        say(f"This vote retires {checksum_address(target)} for good.")
    else:
        say(f"This is vote {votes} of the {needed} that retire {checksum_address(target)} for good.")


async def admit_wallet(network: Network) -> None:
    """Make the user's wallet a member of a local network, and fill it for a native job."""
    machine = _local_machine(network)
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
    note(f"your wallet {checksum_address(wallet)} can run native code here, and contains {balance}")
