"""Collects the refunds and the change that `Portal` keeps because their recipient refused them.

A `Letter` is the contracts' name for a cross-chain message.
"""

from __future__ import annotations

from functools import partial

from noria.account.providers.payment_checks import keyless_danger
from noria.bindings.access import CallReverted, ChainAccess, ParentAccess
from noria.bindings.execution_access import ExecutionAccess
from noria.bindings.portal import calls, views
from noria.bindings.portal.letters import MAIN
from noria.bindings.trials import FailedTrialCall, try_call
from noria.bindings.unblocking_sender import parent_sender
from noria.childchain.client.errors import ChildError
from noria.childchain.client.names import KnownChild
from noria.childchain.client.payments import reach_operator, sign_payment, submit
from noria.childchain.genesis import child_chain_id
from noria.childchain.operator.execution import ChildExecution
from noria.childchain.replica.chain import Replica
from noria.execution.system_contracts import PORTAL
from noria.portal.diagnosis import UPGRADE
from noria.portal.status import Debt
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Wei


async def read_debts(replica: Replica, who: Address) -> list[Debt]:
    """Return what an account is owed on the main chain, and in the committed state of a child."""
    debts = []
    async with ChildExecution(replica.engine) as child:
        for chain, access in ((MAIN, replica.access), (replica.child, ExecutionAccess(child))):
            if await access.code(PORTAL) and (amount := await views.read_owed(access, who)):
                debts.append(Debt(who, amount, chain))
    return debts


async def plan_collection(
    access: ChainAccess, sender: Address, who: Address, to: Address | None
) -> tuple[Wei, bytes]:
    """Return what `who` is owed, and the call with which `sender` has it paid to `who` or `to`.

    Raises `ChildError` if something is owed and the call would fail.
    """
    if to is not None and who != sender:
        raise ChildError("only the account that is owed can name another recipient: omit --to or --account")
    if to is not None and (danger := keyless_danger(to)):
        raise ChildError(f"{danger}: choose another recipient")
    call = calls.collect_call(who) if to is None else calls.collect_to_call(to)
    if not (amount := await views.read_owed(access, who)):
        return amount, call
    try:
        await access.call(PORTAL, call, sender=sender)
    except CallReverted as error:
        if to is not None and "refused" not in error.reason:
            raise ChildError(f"--to needs {UPGRADE}") from error
        refusal = await try_call(access, to or who, b"", PORTAL, amount)
        raise ChildError(
            f"{checksum_address(to or who)} still refuses the {exact_amount(amount)}: it "
            f"{refusal.clause if isinstance(refusal, FailedTrialCall) else 'fails'}. The money stays owed; "
            "on the main chain, its owner can name another recipient with --to or `collectTo`"
        ) from error
    return amount, call


async def collect_on_main(
    main: ParentAccess, key: PrivateKey, who: Address, to: Address | None = None
) -> Wei:
    """Have the main chain's `Portal` pay what it owes `who`, to `who` or `to`. Return the amount."""
    amount, call = await plan_collection(main, key.address, who, to)
    if amount:
        await parent_sender(main, key).send_call(PORTAL, call)
    return amount


async def collect_on_child(main: ChainAccess, child: KnownChild, key: PrivateKey, who: Address) -> Wei:
    """Have a child's `Portal` pay what it owes `who`, through the operator. Return the amount."""
    async with reach_operator(child, child_chain_id(main.chain_id, child.number)) as operator:
        amount, call = await plan_collection(operator, key.address, who, None)
        if amount:
            sign = partial(sign_payment, operator, key, PORTAL, 0, call)
            await submit(operator, await sign(), sign)
        return amount
