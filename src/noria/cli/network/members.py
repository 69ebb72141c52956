"""``noria network admit`` and ``expel``, and the admission of the user's wallet to a local network."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.bindings.access import ChainAccess
from noria.bindings.members import is_member, read_founders, read_objectors, vouch
from noria.bindings.sending import TransactionSender
from noria.cli.mining.account import miner_account
from noria.cli.network.folder import AnyDirOption, find_folder, local_folder
from noria.cli.network.group.folder import command_for, running_pid
from noria.cli.network.group.output import note, say
from noria.cli.shared.errors import CommandError
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import address_option
from noria.client.providers.rpc_access import RpcAccess
from noria.client.wallet import NoFaucet, faucet, open_wallet
from noria.node.devnet.layout import Network, has_network, load_network
from noria.node.group.issued import IssuedInvitations
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import short_amount
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, Address, Wei

app = typer.Typer()
WALLET_WEI: Final = Wei(20_000 * NOR)
"""Twice the default budget of a native job."""
_ACCOUNT: Final = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8"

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


def _vote(named: list[str], given: Path | None, *, yes: bool) -> None:
    accounts = list(dict.fromkeys(address_option(each, "ACCOUNTS") for each in named))
    folder, member = find_folder(given)
    if member is None:
        if not has_network(folder := local_folder(given)):
            raise CommandError(f"{folder} holds no network: run this on a founder's machine, or pass --dir")
        url, key = _first_node(load_network(folder.absolute()))
    elif running_pid(folder) is None:
        raise CommandError(f"this machine's node has stopped: start it with {command_for('up', folder)}")
    else:
        url, key = member.url, miner_account(folder, None)
        for account in accounts if yes else ():
            IssuedInvitations(folder).drop_expulsion(account)

    async def send() -> None:
        async with RpcAccess(url) as access:
            await _send_votes(access, key, accounts, yes=yes)

    asyncio.run(send())
    for account in accounts:
        say(f"{checksum_address(account)} is {'a member' if yes else 'expelled'}.")


async def _send_votes(access: ChainAccess, key: PrivateKey, accounts: list[Address], *, yes: bool) -> None:
    if (founders := await read_founders(access)) is None:
        raise CommandError("this chain lacks the fork native: run `noria network upgrade`, and wait for it")
    if key.address not in founders:
        raise CommandError("this machine joined after the start, so it is no founder: run this on a founder")
    if not yes and (lasting := next((each for each in accounts if each in founders), None)):
        raise CommandError(
            f"{checksum_address(lasting)} is a founder, and stays a member: shut it out with --native-for"
        )
    sender = TransactionSender(access, key)
    await asyncio.gather(*(vouch(sender, account, yes) for account in accounts))
    for account in accounts if yes else ():
        if account not in founders and (objectors := await read_objectors(access, account)):
            raise CommandError(
                f"{checksum_address(account)} stays expelled: also run this command on the founders "
                + ", ".join(map(checksum_address, objectors))
            )


def _first_node(network: Network) -> tuple[str, PrivateKey]:
    return network.nodes[0].rpc_url, miner_account(None, network.config(network.nodes[0]))


async def admit_wallet(network: Network) -> None:
    """Make the user's wallet a member of a local network, and fill it for a native job."""
    (url, key), wallet = _first_node(network), open_wallet().address

    async def fill(access: ChainAccess) -> None:
        # Without --native at its creation, a network's development accounts have 10,000 NOR each.
        for amount in (WALLET_WEI, WALLET_WEI // 4, WALLET_WEI // 16):
            with suppress(NoFaucet):
                while await access.balance(wallet) < WALLET_WEI:
                    await faucet(access, wallet, Wei(amount))

    async with RpcAccess(url) as access:
        missing = [] if await is_member(access, wallet) else [wallet]
        await asyncio.gather(_send_votes(access, key, missing, yes=True), fill(access))
        balance = short_amount(await access.balance(wallet))
    note(f"your wallet {checksum_address(wallet)} can run native code here, and contains {balance}")
