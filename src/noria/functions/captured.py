"""Serialise Python functions and their arguments for the Python runtime.

The first capture in a process parses the source file, and takes about 10 ms. A later one takes about 0.1 ms.

A function is sent as source text and copied data, never as pickled code::

    captured = capture(simulate)
    call = captured.call((3, grid), {"steps": 100})
    output = run_somewhere(call.archive)
    decode_result(output, call.classes)

`docs/guide/functions.md` describes how each kind of object is sent.
"""

from __future__ import annotations

import copy
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, islice
from typing import Any, Final, TypeVar

from noria.functions.capture import archive
from noria.functions.capture.analysis.edits import PASSES_POSITIONS
from noria.functions.capture.analysis.positions import SOURCES
from noria.functions.capture.buffers import BUFFER_MIN, GROUP_BUFFER_MIN, Buffers, DataTooLarge
from noria.functions.capture.classes.methods import or_without_methods
from noria.functions.capture.data_writer import CyclicValue, shared_within
from noria.functions.capture.graph import ABSENT, FunctionCapture, WalkHints
from noria.functions.capture.hash_in_data import check_hash_in_data
from noria.functions.capture.large.refusals import is_too_long, name_native_tier
from noria.functions.capture.large.repeats import repeated_values, share_objects
from noria.functions.capture.large.stored import StoredValue
from noria.functions.capture.origins import (
    CannotTravel,
    GuestModules,
    NeedsScience,
    attribute_of,
    target_packages,
)
from noria.functions.capture.pickled import SentCode, code_of
from noria.functions.capture.pickling_hooks import HookedValues, returning_as_pool
from noria.functions.capture.secret_values import SecretSearch
from noria.functions.capture.state.changeable import changeable_modules
from noria.functions.capture.state.computed_names import NamedGlobals
from noria.functions.capture.state.library_state import CHANGES_LIBRARY
from noria.functions.capture.state.sending import unsent_of
from noria.functions.capture.state.survey import GUEST, NO_OPTIONS, CaptureOptions
from noria.functions.capture.versions import VersionPair
from noria.functions.preludes.call_setup import NO_SETUP, CallSetup
from noria.functions.preludes.groups import Calls, column_of_parts, loop_arguments, suit_packing, with_loop
from noria.functions.preludes.patch_code import patch_steps
from noria.functions.results.misses import NOTHING_UNSENT, UnsentState
from noria.functions.results.notices import SandboxWarning
from noria.functions.results.tables import own_tables
from noria.primitives.hashes import blake3
from noria.primitives.types import Hash32
from noria.primitives.voice import warn
from noria.work.carried import state_guest
from noria.work.errors import ArchiveTooLarge
from noria.work.guest.container import FUNCTION_TAG, IMPORT, parse_part
from noria.work.guest.encoder import is_data
from noria.work.guest.kinds import UnencodableValue
from noria.work.science_guest import layout
from noria.work.science_guest.libraries import is_library_class
from noria.work.science_patches.intent import marks

STANDARD: Final = GuestModules()
"""A runtime that has the standard library and nothing else."""
SCIENCE: Final = STANDARD.with_science()
"""The runtime that also has NumPy, SciPy, pandas, scikit-learn and their companions."""
FUTILE_WALKS_MAX: Final = 8
"""The most walks whose newly shared objects did not exist in the walk before. More would never settle."""
GUESTS_BYTES_MAX: Final = 128 << 10
"""The room that a call leaves in its archive for the observers, the clock and the set-up of its files."""
NO_CODE: Final = SentCode(0, {}, ())
NO_REPEATS: Final[Mapping[int, object]] = {}

