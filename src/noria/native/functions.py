"""Convert function calls to the payloads of native units."""

from __future__ import annotations

import os
import pickle
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from types import CellType, FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, Final, Protocol

from noria.client.diagnostics import NO_DIAGNOSTICS, Diagnostics
from noria.client.integrations.dask_graphs import is_dask_task, refuse_disk_shuffle
from noria.client.maps.call_kinds import kind_of
from noria.client.maps.item_search import code_in, strings_in
from noria.client.random_streams import RandomStreams, generator_states
from noria.client.survey import CodeWatch
from noria.client.trust import Trust
from noria.functions.capture.analysis.libraries import GETTERS
from noria.functions.capture.large.stored import StoredValue
from noria.functions.capture.origins import CannotTravel
from noria.functions.capture.secret_values import SecretSearch
from noria.functions.capture.state.sent_globals import global_generators, order_digests, set_orders
from noria.functions.results.decode import has_raised
from noria.jail.python_versions import OWN_VERSION
from noria.native.bootstrap.calls import call_isolated, call_seeded
from noria.native.bootstrap.misses import DREW
from noria.native.bootstrap.references import (
    ARGUMENTS,
    FACTS,
    FUNCTION,
    GIVEN_ORDERS,
    INITIALIZER,
    ORDERS,
    SETTINGS,
    VALUE_BYTES_MAX,
    Facts,
)
from noria.native.dependencies.requirements import Requirements
from noria.native.image.build import ImageBuilder, ModuleImage
from noria.native.image.misses import check_lookups, check_misses
from noria.native.image.origins import ModuleTransferPolicy, is_global, namespace
from noria.native.image.shared_memory import SharedCopy
from noria.native.image.sink import section
from noria.native.image.zone import zone_section
from noria.native.packed_bootstrap import packed_bootstrap
from noria.native.pickling import CODE, PAYLOAD_BYTES_MAX, Parcel, PoolFunction, too_large
from noria.native.reports import NO_REPORT, CallReport
from noria.native.results import decode_output
from noria.native.values.arguments import pickle_long_first
from noria.native.values.packing import PicklePacker
from noria.primitives.marshalling import stable_marshal
from noria.work.carried.set_guest import orders_in
from noria.work.errors import ArchiveTooLarge
from noria.work.files.source import FolderSource
from noria.work.guest.encoder import SCALARS

if TYPE_CHECKING:
    from noria.client.resume.symbols import SetOrder

PYTHON: Final = OWN_VERSION
SET_OPCODES: Final = (pickle.EMPTY_SET + pickle.MEMOIZE, pickle.FROZENSET + pickle.MEMOIZE)


class Decode(Protocol):
    """A function that returns the value in a unit's stdout, or raises its exception.

    The report has the call's misses, and `files` has its appendix.
    """

    def __call__(  # noqa: D102
        self,
        stdout: bytes,
        report: CallReport = NO_REPORT,
        /,
        *,
        code: Sequence[Any] = ...,
        files: FolderSource | None = None,
    ) -> Any: ...


@dataclass(frozen=True, slots=True)
class PayloadOutline:
    """What the order of sets cannot change in a payload: the pieces before its pickles, and its facts."""

    head_pieces: int
    facts: tuple[object, ...]


@dataclass(frozen=True, slots=True)
class NativeCall:
    """An encoded call or chunk of calls: its payload, its packages, and the decoder of its result."""

    python: str
    requirements: Requirements
    pieces: tuple[bytes, ...]
    """The payload. Calls share the first pieces, and the last one has the small parts of the arguments."""
    decode: Decode
    """It holds none of the pieces."""
    code: Sequence[Any]
    """The functions and classes that the result may refer to, by their numbers."""
    sets: tuple[SetOrder, ...] = ()
    """The orders of its sets; empty without ``resume``."""
    orders: dict[str, str] = field(default_factory=dict)
    """The `order_digests` of its global sets of strings; likewise."""
    values: tuple[StoredValue, ...] = ()
    """The large values, which the call must get as files."""
    own_bytes: int = 0
    """The size of the function and the arguments, of which each call of a chunk gets a copy."""
    outline: PayloadOutline | None = None
    """None unless the call may be resumed, and another process may pickle its sets in another order."""
    needed: Sequence[object] = ()
    """The functions and classes that the call may run."""

    @property
    def packages(self) -> tuple[str, ...]:
        """The header's list of packages."""
        return self.requirements.packages


