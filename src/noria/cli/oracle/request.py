"""``noria oracle request``: says where a request or a letter is, and why it waits."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import AsyncExitStack, suppress
from typing import Annotated, Final

import typer

from noria.bindings.access import ChainAccess, ChainAccessError, ParentAccess
from noria.bindings.execution_access import ExecutionAccess
from noria.bindings.portal.events import decode_event
from noria.bindings.portal.letters import MAIN
from noria.bindings.portal.oversize import CALL_TRACER, Frame, oversize_reason
from noria.childchain.client.errors import OperatorFailed
from noria.childchain.client.names import KnownChild, find_child, known_children
from noria.childchain.client.payments import reach_operator
from noria.childchain.client.progress import print_step
from noria.childchain.client.session import open_replica
from noria.childchain.genesis import child_chain_id
from noria.childchain.operator.execution import ChildExecution
from noria.cli.oracle.descriptions import table
from noria.cli.oracle.session import run_on_node
from noria.cli.shared.child_options import ParentOption
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.output import note, show, warn
from noria.client.providers.rpc_access import RpcAccess
from noria.oracle.computations.typed_values import show_data
from noria.oracle.descriptions import published_document
from noria.oracle.sources.document import SourceDocument
from noria.portal.diagnosis import explain
from noria.portal.status import Status, chain_name
from noria.portal.tracking import locate
from noria.primitives.addresses import checksum_address
from noria.primitives.amounts import exact_amount
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.hexes import format_data
from noria.primitives.times import format_time
from noria.primitives.types import Hash32

EXAMPLES: Final = examples("noria oracle request 812", "noria oracle request 0x5c50… --child farm")
IDS_MAX: Final = 20
"""So many requests and letters of one transaction are shown."""


def request(
    subject: Annotated[
        str, typer.Argument(help="The id that Portal returned, or a transaction's hash.", metavar="ID")
    ],
    chain: Annotated[
        str | None,
        typer.Option(
            "--child",
            "--chain",
            help="The child that sent it or gets it: its number, or its name on this machine.",
            metavar="CHILD",
            show_default="the children that this machine knows",
        ),
    ] = None,
    node: ParentOption = None,
    json_output: JsonOption = False,
) -> None:
    """Say where a request, a message or a token transfer is, and why it waits."""
    if not re.fullmatch("[0-9]{1,38}|0[xX][0-9a-fA-F]{64}", text := subject.strip()):
        raise BadArgument("give a request's number, or an id or a transaction's hash as 0x and 64 digits")
    key = Hash32(int(text, 10 if text.isdigit() else 16).to_bytes(32))

    async def report(main: RpcAccess) -> None:
        for status in await _search(main, key, chain):
            source = await published_document(main, status.request.source) if status.request else None
            show(json_output, table(_rows(status, source)), **status.fields())

    run_on_node(node, report)


async def _search(main: RpcAccess, key: Hash32, reference: str | None) -> list[Status]:
    """Search the main chain and the named child, then the known children that can know more."""
    chains: dict[int, ParentAccess] = {MAIN: main}
    unread = {child.number: child for child in known_children(main.genesis_root) if child.url}
    remedy = "check it, name its child with --child, or name an archive node with --node"

    async def add(child: KnownChild) -> bool:
        unread.pop(child.number, None)
        try:
            operator = reach_operator(child, child_chain_id(main.chain_id, child.number))
            chains[child.number] = await stack.enter_async_context(operator)
        except OperatorFailed as error:
            warn(str(error).partition("; ")[0])
        return child.number in chains

    async with AsyncExitStack() as stack:
        if reference is not None and not await add(child := find_child(main.genesis_root, reference)):
            note(f"reading the committed blocks of {child.label} from the main chain instead")
            remedy = "check it; if its block is not committed, it counts only once the operator commits that"
            replica = await stack.enter_async_context(open_replica(main, child, print_step))
            chains[child.number] = ExecutionAccess(
                await stack.enter_async_context(ChildExecution(replica.engine))
            )
        try:
            found = await _locate_all(key, chains)
            named = {number for each in found for number in (each.home, each.chain)}
            wanted = [each for each in unread.values() if each.number in named or not (found or reference)]
            if sum([await add(child) for child in wanted]):
                found = await _locate_all(key, chains)
            found = [await explain(each, chains) for each in found]
        except ChainAccessError as error:  # `reach_operator` would blame the operator.
            raise OperationError(str(error)) from None
    if not found:
        number = int.from_bytes(key)
        if not number >> 128:
            remedy = f"`noria oracle explain {number}` knows the oracle's other requests"
        raise OperationError(f"Portal has no trace of it on {' or '.join(map(chain_name, chains))}: {remedy}")
    return found


async def _locate_all(key: Hash32, chains: Mapping[int, ChainAccess]) -> list[Status]:
    ids = [key]
    for number, access in chains.items():
        if (sent := await access.result(key)) is not None:
            ids = [log.topics[1] for log in sent.logs if hasattr(decode_event(log), "id")]
            if not ids:
                outcome = "has no request or letter" if sent.ok else "reverted, and so sent nothing"
                if not sent.ok and (reason := await _oversize(access, key)):
                    outcome += f": {reason}"
                raise OperationError(f"this transaction on {chain_name(number)} {outcome}")
            break
    if len(ids := list(dict.fromkeys(ids))) > IDS_MAX:
        warn(f"the transaction has {len(ids)} requests and letters: these are the first {IDS_MAX}")
    return [status for each in ids[:IDS_MAX] if (status := await locate(each, chains))]


async def _oversize(access: ChainAccess, transaction: Hash32) -> str | None:
    with suppress(ChainAccessError):  # A node need not trace, or keep the state.
        if isinstance(access, RpcAccess):
            name = format_data(transaction)
            return oversize_reason(await access.ask("debug_traceTransaction", name, CALL_TRACER, kind=Frame))
    return None


def _rows(status: Status, source: SourceDocument | None) -> Iterator[tuple[str, str]]:
    request = status.request
    letter = status.letter
    run = source.computation if source else None
    yield status.kind, format_data(status.id)
    if request:
        yield "from", f"{checksum_address(request.requester)} on {chain_name(status.home or MAIN)}"
        yield "source", format_data(request.source)
        yield "input", show_data(request.input, run.inputs if run else ())
        yield "budget", exact_amount(request.budget)
    if letter and (answer := letter.answer):
        if answer.error:
            yield "error", show_data(answer.error)
        elif source and source.returns == "number":
            yield "answer", source.show(int.from_bytes(answer.answer, signed=True))
        else:
            yield "answer", show_data(answer.answer, [run.output] if run else ())
    elif letter:
        yield "from", f"{checksum_address(letter.sender)} on {chain_name(letter.source)}"
        yield "to", f"{checksum_address(letter.recipient)} on {chain_name(letter.target)}"
        if tokens := letter.tokens:
            yield "amount", f"{tokens.amount:,} of the smallest unit of {checksum_address(tokens.main_token)}"
        else:
            yield "data", show_data(letter.data)
    if status.closed:
        yield "cost", exact_amount(status.closed.cost)
    if status.refund is not None:
        yield "refund", exact_amount(status.refund)
    for step in status.trail:
        place = f"block {step.log.block_number:,} of {chain_name(step.chain)}"
        yield "step", f"{step} ({place}, {format_data(step.log.transaction)})"
    yield "done" if status.is_done else "now", status.reason
    if status.cause:
        yield "cause", status.cause
    if status.debt:
        yield "owed", str(status.debt)
    if status.until:
        yield "until", f"about {format_time(status.until)}"
    if status.expires:
        yield "expiry", f"from {format_time(status.expires)}, any account can end it for a full refund"
    if command := status.command():
        yield "next", command
