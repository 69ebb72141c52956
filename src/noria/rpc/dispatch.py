"""JSON-RPC dispatch: parse requests and batches, enforce limits, call methods and encode responses."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass, field
from types import CoroutineType
from typing import Any, Final

import msgspec
import structlog
from msgspec import Raw

from noria._core import (
    HistoryRemoved,
    InvalidBlock,
    InvalidRequest,
    InvalidTransaction,
    NoriaError,
    StoreError,
    UnknownBlock,
    UpstreamFailure,
)
from noria.bindings.access import ChainAccessError
from noria.execution.errors import ChainStopped, InvalidTimestamp
from noria.execution.mempool.rejections import RejectedTransaction
from noria.primitives.concurrency.room import FREE_BYTES
from noria.primitives.errors import NodeError
from noria.primitives.json_limits import MAX_VALUES, has_too_many_values, is_deep, is_simple
from noria.rpc import errors
from noria.rpc.buffered import BufferedBytes
from noria.rpc.deadline import time_limit
from noria.rpc.errors import RpcError
from noria.rpc.registry import Method, Registry

_log = structlog.get_logger(__name__)

_NULL: Final = Raw(b"null")
_TURN_SECONDS: Final = 0.005
"""Time after which a batch lets the event loop's other tasks run."""
_PARSE_FAILURES: Final = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)


class RpcRequest(msgspec.Struct, frozen=True):
    """A request object; ``id`` and ``params`` keep their JSON text."""

    method: str
    jsonrpc: str = ""
    params: Raw = Raw(b"")
    id: Raw = Raw(b"")


class _SuccessResponse(msgspec.Struct, frozen=True):
    jsonrpc: str
    id: Raw
    result: Any


class _ErrorBody(msgspec.Struct, frozen=True, omit_defaults=True):
    """The member ``error`` of a JSON-RPC response."""

    code: int
    message: str
    data: Any = None


class _ErrorResponse(msgspec.Struct, frozen=True):
    jsonrpc: str
    id: Raw
    error: _ErrorBody


class _ParsedCall(msgspec.Struct, frozen=True):
    """A well-formed request: a known method and its arguments. ``id`` is ``None`` for a notification."""

    id: Raw | None
    method: Method
    arguments: tuple[Any, ...]


class _InvalidRpcCall(msgspec.Struct, frozen=True):
    """An invalid request, which gets an error response without a method call."""

    id: Raw | None
    error: RpcError


_encoder: Final = msgspec.json.Encoder()
_one_or_many: Final = msgspec.json.Decoder(RpcRequest | list[Raw])
_one: Final = msgspec.json.Decoder(RpcRequest)
_id_only: Final = msgspec.json.Decoder(dict[str, Raw])


def failure(error: RpcError, request_id: Raw = _NULL) -> bytes:
    """Encode an error response."""
    body = _ErrorBody(error.code, error.message, error.data)
    return _encoder.encode(_ErrorResponse("2.0", request_id, body))


