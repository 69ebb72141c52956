"""The worker process, which runs one unit at a time, each in a fresh instance.

`noria.work.pool.handle` starts it. It exits when its pool does, even if the pool was killed. Keep imports
few, because each one slows every start.
"""

from __future__ import annotations

import errno
import marshal
import os
import resource
import select
import signal
import sys
import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from typing import Final

from noria import _core
from noria.primitives.system.workers import (
    die_first_without_memory,
    hang_up_event,
    limit_memory,
    lower_own_session,
    peak_memory_bytes,
)
from noria.work.files.chunks import UnreadableChunk, read_chunk
from noria.work.pool import channel as messages
from noria.work.pool.channel import LOG, Channel, ChannelClosed, Frame
from noria.work.units.logs import LOG_BYTES_MAX, LogBuffer, clip, gap_note

PROGRAMS_KEPT: Final = 16
"""The number of loaded programs to keep. The least recently used is evicted first."""
REFUSAL_SECONDS: Final = 30.0
"""How long a compilation failure is cached. The cause, such as a full disk, may be temporary."""
REFUSALS_KEPT: Final = 1000
PROGRESS_SECONDS: Final = 0.1
PARENT_CHECK_SECONDS: Final = 1.0
STACK_BYTES: Final = 258 << 20
"""With this much stack, the sandbox need not start a thread for each unit."""


SEND_SECONDS: Final = 0.25


class LogSender:
    """Collects the end of a running unit's log, of which the sandbox's outcome holds only the start.

    For a live log, a thread sends the newest bytes at intervals, so that no write waits for Python.
    """

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._lock = threading.Lock()
        self._is_live = threading.Event()
        self._tail = _core.LogTail(LOG_BYTES_MAX)
        self._taken = LogBuffer()
        self._thread: threading.Thread | None = None

    def begin(self, *, is_live: bool) -> _core.LogTail:
        """Return the tail for a new unit. Nothing else may use the channel until `end`."""
        self._tail = _core.LogTail(LOG_BYTES_MAX)
        self._taken = LogBuffer()
        if is_live:
            self._is_live.set()
            if self._thread is None:
                self._thread = threading.Thread(target=self._run, daemon=True)
                self._thread.start()
        return self._tail

    def end(self) -> None:
        """Send the rest of a live log that has begun. Any other comes with the outcome."""
        with self._lock:
            self._is_live.clear()
            self._take(sends=self._taken.end > 0)

    def whole(self, start: bytes) -> bytes:
        """After `end`, return the clipped log of the unit whose outcome has this start."""
        offset, rest = self._taken.read(len(start))
        gap = gap_note(offset - len(start)) + b"\n" if offset > len(start) else b""
        return clip(start + gap + rest)

    def _run(self) -> None:
        with suppress(ChannelClosed):
            while self._is_live.wait():
                time.sleep(SEND_SECONDS)
                with self._lock:
                    if self._is_live.is_set():
                        self._take(sends=True)

    def _take(self, *, sends: bool) -> None:
        offset, data = self._tail.take()
        self._taken.write(offset, data)
        if data and sends:
            self._channel.send(Frame(LOG, other=offset, first=data))


class _UnitFileMissing(Exception):
    """The module's file or a blob is missing or wrong."""


def main(kind: type[Worker] | None = None) -> None:
    """Serve a pool with a `Worker` of some `kind`. `start_worker` supplies the command-line arguments."""
    descriptor, pool, cache, engine, memory_bytes, compiler_bytes, niceness = sys.argv[1:]
    # Each thread has its own niceness, and inherits it at its start.
    os.nice(int(niceness))
    if int(niceness):
        threading.Thread(target=lower_own_session, args=(int(niceness),), daemon=True).start()
    # The pool handles Ctrl-C.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    die_first_without_memory()

    def serve() -> None:
        threading.stack_size(0)
        try:
            limits = int(memory_bytes), int(compiler_bytes)
            (kind or Worker)(Channel(int(descriptor)), cache, engine, *limits).serve()
        except ChannelClosed:
            os._exit(0)
        except BaseException as error:
            print(f"{type(error).__name__}: {error}", file=sys.stderr, flush=True)
        finally:
            os._exit(1)

    threading.stack_size(STACK_BYTES)
    threading.Thread(target=serve, daemon=True).start()
    _end_with_pool(int(descriptor), int(pool))


def _end_with_pool(descriptor: int, pool: int) -> None:
    """Exit this process as soon as its pool is gone.

    The socket normally closes immediately. A forked child of the pool may keep it open, so also watch for a
    change of parent.
    """
    poll = select.poll()
    poll.register(descriptor, hang_up_event())
    while not poll.poll(PARENT_CHECK_SECONDS * 1000) and os.getppid() == pool:
        pass
    os._exit(0)


