"""Describe a graph of nodes in a way that depends on its contents, and not on the process that pickled it."""

from __future__ import annotations

import re
from collections import Counter, deque
from collections.abc import Iterable, Mapping
from itertools import chain, islice
from types import CodeType
from typing import Any, Final

from noria.client.resume.identity.fingerprint import FingerprintBuilder, digest_of
from noria.client.resume.identity.sources import is_salted
from noria.native.identity.nodes import PickleNode, PickleSymbol, meaning_of
from noria.primitives.hashes import blake3
from noria.primitives.marshalling import stable_marshal
from noria.work.guest.encoder import SCALARS

SMALL: Final = SCALARS - {bytes}
VALUES: Final = frozenset(
    {
        *("numpy:dtype", "numpy._core.multiarray:scalar", "numpy.core.multiarray:scalar"),
        *("importlib:import_module", "marshal:loads", "builtins:complex", "builtins:range"),
    }
)
"""The makers whose results count by their content alone. Whether two equal ones are one object depends on the
history of the process."""
SCHEMA_NAMES: Final = frozenset({"ref", "schema_ref"})
ADDRESS: Final = re.compile(r":\d+")
NODE_LABEL: Final = "Node"
"""Marks the digest of a node. Stored keys and fingerprints cover it, so it cannot follow the class's name."""
SKETCH_DEPTH: Final = 8
SKETCH_ITEMS: Final = 512


class CanonicalGraphWriter:
    """Hashes a graph of nodes into the named parts of a fingerprint, independently of the pickling process.

    Immutable values count by their content. A mutable object is written once, into the part that reaches it
    first, and counts elsewhere by a number. The hash thus shows which objects are shared, and cycles end.

    Parameters
    ----------
    owners
        The parts of the nodes that have their own.
    classes
        The copied classes, whose addresses pydantic puts into the `SCHEMA_NAMES` of its schemas.

    Attributes
    ----------
    nodes
        The nodes that have been reached, in that order.
    """

    def __init__(self, owners: Mapping[PickleNode, str], classes: Iterable[type] = ()) -> None:
        self.parts = FingerprintBuilder()
        self.nodes: dict[PickleNode, None] = {}
        self._owners = owners
        self._addresses = {f":{id(kind)}": ":" for kind in classes}
        self._owner = ""
        self._counts: Counter[tuple[str, bool]] = Counter()
        self._known: dict[int, tuple[object, object]] = {}
        """What stands for each object, by its id. The object stays, so that no other gets this id."""
        self._waiting: deque[tuple[str, object]] = deque()

    def write(self, owner: str, value: object) -> None:
        """Add a value to a part, with all that it leads to."""
        self._owner = owner
        self.parts[owner].append(self._token(value))
        while self._waiting:
            self._owner, inner = self._waiting.popleft()
            self.parts[self._owner].append(self._digest(inner))

    def _token(self, value: Any) -> object:
        """Return what stands for a value inside the digest of the object that holds it."""
        if type(value) in SMALL:
            return value
        if type(value) is PickleSymbol:
            value = value.meaning
            if type(value) is str:
                return [value]
        if id(value) not in self._known:
            self._known[id(value)] = self._new_token(value), value
        return self._known[id(value)][0]

    def _new_token(self, value: Any) -> object:
        """Return the digest of an immutable value. Give any other a number, and queue its content."""
        kind = type(value)
        if kind is PickleNode:
            self.nodes[value] = None
        if kind in (tuple, bytes, frozenset) or (kind is PickleNode and value.maker in VALUES):
            return self._digest(value)
        own = self._owners.get(value) if kind is PickleNode else None
        place = own or self._owner, own is None
        self._counts[place] += 1
        self._waiting.append((place[0], value))
        return *place, self._counts[place]

    def _digest(self, value: Any) -> bytes:
        kind = type(value)
        if kind is bytes or kind is bytearray:
            return digest_of((kind.__name__, blake3(bytes(value))))
        if kind is set or kind is frozenset:
            # A set of numbers has the same order in every process, so that order counts. Any other set is
            # sorted.
            items = list(value) if all(map(has_fixed_hash, value)) else sorted(value, key=self._sketch)
        else:
            items = list(_inside(self._without_addresses(value) if kind is dict else value))
        if not SMALL.issuperset(map(type, items)):
            items = list(map(self._token, items))
        label = NODE_LABEL if kind is PickleNode else kind.__name__
        return digest_of((label, items))

    def _without_addresses(self, table: dict[Any, Any]) -> dict[Any, Any]:
        for name in SCHEMA_NAMES:
            if type(text := table.get(name)) is str:
                table[name] = ADDRESS.sub(lambda found: self._addresses.get(found[0], found[0]), text)
        return table

    def _sketch(self, value: Any) -> bytes:
        """Return a key that orders the members of a set. A tie can only make equal sets look different."""
        if type(value) in SCALARS:
            return stable_marshal(value)
        found: list[object] = []
        level = [value]
        for _ in range(SKETCH_DEPTH):
            below: list[object] = []
            for one in map(meaning_of, level):
                kind = type(one)
                if kind in SCALARS or kind is bytearray:
                    found.append(one)
                elif kind is set or kind is frozenset:
                    found.append(sorted(stable_marshal(item) for item in one if type(item) in SCALARS))
                elif kind is PickleNode and one in self._owners:
                    found.append(self._owners[one])
                else:
                    below += islice(_inside(one), SKETCH_ITEMS - len(below))
            level = below
        return digest_of(found)


def code_digest(code: CodeType) -> bytes:
    """Hash bytecode without its file and its positions."""
    counts = code.co_argcount, code.co_posonlyargcount, code.co_kwonlyargcount, code.co_flags
    names = (
        code.co_name,
        code.co_qualname,
        code.co_names,
        code.co_varnames,
        code.co_freevars,
        code.co_cellvars,
    )
    constants = code.co_consts
    if is_salted(code):
        constants = tuple(0 if type(one) is int else one for one in constants)
    return digest_of((code.co_code, code.co_exceptiontable, counts, names, _constant(constants)))


def _constant(value: Any) -> object:
    kind = type(value)
    if kind is CodeType:
        return [code_digest(value)]
    if kind is tuple:
        return tuple(map(_constant, value))
    if kind is slice:
        return ["slice", _constant((value.start, value.stop, value.step))]
    # `marshal` sorts a frozen set, here as in the payload.
    return value


def _inside(value: Any) -> Iterable[Any]:
    if type(value) is PickleNode:
        return value.maker, value.arguments, *value.edits
    return chain.from_iterable(value.items()) if type(value) is dict else iter(value)


def has_fixed_hash(value: Any) -> bool:
    """Whether a value has one hash in all processes. A set of such values has an order that code can see."""
    if type(value) in (tuple, frozenset):
        return all(map(has_fixed_hash, value))
    return type(value) in (int, bool, float) and value == value