class NativeFunction:
    """A function that is pickled once for many calls. They see the user's modules as the first one does.

    Parameters
    ----------
    fn
        The function to run in a jail.
    packages
        The executor's builder, or further packages: the names of installed or own ones, or ``name==version``.
    trusts
        Whether to unpickle returned objects on arrival.
    streams
        Checks whether calls draw the same numbers from copies of one generator.
    units_per_process
        The most units that one process of a jail runs; 0 for no limit.
    pool_watch
        Checks the code of a `Pool`'s calls, whose results return as `pickle` would copy them.
    is_replicated
        Whether several miners run each call, and their results must agree.
    returns_prints
        Whether the calls' standard output returns with their results.
    diagnostics
        The script's loggers and warning filters.

    Raises
    ------
    CannotTravel
        If the function or, in a method, an argument cannot be sent.
    ArchiveTooLarge
        If the function and its arguments are too large together.
    """

    def __init__(
        self,
        fn: Callable[..., Any],
        packages: ImageBuilder | Sequence[str] = (),
        *,
        trusts: Trust = False,
        streams: RandomStreams | None = None,
        units_per_process: int = 0,
        pool_watch: CodeWatch | None = None,
        is_replicated: bool = False,
        returns_prints: bool = False,
        diagnostics: Diagnostics = NO_DIAGNOSTICS,
    ) -> None:
        if not callable(fn):
            raise CannotTravel(repr(fn)[:80], "it cannot be called", "pass a function", "")
        self.name = name_of(fn)
        self.kind = kind_of(fn)
        self._fn = fn
        self._trusts = trusts
        self._is_pool = pool_watch is not None
        self._check_code = pool_watch(_unwrapped(fn)) if pool_watch else lambda _: None
        self._streams = streams
        self._units_per_process = units_per_process
        self._is_replicated = is_replicated
        self._returns_prints = returns_prints
        self._builder = (
            packages if isinstance(packages, ImageBuilder) else ImageBuilder(ModuleTransferPolicy(packages))
        )
        self._search = SecretSearch(self._builder.setup)
        sent = PoolFunction(fn, type(fn) is partial and fn.func is call_isolated) if self._is_pool else fn
        self._function = pickle_long_first(sent, self.name, self._builder.origins)
        self._bound_orders = self._orders_in(fn, self._function)
        self._bound_orders += self._orders_in(self._builder.setup.initargs, self._builder.initializer)
        self._diagnostics = diagnostics
        self._environment = frozenset(os.environ)
        _check_initargs(self._builder, self._builder.notices.refuse)
        self._parcels: list[Parcel] = []
        """The values whose code is in the image."""
        self._shared: _ImagePayload | None = None

    @property
    def objects(self) -> list[object]:
        """The objects that are sent with the function."""
        memos = self._function.memo.copy(), self._frozen().image.top.memo.copy()
        return [value for memo in memos for _, value in memo.values() if type(value) not in SCALARS]

    def expect(self, calls: Sequence[tuple[Any, ...]]) -> None:
        """Begin a map: let its first call copy the code among the arguments of these later ones too."""
        code: list[Any] = code_in(calls)
        # A library's function or class counts only as an argument itself, which is sure to be sent.
        given = (one if issubclass(type(one), CODE) else type(one) for one in chain.from_iterable(calls))
        found = {id(one): one for one in chain(code, given)}
        # A closure's data belongs to its item, and must not travel with every call.
        early = [one for one in found.values() if is_global(one)]
        early += [one for one in code if isinstance(one, type) and not is_global(one)]
        early += [_without_data(one) for one in code if type(one) is FunctionType and not is_global(one)]
        early.sort(key=lambda one: (str(one.__module__), one.__qualname__))
        early += [one for one in code if type(one) is ModuleType]
        # Code may import a module that an item names.
        early += [one for one in strings_in(calls) if re.split("[.:]", one)[0] in sys.modules]
        self._parcels = [Parcel(early, f"an argument of {self.name}", self._builder.origins)]

    def freeze(self, first: Sequence[object] = ()) -> None:
        """Copy the user's modules now, for calls that start later and resemble the `first` ones."""
        parcels = []
        # The unit of such a call raises the error again, in place of its result.
        with suppress(CannotTravel, ArchiveTooLarge):
            parcels = [Parcel(first, f"an argument of {self.name}", self._builder.origins)] if first else []
        self._check_code(self._frozen(*parcels).image.code_for(self._function))

    def call(self, positional: Sequence[object], named: Mapping[str, object] | None = None) -> NativeCall:
        """Encode one call."""
        return self._unit([tuple(positional)], dict(named or {}), is_chunk=False)

    def chunk(self, calls: list[tuple[Any, ...]], chunksize: int) -> NativeCall:
        """Encode calls of a map. With `chunksize` 1, the unit returns no list."""
        return self._unit(calls, {}, is_chunk=chunksize > 1)

    @property
    def _shares_hash_seed(self) -> bool:
        """Whether a jail hashes strings as this process does. Unless ``env`` has a seed, a jail's is 0."""
        seed = dict(self._builder.setup.env).get("PYTHONHASHSEED", "0")
        if seed == "0":
            return not sys.flags.hash_randomization
        return seed.isdecimal() and seed == os.environ.get("PYTHONHASHSEED")

    def _orders_in(self, value: object, parcel: Parcel | None) -> tuple[object, ...]:
        """Return the orders of a value's sets. A search of its pickle is faster than one of its objects."""
        chunks = [one for one in parcel.sink.chunks if type(one) is bytes] if parcel else []
        has_sets = any(opcodes in chunk for chunk in chunks for opcodes in SET_OPCODES)
        return orders_in(value) if has_sets and not self._shares_hash_seed else ()

    def _frozen(self, *arguments: Parcel) -> _ImagePayload:
        if self._shared is None:
            self._parcels = [self._function, *arguments, *self._parcels]
            self._shared = self._share(self._builder.build(self._parcels))
        return self._shared

    def _share(self, image: ModuleImage) -> _ImagePayload:
        values = {SETTINGS: image.carried, INITIALIZER: self._builder.initializer, FUNCTION: self._function}
        parcels = {kind: parcel for kind, parcel in values.items() if parcel is not None}
        rest = [chunk for kind, parcel in parcels.items() for chunk in parcel.sink.section(kind)]
        long = self._function.sink.earlier_sections(FUNCTION)
        data = chain(image.kept, image.passing, *long, rest, [pickle.dumps(image.argv)])
        self._search.refuse(f"{self.name} with its data", data)
        if "TZ" not in dict(self._builder.setup.env):
            rest += zone_section()
        variables = {
            (one.module, one.name): namespace(sys.modules.get(one.module)) for one in image.reach.variables
        }
        if orders := set_orders(variables, image.reach.code):
            rest += section(ORDERS, stable_marshal(orders))
        if self._bound_orders:
            rest += section(GIVEN_ORDERS, stable_marshal(self._bound_orders))
        packer = PicklePacker()
        pickles = chain.from_iterable(map(packer.pieces, (image.kept, image.passing, *long, rest)))
        pieces = packed_bootstrap(), *image.head, *pickles
        numbers = {kind: _numbers(parcel, image) for kind, parcel in parcels.items()}
        generators = set[bytes]()
        in_globals = []
        if self._streams is not None:
            in_globals = global_generators(variables)
            generators = generator_states([*image.reach.values, *_bound_values(self._fn)])
            generators -= generator_states(in_globals, 0)
        decode = partial(
            _decode,
            self._builder,
            self.name,
            image.data.left,
            self._environment,
            self._diagnostics,
            image.needs.requirements,
            code=image.reach.code,
            imports=tuple(sorted(image.reach.imports)),
            sourced=image.sourced,
            trusts=self._trusts,
            setup=self._builder.setup,
        )
        sets = self._sets(image.top, *parcels.values())
        may_vary = self._may_vary(image.top, *parcels.values())
        may_draw = bool(self._streams and (in_globals or self._builder.initializer))
        digests = order_digests(variables, image.reach.code) if orders and self._builder.is_resumed else {}
        return _ImagePayload(
            image,
            pieces,
            tuple(packer.values),
            numbers,
            generators,
            may_draw,
            decode,
            sets,
            digests,
            may_vary,
        )

    def _may_vary(self, *picklers: pickle.Pickler) -> bool:
        if not self._builder.is_resumed:
            return False
        from noria.native.identity.set_orders import has_varying_set

        return any(map(has_varying_set, picklers))

    def _sets(self, *picklers: pickle.Pickler) -> tuple[SetOrder, ...]:
        if not self._builder.is_resumed:
            return ()
        from noria.native.identity import set_orders as identity

        has_hash_seed = self._shares_hash_seed or "PYTHONHASHSEED" in dict(self._builder.setup.env)
        return tuple(identity.orders_in(picklers, self._builder.origins, has_hash_seed=has_hash_seed))

    def _unit(self, calls: list[tuple[Any, ...]], named: dict[str, object], *, is_chunk: bool) -> NativeCall:
        arguments = pickle_long_first(
            (calls, named, is_chunk), f"an argument of {self.name}", self._builder.origins
        )
        self._search.refuse(arguments.what, arguments.sink.chunks)
        fn = _without_wrappers(self._fn)
        if is_dask_task(fn):
            refuse_disk_shuffle(fn, b"".join(one for one in arguments.sink.chunks if type(one) is bytes))
        is_first = self._shared is None
        shared = self._frozen(arguments)
        if not is_first and not shared.image.holds(arguments):
            shared = self._share(self._builder.extend(shared.image, self._parcels, arguments))
        image = shared.image
        needed = image.code_for(self._function, arguments)
        self._check_code(needed)
        if self._streams is not None:
            for call in calls[:2]:
                states = shared.generators | generator_states((*call, *named.values()))
                self._streams.check_generators(self.name, states)
        for message in (*image.reach.notes.stale, *self._function.notes.stale, *arguments.notes.stale):
            self._builder.notices.warn(message)
        is_seeded = self._streams is not None and self._streams.is_seeded
        seeded = "torch" if is_seeded and image.needs.requirements.installs("torch") else ""
        numbers = shared.numbers | {ARGUMENTS: _numbers(arguments, image)}
        lists_subclasses = "__subclasses__" in image.reach.names
        getters = {name: GETTERS[name] for name in image.settings if name in GETTERS}
        facts = Facts(
            image.argv,
            numbers,
            seeded,
            lists_subclasses,
            self._units_per_process,
            getters,
            self._is_replicated,
            self._builder.pool,
            self._returns_prints,
            (self._diagnostics.loggers, self._diagnostics.filters),
            shared.may_draw,
        )
        packer = PicklePacker()
        long = [piece for one in arguments.sink.earlier_sections(ARGUMENTS) for piece in packer.pieces(one)]
        *own, last = packer.pieces(arguments.sink.section(ARGUMENTS))
        if orders := self._orders_in((calls, named), arguments):
            last = b"".join([last, *section(GIVEN_ORDERS, stable_marshal(orders))])
        pieces = (
            *shared.pieces,
            *long,
            *own,
            b"".join([last, *section(FACTS, stable_marshal(tuple(facts)))]),
        )
        values = *shared.values, *packer.values
        if (size := sum(map(len, pieces))) > PAYLOAD_BYTES_MAX:
            raise too_large(f"{self.name} without its large values", size, PAYLOAD_BYTES_MAX)
        if (size := size + sum(map(len, values))) > VALUE_BYTES_MAX:
            raise too_large(f"{self.name} with its arguments", size)
        sets = shared.sets + self._sets(arguments)
        decode = shared.decode
        if copies := [*image.reach.notes.shared, *self._function.notes.shared, *arguments.notes.shared]:
            decode = partial(_decode_beside_shared_memory, self._builder, self.name, copies, decode)
        if self._streams and shared.may_draw:
            check = partial(self._streams.check_draw, self._builder.setup.allowed, self.name, object())
            decode = partial(_decode_checking_draws, check, decode)
        own_bytes = self._function.sink.size + arguments.sink.size
        outline = None
        if shared.may_vary or self._may_vary(arguments):
            outline = PayloadOutline(1 + len(image.head), (*facts, self._is_pool))
        return NativeCall(
            PYTHON,
            image.needs.requirements,
            pieces,
            decode,
            image.reach.code,
            sets,
            shared.orders,
            values,
            own_bytes,
            outline,
            needed,
        )


