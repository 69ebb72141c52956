"""Walk a function's dependencies and record the steps that rebuild it in the sandbox.

cloudpickle solves a similar problem. This module differs in four ways:

- It sends source, not bytecode, because the sandbox's Python version may differ from the user's.
- Its output is deterministic, because a unit's id hashes it: the walk visits names in order, sorts sets, and
  records no local paths or random class ids.
- It sends the used parts of the user's modules and of pure Python packages by value. cloudpickle refers to
  importable modules by name, but a miner has only the standard library.
- It writes a bounded list of steps that a receiver can parse without running code, and it refuses
  dependencies that the sandbox lacks before any work is paid for.

Functions and classes are created first and filled in later, so they may refer to each other in cycles.
"""

# `state` returns a dataclass field, so its calls share no default.
# ruff: noqa: RUF009

from __future__ import annotations

import abc
import errno
import os
import re
import sys
import threading
import weakref
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from types import FunctionType, MethodType, ModuleType
from typing import Any, Final

from noria.functions.capture import recipes
from noria.functions.capture.aliases import Aliases
from noria.functions.capture.analysis import edits
from noria.functions.capture.analysis.uses import BodyImport
from noria.functions.capture.buffers import Buffers
from noria.functions.capture.classes.by_value import add_class_metadata, visit_class
from noria.functions.capture.classes.methods import CACHED, refuse_omitted, visit_method
from noria.functions.capture.data_writer import CyclicValue, DataWriter, Seen, SharingWriter
from noria.functions.capture.dependencies import PLAIN_MODULES, bind
from noria.functions.capture.functions import add_checks, add_function_metadata, visit_function
from noria.functions.capture.large.file_writer import ArrayFileWriter, ValueFileWriter
from noria.functions.capture.large.files import ValueFiles
from noria.functions.capture.large.repeats import TRACKED, visit_repeated
from noria.functions.capture.lifetimes import StateLifetime, lifetimes_of, same, state
from noria.functions.capture.origins import (
    CannotTravel,
    GuestModules,
    Origin,
    attribute_of,
    blame,
    check_origin,
    check_source_size,
    compiled_refusal,
    find_import,
    is_compiled,
    is_sent_as_source,
    origin_of,
    refuse_homeless_function,
)
from noria.functions.capture.pickled import Pickled, visit_pickled
from noria.functions.capture.pickling_hooks import NAME_HOOKED, has_own_hooks
from noria.functions.capture.recipes import Recipe, StepRef
from noria.functions.capture.reduction import reduce_object
from noria.functions.capture.schedulers import starts_calls
from noria.functions.capture.science.libraries import floating_point_checks, relocated, visit_library_object
from noria.functions.capture.science.toolz import visit_cytoolz
from noria.functions.capture.science.writer import ScienceWriter
from noria.functions.capture.source import base_name
from noria.functions.capture.state.callers import callers_attributes
from noria.functions.capture.state.computed_names import NamedGlobals
from noria.functions.capture.state.own_packages import mounted
from noria.functions.capture.state.sending import send_state
from noria.functions.capture.state.survey import NO_OPTIONS, CaptureOptions, SentFunction
from noria.functions.capture.state.worker_process import is_current_process, visit_current_process
from noria.functions.capture.versions import VersionPair
from noria.functions.losses import checking_losses
from noria.functions.preludes.results_text import results_text
from noria.work.carried import extend_guest, tuple_guest
from noria.work.guest import container
from noria.work.guest.container import Step
from noria.work.guest.kinds import HEAP_TYPE, UnencodableValue
from noria.work.science_guest.records import ResultTuple

CALL_PATH: Final = re.compile(r"^\[\d\](\[[^]]*\])?")
"""The start of the codec's error path within an encoded call."""
OPEN_NAMES: Final = frozenset(kind.__name__ for kind in recipes.OPEN_TYPES)
WEAK: Final = (weakref.WeakSet, weakref.WeakKeyDictionary, weakref.WeakValueDictionary)
EXTEND: Final = recipes.guest_function(extend_guest.extend)
KEEP_ATTRIBUTES: Final = recipes.guest_function(tuple_guest.keep_attributes)
KEEP_STATE: Final = recipes.guest_function(tuple_guest.keep_state)
OTHER_THREAD: Final = (
    "a threading.local arrives empty, because another thread submits this call and cannot read the values "
    "of yours: pass them as arguments"
)
ABSENT: Final = """class Absent:
    def __init__(self, why):
        self.__dict__["why"] = why
    def __call__(self, *positional, **named):
        raise ImportError(self.__dict__["why"])
    def __getattr__(self, name):
        raise ImportError(self.__dict__["why"])
"""
"""The source of the placeholder's class. It is part of units' inputs."""