Arguments = tuple[Sequence[object], Mapping[str, object]]
FirstCall = tuple[Callable[..., Any], tuple[object, ...]]
EncodeCall = Callable[["CapturedFunction", CaptureOptions], "Call"]
AddState = Callable[[FunctionCapture], object]
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Call:
    """One call of a captured function, or a group of calls: the unit's input, and what decodes its output."""

    pieces: tuple[bytes, ...]
    """The archive in pieces: the head with the function part, each buffer, and the arguments."""
    classes: Mapping[str, type]
    """The classes that `decode_result` may instantiate, by name."""
    runtime: str = STANDARD.runtime
    """The name of the runtime that the call needs."""
    shared: int = 1
    """The number of leading pieces that all calls of the function on this runtime have in common."""
    passes_positions: bool = False
    """Whether the call's code may return positions, such as those of `argsort`."""
    code: SentCode = NO_CODE
    """The functions and classes that a returned pickle may refer to."""
    has_pickles: bool = False
    """Whether the unit pickles the objects that it cannot encode. See `noria.functions.preludes.objects`."""
    tables: Mapping[str, type] = field(default_factory=dict)
    """The user's subclasses of pandas' tables, for `decode_result`."""
    unsent: UnsentState = NOTHING_UNSENT
    """The state that was not sent, with which `decode_result` explains the call's misses."""
    setup: CallSetup = NO_SETUP
    """The environment and initializer, which the objects that the call returns need too."""
    needs_own_unit: bool = False
    """Whether a further call in this unit would repeat the initializer's change to a library."""
    widens_positions: bool | None = None
    """The answer of `noria.functions.results.positions`, if it is already known, as for a stored result."""
    files: Mapping[str, StoredValue] = field(default_factory=dict)
    """The values that the archive has no room for, by their names in the unit's folder."""
    changeable: frozenset[str] = frozenset()
    """The user's modules, if the call is able to change a global."""
    loggers: tuple[str, ...] = ()
    """The loggers whose records the call prints for the script's handlers."""
    has_columns: bool = False
    """Whether the first arguments part holds several calls. See `noria.functions.preludes.groups`."""
    bound: NamedGlobals = field(default_factory=dict, compare=False, repr=False)
    """The globals that are sent with the arguments, and not with the function."""
    computes_names: bool = False
    """Like `CapturedFunction.computes_names`, but the code among the arguments counts too."""
    libraries: frozenset[str] = frozenset()
    """The top-level modules that the function and its arguments use."""

    @property
    def archive(self) -> bytes:
        """Input of the unit."""
        return b"".join(self.pieces)


