"""``eth_*``: accounts, storage and read-only execution."""

from __future__ import annotations

import time
from collections.abc import Callable, Coroutine, Hashable, Sequence
from functools import partial
from typing import Any, Final, TypeVar

import msgspec
from msgspec import Raw

from noria._core import CallResult, Header, NoriaError, Tracer
from noria.execution.estimates import GasEstimator
from noria.execution.moments import BlockMoment
from noria.rpc.base_fee import with_base_fee
from noria.rpc.child_time import with_present_time
from noria.rpc.context import Context, Services
from noria.rpc.dispatch import rpc_error
from noria.rpc.errors import RpcError, response_too_large, reverted, server_error, timed_out
from noria.rpc.methods.eth import current_tip
from noria.rpc.params import (
    DATA,
    HASH,
    LATEST,
    PENDING,
    QUANTITY,
    AccountSlotsArg,
    AddressArg,
    BlockArg,
    BlockRef,
    CallArg,
    OverridesArg,
    SlotArg,
    SlotsArg,
    an_object,
)
from noria.rpc.registry import Registry

registry: Final = Registry()

TRACE_BYTES_MAX: Final = 1 << 20

T = TypeVar("T")
_Text = str | Coroutine[Any, Any, str]


@registry.method("eth_getBalance", QUANTITY)
def get_balance(context: Context, address: AddressArg, block: BlockArg = LATEST) -> _Text:
    """Return an account's balance in wei."""
    node = context.node
    return node.read_state(block, lambda at: hex(node.engine.account(at, address).balance))


@registry.method("eth_getTransactionCount", QUANTITY)
def get_transaction_count(context: Context, address: AddressArg, block: BlockArg = LATEST) -> _Text:
    """Return an account's next nonce; ``pending`` counts its transactions in the mempool."""
    node = context.node
    if block.tag != "pending":
        return node.read_state(block, lambda at: hex(node.engine.account(at, address).nonce))
    pool = node.chain.mempool

    def pending() -> str:
        return hex(pool.pending_nonce(address, node.engine.account(node.state_hash(LATEST), address).nonce))

    async def after_fetching() -> str:
        await node.workers.run(node.engine.account, node.chain.head.hash, address)
        return pending()

    return after_fetching() if node.engine.is_fork else pending()


@registry.method("eth_getCode", DATA)
def get_code(context: Context, address: AddressArg, block: BlockArg = LATEST) -> _Text:
    """Return an account's code."""
    node = context.node
    return node.read_state(block, lambda at: "0x" + node.engine.code(at, address).hex())


@registry.method("eth_getStorageAt", HASH)
def get_storage_at(context: Context, address: AddressArg, slot: SlotArg, block: BlockArg = LATEST) -> _Text:
    """Return the 32 bytes of a storage slot."""
    node = context.node
    return node.read_state(block, lambda at: "0x" + node.engine.storage(at, address, slot).hex())


@registry.method("eth_getStorageValues", an_object("Values by address"))
async def get_storage_values(
    context: Context, requests: AccountSlotsArg, block: BlockArg = LATEST
) -> dict[str, list[str]]:
    """Return the values of storage slots of several accounts."""
    node = context.node

    def read(at: bytes) -> dict[str, list[str]]:
        return {
            "0x" + address.hex(): ["0x" + node.engine.storage(at, address, slot).hex() for slot in slots]
            for address, slots in requests.items()
        }

    return await node.workers.run(read, await node.state(block))


@registry.method("eth_getProof", an_object("Account proof"))
async def get_proof(context: Context, address: AddressArg, slots: SlotsArg, block: BlockArg = LATEST) -> Raw:
    """Return Merkle proofs of an account and of some of its storage slots."""
    node = context.node
    return Raw(await node.workers.run(node.engine.proof_json, await node.state(block), address, slots))


# ---------------------------------------------------------------- read-only executions


def _report_console(node: Services, result: CallResult) -> None:
    if node.dev_chain is not None:
        node.dev_chain.report_console(result)


def _answer(node: Services, result: CallResult) -> str:
    _report_console(node, result)
    if result.status == "success":
        return "0x" + result.output.hex()
    raise failed_execution(result)


def failed_execution(result: CallResult) -> RpcError:
    """Return the error for a failed execution: 3 for a revert, otherwise -32000 with geth's message."""
    error = reverted(result.output) if result.status == "revert" else server_error(result.error)
    if error.message.startswith("execution reverted: OracleHub: no panel"):
        error.message += "; to test without reporters, start `noria dev --oracle`"
    return error