@dataclass(frozen=True, slots=True)
class _ImagePayload:
    """An image with the pieces of the payload, and the decoder, that all calls with this image share."""

    image: ModuleImage
    pieces: tuple[bytes, ...]
    values: tuple[StoredValue, ...]
    numbers: dict[int, list[int]]
    generators: set[bytes]
    may_draw: bool
    """Whether globals may hold a generator, from which the jail then reports draws."""
    decode: Decode
    sets: tuple[SetOrder, ...]
    orders: dict[str, str]
    may_vary: bool


def _without_data(function: FunctionType) -> FunctionType:
    """Return a function that leads to the same globals as this one, and holds no data of its own."""
    if not (function.__closure__ or function.__defaults__ or function.__kwdefaults__ or vars(function)):
        return function
    cells = tuple(CellType() for _ in function.__code__.co_freevars)
    return FunctionType(function.__code__, function.__globals__, closure=cells)


def _numbers(parcel: Parcel, image: ModuleImage) -> list[int]:
    return [image.reach.numbers[id(root)] for root in parcel.roots]


def _without_wrappers(fn: Any) -> Any:
    """Return what the user has submitted, also behind the executor's wrappers."""
    while type(fn) is partial and fn.func in (call_isolated, call_seeded):
        fn = fn.args[1] if fn.func is call_isolated else fn.args[0]
    return fn