class CapturedFunction:
    """A snapshot of a function and its dependencies, returned by `capture`.

    Attributes
    ----------
    name
        The function's qualified name, for messages.
    part
        The function part of the archive. It is identical for every call and in every process.
    classes, code
        The classes sent with the function, by name; and all its functions and classes, by step number.
    runtime
        The name of the runtime that the function needs. Its arguments may need more.
    """

    __slots__ = (
        "__weakref__",
        "_afresh",
        "_capture",
        "_changeable",
        "_graph",
        "_guest",
        "_head",
        "_science",
        "_search",
        "classes",
        "code",
        "name",
        "part",
        "runtime",
    )

    def __init__(
        self,
        name: str,
        part: bytes,
        graph: FunctionCapture,
        guest: GuestModules,
        capture_again: Callable[..., CapturedFunction],
    ) -> None:
        self.name = name
        self.part = part
        self.classes: Mapping[str, type] = _returnable(graph.classes) if guest.is_science else graph.classes
        self.runtime = guest.runtime
        self._graph = graph
        self.code = code_of(graph)
        self._changeable = changeable_modules(graph)
        self._guest = guest
        self._head = layout.pack_head(part) if guest.is_science else archive.join(part, b"")
        self._capture = capture_again
        self._science: CapturedFunction | None = None
        self._afresh: CapturedFunction | None = None
        self._search: SecretSearch | None = None

    def refuse_secrets(self) -> SecretSearch:
        """Raise `CannotTravel` if the function holds a secret, and return the search for its arguments."""
        if self._search is None:
            search = SecretSearch(self._graph.options.setup)
            pieces: list[bytes | StoredValue] = [self.part, *self.buffers, *self._graph.files.named.values()]
            search.refuse(f"{self.name} with its data", pieces)
            self._search = search
        return self._search

    @property
    def digest(self) -> Hash32:
        """Hash of the function part."""
        return blake3(b"noria/function/1" + self.part)

    @property
    def objects(self) -> list[object]:
        """The objects that are sent with the function."""
        return [*self._graph.kept, *self._graph.seen.met.values()]

    def pin(self) -> set[int]:
        """Return the ids of the objects that arguments only refer to, even if they change later."""
        graphs = [one._graph for one in (self, self._science) if one is not None]
        return {key for graph in graphs for key in (*graph.numbers, *graph.locations, *graph.aliases.pin())}

    @property
    def bound(self) -> NamedGlobals:
        """The globals that are sent with the function."""
        return self._graph.bound

    @property
    def libraries(self) -> frozenset[str]:
        """The packages of the scientific runtime that the function's code uses."""
        return SCIENCE.packages & self._graph.imported

    @property
    def versions(self) -> frozenset[VersionPair]:
        """The libraries that the function uses and that have another version in the sandbox."""
        return self._graph.versions

    @property
    def buffers(self) -> list[bytes]:
        """The function's large data, which is not in `part`."""
        return [buffer.data for buffer in self._graph.buffers.numbers]

    @property
    def has_files(self) -> bool:
        """Whether the function's data travels in the folders of its calls."""
        return bool(self._graph.files)

    @property
    def computes_names(self) -> bool:
        """Whether a string among the arguments may cause the global or module that it names to be sent."""
        return self._graph.has_lookups

    @property
    def is_incomplete(self) -> bool:
        """Whether the scientific runtime needs another snapshot than this one."""
        graph = self._graph
        # A package that was sent in part would hide the runtime's own.
        return id(ABSENT) in graph.numbers or not self._guest.with_science().packages.isdisjoint(
            graph.module_steps
        )

    def call(
        self,
        positional: Sequence[object] = (),
        named: Mapping[str, object] | None = None,
        *,
        repeated: Mapping[int, object] | None = None,
    ) -> Call:
        """Encode the arguments of one call. They may include functions and instances of the user's classes.

        If the arguments stand for several calls, `repeated` has their `large.repeats.repeated_values`.

        Raises
        ------
        UnencodableValue
            If an argument has no encoding. The message gives the path to the value.
        CannotTravel
            If a function or class among the arguments cannot be sent.
        ArchiveTooLarge
            If the function and its arguments exceed the archive's size limit.
        """
        arguments = positional, named or {}
        return self._encode(
            lambda captured, options: captured._call(arguments, options, repeated or NO_REPEATS),
            is_single=repeated is None,
        )

    def _call(self, arguments: Arguments, options: CaptureOptions, repeated: Mapping[int, object]) -> Call:
        # If the plain runtime refuses an argument, such as an array, the scientific one gets the call.
        if not self._guest.is_science:
            with _suppress_refusal():
                return self._plain_unit(*self._arguments(arguments, options, Buffers(), repeated=repeated))
        return self.for_science()._science_call(arguments, options)

    def _plain_unit(self, part: bytes, graph: FunctionCapture) -> Call:
        archive.check_size(len(self._head) + len(part) + GUESTS_BYTES_MAX)
        return Call(
            (self._head, part),
            graph.classes,
            code=self._sent([code_of(graph)]),
            unsent=unsent_of(self._graph, [graph]),
            setup=graph.options.setup,
            files=graph.files.named,
            changeable=self._changeable_with([graph]),
            bound=self._bound_by([graph]),
            computes_names=graph.has_lookups,
            libraries=self._graph.libraries | graph.libraries,
        )

    def group(self, calls: Calls, fuel: int | None = None) -> Call:
        """Encode several calls as one unit. It raises the errors of `call`.

        In the scientific runtime, each call gets its own copy of the function's data and of its arguments.
        In the plain one, they share that data, and only with `fuel` are their arguments and results safe.

        Parameters
        ----------
        calls
            The positional arguments of each call, at least one.
        fuel
            The fuel after which the unit begins no further call. The unit's result is then the list of
            results so far, and whether the next call raised. Without `fuel`, it is the list of all results.
        """
        return self._encode(
            lambda captured, options: captured._group(calls, fuel, options), is_single=len(calls) == 1
        )

    def _group(self, calls: Calls, fuel: int | None, options: CaptureOptions) -> Call:
        if not self._guest.is_science:
            with _suppress_refusal():
                return self._plain_columns(calls, fuel, options)
        return self.for_science()._science_group(calls, fuel, options)

    def _plain_columns(self, calls: Calls, fuel: int | None, options: CaptureOptions) -> Call:
        is_isolated = fuel is not None
        repeated = repeated_values(calls, is_isolated=is_isolated) if len(calls) > 1 else NO_REPEATS
        columns = loop_arguments(calls, fuel, is_shared=is_isolated and share_objects(calls))
        part, graph = self._arguments((columns, {}), options, Buffers(), repeated=repeated)
        part = with_loop(part, graph.first, is_science=False)
        return replace(self._plain_unit(part, graph), has_columns=True)

    def _science_group(self, calls: Calls, fuel: int | None, options: CaptureOptions) -> Call:
        if len(calls) > 1 and suit_packing(calls):
            # The codec's limits hold for each value, so calls that are encoded separately may still fit.
            with suppress(UnencodableValue):
                if call := self._packed_group(calls, fuel, options):
                    return call
        buffers = self._graph.buffers.fork(GROUP_BUFFER_MIN if len(calls) > 1 else BUFFER_MIN)
        parts: list[bytes] = []
        classes: dict[str, type] = {}
        walks = []
        for positional in calls:
            part, graph = self._arguments((positional, {}), options, buffers, classes)
            parts.append(part)
            walks.append(graph)
            classes |= graph.classes
        if len(calls) == 1 or any(walk.steps for walk in walks):
            return self._science_unit(buffers, archive.pack_tail(buffers, parts, True, fuel), walks)
        call = self._science_loop(buffers, column_of_parts(parts[:-1]), parts[-1], fuel, walks)
        may_name_int32 = any(marks(b"\n".join(parts), ())[:2])
        return replace(call, widens_positions=False) if may_name_int32 else call

    def _packed_group(self, calls: Calls, fuel: int | None, options: CaptureOptions) -> Call | None:
        """Return None if the arguments need steps, for example because two calls get the same list."""
        # The columns get no buffers, in which `may_draw` would overlook a name.
        buffers = self._graph.buffers.fork(sys.maxsize)
        columns, graph = self._arguments((loop_arguments(calls[:-1]), {}), options, buffers)
        last, last_graph = self._arguments((calls[-1], {}), options, buffers)
        if graph.steps or last_graph.steps:
            return None
        return self._science_loop(buffers, columns, last, fuel, [graph, last_graph])

    def _science_loop(
        self, buffers: Buffers, columns: bytes, last: bytes, fuel: int | None, walks: list[FunctionCapture]
    ) -> Call:
        # The runtime lets its last part write to the buffers, so that part holds only one call.
        parts = [with_loop(columns, walks[0].first, is_science=True), last]
        tail = archive.pack_tail(buffers, parts, True, fuel)
        return replace(self._science_unit(buffers, tail, walks), has_columns=True)

    def probe(self, values: Sequence[object]) -> Call:
        """Encode values like `call`, only to see what they bring along. The call has no input."""
        return replace(self.call(values), pieces=(), files={})

    def extended(self, add: AddState, *, needs_science: bool) -> CapturedFunction:
        """Capture the function again, with further state. Its calls may need the scientific runtime."""
        guest = self._guest.with_science() if needs_science else self._guest
        with_files = partial(_or_with_files, lambda options: self._capture(guest, options=options, add=add))
        return or_without_methods(with_files, self._graph.options)

    def _encode(self, encode: EncodeCall, *, is_single: bool) -> Call:
        """Encode a unit. Calls that are too large together get no files, because they can be split."""
        attempt = partial(self._with_own_packages, encode)
        with_files = partial(_or_with_files, attempt)
        call = or_without_methods(with_files if is_single else attempt, self._graph.options)
        # Any earlier, a refusal would start the attempts that leave something out. The arguments may have
        # chosen another snapshot of the function.
        snapshots = self, self._science, self._afresh, self._afresh and self._afresh._science
        used = next((one for one in snapshots if one and one._head is call.pieces[0]), self)
        files = [value for name, value in call.files.items() if name not in used._graph.files.named]
        used.refuse_secrets().refuse(f"an argument of {self.name}", [*call.pieces[call.shared :], *files])
        return call

    def _with_own_packages(self, encode: EncodeCall, options: CaptureOptions) -> Call:
        """Encode a call with the state of the user's named packages, or else without it. See `_or_afresh`."""

        def afresh() -> Call:
            self._afresh = self._afresh or self._capture(self._guest.importing_own())
            return encode(self._afresh, options)

        return _or_afresh(self._guest, partial(encode, self, options), afresh)

    def for_science(self) -> CapturedFunction:
        """Return this function for the scientific runtime, from the same snapshot if that is complete."""
        if self._guest.is_science:
            return self
        if self._science is None:
            graph = self._graph
            guest = self._guest.with_science()
            if self.is_incomplete:
                self._science = self._capture(guest)
            else:
                # The function's own steps use no NumPy, so the patches can follow them.
                graph = copy.copy(graph)
                graph.steps = [*graph.steps, *patch_steps(len(graph.steps))]
                part = archive.pack_function(tuple(graph.steps), parse_part(self.part, FUNCTION_TAG)[1])
                self._science = CapturedFunction(self.name, part, graph, guest, self._capture)
        return self._science

    def _science_call(self, arguments: Arguments, options: CaptureOptions) -> Call:
        buffers = self._graph.buffers.fork(BUFFER_MIN)
        part, graph = self._arguments(arguments, options, buffers)
        return self._science_unit(buffers, archive.pack_tail(buffers, [part], False, None), [graph])

    def _science_unit(self, buffers: Buffers, tail: bytes, walks: list[FunctionCapture]) -> Call:
        # Each walk begins with the classes of the earlier ones.
        classes = walks[-1].classes
        pieces = (self._head, *(buffer.data for buffer in buffers.numbers), tail)
        archive.check_size(sum(map(len, pieces)) + GUESTS_BYTES_MAX)
        shared = 1 + len(self._graph.buffers)
        return Call(
            pieces,
            _returnable(classes),
            self.runtime,
            shared,
            any(map(_passes_positions, (self._graph, *walks))),
            self._sent([code_of(graph) for graph in walks]),
            tables=own_tables(classes),
            unsent=unsent_of(self._graph, walks),
            setup=self._graph.options.setup,
            needs_own_unit=CHANGES_LIBRARY in self._graph.carried,
            files=walks[-1].files.named,
            changeable=self._changeable_with(walks),
            bound=self._bound_by(walks),
            computes_names=any(walk.has_lookups for walk in walks),
            libraries=self._graph.libraries.union(*(walk.libraries for walk in walks)),
        )

    def _bound_by(self, walks: list[FunctionCapture]) -> NamedGlobals:
        # Each walk's globals begin with the function's.
        copied = len(self._graph.bound)
        added = (islice(walk.bound.items(), copied, None) for walk in walks if walk.steps)
        return dict(chain.from_iterable(added))

    def _changeable_with(self, walks: list[FunctionCapture]) -> frozenset[str]:
        return self._changeable.union(*(changeable_modules(walk) for walk in walks if walk.steps))

    def _sent(self, arguments: list[dict[int, object]]) -> SentCode:
        return SentCode(len(self._graph.steps), self.code, tuple(arguments))

    def _arguments(
        self,
        arguments: Arguments,
        options: CaptureOptions,
        buffers: Buffers,
        earlier: Mapping[str, type] | None = None,
        repeated: Mapping[int, object] = NO_REPEATS,
    ) -> tuple[bytes, FunctionCapture]:
        """Return an arguments part and its walk, whose class names differ from other `earlier` ones."""
        positional, named = arguments
        count = len(buffers)

        def walk(guest: GuestModules, hints: WalkHints) -> tuple[FunctionCapture, bytes]:
            while len(buffers) > count:
                buffers.popitem()
            graph = self._graph.fork(guest, hints)
            graph.options = options
            graph.buffers = buffers
            graph.repeated = repeated
            graph.classes.update(earlier or {})
            graph.expect_globals()
            if graph.options.is_pool:
                graph.seen.hooked = HookedValues(arguments)
            data = graph.encode_raw((tuple(positional), dict(named)), "", f"the arguments of {self.name}")
            graph.finish(data)
            return graph, data

        try:
            graph, data = _walk_until_stable(
                walk, self._guest, WalkHints(dict(repeated), self._graph.hints.introspection)
            )
        except UnencodableValue as error:
            if error.path.startswith(("[0][", "[1][")):
                error.path = "arguments" + error.path[3:]
            if isinstance(error, DataTooLarge):
                raise _too_large(error) from None
            raise
        check_hash_in_data(self.name, self._graph, graph, data)
        return archive.pack_arguments(tuple(graph.steps), data), graph

    def __repr__(self) -> str:
        return f"<captured {self.name}, {len(self.part)} bytes>"


