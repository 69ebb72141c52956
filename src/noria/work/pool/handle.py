"""The pool's handle on one worker process: start it, send it units and stop it."""

from __future__ import annotations

import marshal
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Final, Protocol

import noria
from noria._core import CacheFailure, InvalidProgram, SealBroken
from noria.primitives.errors import Error
from noria.primitives.text import mask_unprintable
from noria.primitives.types import FUEL_MAX, Hash32
from noria.work.files.source import ChunkUnavailable, FolderSource
from noria.work.pool import channel
from noria.work.pool.channel import Channel, ChannelClosed, Frame, MalformedFrame
from noria.work.pool.prompts import PromptReuse
from noria.work.units.ids import BlobId, ProgramId
from noria.work.units.logs import OnLog
from noria.work.units.receipts import InvalidReceipt, Status, status_of
from noria.work.units.sealing import JobKey

START: Final = (
    "import sys; sys.path.insert(0, sys.argv.pop(1)); from noria.work.pool.process import main; main()"
)
STAGES: Final = ("instrumenting", "compiling", "waiting", "loading")
CLOSE_SECONDS: Final = 2.0
"""How long to wait for a worker to exit."""
COMPILER_BYTES: Final = 192 << 20
"""A worker whose peak memory exceeds this after compiling is replaced, to release the memory."""
MODEL_FUEL_PER_SECOND: Final = 10**9
"""About a tenth of a model's usual pace."""
STDERR_TAIL_BYTES: Final = 2000
"""The number of bytes read from the end of a dead worker's standard error."""

OnOutput = Callable[[int, bytes, int], object]
"""Receives the offset and bytes of a running unit's new output, and the fuel used before that write."""


class ProgramMissing(Error, ValueError):
    """The module or a blob of a `ProgramSource` is missing or does not match its id."""


class WorkerLost(Error):
    """A worker died, hung or failed, so its unit's outcome is unknown."""


class ListenerFailed(Error):
    """A wrapper for an error of ``on_output``, so that the pool cannot take it for a timeout or a refusal."""


