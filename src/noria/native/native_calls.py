"""The options that all calls of a `NativeExecutor` share, and the copies of their functions."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import copy
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

import msgspec

from noria.client.diagnostics import Diagnostics
from noria.client.dispatch.backend import Items, MapUnit
from noria.client.dispatch.workers import units_per_process
from noria.client.files.executor_files import AnyPath, ExecutorFiles
from noria.client.logs.standard_output import STDOUT, Logs
from noria.client.random_streams import RandomStreams
from noria.client.survey import CodeWatch
from noria.client.trust import checked_trust
from noria.functions.preludes.call_setup import CallSetup
from noria.jail.protocol.calls import FOLDER_BYTES_MAX
from noria.market.requester.machine_wish import MachineWish
from noria.native.bootstrap.calls import call_isolated, call_seeded
from noria.native.bootstrap.chunks import call_some
from noria.native.files.mirror import mirrored_folder
from noria.native.functions import NativeCall, NativeFunction, name_of
from noria.native.image.build import ImageBuilder
from noria.native.image.origins import ModuleTransferPolicy
from noria.native.limits import NativeCallOptions
from noria.native.project.choice import NO_PROJECT, ProjectChoice
from noria.primitives.errors import InvalidOption

if TYPE_CHECKING:
    from noria.client.resume.folder import ResumeFolder

T = TypeVar("T")

CHUNK_NS: Final = 10**9
"""Time after which an automatic chunk begins no further call, unless it has grown for many workers."""


class NativeCalls:
    """An executor's options for its calls, with which it copies functions for jails.

    `NativeExecutor` documents the options and their errors.
    """

    def __init__(
        self,
        options: NativeCallOptions,
        origins: ModuleTransferPolicy,
        setup: CallSetup,
        seed: int | None,
        files: Iterable[AnyPath] | None,
        output: AnyPath | None,
        trust_results: bool,
        writes: Iterable[AnyPath] | None = None,
        mirror: bool | None = None,
        project: ProjectChoice = NO_PROJECT,
    ) -> None:
        self.project = project
        self.is_mirrored = bool(mirror)
        """Whether the user has passed ``mirror=True``. The view alone changes no fingerprint."""
        self.trusts = checked_trust(trust_results)
        self.options = options
        self.limits = options.with_variables(setup.env)
        self.streams = RandomStreams(seed)
        self._builder = ImageBuilder(origins, setup, is_seeded=self.streams.is_seeded)
        self.files = ExecutorFiles(
            files,
            output,
            writes,
            bytes_max=FOLDER_BYTES_MAX,
            keeps_tmp=True,
            mirror=bool(mirror),
            project=project.source,
            allowed=setup.allowed,
        )
        self.files.current.on_miss = project.tell_of_consent
        self.files.current.on_program = project.tell_program
        if self.files.mirror:
            folder = mirrored_folder(self.files.current.path)
            self.limits = msgspec.structs.replace(self.limits, folder=folder, project=self.files.roots)
        self.wish = MachineWish()
        """The machines on which the calls may run."""
        self.executor_wish = self.wish
        """That of the executor itself, from which a view's may differ."""
        self.units_per_process = 0
        """The most units that one process of a jail runs; 0 for no limit."""
        self.joins = True
        """Whether the user lets waiting calls share a unit."""
        self.returns_prints = False
        """Whether the standard output of functions returns with their results."""
        self._pool_watch: CodeWatch | None = None
        self._pool_numbers = itertools.count(1)

    def take(self, max_tasks_per_child: int | None, join: bool, logs: Logs) -> None:
        """Apply these options of the executor, or raise `InvalidOption`."""
        self.units_per_process = units_per_process(max_tasks_per_child)
        self.allow_joining(join)
        if logs == STDOUT:
            self.return_prints()

    def return_prints(self) -> None:
        """Let the standard output of functions return with their results, or raise `InvalidOption`."""
        if self.limits.checkpoint:
            raise InvalidOption(
                "checkpoint",
                'does not work with logs="stdout", which would lack the lines of earlier attempts: append '
                "them to a file in the checkpoint's folder",
            )
        self.returns_prints = True

    def send_initargs(self, folder: ResumeFolder | None) -> None:
        """Send the files of the paths in ``initargs``, unless that would change a resume folder's keys."""
        if folder is not None:
            # Up to release 0.6.0, such a path sent only its name.
            has_calls = bool(folder.database.query("select 1 from calls limit 1"))
            if folder.fact("paths in initargs", b"named" if has_calls else b"sent") == b"named":
                return
        self.files.add_initargs(self.setup.initargs)

    def serve_pool(self, watch: CodeWatch) -> None:
        """Make these the calls of a new `Pool`, whose workers keep the script's globals."""
        self._pool_watch = watch
        # Replicas must agree, whichever calls their workers have run before.
        if self.options.replicas in (None, 1):
            self._builder = copy(self._builder)
            self._builder.forget()
            self._builder.pool = next(self._pool_numbers)

    def with_options(
        self,
        options: NativeCallOptions,
        env: Mapping[str, str] | None,
        secrets: Mapping[str, str] | None = None,
    ) -> NativeCalls:
        """Return a copy with other options and further variables. It shares the files and random streams."""
        other = copy(self)
        setup = self.setup.with_variables(env, secrets)
        other.options = options
        other.limits = msgspec.structs.replace(
            options.with_variables(setup.env), folder=self.limits.folder, project=self.limits.project
        )
        if self.returns_prints:
            other.return_prints()
        if setup.env != self.setup.env:
            other._builder = ImageBuilder(self._builder.origins, setup, is_seeded=self.streams.is_seeded)
            # The initializer's arguments stay as they were when the executor copied them.
            other._builder.initializer = self._builder.initializer
        return other

    @property
    def setup(self) -> CallSetup:
        """The calls' variables and initializer."""
        return self._builder.setup

    @property
    def has_state(self) -> bool:
        """Whether a worker keeps the values of an initializer or of a pool's script for its later calls."""
        return self.setup.initializer is not None or self._pool_watch is not None

    @property
    def single_option(self) -> str:
        """The name of an option for which each call needs a unit of its own; empty if there is none."""
        if self.limits.checkpoint:
            return "checkpoint"
        if self.limits.keep_on_failure:
            return "keep_on_failure"
        if self.limits.signal:
            return "signal"
        if self.options.retries:
            return "retries"
        return "outputs" if self.limits.outputs else ""

    @property
    def _counts_calls(self) -> bool:
        """`max_tasks_per_child` counts single calls, whereas a standard `Pool` counts chunks too."""
        return bool(self.units_per_process) and self._pool_watch is None

    @property
    def may_group(self) -> bool:
        """Whether calls may share automatic chunks.

        Such a chunk repeats calls after an exception, which servers would see if the calls have destinations.
        """
        return not (self.single_option or self.limits.connect or self._counts_calls)

    @property
    def may_join(self) -> bool:
        """Whether waiting calls may share a unit. Nothing could mask a secret among its outcomes."""
        is_single = self.limits.gpus or self.setup.secrets or self.options.replicas not in (None, 1)
        if is_single or self.limits.connect or self._counts_calls:
            return False
        # The project view gives each call its own outputs.
        has_room = not self.single_option or (self.single_option == "outputs" and bool(self.limits.project))
        return self.joins and has_room

    def allow_joining(self, join: bool) -> None:
        """Take the option ``join``, or raise `InvalidOption`."""
        if type(join) is not bool:
            raise InvalidOption("join", f"must be True or False, not {join!r:.40}")
        self.joins = join

    def refuse_groups(self, cause: str) -> None:
        """Raise `InvalidOption` if calls must not share a unit, as they would through `cause`."""
        if option := self.single_option:
            raise InvalidOption(
                option, f"applies to single calls, but {cause} groups them: remove one of the two"
            )

    def seeded(self, fn: Callable[..., T], keys: Sequence[bytes] = ()) -> Callable[..., T]:
        """Give one call of a function its random stream, if the executor has a seed."""
        if not self.streams.is_seeded:
            return fn
        return partial(call_seeded, fn, keys[0] if keys else self.streams.next_key(name_of(fn).encode()))

    def prepare(self, fn: Callable[..., Any]) -> NativeFunction:
        """Copy a function."""
        return NativeFunction(
            fn,
            self._builder,
            trusts=self.trusts,
            streams=self.streams,
            units_per_process=self.units_per_process,
            pool_watch=self._pool_watch,
            is_replicated=self.options.replicas not in (None, 1),
            returns_prints=self.returns_prints,
            diagnostics=Diagnostics.of_script(),
        )

    def prepare_map(
        self, fn: Callable[..., Any], items: Items, chunksize: int | None, *, is_resumed: bool
    ) -> Callable[[MapUnit, float], NativeCall]:
        """Copy a function for a map, and return an encoder of its units, given their planned time."""
        streams = self.streams
        target = partial(call_seeded, fn) if streams.is_seeded else fn
        function = self.prepare(target if chunksize else partial(call_isolated, call_some, target))
        function.expect(items)
        if is_resumed:
            # The first unit may come long after the fingerprint.
            function.freeze()
        elif items and self._pool_watch is not None:
            # A pool's own thread may encode the first unit.
            function.freeze(items[:1])
        key = streams.next_key(b"map " + name_of(fn).encode()) if streams.is_seeded else b""

        def encode(unit: MapUnit, seconds: float) -> NativeCall:
            calls = unit.calls
            if key:
                keys = unit.files.streams or [streams.key(key, unit.first + at) for at in range(len(calls))]
                calls = [(own, *call) for own, call in zip(keys, calls, strict=True)]
            stop_ns = max(CHUNK_NS, int(2e9 * seconds))
            return function.chunk(calls, chunksize) if chunksize else function.call((calls, stop_ns))

        return encode
