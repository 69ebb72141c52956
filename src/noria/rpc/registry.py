"""The registry of RPC methods and their typed signatures."""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Annotated, Any, get_args, get_origin, get_type_hints

import msgspec
from msgspec import Raw
from msgspec.structs import astuple

from noria.rpc.errors import ParamError, RpcError, invalid_params
from noria.rpc.params import Codec, Schema, json_object

_NULL = Raw(b"null")

Handler = Callable[..., Any]
"""``(context, *arguments) -> result | coroutine``; a `msgspec.Raw` result is sent as it is."""
Route = Callable[[Any, "Method", Raw, tuple[Any, ...]], tuple["Method", tuple[Any, ...]] | None]
"""``(context, method, params, arguments) -> the method and arguments to use instead``, if any."""
BatchHandler = Callable[[Any, Sequence[tuple[Any, ...]]], Awaitable[Sequence[Any]]]
"""``(context, arguments of each call) -> a result or `RpcError` for each``."""


@dataclass(frozen=True, slots=True)
class Param:
    """One positional parameter."""

    name: str
    codec: Codec
    required: bool
    default: Any


@dataclass(frozen=True, slots=True)
class Method:
    """An RPC method: handler, parameters, result schema and argument decoder."""

    name: str
    handler: Handler
    params: tuple[Param, ...]
    result: Schema
    summary: str
    batch: BatchHandler | None
    _decoder: msgspec.json.Decoder[Any]
    _required: int
    _steps: tuple[tuple[int, Callable[[Any], Any] | None, bool, Any, Raw | None], ...]
    route: Route | None = None

    def bind(self, params: Raw) -> tuple[Any, ...]:
        """Decode the arguments of one call.

        Raises
        ------
        RpcError
            -32602 with geth's message, which names the invalid argument.
        """
        if not self._required and bytes(params) in (b"", b"null", b"[]"):
            return tuple(param.default for param in self.params)
        try:
            wires = astuple(self._decoder.decode(params))
        except (msgspec.MsgspecError, UnicodeDecodeError):
            raise self._explain(bytes(params)) from None
        values = []
        for index, convert, required, default, omitted in self._steps:
            wire = wires[index]
            if wire is omitted:
                values.append(default)
                continue
            try:
                value = wire if convert is None else convert(wire)
            except ParamError as error:
                raise invalid_params(f"invalid argument {index}: {error}") from None
            if value is None:
                if required:
                    raise invalid_params(f"missing value for required argument {index}")
                value = default
            values.append(value)
        return tuple(values)

    def _explain(self, text: bytes) -> RpcError:
        """Find the argument that made the fast decoder fail, and return its error."""
        try:
            given = msgspec.json.decode(text or b"[]", type=list[Raw])
        except (msgspec.MsgspecError, UnicodeDecodeError):
            return invalid_params("non-array args")
        if len(given) > len(self.params):
            return invalid_params(f"too many arguments, want at most {len(self.params)}")
        for index, param in enumerate(self.params):
            if index >= len(given) or bytes(given[index]) == b"null":
                if param.required:
                    return invalid_params(f"missing value for required argument {index}")
                continue
            try:
                msgspec.json.decode(given[index], type=param.codec.wire)
            except msgspec.MsgspecError as error:
                return invalid_params(f"invalid argument {index}: {_lower_first(str(error))}")
        return invalid_params("invalid arguments")


def _lower_first(text: str) -> str:
    return text[:1].lower() + text[1:]


@dataclass(slots=True)
class Registry:
    """Methods by name."""

    methods: dict[str, Method] = field(default_factory=dict)

    def method(
        self, name: str, result: Schema, *, batch: BatchHandler | None = None, also: Sequence[str] = ()
    ) -> Callable[[Handler], Handler]:
        """Register the decorated function as ``name``, and under the names in ``also``.

        Its first parameter is the context, and the others have types from `noria.rpc.params`. The first line
        of its docstring becomes the summary in ``rpc_discover``. The optional ``batch`` handler answers
        consecutive calls of this method in a batch together.
        """

        def register(handler: Handler) -> Handler:
            method = _method(name, handler, result, batch)
            self.include(Registry({each: replace(method, name=each) for each in (name, *also)}))
            return handler

        return register

    def include(self, other: Registry) -> None:
        """Add all methods of another registry."""
        for method in other:
            if method.name in self.methods:
                raise ValueError(f"method {method.name} is registered twice")
            self.methods[method.name] = method

    def get(self, name: str) -> Method | None:
        """Return the method of this name, if there is one."""
        return self.methods.get(name)

    def __iter__(self) -> Iterator[Method]:
        return iter(self.methods.values())


def _method(name: str, handler: Handler, result: Schema, batch: BatchHandler | None) -> Method:
    params = _params(handler)
    # One struct per method: msgspec then checks the number and kinds of arguments in a single pass.
    wire_fields = [_wire_field(param) for param in params]
    wire = msgspec.defstruct(f"{name}_params", wire_fields, array_like=True, forbid_unknown_fields=True)
    return Method(
        name=name,
        handler=handler,
        params=params,
        result=result,
        summary=(inspect.getdoc(handler) or "").partition("\n")[0],
        batch=batch,
        _decoder=msgspec.json.Decoder(wire),
        _required=sum(param.required for param in params),
        _steps=tuple(
            (index, param.codec.convert, param.required, param.default, _omitted(param))
            for index, param in enumerate(params)
        ),
    )


def _params(handler: Handler) -> tuple[Param, ...]:
    hints = get_type_hints(handler, include_extras=True)
    found = []
    for parameter in list(inspect.signature(handler).parameters.values())[1:]:
        annotation = hints[parameter.name]
        if get_origin(annotation) is not Annotated or not isinstance(get_args(annotation)[1], Codec):
            raise TypeError(f"{handler.__qualname__}: parameter {parameter.name} has no argument type")
        required = parameter.default is inspect.Parameter.empty
        default = None if required else parameter.default
        found.append(Param(parameter.name, get_args(annotation)[1], required, default))
    return tuple(found)


def _omitted(param: Param) -> Raw | None:
    """Return the decoded value that stands for the parameter's default without a conversion."""
    return _NULL if param.codec.convert is json_object else None


def _wire_field(param: Param) -> tuple[str, Any] | tuple[str, Any, Any]:
    wire = param.codec.wire
    if param.required:
        return (param.name, wire)
    return (param.name, Raw, _NULL) if wire is Raw else (param.name, wire | None, None)
