"""Read the client's own pickles as a graph of calls. Nothing that they name is imported or run."""

from __future__ import annotations

import copyreg
import io
import pickle
from collections.abc import Iterable, Sequence
from contextvars import ContextVar
from functools import cache
from typing import Any, Final

from noria.native.bootstrap import copies, modules, rebuild, references
from noria.native.image.sink import LARGE_BYTES, PickleChunk, hash_of


def name_of(function: Any) -> str:
    """Return the name under which a pickle refers to a function."""
    return f"{function.__module__}:{function.__qualname__}"


SENT: Final = name_of(references.sent)
MAKE_COPY: Final = name_of(copies.make_copy)
MAKE_CLASS: Final = name_of(rebuild.make_class)
MAKE_FUNCTION: Final = name_of(rebuild.make_function)
GIVING_CLASSES: Final = frozenset({SENT, MAKE_CLASS, name_of(rebuild.find), name_of(modules.absent)})
FILLING: Final = frozenset(
    map(
        name_of,
        (
            *(rebuild.put_attribute, rebuild.put_attributes, rebuild.put_dictionary, rebuild.fill),
            *(rebuild.fill_cache, rebuild.register_subclasses),
        ),
    )
)
"""These change only their first argument."""
PUT_VARIABLE: Final = name_of(copies.put_variable)
NOTHING: Final = name_of(rebuild.nothing)
BINARY: Final = ((pickle.BINBYTES, 4), (pickle.BYTEARRAY8, 8))
"""The opcodes of binary data, each with the width of its length."""
SAME: Final = name_of(rebuild.same)


class PickleNode:
    """An inert stand-in for the result of a call in a pickle. It records the call instead of making it.

    Attributes
    ----------
    maker
        The name of the function, or its node.
    edits
        What the pickle does to the result afterwards, in order.
    """

    __slots__ = ("arguments", "edits", "maker")

    def __init__(self, maker: PickleNode | str, arguments: tuple[Any, ...]) -> None:
        self.maker = maker
        self.arguments = arguments
        self.edits: list[tuple[Any, ...]] = []
        _GRAPH.get().nodes.append(self)

    def __call__(self, *arguments: Any) -> PickleNode:
        """Record a call of this result."""
        return PickleNode(self, arguments)

    def __setstate__(self, state: object) -> None:
        self.edits.append(("state", state))

    def __setitem__(self, key: object, value: object) -> None:
        self.edits.append(("item", key, value))

    def extend(self, items: Iterable[object]) -> None:
        """Record the items of a list."""
        self.edits.append(("items", *items))


class PickleSymbol(type):
    """A stand-in for a global name in a pickle, or for a node that may be a class.

    It is a metaclass, because `pickle` makes instances only of real classes.
    """

    meaning: PickleNode | str

    def __call__(cls, *arguments: Any) -> Any:
        """Record a call."""
        return _GRAPH.get().call(cls.meaning, arguments)


class PickleGraph:
    """The calls that some pickles would make in a jail, recorded as nodes without running any.

    Each pickle continues the memo of the one before.

    Each pickle is given as the chunks of its `PickleSink`.

    Attributes
    ----------
    values
        The result of each pickle.
    nodes
        All calls in their order, except those that fill in an object or a module.
    variables
        Each module's node with a name and a value, in their order.

    Raises
    ------
    pickle.UnpicklingError
        If a pickle needs more of an object than a node offers.
    """

    def __init__(self, pickles: Sequence[Sequence[PickleChunk]]) -> None:
        if vars(copyreg)["_extension_registry"]:
            raise pickle.UnpicklingError("all unpicklers of a process share the classes of extension codes")
        self.nodes: list[PickleNode] = []
        self.variables: list[tuple[Any, ...]] = []
        unpickler = _GraphUnpickler(io.BytesIO(b"".join(map(_shortened, pickles))))
        token = _GRAPH.set(self)
        try:
            self.values = [unpickler.load() for _ in pickles]
        finally:
            _GRAPH.reset(token)

    def call(self, maker: PickleNode | str, arguments: tuple[Any, ...]) -> Any:
        """Record a call, and return what stands for its result."""
        if maker == NOTHING:
            return None
        if maker == SAME:
            return arguments[0]
        if maker == "_operator:getitem" and tuple(map(type, arguments)) == (tuple, int):
            # A layer orders its steps in this way.
            return arguments[0][arguments[1]]
        if maker == PUT_VARIABLE:
            self.variables.append(arguments)
            return None
        if maker in FILLING and type(target := meaning_of(arguments[0])) is PickleNode:
            target.edits.append((maker, *arguments[1:]))
            return None
        node = PickleNode(maker, arguments)
        return _symbol(node) if maker in GIVING_CLASSES else node


_GRAPH: Final[ContextVar[PickleGraph]] = ContextVar("graph")


def meaning_of(value: Any) -> Any:
    """Return the node or the name behind a symbol, and any other value as it is."""
    return value.meaning if type(value) is PickleSymbol else value


class _GraphUnpickler(pickle.Unpickler):
    """An unpickler that resolves every global name to a `PickleSymbol`, and so imports nothing."""

    def find_class(self, module: str, name: str, /) -> PickleSymbol:
        return _named(f"{module}:{name}")

    def persistent_load(self, path: Any, /) -> Any:
        return path


def _shortened(chunks: Sequence[PickleChunk]) -> bytes:
    """Join a pickle, with a digest in the place of each large array, which is then never copied."""
    parts = list(chunks)
    for position, chunk in enumerate(chunks[1:], 1):
        for opcode, width in BINARY if len(chunk) >= LARGE_BYTES else ():
            # A pickler writes a large value on its own, and outside its frames.
            before = bytes(parts[position - 1])
            if before.endswith(opcode + len(chunk).to_bytes(width, "little")):
                parts[position] = b"\0large value " + hash_of(chunk)
                size = len(parts[position]).to_bytes(width, "little")
                parts[position - 1] = before[:-width] + size
    return b"".join(map(bytes, parts))


def _new(kind: PickleSymbol, /, *arguments: object, **named: object) -> PickleNode:
    return PickleNode("new", (kind, arguments, tuple(named.items())))


def _symbol(meaning: PickleNode | str) -> PickleSymbol:
    return PickleSymbol("symbol", (), {"meaning": meaning, "__new__": _new, "__slots__": ()})


_named: Final = cache(_symbol)
