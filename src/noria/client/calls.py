"""Convert function calls to units of the Python runtime, and their outputs to results."""

from __future__ import annotations

import gc
import sys
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from itertools import chain
from types import FunctionType, MethodType, ModuleType
from typing import Any, Final, TypeVar

from noria.client.diagnostics import Diagnostics
from noria.client.dispatch.dropped_globals import DroppedGlobals
from noria.client.errors import failure
from noria.client.files.errors import NeedsOwnUnit
from noria.client.integrations.dask_graphs import refuse_disk_shuffle
from noria.client.maps.call_kinds import kind_of
from noria.client.maps.chunks import CALL_SOME
from noria.client.maps.item_globals import with_item_globals
from noria.client.random_streams import RandomStreams, generator_states
from noria.client.runtime_choice import RuntimeChoice
from noria.client.survey import CodeWatch, attributes, is_own, uses, variables_of
from noria.functions.capture.large.repeats import repeated_values
from noria.functions.capture.pickling_hooks import guest_text
from noria.functions.capture.state.sent_globals import global_generators, set_orders
from noria.functions.capture.versions import NATIVE_CALLS, VersionPair, version_notes
from noria.functions.captured import Call, CapturedFunction
from noria.functions.preludes.clock import RunClock, may_read_clock, may_use_date
from noria.functions.preludes.gaps import watcher_of
from noria.functions.preludes.observers import observed
from noria.functions.preludes.patch_code import packed_modules
from noria.functions.preludes.prints import returning_prints
from noria.functions.preludes.shortcuts import with_shortcuts
from noria.functions.preludes.streams import KeyWriter, may_draw
from noria.functions.results.decode import decode_result
from noria.functions.results.positions import positions_finisher, widens_positions
from noria.primitives.hashes import blake3
from noria.work.carried.set_guest import orders_in
from noria.work.errors import ArchiveTooLarge
from noria.work.guest.encoder import SCALARS, encode
from noria.work.guest.kinds import UnencodableValue
from noria.work.runtimes import SCIENCE
from noria.work.units.receipts import Status
from noria.work.workers import Outcome

T = TypeVar("T")


