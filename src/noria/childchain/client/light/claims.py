"""Claims withdrawals with proofs from the child's nodes."""

from __future__ import annotations

from typing import Final

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import CallReverted
from noria.bindings.logs import pages
from noria.bindings.sending import TransactionReverted
from noria.childchain.client import claims
from noria.childchain.client.claims import Claim
from noria.childchain.client.errors import ClaimRefused, NeedsReplica
from noria.childchain.client.forcing import is_equal
from noria.childchain.client.history.choice import NODE_OPTION
from noria.childchain.client.history.old_withdrawals import ALL_OPTION
from noria.childchain.client.holdings import is_worth_claiming
from noria.childchain.client.light.proofs import ProvenMessage, list_unclaimed, prove_message
from noria.childchain.client.light.session import LightSession
from noria.childchain.client.withdrawals import Sent, commit_wait
from noria.childchain.follower.waits import Wait
from noria.childchain.hub.batch_search import find_batch
from noria.childchain.hub.calls import claim_call, send_call
from noria.childchain.hub.events import Claimed, Queued, child_topic, decode_event, decode_message, topic_of
from noria.childchain.hub.periods import window_end
from noria.childchain.hub.views import is_claimed, read_batch_hash
from noria.childchain.messages import OUTBOX_DEPTH, Batch, EntryKind, Message
from noria.execution.system_contracts import CHAIN_HUB, GATEWAY
from noria.primitives.addresses import checksum_address
from noria.primitives.types import Hash32

FINALISING_SECONDS: Final = 30
FINALISING_BLOCKS: Final = 10
"""After a window, the operator gets both to finalise the batch. A user needs a replica for that."""


async def await_withdrawal(session: LightSession, sent: Sent) -> Claim:
    """Wait until a withdrawal is final, and claim it. Raises `NeedsReplica` if it may have to be forced."""
    message = decode_message(sent.logs[0]) if sent.logs else None
    if message is None or not _is_sent_by(message, sent):
        raise NeedsReplica("no receipt of the operator shows the withdrawal")

    async def advance() -> bool | Wait:
        if session.state.last >= sent.logs[0].block_number:
            return True
        if (wait := commit_wait(session, sent)) is None:
            raise NeedsReplica("the operator has not committed the withdrawal")
        return wait

    await session.until(advance)
    proven = await _prove(session, message.index)
    if proven.message != message:
        raise NeedsReplica("the batch differs from the operator's receipt")
    child = session.child.number
    if not await find_batch(session.access, child, lambda each: each.n - proven.n, sent.main_block + 1):
        raise NeedsReplica("the operator's receipt shows an earlier withdrawal")
    return await _claim(session, proven, sent.main_block, wait=True)


async def claim(session: LightSession, index: int | None, *, wait: bool) -> list[Claim]:
    """Claim as `claims.claim` does. It raises `NeedsReplica` only before it has sent anything."""
    await session.sync()
    since = session.head.number
    account = session.key.address
    claims.check_index(session, index)
    if index is not None and await is_claimed(session.access, session.child.number, index):
        raise ClaimRefused(f"withdrawal {index} was already claimed")
    if wait and index is None and await _has_forced(session):
        raise NeedsReplica("a forced transaction waits in the inbox")
    proofs = await _unclaimed(session, index)
    if wait and (index is None or not proofs) and await _await_batch(session):
        proofs = await _unclaimed(session, index)
    if not proofs:
        what = (
            f"unclaimed withdrawal of {checksum_address(account)}" if index is None else f"withdrawal {index}"
        )
        raise ClaimRefused(
            f"a node of {session.child.label} lists no {what} in its batches. A new one appears with the "
            f"next batch. A node can hide one: {session.command('status', ALL_OPTION)} shows all, and "
            f"{NODE_OPTION} asks another node"
        )

    async def claim_one(each: int) -> Claim:
        try:
            return await _claim(session, proofs[each], since, wait=wait)
        except NeedsReplica as cause:
            return await claims.claim_message(await session.fall_back(cause), each, wait)

    return await claims.claim_each(session, list(proofs), claim_one)


def _is_sent_by(message: Message, sent: Sent) -> bool:
    data = send_call(message.chain, message.to)
    is_in_outbox = message.index < 2**OUTBOX_DEPTH
    return is_in_outbox and is_equal(sent.transaction, message.sender, GATEWAY, message.value, data)


async def _prove(session: LightSession, index: int) -> ProvenMessage:
    child = session.child.number
    return await session.ask_nodes(
        lambda node: prove_message(node, session.access, child, session.state, index)
    )


