"""``debug_*`` and ``trace_*``: traces and raw encodings."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeVar

import msgspec
from msgspec import Raw

from noria._core import Tracer
from noria.rpc.base_fee import with_base_fee
from noria.rpc.child_time import with_present_time
from noria.rpc.context import Context
from noria.rpc.errors import server_error
from noria.rpc.methods.eth import get_raw_transaction_by_hash
from noria.rpc.params import (
    DATA,
    LATEST,
    BlockArg,
    BlockRef,
    CallArg,
    HashArg,
    JsonArg,
    Schema,
    an_object,
    array_of,
    nullable,
)
from noria.rpc.registry import Registry
from noria.rpc.trace_options import TraceOptions, parse_trace_options

registry: Final = Registry()

T = TypeVar("T")

_TRACE: Final[Schema] = {"title": "Trace", "type": ["object", "array"]}
_BLOCK_TRACES: Final = array_of(an_object("Transaction trace"))
_EMPTY_TRACE: Final = Raw(b'{"failed":false,"gas":0,"returnValue":"0x","structLogs":[]}')
_FLAT: Final = b'{"tracer":"flatCallTracer","tracerConfig":{"convertParityErrors":true}}'
_FLAT_TRACES: Final = nullable(array_of(an_object("Call trace")))
_LONG_LIST: Final = 0xF7
"""The first byte of a long RLP list, less the size of the length that follows."""


def _tracer(context: Context, options: TraceOptions) -> Tracer:
    node = context.node
    limit = node.config.max_response_bytes
    return Tracer(node.engine, options.tracer_json, max_bytes=limit, timeout_seconds=options.timeout_seconds)


@registry.method("debug_traceTransaction", _TRACE)
async def trace_transaction(context: Context, transaction_hash: HashArg, options: JsonArg = b"null") -> Raw:
    """Execute a mined transaction again with a tracer, by default the opcode logger."""
    tracer = _tracer(context, parse_trace_options(options, 1))
    node = context.node
    location = node.engine.transaction_location(transaction_hash)
    if location is None:
        # titanoboa asks for this hash to learn whether a node can trace, and anvil answers.
        if node.dev is not None and not any(transaction_hash):
            return _EMPTY_TRACE
        raise server_error("transaction not found")
    ((_, trace),) = await node.workers.run(tracer.block, location[0], location[2])
    return Raw(trace)


@registry.method("debug_traceBlockByNumber", _BLOCK_TRACES)
async def trace_block(context: Context, block: BlockArg, options: JsonArg = b"null") -> list[dict[str, Any]]:
    """Execute a block again, and return the trace of each transaction."""
    tracer = _tracer(context, parse_trace_options(options, 1))
    node = context.node
    block_hash = node.state_hash(block)
    # The specification demands an error for genesis. anvil gives none, and indexers that start there exit.
    if node.dev is not None and block_hash == node.engine.genesis_hash:
        return []
    traces = await node.workers.run(tracer.block, block_hash)
    return [{"txHash": "0x" + tx_hash.hex(), "result": Raw(trace)} for tx_hash, trace in traces]


@registry.method("debug_traceBlockByHash", _BLOCK_TRACES)
async def trace_block_by_hash(context: Context, block_hash: HashArg, options: JsonArg = b"null") -> Any:
    """Execute a block again, and return the trace of each transaction."""
    return await trace_block(context, BlockRef(hash=block_hash), options)


@registry.method("debug_traceCall", _TRACE)
async def trace_call(
    context: Context, transaction: CallArg, block: BlockArg = LATEST, options: JsonArg = b"null"
) -> Raw:
    """Execute a call on the state of a block with a tracer, by default the opcode logger."""
    chosen = parse_trace_options(options, 2)
    if chosen.transaction_index is not None and block.tag == "pending":
        raise server_error('"txIndex" needs a mined block, not the pending one')
    node = context.node
    assert transaction is not None
    state_overrides = chosen.state_overrides
    block_overrides = with_base_fee(node, block, chosen.block_overrides)
    if chosen.transaction_index is None:
        state_overrides, block_overrides = with_present_time(node, block, state_overrides, block_overrides)
    trace = await node.workers.run(
        _tracer(context, chosen).call,
        await node.state(block),
        transaction,
        gas_cap=node.config.call_gas_cap,
        state_overrides=state_overrides,
        block_overrides=block_overrides,
        before=chosen.transaction_index,
    )
    return Raw(trace)


@registry.method("trace_transaction", _FLAT_TRACES)
async def flat_transaction(context: Context, transaction_hash: HashArg) -> Raw | None:
    """Return the calls of a mined transaction in Parity's format."""
    if context.node.engine.transaction_location(transaction_hash) is None:
        return None
    trace: Raw = await trace_transaction(context, transaction_hash, _FLAT)
    return trace


@registry.method("trace_block", _FLAT_TRACES)
async def flat_block(context: Context, block: BlockArg) -> list[Raw] | None:
    """Return the calls of a block's transactions in Parity's format."""
    block_hash = context.node.block_hash(block)
    if block_hash is None:
        return None
    if not context.node.engine.transaction_hashes(block_hash):
        return []
    traces = await trace_block(context, BlockRef(hash=block_hash), _FLAT)
    return [call for trace in traces for call in msgspec.json.decode(trace["result"], type=list[Raw])]


@registry.method("debug_getRawReceipts", array_of(DATA))
async def get_raw_receipts(context: Context, block: BlockArg) -> list[str]:
    """Return a block's receipts in their consensus encoding."""
    found = await _read_block(context, block, context.node.engine.raw_receipts)
    return ["0x" + receipt.hex() for receipt in found]


@registry.method("debug_getRawTransaction", nullable(DATA))
def get_raw_transaction(context: Context, transaction_hash: HashArg) -> str:
    """Return a transaction of the canonical chain or of the mempool in its network encoding."""
    return get_raw_transaction_by_hash(context, transaction_hash) or "0x"


@registry.method("debug_getRawBlock", DATA)
async def get_raw_block(context: Context, block: BlockArg) -> str:
    """Return a block in RLP."""
    return "0x" + (await _read_block(context, block, context.node.engine.block_rlp)).hex()


@registry.method("debug_getRawHeader", DATA)
async def get_raw_header(context: Context, block: BlockArg) -> str:
    """Return a block's header in RLP."""
    node = context.node
    # A child's batch may have a pruned block as its anchor.
    if block.number is not None and block.number < node.engine.first_block:
        extract = await node.workers.run(node.chain.hub_history.extract, block.number)
        if extract is not None:
            return "0x" + extract.header.rlp().hex()
    encoded = await _read_block(context, block, context.node.engine.block_rlp)
    # Decoding the transactions could take much memory. A block and its first item are both long lists.
    start = 1 + encoded[0] - _LONG_LIST
    content = start + 1 + encoded[start] - _LONG_LIST
    return "0x" + encoded[start : content + int.from_bytes(encoded[start + 1 : content])].hex()


async def _read_block(context: Context, block: BlockRef, read: Callable[[bytes], T | None]) -> T:
    found = await context.node.workers.run(read, context.node.state_hash(block))
    if found is None:
        raise server_error("block not found")
    return found