class PreparedFunction:
    """A function that is captured once for many calls.

    Parameters
    ----------
    function
        The function to run in the sandbox.
    choice
        The executor's runtime and packages.
    streams
        The executor's random streams; None leaves each call with the random numbers of its unit.
    clock
        The executor's clock; None gives the present time.
    pool_watch
        Checks the code of a `Pool`'s calls; None for any other calls.
    dropped
        Warns if a call changes a global.
    returns_prints
        Whether the calls' standard output returns with their results.

    Raises
    ------
    CannotTravel, UnencodableValue
        If the function or, in a method, an argument cannot be sent; the message names it.
    ArchiveTooLarge
        If the function and its arguments are too large together.
    """

    def __init__(
        self,
        function: Callable[..., Any],
        choice: RuntimeChoice,
        streams: RandomStreams | None = None,
        *,
        clock: RunClock | None = None,
        pool_watch: CodeWatch | None = None,
        dropped: DroppedGlobals | None = None,
        returns_prints: bool = False,
    ) -> None:
        is_pool = pool_watch is not None
        self._check_code = pool_watch(function) if pool_watch else lambda _: None
        self._captured = _briefly(partial(choice.capture, is_pool=is_pool), function)
        choice.versions.add(self._captured.versions)
        self.name = self._captured.name
        self.runtime = self._captured.runtime
        self.libraries = self._captured.libraries
        self.has_files = self._captured.has_files
        self.kind = kind_of(function)
        self._function = function
        self._diagnostics = Diagnostics.of_script()
        self._returns_prints = returns_prints
        self._choice = choice
        self._on_change = None if dropped is None else dropped.warn
        self._streams = streams
        self._is_pool = is_pool
        own = self._own_part(self._captured)
        # Packages are compressed, so their code cannot be searched.
        self._draws = bool(choice.bundle) or may_draw(own)
        self._clock = clock or RunClock()
        self._reads_clock = bool(choice.bundle) or may_read_clock(own)
        objects = self._captured.objects if streams and self._draws else []
        self._states_of = streams.state_finder(own, objects) if streams else generator_states
        # The calls themselves report whether they draw from these.
        self._in_globals = global_generators(self._captured.bound) if objects else []
        self._generators = self._states_of(objects) - generator_states(self._in_globals, 0)
        self._searched: dict[int, Any] = {}
        self._orders = set_orders(self._captured.bound, self._captured.code.values(), self._searched)
        if self._generators:
            self._generators -= generator_states(idle_generators(function, objects), 0)
        self._bound_orders: tuple[object, ...] | None = None
        self._writers: dict[bytes, KeyWriter] = {}
        self._is_batch = type(function) is FunctionType and function.__code__ is CALL_SOME.__code__
        self._map_key = b""
        self._checked = 0
        self._sent = self._captured
        """In a map, this also holds what the items lead to. The keys of random streams do not cover that."""

    @property
    def objects(self) -> list[object]:
        """The objects that are sent with the function."""
        return self._sent.objects

    @property
    def line_digest(self) -> bytes:
        """Equal for copies whose calls may form a map; empty if that would change their random numbers."""
        return b"" if self._draws or self.has_files else self._digest

    def freeze(self) -> None:
        """Fix the random stream and the data of a call whose arguments, and so its runtime, come later."""
        if self._streams is not None:
            self._map_key = self._streams.next_key(b"map" + self._digest)
        if self._sent.is_incomplete:
            # The call raises this error again if it needs that runtime.
            with suppress(UnencodableValue, ArchiveTooLarge):
                self._sent.for_science()

    def begin_map(self, items: Sequence[tuple[Any, ...]] = ()) -> set[int]:
        """Choose a map's streams, and copy what its known `items` lead to: calls are encoded much later.

        Return the ids of the objects that the items only refer to, because they are sent with the function.
        """
        self._sent = with_item_globals(self._captured, items)
        if self._sent is not self._captured:
            self.has_files = self._sent.has_files
            own = self._own_part(self._sent)
            self._draws |= may_draw(own)
            self._reads_clock |= may_read_clock(own)
            self._in_globals = global_generators(self._sent.bound)
            self._searched = {}
            self._orders = set_orders(self._sent.bound, self._sent.code.values(), self._searched)
        self._check_code(self._sent.code.values())
        self.freeze()
        return self._sent.pin() if items else set(map(id, self.objects))

    def call(
        self,
        positional: Sequence[object],
        named: Mapping[str, object] | None = None,
        *,
        index: int = 0,
        keys: Sequence[bytes] = (),
    ) -> Call:
        """Encode one call. After `begin_map`, `index` is its position in the map.

        Here and below, `keys` replaces the keys of the calls' random streams.
        """
        encode_call = partial(self._for_runtime().call, repeated=self._repeated_in_batch(positional))
        call = _briefly(encode_call, positional, named)
        refuse_disk_shuffle(self._function, call.pieces[-1])
        self._check_code(call.code)
        values = [*positional, *(named or {}).values()]
        if not self._needs_keys(call):
            return self._observed(call, values)
        usual = [self.key(positional, named or {}, index, call if self._sent is self._captured else None)]
        call = self._keyed(call, list(keys or usual))
        return self._observed(call, values, (keys or usual)[0])

    def group(
        self,
        calls: list[tuple[Any, ...]],
        fuel: int | None = None,
        first: int = 0,
        keys: Sequence[bytes] = (),
    ) -> Call:
        """Encode several calls as one unit. See `CapturedFunction.group`.

        `first` is the position of the first call in its map.
        """
        if len(calls) > 1 and self.has_files:
            raise NeedsOwnUnit
        call = _briefly(self._for_runtime().group, calls, fuel)
        if len(calls) > 1 and call.needs_own_unit:
            raise NeedsOwnUnit
        self._check_code(call.code)
        values = list(chain.from_iterable(calls))
        if not self._needs_keys(call):
            return self._observed(call, values)
        usual = [self.key(each, {}, index) for index, each in enumerate(calls, first)]
        call = self._keyed(call, list(keys or usual))
        return self._observed(call, values, (keys or usual)[0])

    def chunk(
        self, calls: list[tuple[Any, ...]], first: int, chunksize: int, keys: Sequence[bytes] = ()
    ) -> Call:
        """Encode the calls of a map with a fixed `chunksize`. With size 1, the unit returns no list."""
        if chunksize == 1:
            return self.call(calls[0], index=first, keys=keys)
        return self.group(calls, first=first, keys=keys)

    def key(
        self, positional: Sequence[object], named: Mapping[str, object], index: int, call: Call | None = None
    ) -> bytes:
        """Return the key of a call's random stream, and warn if the call repeats a generator's numbers."""
        assert self._streams is not None
        values = (*positional, *named.values())
        # This argument replaces the generator inside a returned distribution.
        states = (
            generator_states(self._captured.objects) - generator_states(self._in_globals, 0)
            if self._generators and "random_state" in named
            else self._generators
        )
        if SCALARS.issuperset(map(type, values)):
            what = self._digest + blake3(encode((tuple(positional), dict(named)), limit=sys.maxsize))
        else:
            call = call or _briefly(self._captured.call, positional, named)
            states = states | self._states_of(values)
            what = self._digest + b"".join(map(blake3, call.pieces[call.shared :]))
        # A group may be encoded more than once.
        if not self._map_key or index >= self._checked:
            self._checked = index + 1
            self._streams.check_generators(self.name, states)
        if self._map_key:
            return self._streams.key(self._map_key + what, index)
        return self._streams.next_key(what)

    def _for_runtime(self) -> CapturedFunction:
        """Follow an earlier call that has chosen the scientific runtime. All later ones need its patches."""
        return _briefly(self._sent.for_science) if self._choice.name == SCIENCE else self._sent

    def _own_part(self, captured: CapturedFunction) -> bytes:
        """Return a function's part without Noria's own code."""
        own = captured.part.replace(packed_modules(), b"") if captured.runtime == SCIENCE else captured.part
        return own.replace(guest_text(), b"") if self._is_pool else own

    @cached_property
    def _digest(self) -> bytes:
        return blake3(b"".join([self._captured.digest, *map(blake3, self._captured.buffers)]))

    def _needs_keys(self, call: Call) -> bool:
        """Return whether a call may draw random numbers. Only then does its input carry a stream's key."""
        return self._streams is not None and (self._draws or may_draw(call.pieces[-1]))

    def _keyed(self, call: Call, keys: list[bytes]) -> Call:
        head = call.pieces[0]
        if head not in self._writers:
            self._writers[head] = KeyWriter(head[12 : 12 + int.from_bytes(head[8:12])])
        return self._writers[head].call(call, keys)

    def _observed(self, call: Call, values: list[object], key: bytes = b"") -> Call:
        self._choice.versions.add(call.unsent.versions)
        if call.changeable:
            call = replace(call, unsent=replace(call.unsent, on_change=self._on_change))
        reads_clock = self._reads_clock or may_use_date(call.libraries) or may_read_clock(call.pieces[-1])
        watcher = watcher_of(call.pieces[0], has_packages=bool(self._choice.bundle))
        subjects = watcher.subjects(call)
        if self._returns_prints:
            call = returning_prints(call, is_batch=self._is_batch)
            # That observer would lead ``sys.__stdout__`` to the log.
            subjects -= {"prints"}
        if call.runtime == SCIENCE:
            self._diagnostics.warn_of_floats()
        if loggers := self._diagnostics.loggers:
            call = replace(call, loggers=loggers)
        drawing: frozenset[str] = frozenset()
        streams = self._streams
        if streams and key and (self._in_globals or call.setup.initializer or global_generators(call.bound)):
            drawing = call.changeable.union(module for module, _ in (*self._sent.bound, *call.bound))
            check = partial(streams.check_draw, call.setup.allowed, self.name)
            unsent = replace(call.unsent, on_draw=lambda number, *draw: check((key, number), *draw))
            call = replace(call, unsent=unsent)
        orders = self._orders
        if any(call.code.arguments):
            orders = set_orders(self._sent.bound | call.bound, call.code, self._searched)
        if self._bound_orders is None:
            self._bound_orders = orders_in([self._function, call.setup.initargs])
        given = self._bound_orders + orders_in(values)
        call = with_shortcuts(observed(call, subjects, self._diagnostics.filters, drawing, orders, given))
        if not (reads_clock or "times" in subjects):
            return call
        # The bytes of the time and the zone may spell a type of integers by chance.
        return self._clock.for_call(replace(call, widens_positions=widens_positions(call)))

    def _repeated_in_batch(self, positional: Sequence[Any]) -> dict[int, object] | None:
        """Look into a batch of joblib's tasks, which is the second argument of a copy of `CALL_SOME`."""
        has_several = self._is_batch and positional[1][1:]
        return repeated_values(positional[1], is_isolated=False) if has_several else None