async def _unclaimed(session: LightSession, index: int | None) -> dict[int, ProvenMessage]:
    """Return the chosen message, or the account's. One node's word that there is none does not suffice."""

    async def question(node: RpcAccess) -> list[int]:
        return await list_unclaimed(node, session.state, session.key.address, index)

    listed = await session.ask_nodes(question)
    if proofs := await _prove_listed(session, listed, index):
        return proofs
    others = {each for answer in await session.ask_all_nodes(question) for each in answer}
    return await _prove_listed(session, sorted(others.difference(listed)), index)


async def _prove_listed(
    session: LightSession, listed: list[int], index: int | None
) -> dict[int, ProvenMessage]:
    """Prove the wanted messages of a list. A node must not make the account pay for those of others."""
    account = session.key.address
    proofs = {}
    for each in listed:
        if await is_claimed(session.access, session.child.number, each):
            continue
        proven = await _prove(session, each)
        if index is not None or is_worth_claiming(proven.message, account, session.head.base_fee):
            proofs[each] = proven
    return proofs


async def _has_forced(session: LightSession) -> bool:
    """Return whether one of the account's forced transactions waits in the inbox."""
    state = session.state
    if state.inbox == state.entries:
        return False
    topics = [[topic_of(Queued)], [child_topic(session.child.number)]]
    async for logs in pages(session.access, CHAIN_HUB, topics, state.created):
        for event in map(decode_event, reversed(logs)):
            if not isinstance(event, Queued):
                continue
            if (event.entry.kind, event.entry.sender) == (EntryKind.FORCED, session.key.address):
                return True
            if event.index <= state.inbox:
                return False
    raise NeedsReplica("the main chain's node does not show the whole inbox")


async def _await_batch(session: LightSession) -> bool:
    """Give the operator its time to commit the blocks that it has, and return whether it had any."""
    latest = (await session.ask_nodes(lambda node: node.head())).number
    if session.state.last >= latest:
        return False
    due = claims.commit_due(session)

    async def advance() -> bool | Wait:
        if session.state.last >= latest or session.operator is None or session.now() >= due:
            return True
        return Wait("waiting for a batch", "the operator must commit a new withdrawal first", due)

    return await session.until(advance)


async def _claim(session: LightSession, proven: ProvenMessage, since: int, *, wait: bool) -> Claim:
    """Have a message paid. A claim by another account counts if it follows the main-chain block `since`."""
    message = proven.message
    if proven.pending is not None:
        await _await_finality(session, proven.pending, message.index, wait)

    async def advance() -> Claim:
        paid = await _claimed_in(session, message, since) or await _send(session, proven, since)
        return await claims.read_claim(session, message, paid)

    return await session.until(advance)


async def _await_finality(session: LightSession, batch: Batch, index: int, wait: bool) -> None:
    window = window_end(session.terms, batch)
    step = f"waiting for batch {batch.n} to become final"
    due = None

    async def advance() -> bool | Wait:
        nonlocal due
        if await read_batch_hash(session.access, batch.child, batch.n) != batch.hash:
            raise NeedsReplica(f"batch {batch.n} was removed")
        if batch.n <= session.state.final:
            return True
        if not session.has_passed(window):
            pending = Wait(step, "anyone may still challenge it", session.end_of(window))
            if not wait:
                claims.refuse_waiting(session, index, pending)
            return pending
        due = due or session.now() + FINALISING_SECONDS + FINALISING_BLOCKS * session.terms.block_seconds
        if session.operator is None or session.now() >= due:
            raise NeedsReplica(f"nobody has finalised batch {batch.n}")
        return Wait(step, "the operator must finalise it", due)

    await session.until(advance)


async def _send(session: LightSession, proven: ProvenMessage, since: int) -> Hash32:
    message = proven.message
    call = claim_call(session.child.number, proven.n, message, proven.path)
    try:
        return (await claims.send_claim(session, message, call)).transaction
    except (CallReverted, TransactionReverted) as error:
        if (paid := await _claimed_in(session, message, since)) is not None:
            return paid
        await session.sync()
        if proven.n > session.state.final:
            raise NeedsReplica("the main chain has reorganised") from error
        raise claims.unpayable(message, error) from error


async def _claimed_in(session: LightSession, message: Message, since: int) -> Hash32 | None:
    child = session.child.number
    if not await is_claimed(session.access, child, message.index):
        return None
    topics = [[topic_of(Claimed)], [child_topic(child)], [Hash32(message.index.to_bytes(32))]]
    async for logs in pages(session.access, CHAIN_HUB, topics, since + 1):
        for log in logs:
            if isinstance(event := decode_event(log), Claimed) and event.message == message:
                return log.transaction
    # An operator's receipt could pass off an old withdrawal as the new one.
    raise NeedsReplica(f"the number {message.index} belongs to a withdrawal that was paid before")
