"""`NativeExecutor`: any Python package or installed program on a group's machines, without verification.

::

    with NativeExecutor(cores_per_call=4, memory="16 GiB", time_limit="6h") as executor:
        scores = list(executor.map(train_xgboost, Path("parts").glob("*.parquet")))

See `docs/guide/native.md`.
"""

from __future__ import annotations

import os
import weakref
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from concurrent import futures
from contextlib import suppress
from dataclasses import replace
from functools import partial
from types import TracebackType
from typing import Any, Final, Literal, NoReturn, ParamSpec, Self, TypeVar, cast

import msgspec

from noria.client.dispatch.labels import call_label, chunk_label
from noria.client.files.executor_files import AnyPath, ExecutorFiles
from noria.client.files.map_files import MapFiles
from noria.client.files.unit_files import UnitFiles
from noria.client.integrations.dask_graphs import refuse_disk_shuffle, shuffle_in_tasks
from noria.client.job.corrections import Corrections
from noria.client.job.exit import finish_at_exit
from noria.client.job.handle import JobHandle
from noria.client.job.lifetime import JobLifetime
from noria.client.job.settings import JobOptions, amount_of, settings_of
from noria.client.job.shared_parts import BUFFERS_MAX, SharedParts
from noria.client.job.verified import WINDOW
from noria.client.maps.call_kinds import kind_of
from noria.client.maps.chunks import ChunkFuture, ChunkSizer, each_result
from noria.client.maps.mapping import Group, check_arguments
from noria.client.network_executor import CALLS_AT_ONCE
from noria.client.network_futures import AnyNetworkFuture
from noria.client.progress import console_for
from noria.client.random_streams import RandomStreams
from noria.client.wallet import Wallet
from noria.market.requester.status import JobView, closing_lines
from noria.market.requester.timeouts import PATIENCE_SECONDS
from noria.market.requester.units import Part, WorkUnit
from noria.native.bootstrap.calls import call_isolated, call_seeded
from noria.native.bootstrap.chunks import call_some
from noria.native.calls import FOLDER_BYTES_MAX, PROGRAM, Call, check_env, pack_header
from noria.native.client.functions import NativeCall, NativeFunction, name_of
from noria.native.client.future import NativeFuture
from noria.native.client.image.build import Builder
from noria.native.client.image.origins import Origins
from noria.native.client.limits import limits_of, refuse_options
from noria.native.client.local import LocalJob, calls_at_once, local_summary
from noria.native.client.private_folder import PrivateFolder
from noria.native.client.requirements import Requirements
from noria.native.client.thread import NativeJobThread
from noria.primitives.errors import InvalidOption
from noria.primitives.types import Address
from noria.work.files.source import FolderSource
from noria.work.functions import Arguments
from noria.work.preludes.call_setup import CallSetup, call_setup
from noria.work.runtimes.memory import total_memory_bytes

P = ParamSpec("P")
T = TypeVar("T")

MINERS: Final = 16
NONCE_BYTES: Final = 16
CHUNK_NS: Final = 10**9
"""Time after which an automatic chunk begins no further call."""
CHUNKS_PER_WORKER: Final = 4
"""A list gets at least this many chunks for each worker, because its later calls may be much longer."""