def _briefly(serialise: Callable[..., T], *arguments: object) -> T:
    try:
        return serialise(*arguments)
    except UnencodableValue as error:
        # The serialiser's frames would not help the user.
        raise error.with_traceback(None) from None


def _failure(name: str, outcome: Outcome, versions: frozenset[VersionPair]) -> Exception:
    error = failure(name, outcome.status, outcome.fuel, outcome.seconds, outcome.log)
    for note in version_notes(versions, error, NATIVE_CALLS):
        error.add_note(note)
    return error


def conclusion(name: str, call: Call) -> Callable[..., Any]:
    """Return a function that decodes a unit's outcome: it returns the call's result or raises its error."""
    classes = call.classes
    diagnostics = Diagnostics(call.loggers)
    tables = call.tables
    unsent = call.unsent
    allowed = call.setup.allowed
    finish = positions_finisher(name, call)

    def conclude(outcome: Outcome, receive: Callable[..., object] | None = None) -> Any:
        diagnostics.forward(outcome.log)
        if outcome.status != Status.OK:
            raise _failure(name, outcome, unsent.versions)
        value = decode_result(
            outcome.output, classes, receive=receive, tables=tables, unsent=unsent, allowed=allowed
        )
        return finish(value, outcome.output)

    return conclude


# Find the random generators that are sent with a function although its code cannot reach them.
#
# A library's minimiser may hold its sampler, and send a method that only evaluates the user's model. All of
# the sampler is sent then, but a warning of repeated random numbers would be false.