def capture(
    function: Callable[..., Any],
    guest: GuestModules = STANDARD,
    *,
    first: FirstCall | None = None,
    options: CaptureOptions = NO_OPTIONS,
    caller: Callable[..., Any] | None = None,
) -> CapturedFunction:
    """Serialise a function and its dependencies.

    The same source and data give the same bytes in every process. Data is copied now, so later changes on
    either side do not affect the other.

    Parameters
    ----------
    function
        A function, lambda, method, `functools.partial`, cached function, class or builtin. The capture
        includes its closure, its defaults, and the globals, helpers and classes that it uses.
    guest
        The modules that the runtime provides. If they do not suffice, the function is captured for the
        scientific runtime: see `CapturedFunction.runtime`.
    first
        A function and its arguments, which the sandbox calls before it builds anything else.
    options
        The environment and initializer of the executor.
    caller
        A function that the unit calls instead, with `function` before its other arguments.

    Raises
    ------
    CannotTravel
        If the function or a dependency cannot be sent, or holds a secret. The message names a remedy.

    Examples
    --------
    >>> capture(len).call(([1, 2, 3],)).archive[:7]
    b'NoriaPy'
    """
    if not callable(function):
        raise CannotTravel(repr(function)[:80], "it cannot be called", "pass a function", "")
    name = str(attribute_of(function, "__qualname__") or type(function).__qualname__)
    bare = function
    if (initializer := options.setup.initializer) is not None:
        # It runs after the steps of the arguments, which may bind further globals.
        function = partial(GUEST(state_guest.initialized), [(initializer, options.setup.initargs)], function)
    if options.is_pool:
        function = returning_as_pool(function)
    if caller is not None:
        function = partial(caller, function)

    def on_either_runtime(guest: GuestModules, options: CaptureOptions) -> CapturedFunction:
        if not guest.is_science:
            with _suppress_refusal():
                return _capture(function, bare, name, first, guest, options)
        return _capture(function, bare, name, first, guest.with_science(), options)

    def with_own_packages(options: CaptureOptions) -> CapturedFunction:
        with_state = partial(on_either_runtime, guest, options)
        return _or_afresh(guest, with_state, lambda: on_either_runtime(guest.importing_own(), options))

    captured = or_without_methods(partial(_or_with_files, with_own_packages), options)
    captured.refuse_secrets()
    return captured


