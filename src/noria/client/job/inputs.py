"""Fit an `Executor`'s calls to its job: a runtime for each, and inputs in parts that miners can share."""

from __future__ import annotations

import json
import threading
import weakref
from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Final

from noria.bindings.court.values import ASK_BYTES_MAX
from noria.client.calls import PreparedFunction
from noria.client.files.unit_files import UnitFiles
from noria.client.job.programs import ProgramUnknown
from noria.client.job.shared_parts import BUFFERS_MAX, SharedParts
from noria.client.maps.chunks import Arguments
from noria.client.network_futures import AnyNetworkFuture, NetworkFuture
from noria.client.returned_objects import ReturnedObjects
from noria.client.runtime_choice import RuntimeChoice
from noria.functions.capture.archive import join
from noria.functions.capture.buffers import BUFFER_MIN
from noria.functions.capture.large.cuts import cut_head, cut_part
from noria.functions.captured import STANDARD, Call
from noria.functions.preludes.patch_code import warn_if_unpatched
from noria.market.requester.confidential.sealed_units import Prefix
from noria.market.requester.units import Part, make_part
from noria.work.errors import ArchiveTooLarge
from noria.work.runtimes import SCIENCE
from noria.work.workers import ProgramSource

if TYPE_CHECKING:
    from noria.client.job.thread import JobThread

SCRIPTS_MAX: Final = 4
"""Number of function parts that `of_archive` remembers."""
HEADS_MAX: Final = 2
"""Number of functions whose pieces are remembered. Each may take 32 MiB, and a map needs only one."""


