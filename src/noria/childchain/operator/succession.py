"""Taking over a child that has no operator, and recovering the bond after resigning."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from noria.bindings.access import CallReverted, ChainAccessError
from noria.bindings.sending import TransactionReverted, TransactionSender
from noria.childchain.follower.duties import LEAVER_DUTIES, Duty
from noria.childchain.follower.service import Follower
from noria.childchain.follower.waits import Wait, batch_wait, describe_missing, entry_wait
from noria.childchain.hub.calls import collect_call, halt_call, take_call
from noria.childchain.hub.views import read_child, read_owed
from noria.childchain.operator.creation import POLL_SECONDS, Report
from noria.childchain.operator.errors import OperatorError
from noria.childchain.replica.chain import Replica
from noria.execution.system_contracts import CHAIN_HUB
from noria.primitives.addresses import checksum_address

SPARE_SECONDS: Final = 3_600
"""Added to the hub's periods to give the limit of a wait."""
ENTRY_OVERDUE: Final = "ChainHub: an entry is overdue"
"""The hub's reason to refuse a new operator until the waiting entries have escaped."""
_CONFIRMING: Final = Wait("taking over", "the main chain's node must confirm the last transaction")


async def take_over(follower: Follower, sender: TransactionSender, bond: int, report: Report) -> None:
    """Become the operator. `follower` gets the duties that clear the way.

    Raises
    ------
    OperatorError, ChainAccessError
        If the child has a working operator, or the hub refuses. It is safe to call again.
    """
    follower.duties = LEAVER_DUTIES & ~(Duty.HALT | Duty.COLLECT)
    replica = follower.replica
    history = replica.history

    async def attempt() -> Wait | None:
        if history.operator == sender.address:
            return None
        if (fault := replica.fault) is not None:
            if not replica.can_be_removed(fault.batch):
                raise OperatorError(f"nobody can operate this child, so start a new one: {fault}")
            return batch_wait(history, fault.batch.n)
        if replica.missing is not None:
            raise OperatorError(f"this machine cannot operate the child, because {describe_missing(replica)}")
        if history.operator is not None:
            await _remove_operator(replica, sender)
        elif wait := batch_wait(history, replica.safe_count):
            return wait
        else:
            await _collect(replica, sender)  # A returning operator pays with its former bond.
            try:
                await sender.send_call(CHAIN_HUB, take_call(replica.child), bond)
            except (CallReverted, TransactionReverted) as error:
                if error.reason == ENTRY_OVERDUE:
                    return entry_wait(replica, history.inbox_taken) or _CONFIRMING
                await replica.sync()
                if history.operator is None:
                    raise
        return _CONFIRMING

    await _follow_until(follower, attempt, report)


async def recover_bond(follower: Follower, sender: TransactionSender, report: Report) -> None:
    """Resign, and perform the operator's duties until the bond is back. Uncommitted blocks are lost.

    Raises
    ------
    OperatorError, ChainAccessError
        If the bond is slashed or not released in time. It is safe to call again.
    """
    follower.duties &= ~Duty.COLLECT
    replica = follower.replica
    access = replica.access
    before = await read_child(replica.access, replica.child)

    async def attempt() -> Wait | None:
        if replica.history.operator == sender.address:
            with suppress(CallReverted, TransactionReverted):  # An earlier attempt was still pending.
                await sender.send_call(CHAIN_HUB, halt_call(replica.child))
        state = await read_child(access, replica.child)
        if state is None or before is None or state.slashed > before.slashed:
            raise OperatorError("the bond was slashed, because a challenged block was not proven in time")
        if state.bond_owner == sender.address:
            return batch_wait(replica.history, state.batches) or Wait("resigning", "it takes one transaction")
        await _collect(replica, sender)
        return None

    await _follow_until(follower, attempt, report)


async def _collect(replica: Replica, sender: TransactionSender) -> None:
    if await read_owed(replica.access, sender.address):
        try:
            await sender.send_call(CHAIN_HUB, collect_call())
        except (CallReverted, TransactionReverted):
            if await read_owed(replica.access, sender.address):
                raise


async def _remove_operator(replica: Replica, sender: TransactionSender) -> None:
    try:
        await sender.send_call(CHAIN_HUB, halt_call(replica.child))
    except (CallReverted, TransactionReverted):
        await replica.sync()
        if (operator := replica.history.operator) is not None:
            raise OperatorError(
                f"{checksum_address(operator)} operates child {replica.child}: if it has disappeared, send "
                f"an entry with `noria child force`, and try again {2 * replica.terms.force_seconds} s later"
            ) from None


async def _follow_until(
    follower: Follower, attempt: Callable[[], Awaitable[Wait | None]], report: Report
) -> None:
    """Step until `attempt` has nothing to wait for."""
    replica = follower.replica
    history = replica.history
    terms = replica.terms
    wait: Wait | None = None
    with suppress(TimeoutError):
        async with asyncio.timeout(2 * (terms.window_seconds + terms.answer_seconds) + SPARE_SECONDS):
            while True:
                try:
                    await follower.step()
                    if (wait := await attempt()) is None:
                        return
                    report(Wait(wait.step, follower.problem or wait.reason, wait.ends), history.head)
                    await replica.access.wait_head(history.head.number, POLL_SECONDS)
                except ChainAccessError as error:
                    if error.is_final:
                        raise
                    report(wait := Wait("waiting for the main chain", str(error)), history.head)
                    await asyncio.sleep(POLL_SECONDS)
    step = "reading the main chain" if wait is None else f"{wait.step} ({wait.reason})"
    raise OperatorError(f"gave up {step}: repeat this command to continue")