class Worker:
    """The state of a worker process: its engine, its loaded programs and the folder of its units."""

    def __init__(
        self, channel: Channel, cache: str, engine: str, memory_bytes: int, compiler_bytes: int
    ) -> None:
        self.channel = channel
        self.cache = cache
        self.engine = engine
        self.memory_bytes = memory_bytes
        self.compiler_bytes = compiler_bytes
        self.sandbox: _core.Sandbox | None = None
        self.programs: OrderedDict[tuple[bytes, str], _core.Program] = OrderedDict()
        self.refusals: dict[bytes, tuple[float, _core.NoriaError]] = {}
        self.used: _core.Program | None = None
        self.context_bytes = self.prompt_bytes = 0
        self.prompts: _core.PromptCache | None = None
        self.manifest = b""
        self.places: dict[bytes, bytes | tuple[bytes, int, int]] = {}
        self.limit_memory()

    @cached_property
    def log_sender(self) -> LogSender:
        """The collector of the units' logs."""
        return LogSender(self.channel)

    def limit_memory(self) -> None:
        """Allow a unit's memory, the prompt cache and a context, whose buffers grow by quarters."""
        limit_memory(self.memory_bytes + self.prompt_bytes + self.context_bytes * 5 // 4)

    def serve(self) -> None:
        """Answer one request after another."""
        # Start the engine early. If that fails, the reply to the first unit reports the error.
        with suppress(BaseException):
            self.start()
        while True:
            self.answer(self.channel.receive())

    def answer(self, request: Frame) -> None:
        """Answer one request."""
        if request.kind == messages.FOLDER:
            # Only the process that started this one writes to the channel.
            self.manifest, self.places = request.first, marshal.loads(request.second)
        else:
            self.channel.send(_attempt(self.run, request))
            # The clean-up follows the reply, so that the pool need not wait for it.
            if self.used is not None:
                self.used.clean_up()
                self.used = None

    def start(self) -> None:
        """Start the engine, unless it runs."""
        if self.sandbox is None:
            self.sandbox = _core.Sandbox(self.cache, self.engine)

    def run(self, request: Frame) -> Frame:
        """Run a unit."""
        self.start()
        program_id = request.first[:32]
        job_key = request.first[32:] or None
        path, _, model = request.second.partition(b"\0")
        blobs, module, reuse = marshal.loads(model) if model else ("", b"", None)
        # An uploaded copy of an installed model's program must not find the model loaded.
        key = program_id, blobs
        program = self.programs.get(key)
        if program is None:
            program, compiled = self.load(program_id, os.fsdecode(path), blobs, module)
            # Mapped weights raise the peak too, and a fresh process would only verify them again.
            if compiled and not blobs and request.other and peak_memory_bytes() > self.compiler_bytes:
                return Frame(messages.FRESH)
            self.programs[key] = program
            if len(self.programs) > PROGRAMS_KEPT:
                self.programs.popitem(last=False)
            self.channel.send(Frame(messages.RUNNING))
        self.programs.move_to_end(key)
        if program.context_bytes != self.context_bytes:
            self.context_bytes = program.context_bytes
            self.limit_memory()
        if reuse is not None:
            program = self.with_prompts(program, *reuse)
        begin = time.perf_counter()
        reused = self.reused_tokens()
        on_output = self.send_output if request.status & messages.STREAMS else None
        files = (self.manifest, self.read_chunk) if request.status & messages.HAS_FOLDER else ()
        # A sealed unit's log leaves the sandbox only encrypted.
        tail = None if job_key else self.log_sender.begin(is_live=bool(request.status & messages.LOGS))
        try:
            outcome = program.run(request.third, request.number, job_key, on_output, *files, tail=tail)
        finally:
            if tail is not None:
                self.log_sender.end()
        seconds = time.perf_counter() - begin
        self.used = program
        reused = self.reused_tokens() - reused
        log = outcome.log if tail is None else self.log_sender.whole(outcome.log)
        return Frame(messages.DONE, outcome.status, outcome.fuel, reused, seconds, outcome.output, log)

    def with_prompts(self, program: _core.Program, requester: bytes, size_bytes: int) -> _core.Program:
        """Give a program the prompt cache. A new size empties it."""
        if size_bytes != self.prompt_bytes:
            self.prompts = _core.PromptCache(size_bytes) if size_bytes else None
            self.prompt_bytes = size_bytes
            self.limit_memory()
        return program if self.prompts is None else program.with_prompt_cache(self.prompts, requester)

    def reused_tokens(self) -> int:
        """Return the prompt cache's counter."""
        return 0 if self.prompts is None else self.prompts.reused_tokens

    def read_chunk(self, chunk: bytes) -> bytes:
        """Read a chunk of the latest folder."""
        if chunk not in self.places:
            raise UnreadableChunk(chunk, "it is missing")
        place = self.places[chunk]
        return place if isinstance(place, bytes) else read_chunk(chunk, *place)

    def send_output(self, offset: int, data: bytes, fuel: int) -> None:
        """Pass on a part of a streaming unit's output."""
        self.channel.send(Frame(messages.OUTPUT, 0, fuel, offset, first=data))

    def load(
        self, program_id: bytes, path: str, blobs: str, module: bytes = b""
    ) -> tuple[_core.Program, bool]:
        """Return a program, and whether it had to be compiled."""
        assert self.sandbox is not None
        program = self.sandbox.load_cached(program_id)
        if program is not None:
            return program, False
        tried_at, refusal = self.refusals.get(program_id, (0.0, None))
        if refusal is not None and time.monotonic() - tried_at < REFUSAL_SECONDS:
            raise refusal
        try:
            if not module:
                with open(path, "rb") as file:  # noqa: PTH123
                    module = file.read()
        except OSError as error:
            raise _UnitFileMissing(
                f"program {program_id.hex()} cannot be read from {path}: {error.strerror}; install it again"
            ) from error
        if _core.blake3(b"noria/program/1" + module) != program_id:
            raise _UnitFileMissing(f"{path} is not program {program_id.hex()}; install it again")
        try:
            return self.compile(module, blobs), True
        except _core.BlobMissing as error:
            raise _UnitFileMissing(str(error)) from error
        except (_core.InvalidProgram, _core.CacheFailure) as error:
            # Cache the failure, so that queued units of the same program do not each repeat it.
            if len(self.refusals) >= REFUSALS_KEPT:
                self.refusals.clear()
            self.refusals[program_id] = (time.monotonic(), error.with_traceback(None))
            raise

    def compile(self, module: bytes, blobs: str) -> _core.Program:
        """Compile a program, or wait for another process to do so, and report progress."""
        assert self.sandbox is not None
        stop = threading.Event()
        reporter = threading.Thread(target=self.report, args=(stop,))
        reporter.start()
        # The compiler may need more memory than a unit.
        limit_memory(None)
        try:
            return self.sandbox.load(module, blobs=blobs or None)
        finally:
            self.limit_memory()
            stop.set()
            reporter.join()

    def report(self, stop: threading.Event) -> None:
        """Send progress messages until `stop` is set."""
        assert self.sandbox is not None
        with suppress(ChannelClosed):
            while not stop.wait(PROGRESS_SECONDS):
                stage, done, total = self.sandbox.progress()
                self.channel.send(Frame(messages.PROGRESS, 0, done, total, first=stage.encode()))


_ADDRESS_BYTES: Final = 16 << 30
"""Covers the reservations for a unit's memory and exceptions, 4 GiB each, stacks and small weights."""
_MODEL_ADDRESS_BYTES: Final = 32 << 30
"""Also covers the largest weights, which each of a model's two programs maps."""


def _attempt(run: Callable[[Frame], Frame], request: Frame) -> Frame:
    """Return the reply to a request, or an error frame."""
    try:
        return run(request)
    except _core.InvalidProgram as error:
        kind, message = error.args
        return _error_frame(messages.REFUSED, message, kind)
    except _core.CacheFailure as error:
        return _error_frame(messages.CACHE, str(error))
    except _core.SealBroken as error:
        return _error_frame(messages.BROKEN, str(error))
    except _UnitFileMissing as error:
        advice = _address_advice(request) if os.strerror(errno.ENOMEM) in str(error) else ""
        return _error_frame(messages.MISSING, f"{error}{advice}")
    except UnreadableChunk as error:
        chunk, reason = error.args
        return Frame(messages.NO_CHUNK, first=chunk, second=reason.encode(errors="replace"))
    except ChannelClosed:
        raise
    except MemoryError:
        return _error_frame(
            messages.FAILED,
            f"no memory for the unit{_address_advice(request)}; run fewer units at once, then retry",
        )
    except BaseException as error:
        # This includes engine panics, after which the process must not run another unit.
        return _error_frame(messages.FAILED, f"{type(error).__name__}: {error}{_address_advice(request)}")


def _address_advice(request: Frame) -> str:
    """Return the remedy if a limit on the address space may have caused a failure."""
    limit, _ = resource.getrlimit(resource.RLIMIT_AS)
    needed = _MODEL_ADDRESS_BYTES if b"\0" in request.second else _ADDRESS_BYTES
    if limit == resource.RLIM_INFINITY or limit >= needed:
        return ""
    return (
        f" (this process has {limit / 2**30:.1f} GiB of address space, and the sandbox reserves up to "
        f"{needed >> 30}: raise `ulimit -v`)"
    )


def _error_frame(kind: int, message: str, name: str = "") -> Frame:
    return Frame(kind, first=name.encode(), second=message.encode(errors="replace"))
