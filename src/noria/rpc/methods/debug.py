"""``debug_*`` and ``trace_*``: traces and raw encodings."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, TypeVar

import msgspec
from msgspec import Raw

from noria._core import Tracer
from noria.rpc.base_fee import with_base_fee
from noria.rpc.child_time import with_present_time
from noria.rpc.context import Context
from noria.rpc.errors import ParamError, invalid_params, server_error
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
    quantity,
)
from noria.rpc.registry import Registry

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


# The options of ``debug_trace*``, as geth reads them.


TRACERS: Final = ("callTracer", "flatCallTracer", "prestateTracer", "4byteTracer", "noopTracer")

_OPTIONS: Final = (
    *("tracer", "tracerConfig", "timeout", "overrides", "stateOverrides", "blockOverrides", "txIndex"),
    *("enableMemory", "enableReturnData", "disableStack", "disableStorage", "limit"),
    # Earlier versions of geth had these two, and clients still send them.
    *("disableMemory", "disableReturnData"),
)
_TRACER_OPTIONS: Final = (
    *("onlyTopCall", "withLog", "convertParityErrors", "includePrecompiles"),
    *("diffMode", "disableCode", "disableStorage", "includeEmpty"),
)
_BLOCK_FIELDS: Final = (
    *("number", "difficulty", "time", "gasLimit", "feeRecipient", "prevRandao", "baseFeePerGas"),
    *("blobBaseFee", "beaconRoot", "withdrawals"),
    # The engine also accepts the names of other nodes.
    *("blockNumber", "timestamp", "coinbase", "random", "baseFee", "parentBeaconBlockRoot", "blockHash"),
)
_NAMES_BY_LOWERCASE: Final = {name.lower(): name for name in _OPTIONS + _TRACER_OPTIONS + _BLOCK_FIELDS}

_UNIT_SECONDS: Final = {
    "ns": 1e-9,
    "us": 1e-6,
    "µs": 1e-6,
    "μs": 1e-6,
    "ms": 1e-3,
    "s": 1,
    "m": 60,
    "h": 3600,
}
_DURATION_PART: Final = re.compile(rf"([0-9]+(?:\.[0-9]*)?|\.[0-9]+)({'|'.join(_UNIT_SECONDS)})")
_DURATION_CHARACTERS_MAX: Final = 64


@dataclass(frozen=True, slots=True, kw_only=True)
class TraceOptions:
    """The options of one request.

    Attributes
    ----------
    tracer_json
        The tracer and its settings, for the engine.
    timeout_seconds
        The limit for the execution of each transaction.
    state_overrides, block_overrides
        For a call: geth's objects as JSON.
    transaction_index
        For a call: it runs before this transaction of the block, instead of after the block.
    """

    tracer_json: bytes
    timeout_seconds: float | None
    state_overrides: bytes | None
    block_overrides: bytes | None
    transaction_index: int | None


def parse_trace_options(text: bytes, position: int) -> TraceOptions:
    """Read the options that are the argument at `position` of a request.

    As in geth, unknown names have no effect: clients send the options of several kinds of node at once.

    Raises
    ------
    RpcError
        -32602 for a malformed option, -32000 for one that Noria does not offer.
    """
    try:
        return _parse(text)
    except (ParamError, msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise invalid_params(f"invalid argument {position}: {error}") from error


def _parse(text: bytes) -> TraceOptions:
    options = _known_fields(text, _OPTIONS)
    tracer = _take(options, "tracer", str)
    if tracer and tracer not in TRACERS:
        raise server_error(
            f'tracer "{tracer[:40]}" is not supported; omit "tracer" for the opcode logger, or use '
            + ", ".join(TRACERS)
        )
    if _take(options, "overrides", dict[str, Raw]):
        raise server_error('the option "overrides" is not supported: a trace follows the rules of its block')
    given = _known_fields(options.pop("tracerConfig", b"null"), _TRACER_OPTIONS)
    settings = {name: _take(given, name, bool) for name in list(given)}
    if tracer == "prestateTracer" and settings.get("diffMode") and settings.get("includeEmpty"):
        raise server_error("cannot use diffMode with includeEmpty")
    timeout = _take(options, "timeout", str)
    index = _take(options, "txIndex", int | str)
    state_overrides = options.pop("stateOverrides", None)
    block_overrides = options.pop("blockOverrides", None)
    remaining = {name: Raw(value) for name, value in options.items()}
    return TraceOptions(
        tracer_json=msgspec.json.encode({**remaining, "tracer": tracer, "tracerConfig": settings}),
        timeout_seconds=None if timeout is None else _seconds(timeout),
        state_overrides=state_overrides,
        block_overrides=None if block_overrides is None else _block_overrides(block_overrides),
        transaction_index=None if index is None else _index(index),
    )


def _block_overrides(text: bytes) -> bytes:
    """Return block overrides with the names that the engine reads."""
    fields = _known_fields(text, _BLOCK_FIELDS)
    if _take(fields, "withdrawals", list[Raw]):
        raise server_error("block override: withdrawals cannot be overridden in a call")
    return msgspec.json.encode({name: Raw(value) for name, value in fields.items()})


def _known_fields(text: bytes, names: tuple[str, ...]) -> dict[str, bytes]:
    """Return the JSON of an object's fields that have one of these names and are not null.

    geth ignores the case of names, and clients in Go send them with a capital letter.
    """
    fields = {}
    for key, value in (msgspec.json.decode(text, type=dict[str, Raw] | None) or {}).items():
        name = _NAMES_BY_LOWERCASE.get(key.lower(), "")
        if name in names and bytes(value) != b"null":
            fields[name] = bytes(value)
    return fields


def _take(fields: dict[str, bytes], name: str, kind: Any) -> Any:
    """Remove a field and return its value, or ``None`` if it is missing."""
    try:
        return msgspec.json.decode(fields.pop(name, b"null"), type=kind | None)
    except msgspec.ValidationError as error:
        raise ParamError(f"{name}: {error}") from error


def _index(index: int | str) -> int:
    """Read a quantity, or a plain number."""
    return quantity(hex(index) if isinstance(index, int) else index)


def _seconds(duration: str) -> float:
    """Read a duration in the format of Go, such as ``1m30s``."""
    if duration == "0":
        return 0.0
    if not 0 < len(duration) <= _DURATION_CHARACTERS_MAX or _DURATION_PART.sub("", duration):
        raise ParamError(f'the timeout {duration[:40]!r} is not a duration such as "300ms" or "1m30s"')
    return sum(float(number) * _UNIT_SECONDS[unit] for number, unit in _DURATION_PART.findall(duration))