def _or_with_files(encode: Callable[[CaptureOptions], T], options: CaptureOptions) -> T:
    """Move large values to files only as the last resort, because a unit with a folder holds one call."""
    try:
        return encode(options)
    except (UnencodableValue, ArchiveTooLarge) as error:
        is_too_large = isinstance(error, ArchiveTooLarge) or is_too_long(error)
        if not (is_too_large and options.values_bytes_max):
            raise
    try:
        return encode(replace(options, uses_files=True))
    except UnencodableValue as error:
        name_native_tier(error)
        raise


def _or_afresh(guest: GuestModules, with_state: Callable[[], T], afresh: Callable[[], T]) -> T:
    """Send the user's named packages with their state, or else let the call import them, with a warning."""
    try:
        return with_state()
    except (UnencodableValue, ArchiveTooLarge) as error:
        if not guest.own:
            raise
        cause = str(error)
    made = afresh()
    text = (
        f"a call imports {', '.join(sorted(guest.own))} afresh, without what this process has changed there"
    )
    warn(f"{text}, because {cause}", SandboxWarning)
    return made


def _passes_positions(graph: FunctionCapture) -> bool:
    """Whether a walk has met source that passes on positions, or a library function that returns them."""
    imported = (step[2].rpartition(".")[2] for step in graph.steps if step[0] == IMPORT)
    return PASSES_POSITIONS in graph.traits or any(map(SOURCES.fullmatch, imported))