def _call_each(
    node: Services,
    calls: Sequence[tuple[bytes, bytes, bytes | None, bytes | None]],
    gas_cap: int,
    deadline: float,
    max_characters: int,
) -> list[Any]:
    """Run several calls in one thread. Calls beyond the time or response size limit fail."""
    answers: list[Any] = []
    characters = 0
    for block_hash, request, state_overrides, block_overrides in calls:
        if time.monotonic() > deadline:
            answers.append(timed_out())
            continue
        if characters > max_characters:
            answers.append(response_too_large())
            continue
        try:
            result = node.engine.call(
                block_hash,
                request,
                gas_cap=gas_cap,
                state_overrides=state_overrides,
                block_overrides=block_overrides,
            )
            # A revert's error also carries the output, with two digits for each byte.
            characters += 2 * len(result.output)
            answers.append(_answer(node, result))
        except Exception as error:
            answers.append(rpc_error(error, "eth_call"))
    return answers


async def _call_batch(context: Context, calls: Sequence[tuple[Any, ...]]) -> Sequence[Any]:
    node = context.node
    deadline = time.monotonic() + node.config.request_seconds
    answers: list[Any] = [None] * len(calls)
    last: BlockRef | None = None
    block_hash = b""
    ready = []
    indices = []
    for index, (request, block, state_overrides, block_overrides) in enumerate(calls):
        try:
            if block is not last:
                block_hash = await node.state(block)
                last = block
            overrides = with_base_fee(node, block, block_overrides)
        except Exception as error:
            answers[index] = rpc_error(error, "eth_call")
            continue
        ready.append((block_hash, request, *with_present_time(node, block, state_overrides, overrides)))
        indices.append(index)
    cap = node.config.call_gas_cap
    limit = node.config.max_response_bytes
    # The memory budget counts results only once the event loop has them, so the workers must not run ahead.
    async with node.call_batches:
        results = await node.workers.run(_call_each, node, ready, cap, deadline, limit)
    for index, result in zip(indices, results, strict=True):
        answers[index] = result
    return answers


@registry.method("eth_call", DATA, batch=_call_batch)
def call(
    context: Context,
    transaction: CallArg,
    block: BlockArg = LATEST,
    state_overrides: OverridesArg = None,
    block_overrides: OverridesArg = None,
) -> _Text:
    """Execute a call on the state of a block without changing it and return its output."""
    node = context.node
    assert transaction is not None
    kind = _kind(transaction) if state_overrides is None and block_overrides is None else None
    if kind is not None and block is not PENDING and node.inline.may_run(kind):
        at = node.state_hash(block)
        cap = node.config.call_gas_cap
        state, fields = with_present_time(node, block, None, with_base_fee(node, block, None))
        result = node.inline.run_now(
            kind,
            node.engine.call,
            at,
            transaction,
            gas_cap=cap,
            state_overrides=state,
            block_overrides=fields,
        )
        return _answer(node, result)
    return _call_later(context, kind, node.engine.call, transaction, block, state_overrides, block_overrides)


async def _call_later(context: Context, *arguments: Any) -> str:
    # As a closure, this would slow down every call that runs at once.
    return _answer(context.node, await _execute(context, *arguments))


async def _execute(
    context: Context,
    kind: Hashable | None,
    function: Callable[..., T],
    transaction: bytes,
    block: BlockRef,
    state_overrides: bytes | None,
    block_overrides: bytes | None,
) -> T:
    """Run one of the engine's executions."""
    node = context.node
    state_overrides, block_overrides = with_present_time(node, block, state_overrides, block_overrides)
    run = partial(
        function,
        await node.state(block),
        transaction,
        gas_cap=node.config.call_gas_cap,
        state_overrides=state_overrides,
        block_overrides=with_base_fee(node, block, block_overrides),
    )
    return await _run(context, kind, run)


async def _run(context: Context, kind: Hashable | None, run: Callable[[], T]) -> T:
    """Without a `kind` the cost is unknown, so the function runs in a thread."""
    node = context.node
    return await (node.workers.run(run) if kind is None else node.inline.run(kind, run))