CODE: Final = (FunctionType, type)
CONTAINERS: Final = (list, tuple, dict, set)
IMPLICIT: Final = ("__call__", "__getattr__", "__getitem__", "__iter__", "__next__", "__enter__")
"""The methods that run although no code names them."""


def idle_generators(function: object, objects: Sequence[object]) -> list[object]:
    """Return the generators in libraries' objects to which no attribute that the call's code names leads.

    `objects` are all that are sent with the function. The libraries are those whose code is among them.
    """
    sent = {id(one) for one in objects}
    holders = {id(one): one for one in objects if id(type(one)) in sent and not is_own(type(one))}
    held = [
        part for one in holders.values() for part in attributes(one).values() if generator_states([part], 0)
    ]
    if not held:
        return []
    names = _reachable_names(function, objects)
    reached: dict[int, object] = {}
    waiting = [function, *(one for one in objects if issubclass(type(one), CODE) and is_own(one))]
    while waiting:
        value = waiting.pop()
        if id(value) in reached or issubclass(type(value), ModuleType):
            continue
        reached[id(value)] = value
        if id(value) in holders and not issubclass(type(value), CONTAINERS):
            waiting += [part for name, part in attributes(value).items() if name in names]
        elif type(value) is FunctionType:
            waiting += variables_of(value, uses(value.__code__)[0]) if id(value) in sent else ()
        elif id(value) in sent or not issubclass(type(value), type):
            waiting += filter(gc.is_tracked, gc.get_referents(value))
    return [generator for generator in held if id(generator) not in reached]


def _reachable_names(function: object, objects: Sequence[object]) -> set[str]:
    """Return the names in the code that a call may run. A name leads to every sent function that has it."""
    by_name: defaultdict[str, list[FunctionType]] = defaultdict(list)
    for one in objects:
        if type(one) is FunctionType:
            by_name[one.__name__].append(one)
    # Code calls the functions in its data under other names.
    instances = [one for one in objects if not issubclass(type(one), (*CODE, ModuleType))]
    stored = [part for one in instances for part in attributes(one).values()]
    wrapped = [one.__func__ for one in objects if type(one) is MethodType]
    wrapped += [one.func for one in objects if type(one) is partial]
    waiting = [one for one in (function, *stored, *wrapped) if type(one) is FunctionType]
    waiting += [one for name in IMPLICIT for one in by_name[name]]
    waiting += [one for group in by_name.values() for one in group if is_own(one)]
    names: set[str] = set()
    while waiting:
        new = set(uses(waiting.pop().__code__)[0]) - names
        names |= new
        waiting += [one for name in new for one in by_name[name]]
    return names
