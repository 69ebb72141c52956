"""Record all that some values hold, and tell later how calls have changed it in place."""

from __future__ import annotations

import enum
import gc
import pickle
import sys
import types
import zlib
from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from functools import cache, partial
from operator import is_
from typing import Any, Final

from noria.native.bootstrap import misses
from noria.native.bootstrap.checksums import Checksums
from noria.native.bootstrap.library_objects import MODEL_LIBRARIES, is_library_object
from noria.native.bootstrap.references import global_name
from noria.native.bootstrap.torch_state import is_model

OBJECTS_MAX: Final = 50_000
"""Recording so many objects besides models takes tenths of a second, which is longer than loading them."""
SEARCHED_MAX: Final = 2_000
"""A search for models opens only this many other objects, which takes a few milliseconds."""
ATOMS: Final = frozenset({int, float, complex, str, bytes, bool, type(None), range, object, types.CodeType})
_CONTAINERS: Final[Any] = (OrderedDict, dict, list, set, deque)
_HOLDERS: Final = (
    *(tuple, frozenset, slice, partial, property, staticmethod, classmethod, types.SimpleNamespace),
    *(types.CellType, types.MethodType, types.BuiltinMethodType, types.MappingProxyType),
)
"""Compiled classes that hold nothing but what the garbage collector sees."""
_CONSTANTS: Final = (types.ModuleType, types.GetSetDescriptorType, types.MemberDescriptorType)
_CONSTANT_MODULES: Final = frozenset({"logging", "typing", "_abc", "weakref", "re", "pathlib", "dataclasses"})
_CACHED: Final = type(cache(len))


class Mutation(enum.Enum):
    """What a call has changed."""

    MODES = enum.auto()
    """The attributes of a model, which `ObjectState.restore` sets back."""
    NUMBERS = enum.auto()
    """An array, a tensor or an estimator."""
    OTHER = enum.auto()
    """Anything else, which may be only a library's cache."""


class ObjectState:
    """The state of named values at one moment, without the objects whose ids are `skipped`.

    Without `is_whole`, it is only that of the arrays, models and estimators that a short search finds.

    Attributes
    ----------
    is_complete
        Whether every change will show. A compiled object without a pickle, such as a cursor, prevents that.
    has_model
        Whether they hold a model of PyTorch or of ONNX Runtime.
    library_objects
        The outermost objects of other libraries, each with the name of its value.
    """

    def __init__(
        self, values: Iterable[tuple[str, Any]], skipped: Collection[int] = (), *, is_whole: bool = True
    ) -> None:
        self.is_complete = self._is_whole = is_whole
        self.has_tensors = False
        self.has_model = False
        self.library_objects: list[tuple[str, Any]] = []
        self._versions: list[tuple[Any, int]] = []
        self.values = list(values)
        self._checksums = Checksums()
        self._parts: list[tuple[str, Mutation, Any, Callable[[Any], list[Any]], list[Any]]] = []
        self._summaries: list[tuple[str, Mutation, Any, Callable[[Any], object], object]] = []
        self._changed: list[tuple[str, Mutation, Any, list[Any]]] = []
        seen: dict[int, object] = {}
        room = OBJECTS_MAX if is_whole else SEARCHED_MAX
        pending = deque((name, Mutation.OTHER, value, False) for name, value in self.values)
        while pending:
            name, change, value, is_inner = pending.popleft()
            if type(value) in ATOMS or id(value) in seen or id(value) in skipped:
                continue
            seen[id(value)] = value
            if not is_whole and _length(value) > SEARCHED_MAX:
                continue
            try:
                if change is Mutation.OTHER and not is_inner and is_library_object(value):
                    is_inner = True
                    self.library_objects.append((name, value))
                change, parts = self._record(name, change, value)
            except Exception:
                self.is_complete = False
                continue
            inner = [(name, change, part, is_inner) for part in parts if type(part) not in ATOMS]
            cost = len(inner) if change is Mutation.OTHER else 0
            if cost > room:
                self.is_complete = False
            else:
                room -= cost
                pending += inner

    def has_new_versions(self) -> bool:
        """Return whether PyTorch has counted a write to a tensor. This takes only microseconds."""
        return any(tensor._version != version for tensor, version in self._versions)

    def changes(self) -> dict[Mutation, str]:
        """Return each kind of change, with the name of a value that has it."""
        self._changed = list(self._changed_parts())
        found = {change: name for name, change, _, _ in self._changed}
        for name, change, value, summarise, before in self._summaries:
            with suppress(Exception):
                if change in found or summarise(value) == before:
                    continue
            found[change] = name
        return found

    def restore(self) -> None:
        """Undo the changes of the kind `MODES` that `changes` has last found."""
        for _, change, value, parts in self._changed:
            if change is Mutation.MODES:
                value.clear()
                if isinstance(value, dict):
                    half = len(parts) // 2
                    value.update(zip(parts[:half], parts[half:], strict=True))
                elif isinstance(value, set):
                    value.update(parts)
                else:
                    value.extend(parts)

    def _changed_parts(self) -> Iterator[tuple[str, Mutation, Any, list[Any]]]:
        for name, change, value, read, before in self._parts:
            # Most of a model's containers are empty tables of hooks.
            if not before and read is _items and not value:
                continue
            now = read(value)
            if len(now) != len(before) or not all(map(is_, now, before)):
                yield name, change, value, before

    def _record(self, name: str, change: Mutation, value: Any) -> tuple[Mutation, list[Any]]:
        """Record one object. Return its parts, and what a change to the containers among them means."""
        kind = type(value)
        if kind in _CONTAINERS:
            return change, self._hold(name, change, value, _items if issubclass(kind, dict) else list)
        if kind is tuple:
            return change, list(value)
        if kind is types.FunctionType or issubclass(kind, type):
            is_own = value.__module__ in misses.own_modules or _is_made_function(value)
            return Mutation.OTHER, self._hold(name, Mutation.OTHER, value, _code_parts) if is_own else []
        if kind is _CACHED:
            return Mutation.OTHER, [vars(value)]
        if _is_constant(value):
            return change, []
        libraries = {str(base.__module__).partition(".")[0] for base in kind.__mro__}
        if "numpy" in libraries and issubclass(kind, sys.modules["numpy"].ndarray):
            self._summarise(name, Mutation.NUMBERS, value, self._checksums.of_array)
            items = []
            if value.dtype == object and (self._is_whole or value.size <= SEARCHED_MAX):
                # A new item could get the address of one that has been freed.
                items = self._hold(name, Mutation.OTHER, value, lambda array: list(array.flat))
            elif value.dtype.hasobject:
                self.is_complete = False
            return Mutation.OTHER, [*items, getattr(value, "__dict__", None)]
        if "torch" in libraries and issubclass(kind, sys.modules["torch"].Tensor):
            self.has_tensors = True
            if not value.is_inference():
                self._versions.append((value, value._version))
            self._summarise(name, Mutation.NUMBERS, value, self._checksums.of_tensor)
            return Mutation.MODES, [vars(value), value.grad if value.is_leaf else None]
        if (kind.__module__, kind.__name__) == ("tokenizers", "Tokenizer") and hasattr(
            kind, "get_vocab_size"
        ):
            self._summarise(name, Mutation.OTHER, value, partial(_tokenizer_facts, change is Mutation.MODES))
            return change, []
        if "onnxruntime" in libraries and kind.__name__ == "InferenceSession":
            self.has_model = True
            # Its compiled parts have no pickle, and inference does not change them.
            self._hold(name, Mutation.OTHER, vars(value), _items)
            return change, []
        if _hides_state(kind):
            self._summarise(name, Mutation.OTHER, value, lambda one: zlib.crc32(pickle.dumps(one, 5)))
            return change, []
        if kind.__dictoffset__:
            # Python makes this dictionary only when it is first asked for.
            object.__getattribute__(value, "__dict__")
        parts = self._hold(name, Mutation.OTHER, value, gc.get_referents)
        if not MODEL_LIBRARIES.isdisjoint(libraries):
            self.has_model |= is_model(value)
            return Mutation.MODES, parts
        return Mutation.NUMBERS if "sklearn" in libraries and hasattr(kind, "fit") else Mutation.OTHER, parts

    def _hold(self, name: str, change: Mutation, value: Any, read: Callable[[Any], list[Any]]) -> list[Any]:
        parts = read(value)
        if self._is_whole or change is not Mutation.OTHER:
            self._parts.append((name, change, value, read, parts))
        return parts

    def _summarise(self, name: str, change: Mutation, value: Any, summarise: Callable[[Any], object]) -> None:
        if self._is_whole or change is not Mutation.OTHER:
            self._summaries.append((name, change, value, summarise, summarise(value)))