async def _estimator(context: Context, block: BlockRef, *overrides: bytes | None) -> GasEstimator | None:
    """Return None for an old block or with overrides: nobody can send a transaction to such a state."""
    if block.tag not in ("latest", "pending") or any(overrides):
        return None
    node = context.node
    tip = await current_tip(context)
    if node.dev_chain is not None and block.tag == "pending":
        pending = await node.dev_chain.pending_block()
        header = pending.block.header
        state = pending.handle
    else:
        state = node.state_hash(LATEST)
        header = node.header(state)
    moments = _expected_moments(node, header)
    base_fee = node.chain.next_base_fee
    return GasEstimator(node.engine, state, header, moments, base_fee, tip, node.config.call_gas_cap)


def _expected_moments(node: Services, header: Header) -> list[BlockMoment]:
    """Return the earliest moment at which a transaction can run, and any other at which success counts."""
    if node.child is not None:
        return [BlockMoment(header.number + 1, max(node.child.now(), header.timestamp))]
    if node.consensus is not None:
        # An estimate lacks the next block's system call, so the system contracts can refuse in a new epoch
        # what that block would accept. Success in the head therefore counts too, as it does in geth.
        return [BlockMoment(header.number + 1, node.consensus.next_block_time()), BlockMoment.of(header)]
    return [BlockMoment.of(header)]


class _Target(msgspec.Struct, frozen=True):
    """The contract and the calldata of a call object, by which calls of similar cost are grouped."""

    to: str = ""
    data: str = ""
    input: str = ""


_target: Final = msgspec.json.Decoder(_Target)


def _kind(transaction: bytes) -> str | None:
    """Return a key for calls of similar cost: the contract address and the function selector."""
    try:
        target = _target.decode(transaction)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        return None
    return target.to + (target.data or target.input)[:10] if len(target.to) == 42 else None


@registry.method("eth_estimateGas", QUANTITY)
async def estimate_gas(
    context: Context,
    transaction: CallArg,
    block: BlockArg = PENDING,
    state_overrides: OverridesArg = None,
    block_overrides: OverridesArg = None,
) -> str:
    """Return the lowest gas limit with which a transaction succeeds on the state of a block."""
    assert transaction is not None
    target = _kind(transaction) if state_overrides is None and block_overrides is None else None
    kind = None if target is None else ("estimate", target)
    if estimator := await _estimator(context, block, state_overrides, block_overrides):
        gas, result = await _run(context, kind, partial(estimator.estimate, transaction))
    else:
        estimate = context.node.engine.estimate_gas
        gas, result = await _execute(
            context, kind, estimate, transaction, block, state_overrides, block_overrides
        )
    if result.status == "success":
        return hex(gas)
    # After a successful estimate, the transaction prints the messages. After a failed one, none is sent.
    _report_console(context.node, result)
    if result.status == "halt" and result.error.startswith("out of gas"):
        raise server_error(f"gas required exceeds allowance ({result.gas_used})")
    error = failed_execution(result)
    is_silent = result.status == "revert" and not result.output
    if is_silent and (
        reason := await _oversize(context, transaction, block, state_overrides, block_overrides)
    ):
        error.message += f": {reason}"
    raise error


async def _oversize(
    context: Context,
    transaction: bytes,
    block: BlockRef,
    state_overrides: bytes | None,
    block_overrides: bytes | None,
) -> str | None:
    """Supply the reason that `Portal` omits for data that is too long. A child's code can never change."""
    from noria.bindings.portal.oversize import CALL_TRACER, TracedCall, oversize_reason

    tracer = Tracer(context.node.engine, msgspec.json.encode(CALL_TRACER), max_bytes=TRACE_BYTES_MAX)
    try:
        trace = await _execute(
            context, None, tracer.call, transaction, block, state_overrides, block_overrides
        )
        return oversize_reason(msgspec.json.decode(trace, type=TracedCall))
    except (NoriaError, RecursionError):
        return None


@registry.method("eth_createAccessList", an_object("Access list result"))
async def create_access_list(
    context: Context, transaction: CallArg, block: BlockArg = LATEST, state_overrides: OverridesArg = None
) -> Raw:
    """Return the accounts and slots that a transaction touches, and its gas with that access list."""
    assert transaction is not None
    if estimator := await _estimator(context, block, state_overrides):
        return Raw(await context.node.workers.run(estimator.access_list_json, transaction))
    create = context.node.engine.access_list_json
    return Raw(await _execute(context, None, create, transaction, block, state_overrides, None))