@dataclass(frozen=True, slots=True)
class ProgramSource:
    """A program's id and the path of its module as delivered.

    Workers read the file only if the cache has no compiled code for the program, or if it has blobs.
    `blobs` is their folder, in which each file's name is its blob id in hexadecimal. A small program with
    blobs may give its `module`, which then replaces the file.
    """

    id: ProgramId
    path: Path
    blobs: Path | None = None
    module: bytes = field(default=b"", repr=False)


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of running a unit (protocol 2). Status, output and fuel are identical on all machines.

    Parameters
    ----------
    status
        How the unit ended.
    output
        The unit's standard output, or the start of its log if it failed.
    log
        Its standard error, without the middle if that exceeds 64 KiB.
    fuel
        The fuel that it burned.
    seconds
        Its running time on this machine.
    signature
        The signature of the enclave that ran it, or empty.
    reused_tokens
        The number of tokens that it took from its worker's prompt cache.
    """

    status: Status
    output: bytes
    log: bytes
    fuel: int
    seconds: float
    signature: bytes = b""
    reused_tokens: int = 0


@dataclass(frozen=True, slots=True)
class Loading:
    """The progress of loading a program.

    Parameters
    ----------
    stage
        ``"instrumenting"``, ``"compiling"``, ``"waiting"`` (for another process to compile it) or
        ``"loading"``.
    functions_done, functions
        The compiled and total numbers of functions, or 0 while unknown.
    """

    stage: str
    functions_done: int
    functions: int


@dataclass(frozen=True, slots=True)
class WorkerSettings:
    """The settings common to a pool's workers.

    Parameters
    ----------
    cache
        The folder of compiled code.
    engine
        An engine name of `noria._core.Sandbox`.
    memory_bytes
        The limit on a worker's private memory while a unit runs.
    unit_seconds
        The wall-clock timeout for a unit.
    load_seconds
        The timeout for starting a worker and compiling a program.
    niceness
        What a worker adds to the niceness of its pool's process.
    """

    cache: Path
    engine: str
    memory_bytes: int
    unit_seconds: float
    load_seconds: float
    niceness: int = 0


class UnitOrder(Protocol):
    """The fields of a `UnitFuture` that a worker needs."""

    program: ProgramSource
    input: bytes
    fuel_limit: int
    folder: FolderSource | None
    job: int | None
    job_key: JobKey | None
    on_output: OnOutput | None
    on_log: OnLog | None
    reuse: PromptReuse | None
    streamed_bytes: int
    is_stopping: bool


class Worker(Protocol):
    """Anything that runs one unit at a time for a pool: a `WorkerProcess`, or a connection to an enclave."""

    @property
    def refusals(self) -> tuple[type[Exception], ...]:
        """The errors of `run` after which the worker is still usable."""

    def is_alive(self) -> bool:
        """Whether the worker can take a unit."""

    def kill(self) -> None:
        """Make a pending `run` raise `WorkerLost`. Any thread may call this."""

    def close(self, *, gently: bool = False) -> None:
        """Release the worker."""

    def run(
        self, unit: UnitOrder, *, may_be_replaced: bool, loading: Callable[[Loading | None], None]
    ) -> Outcome | None:
        """Run a unit, as `WorkerProcess.run` does."""


class WorkerProcess:
    """A running worker. Only one thread may use it, but any thread may `kill` it.

    Raises
    ------
    WorkerLost
        If the process cannot be started.
    """

    refusals: Final = (InvalidProgram, ProgramMissing, CacheFailure, SealBroken, ChunkUnavailable)

    def __init__(self, settings: WorkerSettings) -> None:
        self.settings = settings
        self._loaded: set[tuple[ProgramId, Path | None]] = set()
        self._folder: Frame | None = None
        with ExitStack() as undo:
            try:
                ours, theirs = socket.socketpair()
                undo.enter_context(theirs)
                undo.callback(ours.close)
                self._stderr = undo.enter_context(tempfile.TemporaryFile())
                self._process = start_worker(settings, theirs.fileno(), self._stderr)
            except OSError as error:
                raise WorkerLost(f"a worker cannot be started: {error}") from error
            undo.pop_all()
            theirs.close()
        self._channel = Channel(ours.detach())

    @property
    def pid(self) -> int:
        """The worker's process id."""
        return self._process.pid

    def is_alive(self) -> bool:
        """Whether the process still runs."""
        return self._process.poll() is None

    def kill(self) -> None:
        """Kill the process. A pending `run` raises `WorkerLost`."""
        with suppress(OSError):
            self._process.kill()

    def close(self, *, gently: bool = False) -> None:
        """Stop the process and wait for it to exit.

        With `gently`, first let it exit on its own, which an idle worker does immediately.
        """
        self._channel.close()
        if not gently:
            self.kill()
        for _ in range(2):
            try:
                self._process.wait(CLOSE_SECONDS)
                break
            except subprocess.TimeoutExpired:
                # A process that survives this is stuck in the kernel, and waiting longer would not help.
                self.kill()
        self._stderr.close()

    def run(
        self,
        unit: UnitOrder,
        *,
        may_be_replaced: bool,
        loading: Callable[[Loading | None], None],
    ) -> Outcome | None:
        """Run a unit and return its outcome, or None if the worker asks for a fresh process.

        Parameters
        ----------
        unit
            The unit to run.
        may_be_replaced
            Whether the worker may ask for a fresh process after a memory-intensive compilation.
        loading
            Receives the loading progress, and None when loading ends.

        Raises
        ------
        WorkerLost
            If the worker died, hung or could not run the unit.
        InvalidProgram, ProgramMissing, CacheFailure
            If this machine cannot run the program.
        SealBroken
            If the unit's job key does not open it.
        ChunkUnavailable
            If the worker cannot read a chunk of the unit's folder.
        """
        program = unit.program
        source = unit.folder
        is_loaded = (program.id, program.blobs) in self._loaded
        reuse = unit.reuse
        unit_seconds = self.settings.unit_seconds
        if reuse is not None:
            unit_seconds = max(unit_seconds, model_seconds(unit.fuel_limit))
        limit = unit_seconds if is_loaded else self.settings.load_seconds
        path = os.fsencode(program.path)
        if program.blobs is not None:
            cache = None if reuse is None else (reuse.requester, reuse.cache_bytes)
            path += b"\0" + marshal.dumps((str(program.blobs.absolute()), program.module, cache))
        first = program.id + (unit.job_key.secret if unit.job_key else b"")
        flags = 0
        if unit.on_output is not None:
            flags |= channel.STREAMS
        if source is not None:
            flags |= channel.HAS_FOLDER
        if unit.on_log is not None:
            flags |= channel.LOGS
        request = Frame(
            channel.RUN,
            flags,
            unit.fuel_limit,
            int(may_be_replaced),
            first=first,
            second=path,
            third=unit.input,
        )
        try:
            deadline = time.monotonic() + limit
            if source is not None:
                self._send_folder(source, deadline)
            self._channel.send(request, deadline)
            while True:
                answer = self._channel.receive(deadline)
                if answer.kind == channel.PROGRESS:
                    stage = answer.first.decode(errors="replace")
                    loading(Loading(stage if stage in STAGES else "loading", answer.number, answer.other))
                elif answer.kind == channel.RUNNING:
                    loading(None)
                    self._loaded.add((program.id, program.blobs))
                    is_loaded = True
                    limit = unit_seconds
                    deadline = time.monotonic() + limit
                elif answer.kind == channel.OUTPUT:
                    # The channel checks the deadline only when it has to wait.
                    if time.monotonic() > deadline:
                        raise TimeoutError
                    _pass_on(unit, answer)
                elif answer.kind == channel.LOG and unit.on_log is not None:
                    unit.on_log(answer.other, answer.first)
                elif answer.kind == channel.NO_CHUNK and source is not None:
                    chunk = BlobId(Hash32(answer.first))
                    file, _ = source.places.get(chunk, (None, 0))
                    raise ChunkUnavailable(chunk, file, answer.second.decode(errors="replace"))
                else:
                    return outcome_of(answer)
        except TimeoutError:
            what = "the unit ran" if is_loaded else "starting and compiling took"
            hint = " (check for an endless loop)" if is_loaded else ""
            raise WorkerLost(f"{what} longer than {limit:g} seconds{hint}") from None
        except ChannelClosed as error:
            raise WorkerLost(self._exit_reason()) from error
        except MalformedFrame as error:
            raise WorkerLost(f"a worker sent {error}") from error
        finally:
            loading(None)

    def _send_folder(self, source: FolderSource, deadline: float) -> None:
        """Send a folder, unless the worker still has it from an earlier unit."""
        folder = Frame(channel.FOLDER, first=source.folder.manifest, second=source.packed_places)
        if folder != self._folder:
            self._channel.send(folder, deadline)
        self._folder = folder

    def _exit_reason(self) -> str:
        """Describe how the process exited."""
        try:
            code = self._process.wait(CLOSE_SECONDS)
        except subprocess.TimeoutExpired:
            return "a worker closed its connection"
        if code < 0:
            with suppress(ValueError):
                name = signal.Signals(-code).name
                hint = " (perhaps memory ran out)" if name == "SIGKILL" else ""
                return f"a worker was killed by {name}{hint}"
        size = self._stderr.seek(0, os.SEEK_END)
        self._stderr.seek(max(0, size - STDERR_TAIL_BYTES))
        lines = self._stderr.read().decode(errors="replace").strip().splitlines()
        last_line = lines[-1] if lines else ""
        last_line = mask_unprintable(last_line)[:300]
        return f"a worker ended with exit code {code}" + (f": {last_line}" if last_line else "")