def _capture(
    function: Callable[..., Any],
    bare: Callable[..., Any],
    name: str,
    first: FirstCall | None,
    guest: GuestModules,
    options: CaptureOptions,
    add: AddState | None = None,
) -> CapturedFunction:
    """Capture a function with its wrappers. `bare` is the function without them."""

    def walk(guest: GuestModules, hints: WalkHints) -> tuple[FunctionCapture, bytes]:
        graph = FunctionCapture(guest, hints, options)
        if options.is_pool:
            graph.seen.hooked = HookedValues([bare])
        if guest.is_science:
            graph.steps += patch_steps()
        if options.setup.env:
            graph.add_call("env", "", GUEST(state_guest.set_environment), options.setup.env)
        if first is not None:
            graph.visit(first[0], "")
            graph.drain()
            graph.add_call("the packages", "", first[0], *first[1])
        graph.send_library_settings()
        entry = graph.encode(function, name if is_data(function) else "", "")
        if add is not None:
            graph.drain()
            add(graph)
        graph.finish(entry)
        graph.note_searched_modules()
        graph.aliases.index(graph)
        return graph, entry

    try:
        graph, entry = _walk_until_stable(walk, guest, WalkHints())
    except DataTooLarge as error:
        raise _too_large(error) from None
    except RecursionError:
        raise CannotTravel(
            name, "its dependencies are nested too deeply", "flatten its closures", ""
        ) from None
    check_hash_in_data(name, graph, graph, entry)
    part = archive.pack_function(tuple(graph.steps), entry)
    graph.buffers.written.clear()
    again = partial(_capture, function, bare, name, first, options=options, add=add)
    return CapturedFunction(name, part, graph, graph.guest, again)


