"""Finds requests and letters on all chains, by their id or by the transaction that sent them.

A `Letter` is the contracts' name for a cross-chain message.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from typing import Final

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccess, ChainAccessError, ParentAccess
from noria.bindings.portal.events import decode_event
from noria.bindings.portal.letters import MAIN
from noria.bindings.portal.oversize import CALL_TRACER, TracedCall, oversize_reason
from noria.childchain.client.errors import OperatorFailed
from noria.childchain.client.history.choice import USUAL_HISTORY, HistoryChoice
from noria.childchain.client.history.replicas import open_replica
from noria.childchain.client.names import KnownChild, find_child, known_children
from noria.childchain.client.payments import reach_operator
from noria.childchain.client.progress import Step
from noria.childchain.client.session import Report
from noria.childchain.genesis import child_chain_id
from noria.childchain.operator.execution import ChildExecution
from noria.portal.diagnosis import explain
from noria.portal.records import ReplicaAccess, lacks_logs
from noria.portal.status import Status, chain_name
from noria.portal.tracking import locate_all
from noria.primitives.errors import OperationError
from noria.primitives.hexes import format_data
from noria.primitives.text import one_line
from noria.primitives.types import Hash32

IDS_MAX: Final = 20
"""The most requests and letters of one transaction that are located."""


async def search(
    main: RpcAccess,
    key: Hash32,
    reference: str | None,
    report: Report,
    history: HistoryChoice = USUAL_HISTORY,
) -> list[Status]:
    """Search the main chain and the named child, then the known children that can know more.

    `key` is an id or a transaction's hash. Raises `OperationError` if nothing is found.
    """
    chains: dict[int, ParentAccess] = {MAIN: main}
    unread = {child.number: child for child in known_children(main.genesis_root) if child.url}
    remedy = "check it, name its child with --child, or name an archive node with --node"

    async def add(child: KnownChild) -> bool:
        unread.pop(child.number, None)
        try:
            operator = reach_operator(child, child_chain_id(main.chain_id, child.number))
            chains[child.number] = await stack.enter_async_context(operator)
        except OperatorFailed as error:
            report(Step("warning", one_line(str(error).partition("; ")[0])))
        return child.number in chains

    async with AsyncExitStack() as stack:
        if reference is not None and not await add(child := find_child(main.genesis_root, reference)):
            report(Step(f"reading the committed blocks of {child.label} from the main chain instead"))
            remedy = "check it; if its block is not committed, it counts only once the operator commits that"
            replica = await stack.enter_async_context(open_replica(main, child, report, history))
            if lacks_logs(replica):
                remedy = f"it may be in the skipped history, which --no-skip-history reads; or else {remedy}"
            if replica.missing is not None:
                report(Step("warning", replica.missing.warning))
            chain = await stack.enter_async_context(ChildExecution(replica.engine))
            chains[child.number] = ReplicaAccess(chain, replica)
        try:
            found = await _locate_all(key, chains, report)
            named = {number for each in found for number in (each.home, each.chain)}
            # A copy of the id must not end the search for its owner.
            is_open = not all(each.is_proven for each in found) or not (found or reference)
            wanted = [each for each in unread.values() if each.number in named or is_open]
            if sum([await add(child) for child in wanted]):
                found = await _locate_all(key, chains, report)
            found = [await explain(each, chains) for each in found]
        except ChainAccessError as error:  # `reach_operator` would blame the operator.
            raise OperationError(str(error)) from error
    if not found:
        number = int.from_bytes(key)
        # A small id is the oracle hub's number of a request, and no hash.
        if not number >> 128:
            remedy = f"`noria oracle explain {number}` knows the oracle's other requests"
        raise OperationError(f"Portal has no trace of it on {' or '.join(map(chain_name, chains))}: {remedy}")
    if not all(each.is_proven for each in found):
        doubt = "a false child can copy an id: to be sure, name the child that sent the letter with --child"
        report(Step("warning", doubt))
    return found


async def named_ids(key: Hash32, chains: Mapping[int, ChainAccess]) -> list[Hash32]:
    """Return the ids in the transaction with this hash, or else `key` itself. Raises `OperationError`."""
    for number, access in chains.items():
        if (sent := await access.result(key)) is not None:
            ids = [log.topics[1] for log in sent.logs if hasattr(decode_event(log), "id")]
            if not ids:
                outcome = "has no request or letter" if sent.ok else "reverted, and so sent nothing"
                if not sent.ok and (reason := await _oversize(access, key)):
                    outcome += f": {reason}"
                raise OperationError(f"this transaction on {chain_name(number)} {outcome}")
            return list(dict.fromkeys(ids))
    return [key]


async def _locate_all(key: Hash32, chains: Mapping[int, ChainAccess], report: Report) -> list[Status]:
    if len(ids := await named_ids(key, chains)) > IDS_MAX:
        warning = f"the transaction has {len(ids)} requests and letters: these are the first {IDS_MAX}"
        report(Step("warning", warning))
    return [status for each in ids[:IDS_MAX] for status in await locate_all(each, chains)]


async def _oversize(access: ChainAccess, transaction: Hash32) -> str | None:
    with suppress(ChainAccessError):  # A node need not trace, or keep the state.
        if isinstance(access, RpcAccess):
            name = format_data(transaction)
            return oversize_reason(
                await access.ask("debug_traceTransaction", name, CALL_TRACER, kind=TracedCall)
            )
    return None