@dataclass(frozen=True, slots=True)
class Dispatcher:
    """Dispatches requests to the methods of a registry, with size and time limits.

    `count_call` gets the context of each call, also in a batch, and may return an error that refuses it.
    The answers of unfinished batches count in `buffered`.
    """

    registry: Registry
    max_batch: int
    max_response_bytes: int
    request_seconds: float
    count_call: Callable[[Any], RpcError | None] | None = None
    buffered: BufferedBytes = field(default_factory=BufferedBytes)

    async def answer(self, body: bytes | str, context: Any) -> bytes | None:
        """Answer a request or batch; return ``None`` if it has only notifications. Raises no `Exception`."""
        if has_too_many_values(body):
            return failure(errors.invalid_request(f"request too large: at most about {MAX_VALUES} values"))
        if not is_simple(body) and await asyncio.to_thread(is_deep, body):
            return failure(errors.parse_error("nested too deeply"))
        try:
            parsed = _one_or_many.decode(body)
        except msgspec.ValidationError:
            return failure(*_explain(body))
        except _PARSE_FAILURES as error:
            return failure(errors.parse_error(_parse_reason(error)))
        if isinstance(parsed, RpcRequest):
            return await self._single(self._counted(self._prepare(parsed, context), context), context)
        if not parsed:
            return failure(errors.invalid_request("empty batch"))
        if len(parsed) > self.max_batch:
            return self._batch_too_large(parsed)
        return await self._batch(parsed, context)

    def answer_now(self, context: Any, body: bytes) -> bytes | Coroutine[Any, Any, bytes] | None:
        """Answer a valid single request, at once if it need not wait. Leave any other to `answer`.

        The body must be too short to exceed the limits of `noria.primitives.json_limits`.
        """
        try:
            request = _one.decode(body)
        except (msgspec.MsgspecError, *_PARSE_FAILURES):
            return None
        call = self._prepare(request, context)
        if type(call) is not _ParsedCall or call.id is None:
            return None
        if self.count_call is not None and (busy := self.count_call(context)) is not None:
            return failure(busy, call.id)
        return self._begin(call, context)

    # -- one request

    def _counted(self, call: _ParsedCall | _InvalidRpcCall, context: Any) -> _ParsedCall | _InvalidRpcCall:
        busy = None if self.count_call is None else self.count_call(context)
        return call if busy is None else _InvalidRpcCall(call.id, busy)

    def _prepare(self, request: RpcRequest, context: Any) -> _ParsedCall | _InvalidRpcCall:
        text = bytes(request.id)
        request_id = request.id if text else None
        if text and not text.isdigit() and not _valid_id(text):
            return _InvalidRpcCall(
                _NULL, errors.invalid_request("invalid request: id must be a string, number or null")
            )
        if request.jsonrpc != "2.0":
            return _InvalidRpcCall(
                request_id or _NULL, errors.invalid_request('invalid request: jsonrpc must be "2.0"')
            )
        method = self.registry.get(request.method)
        if method is None:
            return _InvalidRpcCall(request_id, errors.method_not_found(request.method))
        try:
            arguments = method.bind(request.params)
        except RpcError as error:
            return _InvalidRpcCall(request_id, error)
        except RecursionError:
            return _InvalidRpcCall(request_id, errors.invalid_params("arguments are nested too deeply"))
        if method.route is not None and (routed := method.route(context, method, request.params, arguments)):
            method, arguments = routed
        return _ParsedCall(request_id, method, arguments)

    async def _single(self, call: _ParsedCall | _InvalidRpcCall, context: Any) -> bytes | None:
        if isinstance(call, _InvalidRpcCall):
            return None if call.id is None else failure(call.error, call.id)
        answer = self._begin(call, context)
        return (answer if isinstance(answer, bytes) else await answer) or None

    def _begin(self, call: _ParsedCall, context: Any) -> bytes | Coroutine[Any, Any, bytes]:
        try:
            result = call.method.handler(context, *call.arguments)
        except Exception as error:
            result = rpc_error(error, call.method.name)
        return self._finish(call, result) if type(result) is CoroutineType else self._encode(call, result)

    async def _finish(self, call: _ParsedCall, running: Coroutine[Any, Any, Any]) -> bytes:
        try:
            async with time_limit(self.request_seconds):
                result = await running
        except Exception as error:
            result = rpc_error(error, call.method.name)
        return self._encode(call, result)

    def _encode(self, call: _ParsedCall, result: Any) -> bytes:
        if call.id is None:
            return b""
        if isinstance(result, RpcError):
            return failure(result, call.id)
        try:
            answer = _encoder.encode(_SuccessResponse("2.0", call.id, result))
        except Exception as error:
            return failure(rpc_error(error, call.method.name), call.id)
        if len(answer) > self.max_response_bytes:
            return failure(errors.response_too_large(), call.id)
        return answer

    # -- batches

    async def _batch(self, items: Sequence[Raw], context: Any) -> bytes | None:
        calls = [self._counted(self._prepare_item(item, context), context) for item in items]
        answers: list[bytes] = []
        size = 0
        index = 0
        yield_at = time.monotonic() + _TURN_SECONDS
        try:
            async with time_limit(self.request_seconds):
                while index < len(calls):
                    run = _run_length(calls, index)
                    for answer in await self._run(calls[index : index + run], context):
                        if answer is not None:
                            answers.append(answer)
                            size += len(answer) + 1
                            self.buffered.held += len(answer) + 1
                    index += run
                    if size > self.max_response_bytes:
                        # Drop the last responses until the batch fits the limit.
                        excess = size - self.max_response_bytes
                        while excess > 0:
                            excess -= len(answers.pop()) + 1
                        return self._fail_remaining(calls, answers, errors.response_too_large())
                    # Small batches go on, so that a few large ones cannot shut out every client.
                    if size > FREE_BYTES and self.buffered.is_exceeded:
                        return self._fail_remaining(calls, answers, errors.too_many_responses())
                    if time.monotonic() > yield_at:
                        # Synchronous calls never yield, so a long batch would block the event loop.
                        await asyncio.sleep(0)
                        yield_at = time.monotonic() + _TURN_SECONDS
        except TimeoutError:
            return self._fail_remaining(calls, answers, errors.timed_out())
        finally:
            self.buffered.held -= size
        return b"[" + b",".join(answers) + b"]" if answers else None

    def _prepare_item(self, item: Raw, context: Any) -> _ParsedCall | _InvalidRpcCall:
        try:
            return self._prepare(_one.decode(item), context)
        except msgspec.ValidationError:
            error, request_id = _explain(bytes(item))
            return _InvalidRpcCall(request_id, error)
        except _PARSE_FAILURES as error:
            return _InvalidRpcCall(_NULL, errors.parse_error(_parse_reason(error)))

    async def _run(self, calls: Sequence[_ParsedCall | _InvalidRpcCall], context: Any) -> list[bytes | None]:
        """Answer consecutive calls: one, or several of one method that has a batch variant."""
        first = calls[0]
        if isinstance(first, _InvalidRpcCall) or first.method.batch is None:
            return [await self._single(first, context)]
        together = [call for call in calls if isinstance(call, _ParsedCall)]
        try:
            results = await first.method.batch(context, [call.arguments for call in together])
        except TimeoutError:
            raise
        except Exception as error:
            results = [rpc_error(error, first.method.name)] * len(together)
        return [self._encode(call, result) or None for call, result in zip(together, results, strict=True)]

    def _fail_remaining(
        self, calls: Sequence[_ParsedCall | _InvalidRpcCall], done: list[bytes], error: RpcError
    ) -> bytes | None:
        """Answer each remaining call of a batch with `error`."""
        wanted = [call.id for call in calls if call.id is not None]
        answers = done + [failure(error, request_id) for request_id in wanted[len(done) :]]
        return b"[" + b",".join(answers) + b"]" if answers else None

    def _batch_too_large(self, items: Sequence[Raw]) -> bytes:
        # Like geth, return a list with one error that carries the first id in the batch.
        error = errors.invalid_request(f"batch too large: {len(items)} requests, at most {self.max_batch}")
        for item in items[: self.max_batch]:
            found = _id_of(bytes(item))
            if found is not None:
                return b"[" + failure(error, found) + b"]"
        return b"[" + failure(error) + b"]"