@contextmanager
def _suppress_refusal() -> Iterator[None]:
    """Suppress a refusal by the `python` runtime, except for size, whose limit both runtimes share."""
    try:
        yield
    except NeedsScience:
        pass
    except UnencodableValue as error:
        if is_too_long(error):
            raise


def _too_large(error: DataTooLarge) -> ArchiveTooLarge:
    return ArchiveTooLarge(f"{error.path or 'the call'}: {error.reason}; {error.remedy}")


def _returnable(classes: Mapping[str, type]) -> dict[str, type]:
    """Leave out the libraries' classes and their subclasses: a miner must not choose their state."""
    return {
        name: kind
        for name, kind in classes.items()
        if issubclass(kind, Exception) or not is_library_class(kind)
    }


def _walk_until_stable(
    walk: Callable[[GuestModules, WalkHints], tuple[FunctionCapture, bytes]],
    guest: GuestModules,
    hints: WalkHints,
) -> tuple[FunctionCapture, bytes]:
    """Repeat the walk until it discovers no further shared objects or introspection."""
    met: dict[int, object] = {}
    futile = 0
    while True:
        try:
            graph, data = walk(guest, hints)
        except CyclicValue as cycle:
            hints = WalkHints({**hints.shared, **shared_within(cycle.args[0])}, hints.introspection)
            continue
        except (CannotTravel, RecursionError):
            # Packages from `pip install --target` first count as the user's code, which is sent in full.
            installed = target_packages()
            if installed <= guest.installed:
                raise
            guest = replace(guest, installed=guest.installed | installed)
            continue
        next_hints = graph.next_hints()
        if next_hints is None:
            for notice in graph.notices:
                warn(notice, SandboxWarning)
            return graph, data
        # No further walk can share the parts that `__getstate__` or `__reduce__` makes anew each time.
        if graph.seen.again and met.keys().isdisjoint(graph.seen.again):
            futile += 1
        if futile > FUTILE_WALKS_MAX:
            reason = "its state is made anew for each copy, with parts that it holds twice"
            raise CannotTravel("an object", reason, "pass its plain data instead", "")
        met = graph.seen.met
        hints = next_hints