class NativeExecutor(futures.Executor):
    """Runs functions and commands in jails on the machines of your group, and **verifies nothing**.

    A miner reads the data, can return any result, and can charge a call's whole time limit. Calls have no
    network and no GPU. The methods and the other options are those of `Executor`.

    Parameters
    ----------
    budget
        Maximum total cost. It must cover the whole time limit of each running call.
    cores_per_call
        Cores that each call reserves and pays for; one by default.
    memory
        Each call's memory, such as ``"16 GiB"``, or bytes; by default 2 GiB for each core.
    time_limit
        Each call's time, such as ``"6h"``, or seconds; one hour by default.
    replicas
        Number of miners that run each call; one by default. Results that differ raise `NoAgreement`.
    miners
        Highest number of members to hire, 16 by default, or their addresses.
    patience
        Seconds without a running call after which the waiting ones raise `JobStalled`. By default that is
        300, but calls wait a week for their turn at miners that run other jobs.
    packages
        Installed packages that the miners install beside those that a call imports.
    seed
        Makes the numbers of `random`, NumPy and PyTorch repeatable. By default each run draws others.
    output
        The folder for the files that calls write. Without it they are discarded.
    fresh
        Your modules and packages that calls import from their files, like libraries. Of all others, calls get
        a copy as they are at `submit`.
    initializer, initargs
        A function and its arguments, which each of a miner's processes calls before its first call.
    env
        Environment variables for calls and commands. They get none of this process's.

    Raises
    ------
    ValueError
        If an argument is out of range, or needs the sandbox, such as ``audit`` and ``confidential``.
    NoNode, WalletError, ChainAccessError, CannotTravel
        As for `Executor`.
    """

    def __init__(
        self,
        budget: str | int = "10000 NOR",
        *,
        cores_per_call: int | None = None,
        memory: str | int | None = None,
        time_limit: str | float | None = None,
        node: str | None = None,
        replicas: int | None = None,
        max_price: str | int | None = None,
        miners: int | Sequence[Address | str] | None = None,
        deadline: float | None = None,
        patience: float | None = None,
        packages: Iterable[str] = (),
        progress: bool | None = None,
        wallet: Wallet | None = None,
        title: str = "",
        seed: int | None = None,
        files: Iterable[AnyPath] | None = None,
        output: AnyPath | None = None,
        trust_results: bool = False,
        fresh: Iterable[str] = (),
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[object] = (),
        env: Mapping[str, str] | None = None,
        **refused: object,
    ) -> None:
        refuse_options(refused)
        limits = limits_of(cores_per_call, memory, time_limit)
        setup = call_setup(env, initializer, initargs)
        self._configure(limits, Origins(packages, fresh), setup, seed, files, output, trust_results)
        options = JobOptions(
            node=node,
            replicas=1 if replicas is None else replicas,
            max_price=max_price,
            miners=MINERS if miners is None else miners,
            deadline=deadline,
            patience=PATIENCE_SECONDS if patience is None else patience,
            wallet=wallet,
            public=False,
            title=title,
        )
        console = console_for(progress)
        folder = self._files.output
        settings = replace(settings_of(budget, options, warns_of_waits=console is None), may_grow=not miners)
        spools = None if folder is None else PrivateFolder()
        job = NativeJobThread(
            settings, lambda: folder is not None and folder.is_full, spools.path if spools else None, patience
        )
        if spools is not None:
            # `NoAgreement` keeps files in there.
            weakref.finalize(job, PrivateFolder.remove, spools)
        self._open(job, JobLifetime(job, self._files, console, closing_lines), CALLS_AT_ONCE)
        self.job = JobHandle(job, Corrections(), self._calls.graph)

    @classmethod
    def local(
        cls,
        max_workers: int | None = None,
        *,
        cores_per_call: int | None = None,
        memory: str | int | None = None,
        time_limit: str | float | None = None,
        packages: Iterable[str] = (),
        progress: bool | None = None,
        seed: int | None = None,
        files: Iterable[AnyPath] | None = None,
        output: AnyPath | None = None,
        trust_results: bool = False,
        fresh: Iterable[str] = (),
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[object] = (),
        env: Mapping[str, str] | None = None,
        **refused: object,
    ) -> Self:
        """Return an executor that uses this machine's jail and this process's packages, and has no ``job``.

        It needs no node and costs nothing. It runs as many calls at once as the cores and the memory allow,
        and at most `max_workers`.

        Raises
        ------
        JailUnavailable
            If the jail does not work; the message gives the remedy.
        ValueError
            If an argument is out of range, or one call does not fit in this machine.
        """
        refuse_options(refused)
        if max_workers is not None and (type(max_workers) is not int or max_workers < 1):
            raise InvalidOption("max_workers", f"must be an integer above 0, not {max_workers!r:.40}")
        limits = limits_of(cores_per_call, memory, time_limit)
        if memory is None:
            limits = limits_of(cores_per_call, min(limits.memory_bytes, total_memory_bytes()), time_limit)
        workers = min(calls_at_once(limits), max_workers or calls_at_once(limits))
        self = cls.__new__(cls)
        setup = call_setup(env, initializer, initargs)
        self._configure(limits, Origins(packages, fresh), setup, seed, files, output, trust_results)
        job = LocalJob(limits, workers)
        self._open(job, JobLifetime(job, self._files, console_for(progress), local_summary), workers)
        return self

    def _configure(
        self,
        limits: Call,
        origins: Origins,
        setup: CallSetup,
        seed: int | None,
        files: Iterable[AnyPath] | None,
        output: AnyPath | None,
        trusts: bool,
    ) -> None:
        if type(trusts) is not bool:
            raise TypeError(f"trust_results must be True or False, not {trusts!r:.40}")
        self._trusts = trusts
        check_env(setup.env)
        self._limits = msgspec.structs.replace(limits, env=setup.env)
        self._streams = RandomStreams(seed)
        self._builder = Builder(origins, setup, is_seeded=self._streams.is_seeded)
        self._files = ExecutorFiles(files, output, bytes_max=FOLDER_BYTES_MAX, keeps_tmp=True)
        self._requirements: dict[Hashable, Requirements] = {}
        # The header takes one part.
        self._shared = SharedParts(BUFFERS_MAX - 1)

    def _open(self, job: NativeJobThread | LocalJob, lifetime: JobLifetime, workers: int) -> None:
        self._job = job
        self._lifetime = lifetime
        self._calls = lifetime.calls
        self._workers = workers
        finish_at_exit(lifetime)
        shuffle_in_tasks()

    @property
    def _max_workers(self) -> int:
        """The worker count that libraries see. Dask reads it just before it plans a table's graph."""
        shuffle_in_tasks()
        return self._workers

    # ------------------------------------------------------------ concurrent.futures

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> NativeFuture[T]:
        """Schedule ``fn(*args, **kwargs)``. See `Executor.submit`."""
        self._lifetime.check_open()
        return self._submit(fn, *self._files.submitted(fn, args, kwargs, is_kept=False))

    def _submit(self, fn: Callable[..., T], arguments: Arguments, files: UnitFiles) -> NativeFuture[T]:
        name = name_of(fn)
        kind = kind_of(fn)

        def start(function: Any, arguments: Arguments) -> NativeFuture[T]:
            label = call_label(name, *arguments)
            call = function.call(*arguments)
            refuse_disk_shuffle(fn, call.pieces[-1])
            return self._track(self._start(name, call, files, kind, label, may_split=files.calls > 1))

        prepare = cast("Any", self._prepare)
        return self._calls.graph.submit(NativeFuture, prepare, self._seeded(fn), arguments, start)

    def submit_command(
        self, argv: Sequence[AnyPath], *, nonce: bytes | None = None, label: str = ""
    ) -> NativeFuture[bytes]:
        """Schedule a program that the miners have installed. The future's value is its standard output.

        Parameters
        ----------
        argv
            The program and its arguments, which no shell reads. A `pathlib.Path` travels with the call.
        nonce
            Up to 32 bytes that make the call resumable: a later job that submits the same command, files and
            limits with this nonce gets the result that a miner has kept, and does not pay again.
        label
            Names the unit in `noria web`.

        Raises
        ------
        TypeError, ValueError
            If the command is no list of strings and paths, or is empty or too long.
        """
        self._lifetime.check_open()
        if isinstance(argv, str | bytes | os.PathLike):
            raise TypeError(f'a command is a list, such as ["ls", "-l"], not {argv!r:.80}')
        words, _, files = self._files.call(None, argv, has_future=False)
        if not (command := tuple(map(os.fspath, words))):
            raise ValueError("the command is empty")
        call = self._header(command=command, is_resumable=nonce is not None)
        call = call if nonce is None else msgspec.structs.replace(call, nonce=nonce)
        future = NativeFuture(command[0], lambda stdout, _: bytes(stdout), call, files, self._files.output)
        return self._track(self._queue(future, call, (), files, command[0], label or " ".join(command)[:200]))

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int | None = None,
        buffersize: int | None = None,
    ) -> Iterator[T]:
        """Apply ``fn`` to the items and yield the results in order. See `Executor.map`.

        By default very short calls share a unit, which begins no call after its first second. If it fails,
        its calls run again one by one, each with the whole time limit. The calls of an explicit `chunksize`
        share one time limit, and an error replaces their whole chunk.
        """
        self._lifetime.check_open()
        given = 1 if chunksize is None else chunksize
        check_arguments(timeout=timeout, chunksize=given, buffersize=buffersize)
        items = zip(*iterables, strict=False)
        is_lazy = buffersize is not None
        everything = [] if is_lazy else list(items)
        name = name_of(fn)
        kind = kind_of(fn)
        streams = self._streams
        counter = self._calls.counter
        target = partial(call_seeded, fn) if streams.is_seeded else fn
        function = self._prepare(target if chunksize else partial(call_isolated, call_some, target))
        function.expect(everything)
        key = streams.next_key(b"map " + name.encode()) if streams.is_seeded else b""
        files = MapFiles(self._files, fn, kind, items if is_lazy else everything)
        counter.expect(len(everything))

        def start_unit(group: Group, *, is_next: bool = False) -> AnyNetworkFuture:
            first, calls = group
            unit = files.unit(first, calls)
            label = chunk_label(name, calls, first)
            if key:
                calls = [(streams.key(key, index), *call) for index, call in enumerate(calls, first)]
            call = function.chunk(calls, chunksize) if chunksize else function.call((calls, CHUNK_NS))
            may_split = not chunksize and len(calls) > 1
            future = self._start(
                name, call, unit, kind, label, may_split=may_split, is_next=is_next, is_bounded=True
            )
            return self._track(future, 0)

        if chunksize:
            groups = files.groups(lambda: chunksize)
            window = buffersize or WINDOW
            return self._calls.fixed_map(start_unit, groups, chunksize, window, timeout, is_lazy=is_lazy)
        sizer = ChunkSizer(2 * CHUNK_NS)
        workers = self._workers

        def note(calls: int, unit: AnyNetworkFuture) -> None:
            with suppress(futures.InvalidStateError):
                sizer.note(max(1, calls), unit.fuel // self._limits.cores, 0)

        def start_chunk(group: Group) -> ChunkFuture:
            positions: list[int] = []

            def start_some(calls: list[Any], /, *, is_next: bool, may_grow: bool) -> AnyNetworkFuture:
                return start_unit((group[0] + positions.pop(), calls), is_next=is_next)

            counter.expect(len(group[1]) * is_lazy)
            future = ChunkFuture(group[1], start_some, note, positions.append)
            counter.end_with(future, len(group[1]))
            return future

        most = max(1, len(everything) // (CHUNKS_PER_WORKER * workers))
        groups = files.groups(sizer.size if is_lazy else lambda: min(most, sizer.size()))
        window = buffersize or CHUNKS_PER_WORKER * workers
        return each_result(self._calls.map(start_chunk, groups, window, timeout, is_lazy=is_lazy))

    def shutdown(
        self, wait: bool = True, *, cancel_futures: bool = False, stop_running: bool = False
    ) -> None:
        """Refuse new calls and close the job when the submitted calls have ended. See `Executor.shutdown`."""
        self._lifetime.shutdown(wait=wait, cancel_futures=cancel_futures, stop_running=stop_running)
        self._shared.clear()

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc_val: BaseException | None,
        exc_tb: TracebackType | None,
    ) -> Literal[False]:
        """Shut down: immediately after an interrupt such as Ctrl-C, otherwise after the last call."""
        self.shutdown(stop_running=exc_type is not None and not issubclass(exc_type, Exception))
        return False

    # ------------------------------------------------------------ extensions

    def use_folder(self, source: FolderSource) -> None:
        """Give every call a folder that is already hashed, in place of ``files=``. Call this first."""
        self._files.fix(source)

    def estimate(self, *_: object, **__: object) -> NoReturn:
        """Raise `ValueError`: the price of a native call depends on the speed of the miner that runs it."""
        raise ValueError(
            "a native call has no estimate, because it pays for the time that its miner needs: submit one "
            "and read future.cost, or try it on NativeExecutor.local() and read future.fuel"
        )

    def stats(self) -> JobView:
        """Return a snapshot of the job's units, fuel, money and assignments."""
        return self._job.view()

    def top_up(self, amount: str | int) -> None:
        """Add to the budget. See `Executor.top_up`."""
        self._job.top_up(amount_of("amount", amount))

    # ------------------------------------------------------------ units

    def _prepare(self, fn: Callable[..., Any]) -> NativeFunction:
        return NativeFunction(fn, self._builder, trusts=self._trusts, streams=self._streams)

    def _seeded(self, fn: Callable[..., T]) -> Callable[..., T]:
        if not self._streams.is_seeded:
            return fn
        return partial(call_seeded, fn, self._streams.next_key(name_of(fn).encode()))

    def _header(self, **what: Any) -> Call:
        return msgspec.structs.replace(self._limits, nonce=os.urandom(NONCE_BYTES), **what)

    def _start(
        self,
        name: str,
        sent: NativeCall,
        files: UnitFiles,
        kind: Hashable,
        label: str,
        *,
        may_split: bool,
        **how: bool,
    ) -> NativeFuture[Any]:
        # Other packages need another jail, which imports everything again. Dask's tasks would alternate.
        needed = self._requirements.get(kind, sent.requirements) | sent.requirements
        self._requirements[kind] = needed
        call = self._header(python=sent.python)
        if not isinstance(self._job, LocalJob):
            call = needed.put_into(call)
        future = NativeFuture(name, sent.decode, call, files, self._files.output, may_split=may_split)
        return self._queue(future, call, self._shared.split(sent.pieces), files, kind, label, **how)

    def _queue(
        self,
        future: NativeFuture[T],
        call: Call,
        payload: tuple[Part, ...],
        files: UnitFiles,
        kind: Hashable,
        label: str,
        *,
        is_next: bool = False,
        is_bounded: bool = False,
    ) -> NativeFuture[T]:
        unit = WorkUnit(
            PROGRAM,
            (Part(pack_header(call), None), *payload),
            call.fuel_limit,
            on_result=future.receive,
            on_error=future.fail,
            on_start=future.begin,
            kind=kind,
            is_next=is_next,
            label=label,
            folder=files.source if files.source and files.source.folder.entries else None,
        )
        future.canceller = self._job.stop_unit
        future.unit = unit
        self._job.add(unit, future, is_bounded=is_bounded)
        return future

    def _track(self, future: NativeFuture[T], calls: int = 1) -> NativeFuture[T]:
        self._calls.counter.expect(calls)
        self._calls.track(future, calls)
        return future
