"""An object that a unit returned as a pickle, and the steps that open it in another unit."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from noria.functions.capture.origins import SCIENCE_RUNTIME, CannotTravel
from noria.functions.capture.recipes import guest_function
from noria.functions.preludes.call_setup import NO_SETUP, CallSetup
from noria.work import restore_guest
from noria.work.guest import container
from noria.work.guest.decoder import MalformedValue

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture

RESTORE: Final = guest_function(restore_guest.restore_object)
NATIVE_RUNTIME: Final = "native"


@dataclass(frozen=True, slots=True, repr=False)
class Pickle:
    """An untrusted pickle, with what a sandbox needs to open it."""

    name: str
    """The name that the miner gave for the object's class."""
    data: bytes
    code: tuple[Any, ...]
    """The user's functions and classes that the pickle refers to."""
    runtime: str
    packages: tuple[str, ...]
    setup: CallSetup = field(default=NO_SETUP, compare=False)
    """The setup of the call that returned it. A saved object lacks it, because it may hold secrets."""

    @property
    def is_native(self) -> bool:
        """Whether a native call returned it. `packages` then names the modules that this call imported."""
        return self.runtime == NATIVE_RUNTIME


@dataclass(frozen=True, slots=True)
class SentCode:
    """The user's functions and classes in a unit, by the step numbers that its pickles refer to."""

    steps: int
    """The number of the function's steps."""
    function: Mapping[int, object]
    arguments: tuple[Mapping[int, object], ...]
    """For each call of the unit."""

    def __iter__(self) -> Iterator[object]:
        return (one for numbered in (self.function, *self.arguments) for one in numbered.values())

    def find(self, position: Any, numbers: Any) -> tuple[object, ...]:
        """Return what the untrusted `numbers` mean in the call at `position`, or raise `MalformedValue`."""
        if type(position) is int and 0 <= position < len(self.arguments) and type(numbers) is list:
            own = self.arguments[position]
            is_plain = all(type(number) is int for number in numbers)
            if is_plain and all(number in own or number in self.function for number in numbers):
                return tuple((own if number in own else self.function)[number] for number in numbers)
        raise MalformedValue("malformed value: an object refers to code that was not sent")


def code_of(graph: FunctionCapture) -> dict[int, object]:
    """Return the functions and classes that a walk rebuilds, by step number."""
    return {graph.numbers[id(value)]: value for value, _ in graph.by_value if id(value) in graph.numbers}


class Pickled:
    """The base class of returned objects that a later call's capture replaces with their pickle's content."""

    __slots__ = ("_pickle",)
    _pickle: Pickle

    def _current(self) -> Pickle:
        """Return the pickle, or raise `TypeError` if it lacks a change that the user made."""
        return self._pickle


def visit_pickled(graph: FunctionCapture, value: Pickled, needed_by: str) -> int:
    """Add the steps that unpickle the object in the sandbox, and return its step number."""
    pickle = value._current()
    if pickle.is_native:
        remedy = "pass it to a NativeExecutor, or pass its data"
        raise CannotTravel(
            repr(value), "a native call made it, and the sandbox cannot open it", remedy, needed_by
        )
    if pickle.runtime == SCIENCE_RUNTIME and not graph.guest.is_science:
        raise CannotTravel(repr(value), f"it needs the runtime {SCIENCE_RUNTIME}", "use that one", needed_by)
    # The call needs its own random stream, because the closed object may draw from it.
    graph.add((container.IMPORT, "random", ""))
    graph.needs_extended_results = True
    for each in pickle.code:
        graph.visit(each, needed_by)
    # Unpickling may run the user's code.
    graph.drain()
    if id(value) in graph.numbers:
        return graph.numbers[id(value)]
    call = graph.encode_call(RESTORE, (pickle.data, pickle.code, False), {}, repr(value), needed_by)
    return graph.add((container.CALL, call), value)
