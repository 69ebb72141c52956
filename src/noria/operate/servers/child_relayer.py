"""Joins the message relayer to an operator's node, and returns its money at the end."""

from __future__ import annotations

from pathlib import Path

from noria.bindings.access import ChainAccessError, ParentAccess
from noria.bindings.unblocking_sender import parent_sender
from noria.childchain.client.holdings import Holdings
from noria.childchain.client.keepers.directory import RpcDirectory
from noria.childchain.client.leaving import leave
from noria.childchain.client.names import KnownChild
from noria.childchain.client.progress import Step
from noria.childchain.client.session import Report, Session
from noria.childchain.hub.views import has_portal
from noria.childchain.node.service import ChildNode
from noria.childchain.replica.chain import Replica
from noria.execution.chain import TRANSFER_GAS
from noria.portal.relayer.account import WITHDRAWAL_MIN_WEI, RelayerAccount, relayer_key
from noria.portal.relayer.service import MessageRelayer
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import format_amount
from noria.primitives.keys import PrivateKey


async def hire(node: ChildNode, money: int | None, report: Report) -> MessageRelayer | None:
    """Create and fund the node's message relayer. Return None without `money`, a key or `Portal`."""
    key = node.config.key
    replica = node.replica
    if (
        money is None
        or key is None
        or node.sender is None
        or not await has_portal(replica.access, replica.child)
    ):
        return None
    account = RelayerAccount(node, key, money)
    try:
        await account.fund(node.sender)
    except ChainAccessError as error:
        report(
            Step("warning: the message relayer did not get its money", f"{error}; the next start tries again")
        )
    return MessageRelayer(node, account)


async def dismiss(
    access: ParentAccess, child: KnownChild, operator: PrivateKey, folder: Path, report: Report
) -> bool:
    """Move the relayer's money on both chains to the operator. Return False if it cannot pay for that."""
    key = relayer_key(operator, child.number)

    async def spare() -> int:
        gas = TRANSFER_GAS * (2 * (await access.head()).base_fee + await access.tip())
        # A balance is worth moving only if the gas takes less than a tenth of it.
        return balance - gas if (balance := await access.balance(key.address)) > 10 * gas else 0

    if not await spare() and not await access.nonce(key.address):
        return False
    async with (
        RpcDirectory() as directory,
        await Replica.open(access, child.number, folder, directory=directory) as replica,
    ):
        replica.is_archive = True  # The operator may have chosen to keep every state.
        if not await spare():
            await replica.sync()
            if (left := Holdings(replica, key.address).spendable()) >= WITHDRAWAL_MIN_WEI:
                warning = f"warning: {format_amount(left)} of the message relayer's money stays on the child"
                remedy = f"send gas money to {checksum_address(key.address)}, and repeat this command"
                report(Step(warning, remedy))
            return False
        report(Step("returning the message relayer's money"))
        for problem in (await leave(Session(replica, child, key, report))).problems:
            report(Step("warning: some of the message relayer's money stays on the child", problem))
    amount = await spare()
    await parent_sender(access, key).send_call(operator.address, b"", amount, gas=TRANSFER_GAS)
    report(Step(f"the message relayer has returned {format_amount(amount)}"))
    return True