def _bound_values(fn: Callable[..., Any]) -> list[object]:
    """Return what a partial function or a method carries, of which each call gets a copy."""
    if not isinstance(fn, partial):
        return [getattr(fn, "__self__", None)]
    given = [*fn.args, *fn.keywords.values()]
    return [
        *given,
        *(value for inner in (fn.func, *filter(callable, given)) for value in _bound_values(inner)),
    ]


def _decode(
    builder: ImageBuilder,
    name: str,
    left: list[str],
    environment: frozenset[str],
    diagnostics: Diagnostics,
    requirements: Requirements,
    stdout: bytes,
    report: CallReport = NO_REPORT,
    /,
    **options: Any,
) -> Any:
    diagnostics.forward(report.text)
    check_lookups(report.files().inputs([]) if left else [], left, builder, has_raised=has_raised(stdout))
    check_misses(report.misses, builder, name, environment, has_raised=has_raised(stdout))
    try:
        return decode_output(stdout, folders=builder.origins.code_folders, **options)
    except (ImportError, NameError) as error:
        requirements.explain(error)
        raise


def _decode_checking_draws(
    check: Callable[[str, str], None],
    decode: Decode,
    stdout: bytes,
    report: CallReport = NO_REPORT,
    /,
    **options: Any,
) -> Any:
    # The calls before one that has raised may run again, and would then seem to repeat their numbers.
    for kind, variable, state in () if has_raised(stdout) else report.misses:
        if kind == DREW:
            check(variable, state)
    return decode(stdout, report, **options)


