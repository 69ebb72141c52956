"""Convert function calls to the payloads of native units."""

from __future__ import annotations

import pickle
import sys
import sysconfig
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple

from noria.client.maps.call_kinds import kind_of
from noria.client.random_streams import RandomStreams, generator_states
from noria.native.calls import HEADER_BYTES_MAX
from noria.native.client.imports import Needs, needs_of, warn_of_gaps
from noria.native.client.kit import packed_kit
from noria.native.client.pickling import Parcel
from noria.native.client.requirements import Packages, Requirements
from noria.native.client.results import decode_output
from noria.native.kit.calls import call_apart, call_seeded
from noria.work.capture.archive import ArchiveTooLarge
from noria.work.capture.origins import CannotTravel
from noria.work.guest.container import MAX_ARCHIVE_BYTES
from noria.work.guest.encoder import SCALARS

PYTHON: Final = f"3.{sys.version_info.minor}{'t' if sysconfig.get_config_var('Py_GIL_DISABLED') else ''}"
PAYLOAD_BYTES_MAX: Final = MAX_ARCHIVE_BYTES - HEADER_BYTES_MAX - 4


@dataclass(frozen=True, slots=True)
class NativeCall:
    """One call, or a chunk of calls."""

    python: str
    requirements: Requirements
    pieces: tuple[bytes, ...]
    """The payload: the kit, the user's modules, the function and the arguments. Calls share three."""
    decode: Callable[[bytes], Any]
    """Returns the value in a unit's stdout, or raises its exception. It holds none of the pieces."""

    @property
    def packages(self) -> tuple[str, ...]:
        """The header's list of packages."""
        return self.requirements.packages


class _Packed(NamedTuple):
    parcel: Parcel
    imports: frozenset[str]
    needs: Needs
    sources: bytes


class NativeFunction:
    """A function that is pickled once for many calls.

    Parameters
    ----------
    fn
        The function to run in a jail.
    packages
        Further packages: the names of installed or own ones, or ``name==version``.
    trusts
        Whether to unpickle returned objects on arrival.
    streams
        Warns if calls get copies of one random generator.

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
        packages: Packages | Sequence[str] = (),
        *,
        trusts: bool = False,
        streams: RandomStreams | None = None,
    ) -> None:
        if not callable(fn):
            raise CannotTravel(repr(fn)[:80], "it cannot be called", "pass a function", "")
        self.name = name_of(fn)
        self.kind = kind_of(fn)
        self._fn, self._trusts, self._streams = fn, trusts, streams
        self._packages = packages if isinstance(packages, Packages) else Packages(packages)
        modules = self._packages.modules
        self._found: dict[tuple[frozenset[str], frozenset[str]], tuple[Needs, bytes]] = {}
        self._function = self._pack(fn, self.name, frozenset(f"{name}.*" for name in modules))
        self._generators = generator_states(self._function.parcel.variables)

    @property
    def objects(self) -> list[object]:
        """The objects that are sent with the function."""
        return [
            value for _, value in self._function.parcel.memo.copy().values() if type(value) not in SCALARS
        ]

    def freeze(self) -> None:
        """Do nothing: the function and its data are copied already."""

    def call(self, positional: Sequence[object], named: Mapping[str, object] | None = None) -> NativeCall:
        """Encode one call."""
        return self._unit([tuple(positional)], dict(named or {}), is_chunk=False)

    def chunk(self, calls: list[tuple[Any, ...]], chunksize: int) -> NativeCall:
        """Encode calls of a map. With `chunksize` 1, the unit returns no list."""
        return self._unit(calls, {}, is_chunk=chunksize > 1)

    def _unit(self, calls: list[tuple[Any, ...]], named: dict[str, object], *, is_chunk: bool) -> NativeCall:
        function, value, what = self._function, (calls, named, is_chunk), f"an argument of {self.name}"
        arguments = self._pack(value, what, function.imports, function)
        while not function.parcel.copied.isdisjoint(arguments.needs.sources):
            function = self._pack(self._fn, self.name, arguments.imports)
            arguments = self._pack(value, what, function.imports, function)
        if self._streams is not None:
            for call in calls[:2]:
                states = self._generators | generator_states((*call, *named.values()))
                self._streams.check_generators(self.name, states)
        needed = arguments.needs.requirements
        seeded = b"torch" if needed.installs("torch") and self._streams and self._streams.is_seeded else b""
        pieces = packed_kit(), arguments.sources, function.parcel.data, arguments.parcel.data + seeded
        if (size := sum(map(len, pieces))) > PAYLOAD_BYTES_MAX:
            raise ArchiveTooLarge(
                f"{self.name} and its arguments have {size:,} bytes, and a call has at most "
                f"{PAYLOAD_BYTES_MAX:,}: pass large data as a Path, or split the work"
            )
        code = [*function.parcel.code.values(), *arguments.parcel.code.values()]
        imports, sourced = tuple(sorted(arguments.imports)), tuple(arguments.needs.sources)
        decode = partial(decode_output, code=code, imports=imports, sourced=sourced, trusts=self._trusts)
        return NativeCall(PYTHON, needed, pieces, decode)

    def _pack(
        self, value: object, what: str, imports: frozenset[str], base: _Packed | None = None
    ) -> _Packed:
        """Pickle a value until nothing travels both by value and as source."""
        sourced = base.needs.sources if base else {}
        while True:
            parcel = Parcel(value, what, sourced, base.parcel if base else None)
            imports |= parcel.imports
            key = imports, frozenset(parcel.words | (base.parcel.words if base else set()))
            if key not in self._found:
                needs = needs_of(*key, self._packages)
                warn_of_gaps(
                    self.name, needs.words, [*parcel.lines, *(one.file for one in needs.sources.values())]
                )
                is_same = base is not None and needs.sources == base.needs.sources
                self._found[key] = needs, base.sources if base and is_same else pickle.dumps(needs.sources)
            sourced = self._found[key][0].sources
            if parcel.copied.isdisjoint(sourced):
                return _Packed(parcel, imports, *self._found[key])


def name_of(fn: Callable[..., Any]) -> str:
    """Return the name of the user's function, also behind the executor's wrappers."""
    while isinstance(fn, partial):
        fn = fn.args[0] if fn.func is call_seeded else fn.args[1] if fn.func is call_apart else fn.func
    return str(getattr(fn, "__qualname__", type(fn).__qualname__))