def model_seconds(fuel_limit: int) -> float:
    """Return the time that a model's unit may need on a slow machine. It can exceed a pool's timeout."""
    return min(fuel_limit, FUEL_MAX) / MODEL_FUEL_PER_SECOND


def _pass_on(unit: UnitOrder, part: Frame) -> None:
    """Deliver a part, unless an earlier attempt has done so. Every attempt writes the same parts."""
    if unit.on_output is not None and part.other == unit.streamed_bytes and not unit.is_stopping:
        unit.streamed_bytes += len(part.first)
        try:
            unit.on_output(part.other, part.first, part.number)
        except BaseException as error:
            raise ListenerFailed(error) from None


def start_worker(
    settings: WorkerSettings,
    descriptor: int,
    stderr: IO[bytes] | int,
    code: tuple[str, ...] = (),
) -> subprocess.Popen[bytes]:
    """Start a worker process. `code` replaces the interpreter's usual arguments."""
    root = Path(noria.__file__).resolve().parent.parent
    arguments = (
        *(root, descriptor, os.getpid(), settings.cache, settings.engine),
        *(settings.memory_bytes, COMPILER_BYTES, settings.niceness),
    )
    return subprocess.Popen(
        # Isolated mode without site packages starts faster and skips the user's start-up hooks.
        [sys.executable, "-I", *(code or ("-S", "-c", START)), *map(str, arguments)],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=stderr,
        pass_fds=(descriptor,),
        cwd="/",
        # Use a new session, so that only the pool receives Ctrl-C and hang-up signals.
        start_new_session=True,
    )


def outcome_of(answer: Frame) -> Outcome | None:
    """Convert a worker's reply to an outcome, or raise the error that it reports."""
    if answer.kind == channel.DONE:
        try:
            status = status_of(answer.status)
        except InvalidReceipt as error:
            raise WorkerLost(f"a worker sent an invalid reply: {error}") from error
        return Outcome(
            status, answer.first, answer.second, answer.number, answer.seconds, answer.third, answer.other
        )
    if answer.kind == channel.FRESH:
        return None
    message = answer.second.decode(errors="replace")
    if answer.kind == channel.REFUSED:
        raise InvalidProgram(answer.first.decode(errors="replace"), message)
    if answer.kind == channel.CACHE:
        raise CacheFailure(message)
    if answer.kind == channel.MISSING:
        raise ProgramMissing(message)
    if answer.kind == channel.BROKEN:
        raise SealBroken(message)
    raise WorkerLost(message)