def _check_initargs(builder: ImageBuilder, report: Callable[[str], None]) -> None:
    """Report if the script has written to shared memory since it was copied for the initializer."""
    for copy in builder.initializer.notes.shared if builder.initializer else ():
        if copy.has_changed():
            report(
                f"{copy.label} in initargs has changed since the executor copied it, and calls see the "
                "old values: use it as a global or an argument, which each submit and map copies anew"
            )


def _decode_beside_shared_memory(
    builder: ImageBuilder,
    name: str,
    copies: list[SharedCopy],
    decode: Decode,
    /,
    *output: Any,
    **options: Any,
) -> Any:
    """Warn if the script has written to a call's shared memory before the call's end, and decode."""
    # A worker of a process pool might also have read the memory before this change.
    _check_initargs(builder, builder.notices.warn)
    initargs = set(map(id, builder.initializer.notes.shared if builder.initializer else ()))
    changed = [copy.label for copy in copies if id(copy) not in initargs and copy.has_changed()]
    # A `SharedMemory` cannot be closed while a view on it exists.
    copies.clear()
    for label in changed:
        builder.notices.warn(
            f"{label} has changed while a call of {name} was under way, but the call has only a copy with "
            "the old values: to end a call early, use future.stop() or pool.terminate()"
        )
    return decode(*output, **options)


def name_of(fn: Callable[..., Any]) -> str:
    """Return the name of the user's function, also behind the executor's wrappers."""
    fn = _unwrapped(fn)
    return str(getattr(fn, "__qualname__", type(fn).__qualname__))


def _unwrapped(fn: Callable[..., Any]) -> Callable[..., Any]:
    while isinstance(fn, partial):
        fn = fn.args[0] if fn.func is call_seeded else fn.args[1] if fn.func is call_isolated else fn.func
    return fn