def _run_length(calls: Sequence[_ParsedCall | _InvalidRpcCall], index: int) -> int:
    first = calls[index]
    if isinstance(first, _InvalidRpcCall) or first.method.batch is None:
        return 1
    end = index + 1
    while end < len(calls):
        call = calls[end]
        if isinstance(call, _InvalidRpcCall) or call.method is not first.method:
            break
        end += 1
    return end - index


def _valid_id(text: bytes) -> bool:
    if text[:1] == b'"':
        try:
            # The JSON scanner does not validate raw strings, and the response echoes the id.
            msgspec.json.decode(text, type=str)
        except _PARSE_FAILURES:
            return False
        return True
    return text[:1] in b"0123456789-" or text == b"null"


def _explain(body: bytes | str) -> tuple[RpcError, Raw]:
    """Return the error for an invalid request, and the request's id if it has a valid one."""
    text = body.encode() if isinstance(body, str) else body
    try:
        # The typed decoder stops at the first mismatch, so the rest may still have a syntax error.
        msgspec.json.decode(text, type=Raw)
    except _PARSE_FAILURES as error:
        return errors.parse_error(_parse_reason(error)), _NULL
    found = _id_of(text)
    if text.lstrip()[:1] != b"{":
        return errors.invalid_request("invalid request: expected an object"), _NULL
    return errors.invalid_request("invalid request"), _NULL if found is None else found


def _id_of(text: bytes) -> Raw | None:
    try:
        found = _id_only.decode(text).get("id")
    except (msgspec.MsgspecError, *_PARSE_FAILURES):
        return None
    return found if found is not None and _valid_id(bytes(found)) else None


def _parse_reason(error: Exception) -> str:
    return "nested too deeply" if isinstance(error, RecursionError) else str(error)


def rpc_error(error: Exception, method: str) -> RpcError:
    """Convert a method's exception to an RPC error. Log unexpected ones and report an internal error."""
    match error:
        case RpcError():
            # The frames refer to the error, so a revert's data would stay until a garbage collection.
            return error.with_traceback(None)
        case TimeoutError():
            return errors.timed_out()
        case RejectedTransaction():
            return errors.server_error(error.message)
        case InvalidTransaction() | InvalidBlock():
            return errors.server_error(str(error.args[-1]))
        case InvalidTimestamp() | ChainAccessError() | UpstreamFailure() | NodeError():
            return errors.server_error(str(error))
        case ChainStopped():
            return errors.server_error("the node is shutting down")
        case HistoryRemoved():
            return errors.history_removed(str(error))
        case UnknownBlock():
            return errors.server_error("header not found")
        case InvalidRequest():
            return _engine_request_error(str(error), method)
        case StoreError() | NoriaError():
            _log.error("rpc_engine_failed", method=method, error=repr(error))
            return errors.internal_error()
        case _:
            _log.exception("rpc_method_failed", method=method, exc_info=error)
            return errors.internal_error()


def _engine_request_error(message: str, method: str) -> RpcError:
    """Convert the engine's parse error for a call object or overrides to an RPC error.

    The engine names the faulty argument only at the start of its text.
    """
    options = method == "debug_traceCall"
    positions = {
        "call object": 0,
        "simulation": 0,
        "state override": 0 if method == "eth_simulateV1" else 2,
        "block override": 2 if options else 3,
        "tracer configuration": 2 if options else 1,
    }
    for what, index in positions.items():
        if message.startswith(what):
            return errors.invalid_params(f"invalid argument {index}: {message}")
    return errors.server_error(message)