class JobInputs:
    """Builds the inputs of one job's units. Any thread may call the methods."""

    def __init__(self, job_thread: JobThread, choice: RuntimeChoice, objects: ReturnedObjects) -> None:
        self._job_thread = job_thread
        self._choice = choice
        self._objects = objects
        self._lock = threading.Lock()
        self._has_program = False
        self._shared = SharedParts()
        self._prefixes: weakref.WeakKeyDictionary[PreparedFunction, Part] = weakref.WeakKeyDictionary()
        self._script_part = lru_cache(SCRIPTS_MAX)(partial(_script_part, job_thread.job_key is not None))
        self._cut_head = lru_cache(HEADS_MAX)(cut_head)

    def require(self, function: str, runtime: str, libraries: frozenset[str] = frozenset()) -> None:
        """Make sure that the job offers what a call needs. The first call selects the job's program.

        `libraries` are the function's scientific packages, which an error names.

        Raises
        ------
        CannotTravel
            If the user, or a confidential job's first call, has chosen a runtime that offers less.
        ProgramUnknown, RuntimeProblem
            If the network lacks a confidential job's runtime, or this machine cannot install the runtime.
        """
        what = f"the call of {function}"
        if runtime == SCIENCE and libraries:
            what += f", which uses {', '.join(sorted(libraries))}"
        with self._lock:
            name = self._choice.select(what, runtime)
            if self._choice.name is not None:
                return
            if self.names_runtime(name):
                self._job_thread.add_science()
            elif name == SCIENCE:
                try:
                    self._job_thread.use_runtime(name)
                except ProgramUnknown as error:
                    raise ProgramUnknown(_with_cause(error, function, libraries)) from None
                self._choice.fix(name)
            elif self._job_thread.job_key is not None:
                self._choice.fix(name)
            self._has_program = True

    def names_runtime(self, needed: str) -> bool:
        """Return whether the unit of a call with this need runs another program than the job's."""
        if self._choice.name is not None:
            return self._job_thread.unit_runtime is not None
        return needed == SCIENCE and (self._has_program or self._job_thread.leaves_to_units(needed))

    def unit_runtime(self, needed: str = STANDARD.runtime) -> ProgramSource | None:
        """Return `WorkUnit.runtime` for a call that has passed `require`."""
        return self._job_thread.unit_runtime if self.names_runtime(needed) else None

    def unit(
        self,
        function: PreparedFunction,
        encode: Callable[[], Call],
        files: UnitFiles,
        *,
        is_single: bool = False,
    ) -> tuple[AnyNetworkFuture, tuple[Part, ...]]:
        """Encode a call, and return its future and its parts."""
        call = encode()
        self.require(function.name, call.runtime, function.libraries)
        if self._choice.name == SCIENCE != call.runtime:
            # Another thread has selected the runtime meanwhile.
            call = encode()
        call, conclude = self._objects.prepare(
            function.name, call, has_folder=files.source is not None, kind=function.kind
        )
        parts = self.of_call(function, call, is_single=is_single)
        files.note_call(call)
        future = NetworkFuture(function.name, conclude, files)
        future.unit_runtime = self.unit_runtime(call.runtime)
        return future, parts

    def of_call(self, function: PreparedFunction, call: Call, *, is_single: bool) -> tuple[Part, ...]:
        """Return the parts of a call, or raise like `require`."""
        self.require(function.name, call.runtime, function.libraries)
        if self._job_thread.job_key is None:
            return self._shared.split(self._pieces(call))
        if is_single:
            # Sharing a part between submissions would reveal which closures hold equal data.
            return (Part(call.archive, None),)
        head, *rest = call.pieces
        return self._prefixes.setdefault(function, Prefix(head, None)), Part(b"".join(rest), None)

    def of_archive(self, name: str, archive: bytes, function: bytes) -> tuple[Part, ...]:
        """Return the parts of a prebuilt input. `function` is its function part, or empty."""
        self.require(name, STANDARD.runtime)
        if self._choice.name == SCIENCE:
            warn_if_unpatched(archive)
        if not function:
            return (make_part(archive),)
        first, length = self._script_part(function)
        return first, make_part(archive[length:])

    def chunk(
        self,
        function: PreparedFunction,
        calls: list[Arguments],
        fuel: int,
        first: int = 0,
        keys: Sequence[bytes] = (),
    ) -> Call:
        """Group calls; raise `ArchiveTooLarge` if fewer would suit certificates, audits and shared arrays."""
        call = function.group(calls, fuel, first, keys)
        for fits in (self._is_handy, self._suits_audits) if len(calls) > 1 else ():
            if not fits(call) and fits(function.group(calls[:1], fuel, first, keys[:1])):
                raise ArchiveTooLarge(f"{len(calls)} calls have too much data for one unit; send fewer")
        return call

    def clear(self) -> None:
        """Free the data that was kept for later calls."""
        self._shared.clear()
        self._cut_head.cache_clear()

    def _pieces(self, call: Call) -> tuple[bytes, ...]:
        """Give the packages and each large value a piece, which different calls and functions can share."""
        head, *buffers, last = call.pieces
        # The scientific runtime's large arguments are already in buffers.
        arguments = [last] if call.runtime == SCIENCE else cut_part(last)
        function = self._cut_head(head)
        if 0 < len(bundle := self._choice.bundle) < BUFFER_MIN:
            function = [each for piece in function for each in piece.partition(bundle)]
        return *filter(None, function), *buffers, *arguments

    def _suits_audits(self, call: Call) -> bool:
        """Return False if two miners would run the unit, because it is too large for the court."""
        is_limited = self._job_thread.has_wages and self._job_thread.settings.choice.audit
        return not is_limited or sum(map(len, call.pieces)) <= ASK_BYTES_MAX

    def _is_handy(self, call: Call) -> bool:
        """Return False for a scientific unit that exceeds a certificate, or has too many large buffers."""
        sizes = [len(piece) for piece in call.pieces]
        large = sum(size >= BUFFER_MIN for size in sizes)
        fits = large <= BUFFERS_MAX and sum(sizes) <= self._job_thread.facts.weight_bytes
        return fits or call.runtime != SCIENCE


def _with_cause(error: ProgramUnknown, function: str, libraries: frozenset[str]) -> str:
    """Say why a call needs the scientific runtime, and how it can do without."""
    from noria.functions.capture.packages import suits_plain_python

    if not (names := sorted(libraries)):
        return f"{function} gets an object of a scientific package, such as a NumPy array, so {error}"
    uses = f"{function} uses {', '.join(names)}"
    if suits_plain_python(names):
        return f"{uses}: send that with Executor(packages={json.dumps(names)}). Otherwise {error}"
    return f"{uses}, so {error}"


def _script_part(is_confidential: bool, function: bytes) -> tuple[Part, int]:
    """Return the part that the archives of a function share, and its length in an archive."""
    data = join(function, b"")
    return Prefix(data, None) if is_confidential else make_part(data, is_shared=True), len(data)