def _length(value: Any) -> int:
    """Return the number of a container's items, without running the code of a subclass."""
    return next((base.__len__(value) for base in (*_CONTAINERS, tuple) if issubclass(type(value), base)), 0)


def _items(table: dict[Any, Any]) -> list[Any]:
    return [*table, *table.values()]


def _code_parts(code: Any) -> list[Any]:
    if isinstance(code, type):
        # Python keeps caches under names such as `__slotnames__` and `_value2member_map_`.
        return [part for name, part in vars(code).items() if name[:1] + name[-1:] != "__"]
    return [vars(code), code.__defaults__, code.__kwdefaults__, code.__closure__]


def _is_made_function(code: Any) -> bool:
    """Whether this is a library's closure, or the user's wrapper under a library's name."""
    if isinstance(code, type):
        return False
    return "<locals>" in code.__qualname__ or code.__globals__.get("__name__") in misses.own_modules


def _is_constant(value: object) -> bool:
    kind = type(value)
    if kind is misses.Hole or issubclass(kind, _CONSTANTS) or global_name(value):
        return True
    if issubclass(kind, enum.Enum):
        return kind.__module__ not in misses.own_modules
    if hasattr(kind, "__setitem__"):
        return False
    module = str(kind.__module__).partition(".")[0]
    return module in _CONSTANT_MODULES or (module == "_thread" and hasattr(kind, "acquire"))


def _hides_state(kind: type) -> bool:
    """Whether a class has compiled fields. Those of pandas only cache what its arrays hold."""
    if issubclass(kind, _CONTAINERS + _HOLDERS) or str(kind.__module__).startswith("pandas."):
        return False
    slots = sum(len(vars(base).get("__slots__", ())) for base in kind.__mro__)
    pointers = slots + (kind.__dictoffset__ > 0) + (kind.__weakrefoffset__ > 0)
    return kind.__basicsize__ > object.__basicsize__ + 8 * pointers


def _tokenizer_facts(is_wrapped: bool, tokenizer: Any) -> object:
    """Summarise a tokenizer without its slow pickle. A wrapper sets the lengths anew for each use."""
    steps = tokenizer.normalizer, tokenizer.pre_tokenizer, tokenizer.post_processor, tokenizer.decoder
    sizes = tokenizer.get_vocab_size(with_added_tokens=False), len(tokenizer.get_added_tokens_decoder())
    return pickle.dumps(steps), sizes, None if is_wrapped else (tokenizer.truncation, tokenizer.padding)
