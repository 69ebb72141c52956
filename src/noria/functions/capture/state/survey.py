"""A summary of what the code of a walk reads, and a way to add state that a call can do without."""

from __future__ import annotations

import dis
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache, cached_property
from types import FunctionType
from typing import TYPE_CHECKING, Any, Final

from noria.functions.capture.analysis.uses import Uses
from noria.functions.capture.origins import CannotTravel
from noria.functions.capture.recipes import guest_function
from noria.functions.preludes.call_setup import NO_SETUP, CallSetup
from noria.work.guest import container

if TYPE_CHECKING:
    from noria.functions.capture.graph import FunctionCapture

GUEST: Final = cache(guest_function)
"""Returns the one copy of a function of `state_guest` that can be sent."""
SEARCHED_BYTES: Final = 1 << 18
ENCODED_NAME: Final = re.compile(rb"s([\x01-\x7f])(?=([A-Za-z_][\w.:]{0,126}))")
"""Finds a short encoded string that looks like a name: the tag ``s``, the length and the characters."""


@dataclass(frozen=True, slots=True)
class CaptureOptions:
    """An executor's options for all its calls.

    Attributes
    ----------
    is_seeded
        Whether the executor has a seed.
    ignored_attribute
        A class attribute to leave out, for the fingerprints of ``resume``.
    is_pool
        Whether the calls are a `Pool`'s, whose values are copied as `pickle` would copy them.
    values_bytes_max
        How much data may travel in files if an archive has no room for it. 0 if the unit gets no folder.
    uses_files
        Whether the archive has proved to have no room.
    bundled, bundle_imports
        The modules that ``packages=`` sends, and the runtime's libraries that they import.
    constructs_estimators
        Whether estimators of another version are sent as constructor calls.
    omitted_methods
        The refusals of earlier walks, whose methods become placeholders.
    """

    setup: CallSetup = NO_SETUP
    is_seeded: bool = False
    ignored_attribute: str = ""
    is_pool: bool = False
    values_bytes_max: int = 0
    uses_files: bool = False
    bundled: frozenset[str] = frozenset()
    bundle_imports: frozenset[str] = frozenset()
    constructs_estimators: bool = True
    omitted_methods: tuple[CannotTravel, ...] = ()

    def initializes(self, names: dict[str, Any], name: str) -> bool:
        """Return whether the initializer's own code assigns a global."""
        function = self.setup.initializer
        if type(function) is not FunctionType or function.__globals__ is not names:
            return False
        steps = dis.get_instructions(function)
        return any(step.opname == "STORE_GLOBAL" and step.argval == name for step in steps)


NO_OPTIONS: Final = CaptureOptions()


@dataclass(frozen=True, slots=True)
class SentFunction:
    """A function that is sent as source, with what its analysis has found."""

    text: str
    label: str
    uses: Uses
    names: dict[str, Any]
    """Its globals."""
    home: str
    """The name of its module."""
    is_users: bool
    is_needed: bool
    """False for the code that a library brings along, most of which never runs."""
    method: str
    """The user's method through which the walk has reached it, if any."""


class CaptureSummary:
    """The names, strings and libraries in the code and data that a walk has visited so far.

    `data` is the encoded entry or call, which is in no step.
    """

    def __init__(self, graph: FunctionCapture, data: bytes) -> None:
        self.graph = graph
        self.data = data
        self.sources = [source for source in graph.sources if source.is_needed]
        self.behaviours = {each for source in self.sources for each in source.uses.reads.behaviours}

    @cached_property
    def names(self) -> set[str]:
        """The names in the needed code, including those of attributes."""
        return {name for source in self.sources for name in source.uses.all_names}

    @cached_property
    def texts(self) -> set[str]:
        """The short strings in the code, and those in the first part of the data that look like names."""
        steps = (
            step
            for step in self.graph.steps
            if step[0] in (container.GLOBAL, container.FILL, container.DEFAULTS, container.CALL)
        )
        data = b"".join(part[:SEARCHED_BYTES] for part in (self.data, *(step[-1] for step in steps)))
        found = ENCODED_NAME.findall(data[: 4 * SEARCHED_BYTES])
        texts = {text[: size[0]].decode() for size, text in found if len(text) >= size[0]}
        return texts.union(self.graph.texts, *(source.uses.reads.texts for source in self.sources))

    def libraries(self) -> set[str]:
        """Return the top-level names of the runtime's modules that the call uses."""
        imports = (statement.module for source in self.sources for statement in source.uses.imports)
        found = {name.partition(".")[0] for name in (*self.graph.modules_used, *imports)}
        if self.graph.guest.is_science:
            found.update(self._packages_in_data())
        return found

    def _packages_in_data(self) -> Iterator[str]:
        yield "numpy"
        for kind in set(map(type, self.graph.seen.met.values())):
            yield str(kind.__module__).partition(".")[0]


def is_new(graph: FunctionCapture, *key: object) -> bool:
    """Return True the first time that a function and its arguments ask about a piece of state."""
    is_first = key not in graph.carried
    graph.carried[key] = None
    return is_first


def attempt(
    graph: FunctionCapture, action: Callable[[], object], bytes_max: int, *, drains: bool = True
) -> str:
    """Add the steps of an action and return an empty string, or take them back and return the refusal.

    The refusal has the form ``reason; remedy``. With `drains`, the attempt includes all that the action's
    objects depend on.
    """
    mark = graph.mark()
    steps = len(graph.steps)
    buffers = len(graph.buffers)
    stored_bytes = graph.files.size
    before = set(graph.used_names), set(graph.introspection), set(graph.imported), graph.traits
    is_lenient = graph.lenient
    graph.lenient = False
    try:
        action()
        if drains:
            graph.drain()
            graph.complete_modules()
        size = sum(len(part) for step in graph.steps[steps:] for part in step if type(part) in (str, bytes))
        size += sum(buffer.size for buffer in list(graph.buffers.numbers)[buffers:])
        size += graph.files.size - stored_bytes
        if size <= bytes_max:
            return ""
        reason = f"it has more than {bytes_max >> 20} MiB; pass it as an argument"
    except CannotTravel as error:
        reason = f"{error.reason}; {error.remedy}"
    except RecursionError:
        reason = "it is nested too deeply; flatten it"
    finally:
        graph.lenient = is_lenient
    graph.roll_back(mark)
    graph.used_names, graph.introspection, graph.imported, graph.traits = before
    return reason