@dataclass(frozen=True, slots=True)
class WalkHints:
    """Facts that a walk needs from its start, discovered by an earlier walk."""

    shared: dict[int, object] = field(default_factory=dict)
    """Objects with more than one reference, by `id`."""
    introspection: frozenset[str] = frozenset()
    """The metadata that the code reads (`uses.INTROSPECTION`), and keys of `edits.SHARED`."""


@dataclass(slots=True, eq=False, repr=False)
class FunctionCapture:
    """The state of one walk: the objects visited so far, and the steps that rebuild them.

    Most methods take `needed_by`, which names the code that uses an object, for error messages.

    Parameters
    ----------
    guest
        The modules that the runtime provides.
    hints
        The findings of earlier walks over the same function.
    options
        The executor's options.
    """

    guest: GuestModules
    hints: WalkHints
    options: CaptureOptions = NO_OPTIONS
    seen: Seen = field(init=False, metadata={StateLifetime: StateLifetime(inherit=None, truncate=False)})
    introspection: set[str] = state(set, inherit=None, truncate=False)
    traits: frozenset[str] = state(frozenset, inherit=same, truncate=False)
    """The `edits.traits` of the user's functions so far."""
    steps: list[Step] = state(list, inherit=None, truncate=True)
    """The steps so far. Later steps and encoded values refer to the object of a step by its number."""
    first: int = state(int, inherit=None, truncate=False)
    """The step number of ``steps[0]``. Steps for arguments continue after those of the function."""
    numbers: dict[int, int] = state(dict, inherit=dict, truncate=True)
    """The step number of each visited object, by `id`."""
    kept: list[object] = state(list, inherit=list, truncate=True)
    """Keeps visited objects alive, so that their ids in `numbers` are not reused."""
    module_steps: dict[str, int] = state(dict, inherit=dict, truncate=True)
    """The step number of each module that is sent as source, by name."""
    bound: NamedGlobals = state(dict, inherit=dict, truncate=True)
    """The globals that have been sent."""
    classes: dict[str, type] = state(dict, inherit=dict, truncate=True)
    """The classes whose instances may appear in results, by name."""
    names: dict[int, str] = state(dict, inherit=dict, truncate=True)
    """Each class's unique name in encoded data, by `id`. Qualified names can collide."""
    abstract: list[type] = state(list, inherit=list, truncate=True)
    """Abstract base classes, which may have virtual subclasses."""
    registered: dict[tuple[int, int], None] = state(dict, inherit=dict, truncate=True)
    needs_extended_results: bool = state(bool, inherit=None, truncate=False)
    """Whether a result may need `results_guest`, because the runtime's codec cannot encode it."""
    imported: set[str] = state(set, inherit=None, truncate=False)
    """The top-level packages that the runtime must provide, for messages."""
    has_tuple_attributes: bool = state(bool, inherit=None, truncate=False)
    """Whether a named tuple class allows attributes in addition to its fields."""
    guarded_imports: dict[tuple[BodyImport, str], Callable[[], None]] = state(
        dict, inherit=None, truncate=True
    )
    """Guarded imports that succeed locally but are not sent, as (module, code that imports it)."""
    has_dataclass_state: bool = state(bool, inherit=None, truncate=False)
    """Whether a dataclass has cached properties, or slots in addition to its fields."""
    sets_attributes: bool = state(bool, inherit=same, truncate=False)
    """Whether the code may add attributes to objects."""
    has_open_types: bool = state(bool, inherit=same, truncate=False)
    """Whether the code meets `recipes.OPEN_TYPES`."""
    namespaces: dict[str, dict[str, Any]] = state(dict, inherit=dict, truncate=True)
    """The globals behind each module name in the archive."""
    module_values: list[tuple[ModuleType, str]] = state(list, inherit=list, truncate=True)
    """The user's modules that are used as values, each with the code that uses it."""
    locations: dict[int, tuple[object, int, str]] = state(dict, inherit=dict, truncate=True)
    """Variables and class attributes by `id`, as (object, owner's step, name), for aliased arguments."""
    used_names: set[str] = state(set, inherit=set, truncate=False)
    """Every name in the code visited so far, including attribute names."""
    unsent: list[tuple[str, CannotTravel]] = state(list, inherit=list, truncate=True)
    """Class attributes that cannot be sent. The capture fails only if the code names one."""
    building: list[type] = state(list, inherit=None, truncate=False)
    """The classes whose steps are being added, the innermost last."""
    calling: list[int] = state(list, inherit=None, truncate=False)
    """The ids of the objects whose recipes are being encoded."""
    may_lock: bool = state(bool, inherit=None, truncate=False)
    """Whether to recreate locks. True only in class attributes: other locks suggest that calls are meant
    to synchronise, which they cannot.
    """
    methods: dict[int, str] = state(dict, inherit=None, truncate=False)
    """The full names of the user's methods that their classes are about to visit, by `id`."""
    method: str = state(str, inherit=None, truncate=False)
    """The innermost method of the user through which the walk has come here, if any. See `methods`."""
    deferred: list[tuple[bool, str, Callable[[], object]]] = state(list, inherit=None, truncate=True)
    """Deferred actions, each with its values of `lenient` and `method`."""
    done: int = state(int, inherit=None, truncate=False)
    """The number of deferred actions that have started."""
    lenient: bool = state(lambda: True, inherit=None, truncate=False)
    """Whether to omit objects that cannot be sent. A library that wraps the user's function refers to
    much code that the call never runs. Dependencies of the user's own code are never omitted.
    """
    cells: dict[str, str] = state(dict, inherit=dict, truncate=False)
    """The name of each notebook cell in the archive, by its file. Its real name would make ids vary."""
    by_value: list[tuple[FunctionType | type, str]] = state(list, inherit=None, truncate=True)
    """The functions and classes that this walk rebuilds, each with its label for errors."""
    compares_identity: bool = state(bool, inherit=same, truncate=False)
    """Whether the code uses ``is`` on values other than constants."""
    aliases: Aliases = state(Aliases, inherit=same, truncate=False)
    """The instances in the function's data. Empty until the function's walk has finished."""
    buffers: Buffers = state(Buffers, inherit=None, truncate=True)
    files: ValueFiles = state(ValueFiles, inherit=ValueFiles.fork, truncate=True)
    repeated: Mapping[int, object] = state(dict, inherit=None, truncate=False)
    """The long values that several calls among the arguments share. See `large.repeats`."""
    pickling: list[int] = state(list, inherit=None, truncate=False)
    """The ids of the library objects that are being captured."""
    sources: list[SentFunction] = state(list, inherit=list, truncate=True)
    modules_used: dict[str, None] = state(dict, inherit=dict, truncate=True)
    """The modules of the runtime that steps import."""
    caches: list[Any] = state(list, inherit=list, truncate=True)
    """The functions with an `lru_cache`."""
    carried: dict[tuple[object, ...], None] = state(dict, inherit=dict, truncate=True)
    """The pieces of the script's state that have been dealt with. See `state.survey.is_new`."""
    notices: dict[str, None] = state(dict, inherit=None, truncate=True)
    """The warnings about state that is not sent."""
    libraries: frozenset[str] = state(frozenset, inherit=None, truncate=False)
    """The top-level modules that the walk's code and data use. Empty until the walk has finished."""
    versions: frozenset[VersionPair] = state(frozenset, inherit=None, truncate=False)
    """The used libraries that have another version in the sandbox. Empty until the walk has finished."""
    refusals: dict[str, str] = state(dict, inherit=dict, truncate=False)
    """Why some globals and modules that a computed name may mean could not be sent, by full name."""
    has_lookups: bool = state(bool, inherit=same, truncate=False)
    """Whether the code computes the names of the user's modules or of their globals."""
    searches_packages: bool = state(bool, inherit=None, truncate=False)
    """Whether the code searches one of the user's named packages, which must then be sent whole."""
    texts: frozenset[str] = state(frozenset, inherit=same, truncate=False)
    """The function's strings, from which it may compute the names of modules and globals."""
    sought: frozenset[str] = state(frozenset, inherit=same, truncate=False)
    """The names that the function's walk has searched modules for."""
    present: Mapping[str, frozenset[str]] = state(dict, inherit=dict, truncate=False)
    """The names of each searched module's globals at the end of the function's walk."""
    environment: frozenset[str] = state(frozenset, inherit=same, truncate=False)
    """The names of this process's variables at that time, if the function may miss one."""

    def __post_init__(self) -> None:
        self.seen = Seen(self.hints.shared)

    def expect_globals(self) -> None:
        """Mark globals and class attributes as seen, so that an argument that aliases one is detected."""
        self.seen.met.update((key, value) for key, (value, _, _) in self.locations.items())

    def next_hints(self) -> WalkHints | None:
        """Return the hints for another walk, or None if this walk is final."""
        if self.compares_identity:
            # A named immutable instance may be a sentinel.
            for key in (self.seen.repeated & self.locations.keys()) - self.seen.shared.keys():
                self.seen.again[key] = self.seen.met[key]
        if not self.seen.again and self.introspection <= self.hints.introspection:
            return None
        return WalkHints(
            {**self.hints.shared, **self.seen.again}, self.hints.introspection | self.introspection
        )

    def fork(self, guest: GuestModules, hints: WalkHints) -> FunctionCapture:
        """Return a capture that continues from this one with its own list of steps."""
        graph = FunctionCapture(guest, hints, self.options)
        for name, inherit in INHERITED:
            setattr(graph, name, inherit(getattr(self, name)))
        graph.first = self.first + len(self.steps)
        graph.seen.aliases = self.aliases
        if wanted := hints.introspection - self.hints.introspection:
            for value, label in self.by_value:
                if isinstance(value, type):
                    graph.defer(value.__module__, partial(add_class_metadata, graph, value, wanted, label))
                else:
                    graph.defer(str(value.__module__), partial(add_function_metadata, graph, value, label))
                    step = self.steps[self.numbers[id(value)]]
                    graph.defer(str(value.__module__), partial(add_checks, graph, value, step))
        return graph

    def mark(self) -> tuple[int, ...]:
        """Return the current position of the walk, for `roll_back`."""
        return (self.done, *(len(getattr(self, name)) for name in TRUNCATED))

    def roll_back(self, mark: tuple[int, ...]) -> None:
        """Discard all objects visited since `mark`, so that no step refers to an incomplete object."""
        self.done, *sizes = mark
        for name, size in zip(TRUNCATED, sizes, strict=True):
            held: Any = getattr(self, name)
            if isinstance(held, list):
                del held[size:]
            else:
                while len(held) > size:
                    held.popitem()

    def send_library_settings(self) -> None:
        """Send the settings of `decimal`, `calendar` and `np.seterr` if they are not the defaults."""
        if self.guest.is_science and (checks := floating_point_checks()):
            self.add_call("np.seterr", "", sys.modules["numpy"].seterr, *checks)
        calendar = sys.modules.get("calendar")
        if calendar is not None and (weekday := int(getattr(calendar, "firstweekday", int)())):
            self.add_call("the first weekday", "", calendar.setfirstweekday, weekday)
        decimal = sys.modules.get("decimal")
        if decimal is not None:
            context = decimal.getcontext().copy()
            context.clear_flags()
            if repr(context) != repr(decimal.Context()):
                self.add_call("the context of decimal", "", decimal.setcontext, context)

    def finish(self, data: bytes) -> None:
        """Run the deferred actions, and add the script's state. `data` is the encoded entry or call."""
        self.drain()
        self.complete_modules()
        for name, error in self.unsent:
            if name in self.used_names:
                raise error
        watchers = send_state(self, data)
        for source in self.sources if self.options.omitted_methods else ():
            if source.is_users:
                refuse_omitted(self, source.uses.all_names, source.method)
        # The watchers wrap the encoder of results, and so must come after its extension.
        self.needs_extended_results |= bool(watchers)
        for is_needed, hook in (
            (self.has_tuple_attributes, KEEP_ATTRIBUTES),
            (self.has_dataclass_state, KEEP_STATE),
        ):
            if is_needed and id(hook) not in self.numbers:
                self.needs_extended_results = True
                self.add_call("results", "", hook)
        if self.options.is_pool and (hooked := list(filter(has_own_hooks, self.classes.values()))):
            self.add_call("results", "", NAME_HOOKED, hooked)
        self.translate_errors()
        if {id(set), id(frozenset)} & self.numbers.keys() or any(map(edits.may_differ, self.seen.sets)):
            self.traits |= {"passes a set"}
            self.introspection |= edits.shared_values(self.traits)
        self.expect_added_attributes()
        if self.needs_extended_results and id(EXTEND) not in self.numbers:
            self.add_call("results", "", EXTEND, results_text())
        for watcher in watchers:
            self.add_call("the watchers", "", *watcher)
        for kind in self.abstract:
            virtual = [found for reference in abc._get_dump(kind)[0] if (found := reference()) is not None]  # type: ignore[attr-defined]
            for one in sorted(virtual, key=lambda one: f"{one.__module__}:{one.__qualname__}"):
                is_there = id(one) in self.numbers or origin_of(one.__module__, self.guest) is Origin.RUNTIME
                if is_there and (id(kind), id(one)) not in self.registered:
                    self.registered[(id(kind), id(one))] = None
                    self.add_call(f"class {kind.__qualname__}", "", abc.ABCMeta.register, kind, one)

    def expect_added_attributes(self) -> None:
        """Extend the results if they may hold a counter, ordered dictionary or generator with attributes."""
        present = {*map(type, self.seen.met.values()), *self.classes.values()}
        self.has_open_types |= not (
            present.isdisjoint(recipes.OPEN_TYPES) and self.used_names.isdisjoint(OPEN_NAMES)
        )
        if (self.sets_attributes and self.has_open_types) or any(
            map(recipes.has_added_attributes, self.kept)
        ):
            self.needs_extended_results = True

    def translate_errors(self) -> None:
        """Give each `OSError` in the data the sandbox's number, if the code compares it with that name."""
        kept: list[Any] = self.kept
        for error in [one for one in kept if issubclass(type(one), OSError) and type(one.errno) is int]:
            if (name := errno.errorcode.get(error.errno or 0)) in self.used_names:
                number = StepRef(self.add((container.IMPORT, "errno", name)))
                self.add_call("an error number", "", setattr, error, "errno", number)

    def encode(self, value: object, path: str, needed_by: str) -> bytes:
        """Encode a value, visiting the functions and classes in it."""
        try:
            return self.encode_raw(value, path, needed_by)
        except CannotTravel:
            raise
        except UnencodableValue as error:
            raise CannotTravel(error.path, error.reason, error.remedy or "leave it out", needed_by) from None

    def encode_raw(self, value: object, path: str, needed_by: str) -> bytes:
        """Encode like `encode`, but do not convert the codec's errors to `CannotTravel`."""
        if type(value) is bytearray and id(value) not in self.seen.shared:
            # The codec has no hook for byte arrays, so assume that a named one is shared.
            self.seen.again[id(value)] = value
        class_name = partial(self.class_name, needed_by=needed_by)
        reference = partial(self.visit, needed_by=needed_by)
        common = class_name, reference, self.seen, partial(self.complete, needed_by=needed_by)
        if self.guest.is_science:
            if self.options.uses_files:
                writer: ScienceWriter = ArrayFileWriter(self, *common, self.guest, Buffers(sys.maxsize))
            else:
                writer = ScienceWriter(*common, self.guest, self.buffers)
            with checking_losses(self.options.setup.allowed):
                data = writer.encode(value, path)
            self.needs_extended_results |= writer.has_times
            return data
        if self.options.uses_files:
            return ValueFileWriter(self, *common).encode(value, path)
        return (SharingWriter if self.seen.shared else DataWriter)(*common).encode(value, path)

    def class_name(self, kind: type, needed_by: str) -> str:
        """Visit a class and return its name in encoded data."""
        if starts_calls(kind):
            # `visit` gives such a class a placeholder, which can have no instances.
            raise CannotTravel(kind.__name__, Origin.NORIA.value, "create it outside the call", needed_by)
        if id(kind) not in self.names:
            self.visit(kind, needed_by)
        return self.names[id(kind)]

    def complete(self, kind: type, needed_by: str) -> None:
        """Visit a class and run the deferred actions, because the next step calls the user's code."""
        self.visit(kind, needed_by)
        self.drain()

    def add(self, step: Step, made: object = None) -> int:
        """Add a step and return its number."""
        number = self.first + len(self.steps)
        if step[0] == container.IMPORT and step[2] == "urandom":
            # This name finds the call's own random stream, which begins after the function is built.
            step = (container.IMPORT, "secrets", "_sysrand.randbytes")
        self.steps.append(relocated(step) if self.guest.is_science else step)
        if step[0] == container.IMPORT:
            self.modules_used[step[1]] = None
        if step[0] == container.IMPORT and (root := step[1].partition(".")[0]) not in PLAIN_MODULES:
            self.needs_extended_results = True
            self.imported.add(root)
        if made is not None:
            self.numbers[id(made)] = number
            self.kept.append(made)
        return number

    def visit(self, value: Any, needed_by: str, *, name: str = "") -> int | None:
        """Add the steps that rebuild an object and return its step number.

        Return None if no steps can rebuild it.
        """
        number = self.numbers.get(id(value))
        if number is not None:
            return number
        if type(value) is StepRef:
            return value.number
        if id(value) in self.methods:
            return visit_method(self, value, needed_by)
        if id(value) in self.repeated and type(value) not in TRACKED:
            return visit_repeated(self, self.repeated[id(value)])
        if issubclass(type(value), Pickled):
            return visit_pickled(self, value, needed_by)
        if starts_calls(value):
            refusal = CannotTravel(value.__name__, Origin.NORIA.value, "", needed_by)
            return self.placeholder(refusal, needed_by).number
        if value in self.aliases:
            return self.aliases.visit(self, value, needed_by)
        # The function part already holds this object in a variable, so the arguments read it from there.
        if id(value) in self.locations and self.locations[id(value)][1] < self.first:
            _, holder, attribute = self.locations[id(value)]
            return self.add((container.ATTRIBUTE, holder, attribute), value)
        if isinstance(value, ModuleType):
            return self.module(value, needed_by)
        if isinstance(value, FunctionType):
            if not self.lenient and is_current_process(value):
                return visit_current_process(self, value, needed_by)
            return visit_function(self, value, needed_by)
        if (number := visit_cytoolz(self, value, needed_by)) is not None:
            return number
        if isinstance(value, type):
            return visit_class(self, value, needed_by)
        if type(value) is MethodType:
            refuse_omitted(self, [attribute_of(value.__func__, "__name__")], self.method)
        elif type(value) is CACHED:
            self.caches.append(value)
        elif type(value) in WEAK:
            # A step of its own keeps a member alive, whose owner may not be sent.
            members = value.values() if type(value) is weakref.WeakValueDictionary else value
            self.seen.again.update((id(one), one) for one in members if self._may_vanish(one))
        elif type(value) is threading.local and callers_attributes(value) is None:
            self.notices[f"{OTHER_THREAD} [needed by {needed_by}]"] = None
        elif self.guest.own and (path := mounted(value, self.guest)) is not value:
            return self.visit(path, needed_by)
        recipe = recipes.recipe_of(value) or (recipes.lock_recipe(value) if self.may_lock else None)
        if recipe is not None:
            return self.call(value, recipe, needed_by)
        if self.guest.defines(type(value)) or (self.guest.is_science and type(value) is ResultTuple):
            return visit_library_object(self, value, needed_by)
        found = find_import(value, name, self.guest)
        if found is not None:
            return self.add((container.IMPORT, *found), value)
        if callable(value) and is_compiled(value):
            module = str(attribute_of(value, "__module__") or type(value).__module__)
            package = module.partition(".")[0]
            if origin_of(module, self.guest) is not Origin.RUNTIME:
                what = f"{package}.{attribute_of(value, '__name__', type(value).__name__)}"
                raise compiled_refusal(what, package, Origin.EXTENSION, needed_by, self.guest)
            # A placeholder keeps its reason, which is part of units' inputs.
            if not self.lenient:
                refuse_homeless_function(value, needed_by, self.guest)
        kind = type(value)
        if not kind.__flags__ & HEAP_TYPE and origin_of(kind.__module__, self.guest) is not Origin.RUNTIME:
            return None
        recipe = reduce_object(value)
        if recipe and recipe.fallback and self.seen.hooked and value in self.seen.hooked:
            recipe = recipe.fallback
            self.seen.hooked.add(recipe)
        return None if recipe is None else self.call(value, recipe, needed_by)

    def _may_vanish(self, value: object) -> bool:
        return id(value) not in self.seen.shared and not issubclass(type(value), type | FunctionType)

    def call(self, value: object, recipe: Recipe, needed_by: str) -> int:
        """Add the steps of an object's recipe. The object's contents may refer back to it."""
        what = type(value).__qualname__
        if recipe.fallback is not None:
            mark = self.mark()
            try:
                return self.call(value, replace(recipe, fallback=None), needed_by)
            except CannotTravel:
                self.roll_back(mark)
                recipe = recipe.fallback
        if recipe.runs_users_code:
            self.complete(type(value), needed_by)
        self._break_cycle(value, recipe)
        self.calling.append(id(value))
        try:
            data = self.call_data(recipe, what, needed_by)
        finally:
            self.calling.pop()
        if type(value) is CACHED and id(value) in self.numbers:
            # Its function's instance holds it, and a second one would not share its entries.
            return self.numbers[id(value)]
        number = self.add((container.CALL, data), value)
        attributes = attribute_of(value, "__dict__") if type(value).__dictoffset__ else None
        if attributes is not None and (attributes is value or id(attributes) in self.seen.shared):
            self.add_call(what, needed_by, object.__setattr__, value, "__dict__", attributes)
        elif recipe.attributes:
            held = StepRef(self.add_call(what, needed_by, vars, value))
            self.add_call(what, needed_by, dict.update, held, recipe.attributes)
        for callee, *arguments in recipe.after:
            self.add_call(what, needed_by, callee, value, *arguments)
        return number

    def _break_cycle(self, value: object, recipe: Recipe) -> None:
        """Walk again if an object holds its own method or `partial`, so that the object is created first."""
        if self.calling.count(id(value)) > 1:
            parts = (*recipe.positional, attribute_of(value, "__self__"))
            if holders := [one for one in parts if id(one) in self.seen.again]:
                raise CyclicValue(holders * 2)

    def call_data(self, recipe: Recipe, what: str, needed_by: str) -> bytes:
        """Encode a recipe's call, after adding steps for the recipes nested in it."""

        def part(value: object) -> object:
            if type(value) is Recipe:
                return StepRef(self.add((container.CALL, self.call_data(value, what, needed_by))))
            if type(value) is dict and any(type(one) is Recipe for one in value.values()):
                return {key: part(one) for key, one in value.items()}
            return value

        positional = tuple(part(one) for one in recipe.positional)
        return self.encode_call(part(recipe.callee), positional, recipe.named, what, needed_by)

    def add_call(self, what: str, needed_by: str, callee: object, *arguments: object) -> int:
        """Add a call and return the number of its result."""
        return self.add((container.CALL, self.encode_call(callee, arguments, {}, what, needed_by)))

    def encode_call(
        self, callee: object, positional: tuple[object, ...], named: dict[str, Any], what: str, needed_by: str
    ) -> bytes:
        """Encode a call. Errors name `what` instead of an argument position."""
        try:
            return self.encode_raw((callee, positional, named), "", needed_by)
        except UnencodableValue as error:
            error.path = CALL_PATH.sub(what, error.path)
            if isinstance(error, CannotTravel):
                raise
            raise CannotTravel(error.path, error.reason, error.remedy or "leave it out", needed_by) from None

    def module(self, module: ModuleType, needed_by: str) -> int:
        """Return the step of a module that is used as a value."""
        name = "os.path" if module.__name__ in ("posixpath", "ntpath") else module.__name__
        check_origin(f"module {name}", name, self.guest, needed_by)
        if is_sent_as_source(name, self.guest):
            self.module_values.append((module, needed_by))
            return self.user_module(name, needed_by)
        if name in ("dbm", "fcntl"):
            # The runtime cannot import it yet. `disk_guest` fills it before the call.
            return self.add((container.MODULE, name, "<noria>"), module)
        return self.add((container.IMPORT, name, ""), module)

    def complete_modules(self) -> None:
        """For modules used as values, bind every attribute whose name occurs anywhere in the code."""
        count = -1
        # A bound attribute can bring code that uses further names, so repeat until no step is added.
        while count < len(self.steps):
            count = len(self.steps)
            for module, needed_by in self.module_values:
                for name in sorted(self.used_names & vars(module).keys()):
                    if not self.was_absent(module.__name__, name):
                        bind(self, vars(module), module.__name__, name, needed_by)
            self.drain()

    def note_searched_modules(self) -> None:
        """Note at the end of the function's walk what exists, because no call can miss anything later."""
        if ("environment",) in self.carried:
            self.environment = frozenset(os.environ)
        searched = {module.__name__: vars(module) for module, _ in self.module_values}
        if self.has_lookups:
            searched |= {source.home: source.names for source in self.sources}
        if searched:
            self.sought = self.texts | self.used_names
            self.present = {home: frozenset(names) for home, names in searched.items()}

    def was_absent(self, home: str, name: str) -> bool:
        """Whether the function's walk did not find a global, which a map's late calls must then lack too."""
        if f"{home}.{name}" in self.module_steps:
            return False  # The code of the arguments imports this submodule.
        return name in self.sought and home in self.present and name not in self.present[home]

    def module_name_for(self, names: dict[str, Any], needed_by: str) -> str:
        """Return a unique module name for these globals. Different namespaces can share a ``__name__``."""
        name = str(names.get("__name__"))
        count = 1
        unique_name = name
        if name not in self.namespaces and name in sys.modules:
            self.namespaces[name] = vars(sys.modules[name])
        while self.namespaces.setdefault(unique_name, names) is not names:
            count += 1
            unique_name = f"{name} {count}"
        number = self.user_module(unique_name, needed_by)
        if count > 1 and (unique_name, "__name__") not in self.bound:
            self.bound[(unique_name, "__name__")] = names
            self.add((container.GLOBAL, number, "__name__", self.encode(name, name, needed_by)))
        return unique_name

    def user_module(self, name: str, needed_by: str) -> int:
        """Return the step of one of the user's modules, adding it as an empty module if necessary."""
        number = self.module_steps.get(name)
        if number is not None:
            return number
        if name.partition(".")[0] in sys.stdlib_module_names:
            raise CannotTravel(
                f"module {name}",
                "a module of the standard library has its name",
                "rename the file",
                needed_by,
            )
        check_source_size(name, self.module_steps, self.guest)
        parent = name.rpartition(".")[0]
        if parent:
            self.user_module(parent, needed_by)
        number = self.add((container.MODULE, name, self.file_name(name)), sys.modules.get(name))
        self.module_steps[name] = number
        package = getattr(sys.modules.get(name), "__package__", None)
        if name == "__main__" and package:
            # Under `python -m`, relative imports in functions start from this package.
            self.user_module(package, needed_by)
            self.add((container.GLOBAL, number, "__package__", self.encode(package, name, needed_by)))
        return number

    def file_name(self, module: str, code_file: str = "") -> str:
        """Return the file name for tracebacks. It never reveals a local path."""
        file = getattr(sys.modules.get(module), "__file__", None) or ""
        if not code_file or code_file == file:
            if module != "__main__" and module in sys.modules:
                return module.replace(".", "/") + ("/__init__.py" if file.endswith("__init__.py") else ".py")
            return base_name(file) if file else "<main>"
        if code_file.startswith("<") or "ipykernel" in code_file:
            return self.cells.setdefault(code_file, f"<cell {len(self.cells) + 1}>")
        return base_name(code_file)

    def drain(self) -> None:
        """Run the deferred actions, including any that they add."""
        before = self.lenient, self.may_lock, self.method
        try:
            self.may_lock = False
            while self.done < len(self.deferred):
                self.lenient, self.method, action = self.deferred[self.done]
                self.done += 1
                action()
        except CannotTravel as error:
            error.method = error.method or self.method
            raise
        finally:
            self.lenient, self.may_lock, self.method = before

    def defer(self, module: str, action: Callable[[], object]) -> None:
        """Defer an action for code in `module` until the object being built has its step."""
        is_installed = origin_of(module, self.guest) is Origin.INSTALLED
        named = partial(blame, module.partition(".")[0], action) if is_installed else action
        self.deferred.append((self.lenient and is_installed, self.method, named))

    @contextmanager
    def omit_if_lenient(self) -> Iterator[None]:
        """Roll back and suppress `CannotTravel` if the walk is `lenient`."""
        mark = self.mark()
        try:
            yield
        except CannotTravel:
            if not self.lenient:
                raise
            self.roll_back(mark)

    def encode_or_omit(self, value: object, what: str, needed_by: str) -> bytes:
        """Encode a value. A `lenient` walk substitutes a placeholder if the value cannot be sent."""
        mark = self.mark()
        try:
            return self.encode(value, what, needed_by)
        except CannotTravel as error:
            if not self.lenient:
                raise
            self.roll_back(mark)
            return self.encode(self.placeholder(error, needed_by), what, needed_by)

    def placeholder(self, error: CannotTravel, needed_by: str) -> StepRef:
        """Return a placeholder for an omitted object. It raises `ImportError` when used."""
        if id(ABSENT) not in self.numbers:
            home = self.user_module("noria_calls", needed_by)
            self.add((container.CLASS, home, "Absent", "<noria>", 1, ABSENT), ABSENT)
        text = f"{error.what} was not sent: {error.reason}"
        return StepRef(self.add_call("", needed_by, StepRef(self.numbers[id(ABSENT)]), text))

    def register_class(self, kind: type, name: str) -> None:
        """Record the name that identifies a class in encoded arguments and results."""
        self.names[id(kind)] = name
        self.kept.append(kind)
        self.classes.setdefault(name, kind)


LIFETIMES: Final = lifetimes_of(FunctionCapture)
INHERITED: Final = tuple((name, each.inherit) for name, each in LIFETIMES.items() if each.inherit)
TRUNCATED: Final = tuple(name for name, each in LIFETIMES.items() if each.truncate)
