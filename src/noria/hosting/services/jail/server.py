"""A service's jail, for asyncio: it runs commands, reaches their ports, and pauses them."""

from __future__ import annotations

import asyncio
import errno
import json
import os
import signal
import socket
import struct
import tempfile
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, TypeAlias

from noria._core import MachineFailure
from noria.hosting.services.jail import worker
from noria.hosting.services.jail.environment import resident, variables_of
from noria.hosting.services.jail.orders import JailWorkerAnswer, JailWorkerClient
from noria.hosting.services.jail.processes import Status, all_processes, descendants, status_of
from noria.hosting.services.settings import ServiceSettings
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.connections.relay import JailRelay
from noria.jail.connections.traffic import TrafficReport
from noria.jail.cores import claim_cores
from noria.jail.mounts.view import DATA, View
from noria.jail.process import DEATH_SECONDS, Jail, JailBroken, hand_over, remove_folder
from noria.jail.protocol.calls import Call
from noria.jail.usage import Meter
from noria.jail.watch import Storage, Watch

ANSWER_SECONDS: Final = 60
"""A worker that takes longer for an order counts as dead."""

StartJail: TypeAlias = Callable[..., Awaitable["ServerJail"]]
"""Takes the arguments of `ServerJail.start`."""


@dataclass(frozen=True, slots=True)
class OutsideAccess:
    """What a jail may connect to, and when. The attributes are the arguments of `JailRelay`."""

    destinations: tuple[str, ...]
    policy: ConnectionPolicy
    gate: Callable[[], bool]


class Process:
    """A command in a jail, with all its descendants. Those that outlive it by a second are killed."""

    def __init__(self, number: int, ended: asyncio.Task[int], orders: JailWorkerClient) -> None:
        self.number = number
        self._ended = ended
        self._orders = orders

    async def wait(self) -> int:
        """Return the exit code, negative for a signal, after all output. A jail's end counts as SIGKILL."""
        return await asyncio.shield(self._ended)

    async def stop(self, grace_seconds: float) -> None:
        """Send SIGTERM, and SIGKILL after the grace, or raise `MachineFailure` if a process survives.

        A pause goes on, so its processes can end cleanly only if the jail resumes in time.
        """
        self._orders.tell(worker.STOP, self.number, max(0, round(grace_seconds * 1000)))
        if not (await asyncio.wait([self._ended], timeout=grace_seconds + DEATH_SECONDS))[0]:
            raise JailBroken(f"a process has survived SIGKILL for {DEATH_SECONDS} s: check the disk")


class ServerJail:
    """A service's running jail, in which the node starts commands, connects to ports and pauses processes.

    It lasts until `close`. All failures of the machine are `MachineFailure`.
    """

    def __init__(
        self, thread: ThreadPoolExecutor, opened: _JailResources, variables: Mapping[str, str]
    ) -> None:
        self._thread = thread
        self._opened = opened
        self._variables = variables
        self._clock = CpuClock(opened.jail.meter)
        self._orders = JailWorkerClient(opened.jail.channel, self._break)
        self._failure = "the jail is closed"
        self._closing: asyncio.Future[bool] | None = None
        self._running: set[asyncio.Task[int]] = set()

    @classmethod
    async def start(
        cls,
        folder: Path,
        data: Path,
        view: View,
        settings: ServiceSettings,
        variables: Mapping[str, str],
        packages: Sequence[Path],
        *,
        niceness: int,
        storage_bytes: int,
        access: OutsideAccess | None = None,
    ) -> ServerJail:
        """Start a jail without a process. `folder` is its scratch space, and `data` outlasts it.

        Each of `packages` is laid out as by ``pip install --target``. `storage_bytes` covers `data` too.
        """
        # bubblewrap dies with the thread that starts it, so each jail keeps one.
        thread = ThreadPoolExecutor(1, "noria-service-jail")
        arguments = folder.absolute(), data.absolute(), view, settings, packages, niceness, storage_bytes
        opening = thread.submit(_JailResources, *arguments, access)
        try:
            return cls(thread, await asyncio.wrap_future(opening), variables_of(settings.port, variables))
        except BaseException as error:
            # The next jail may get the same folder.
            closing = thread.submit(lambda: opening.result().close())
            thread.shutdown(wait=False)
            with suppress(Exception):
                await asyncio.shield(asyncio.wrap_future(closing))
            if isinstance(error, OSError):
                raise MachineFailure(f"the jail cannot use its folders ({error}): check the disk") from error
            raise

    async def spawn(self, command: Sequence[str], on_output: Callable[[int, bytes], None]) -> Process:
        """Start a command in ``/data``; during a pause, only at its end. One that cannot run exits with 127.

        `on_output` gets the stream, 1 or 2, and at most 64 KiB.
        """
        if not command:
            raise ValueError("a command needs a program")
        self._require_open()
        try:
            with ExitStack() as stack, tempfile.TemporaryFile(dir=self._opened.jail.folder) as file:
                file.write(json.dumps([list(command), self._variables, self._opened.cores]).encode())
                file.seek(0)
                passed = [os.dup(file.fileno())]
                stack.callback(os.close, passed[0])
                outputs = []
                for stream in (1, 2):
                    reading, writing = os.pipe()
                    stack.callback(os.close, writing)
                    outputs.append(JailOutputReader(reading, partial(on_output, stream)))
                    stack.callback(outputs[-1].finish)
                    # Otherwise the command could not open /dev/stdout.
                    hand_over(writing)
                    passed.append(writing)
                stack.pop_all()
        except OSError as error:
            raise MachineFailure(f"this machine cannot start a command: {error}") from error
        number, answer = self._orders.ask(worker.SPAWN, 0, passed)
        ended = asyncio.create_task(self._follow(answer, outputs))
        self._running.add(ended)
        ended.add_done_callback(self._running.discard)
        return Process(number, ended, self._orders)

    async def ports(self, process: Process) -> list[int]:
        """Return the TCP ports of a command and its descendants that `connect` reaches, its own first."""
        answer = await self._ask(worker.PORTS, process.number)
        return [port for (port,) in struct.iter_unpack("<H", answer.rest)]

    async def connect(self, port: int) -> socket.socket:
        """Return a non-blocking connection to a port on the jail's loopback, also during a pause.

        Raises `ConnectionError` if nothing listens, or if the server's backlog stays full for 20 s.
        """
        if not 0 < port < 1 << 16:
            raise ConnectionRefusedError(errno.ECONNREFUSED, f"{port} is no port")
        answer = await self._ask(worker.CONNECT, port)
        if answer.link is not None:
            return answer.link
        code = answer.value if answer.value in errno.errorcode else errno.ECONNRESET
        kind = ConnectionRefusedError if code == errno.ECONNREFUSED else ConnectionError
        raise kind(code, f"the server takes no connection on port {port}: {os.strerror(code)}")

    async def pause(self) -> None:
        """Return when every thread is stopped. After a `MachineFailure`, the processes run on."""
        code = (await self._ask(worker.PAUSE)).value
        if code == errno.ECANCELED:
            raise MachineFailure("the jail was resumed before its processes had stopped")
        if code:
            raise MachineFailure(f"the service's processes have not stopped in {worker.PAUSE_SECONDS} s")

    async def resume(self) -> None:
        """Continue what `pause` has stopped, however often that was called."""
        await self._ask(worker.RESUME)

    def cpu_seconds(self) -> float:
        """Return the CPU time of all processes so far. It never falls, and is never too high."""
        if self._closing is None:
            self._clock.update()
        return self._clock.seconds

    async def check(self) -> None:
        """Raise `LimitReached` for too much memory, disk or threads, or `MachineFailure` for a dead jail.

        Call it about four times a second while the jail works. The caller closes the jail after an error.
        """
        self._require_open()
        try:
            await asyncio.wrap_future(self._thread.submit(self._opened.check))
        except OSError as error:
            raise MachineFailure(f"this machine cannot measure the jail: {error}") from error
        self._require_open()

    def take_report(self) -> TrafficReport:
        """Return what the outgoing connections have done since the last report."""
        relay = self._opened.relay
        return relay.take_report() if relay else TrafficReport()

    async def flush(self) -> None:
        """Before `close`, give the bytes that the jail has written to outgoing connections time to leave."""
        if relay := self._opened.relay:
            await asyncio.to_thread(relay.pause)

    async def close(self) -> None:
        """Kill everything and remove the scratch space, or raise `MachineFailure` if a process survives.

        A disk may stall only for a while, so the next call tries again.
        """
        if self._closing is not None and self._closing.done() and not self._closing.result():
            self._closing = asyncio.wrap_future(self._thread.submit(self._opened.close))
        is_dead = await asyncio.shield(self._begin_closing())
        if self._running:
            await asyncio.wait(self._running)
        if not is_dead:
            raise JailBroken(f"a process has survived SIGKILL for {DEATH_SECONDS} s: check the disk")
        self._thread.shutdown(wait=False)

    def _begin_closing(self) -> asyncio.Future[bool]:
        if self._closing is None:
            self._clock.update()
            self._orders.close()
            self._closing = asyncio.wrap_future(self._thread.submit(self._opened.close))
        return self._closing

    def _break(self, error: JailBroken | None) -> None:
        if self._closing is None:
            self._failure = "the jail has ended unexpectedly"
            with suppress(OSError):
                self._failure = str(error or self._opened.jail.ended())
            self._begin_closing()

    def _require_open(self) -> None:
        if self._closing is not None:
            raise JailBroken(self._failure)

    async def _ask(self, kind: int, value: int = 0) -> JailWorkerAnswer:
        _, future = self._orders.ask(kind, value)
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                answer = await future
        except TimeoutError:
            self._break(JailBroken(f"the jail has not answered in {ANSWER_SECONDS} s: lower the load"))
            answer = None
        except asyncio.CancelledError:
            # The answer may have arrived together with the cancellation, and nobody else would close its
            # socket.
            if future.done() and not future.cancelled() and (late := future.result()) and late.link:
                late.link.close()
            raise
        if answer is None:
            raise JailBroken(self._failure)
        return answer

    async def _follow(
        self, future: asyncio.Future[JailWorkerAnswer | None], outputs: list[JailOutputReader]
    ) -> int:
        with ExitStack() as stack:
            for output in reversed(outputs):
                stack.callback(output.finish)
            if (answer := await future) is not None:
                # The worker is not trusted, so its number is limited to the range of exit codes and signals.
                return max(-signal.NSIG, min(answer.value, 255))
            await asyncio.shield(self._begin_closing())
            return -signal.SIGKILL


class _JailResources:
    """The operating system's resources of a `ServerJail`: its process, cores, relay and limits.

    Its constructor and its methods block, and run in the jail's own thread.
    """

    def __init__(
        self,
        folder: Path,
        data: Path,
        view: View,
        settings: ServiceSettings,
        packages: Sequence[Path],
        niceness: int,
        storage_bytes: int,
        access: OutsideAccess | None,
    ) -> None:
        if (python := view.pythons.get(settings.python)) is None:
            raise MachineFailure(f"this machine has no Python {settings.python}: add it with --native-python")
        if hidden := view.folders_below(DATA):
            raise MachineFailure(f"a service's {DATA} would hide {hidden[0]}: move that, for example to /opt")
        packages = [one.absolute() for one in packages]
        connect = access.destinations if access else ()
        call = Call(
            settings.cores,
            settings.memory_bytes,
            seconds=1,
            nonce=b"",
            python=settings.python,
            connect=connect,
        )
        self.relay: JailRelay | None = None
        folder.mkdir(0o700, parents=True, exist_ok=True)
        remove_folder(folder / "jail")
        with ExitStack() as stack:
            self.cores = stack.enter_context(claim_cores(settings.cores, ()))
            additions = resident(data, python, packages)
            self.jail = Jail(
                folder / "jail", view, call, packages, b"", niceness=niceness, resident=additions
            )
            stack.callback(self.jail.close)
            if access and (sockets := self.jail.sockets):
                self.relay = JailRelay(
                    sockets.dns, sockets.listeners, connect, access.policy, gate=access.gate
                )
                stack.callback(self.relay.close)
                self.relay.resume()
            self.jail.lower_priority()
            self._watch = Watch(self.jail, Storage(folder, storage_bytes), settings.memory_bytes)
            self._stack = stack.pop_all()

    def check(self) -> None:
        self.jail.lower_priority()
        self._watch.check()

    def close(self) -> bool:
        """Return whether all processes have died. Only then is anything released."""
        # The connections end first, because a process that survives must not keep them.
        try:
            if self.relay:
                self.relay.close()
        finally:
            is_dead = self.jail.kill()
        if not is_dead:
            return False
        self._stack.close()
        return True


# Counts the CPU time of a jail from outside, and never too much.


_Reading = dict[tuple[int, int], Status]


class CpuClock:
    """Measures a jail's CPU time: that of its living processes, and of all that they have waited for.

    The kernel forgets the children of a process that ignores ``SIGCHLD``. These count as far as a reading has
    seen them.
    """

    def __init__(self, meter: Meter) -> None:
        self._proc = meter.proc
        self._ticks = 0
        self._forgotten_ticks = 0
        self._settled: _Reading = {}

    @property
    def seconds(self) -> float:
        """The time at the last update."""
        return self._ticks / os.sysconf("SC_CLK_TCK")

    def update(self) -> None:
        """Read the processes. The jail must not be closed."""
        with suppress(OSError):
            before = all_processes(self._proc)
            # A child's time moves to an ancestor. Read in this order, it can be missed but not seen twice.
            reading: _Reading = {}
            for one in descendants(before, 0):
                now = status_of(self._proc, one.pid)
                if now is not None and now.key == one.key and not now.is_reaped:
                    reading[now.key] = now
            inherited = {one.key: one.children_ticks for one in before}
            # Only two equal readings show that no process has ended, and no time has moved, between them.
            if inherited == {key: one.children_ticks for key, one in reading.items()}:
                self._settle(reading)
            ticks = sum(one.own_ticks + one.children_ticks for one in reading.values())
            self._ticks = max(self._ticks, ticks + self._forgotten_ticks)

    def _settle(self, reading: _Reading) -> None:
        """Add the time of the processes that have vanished since the last reading without being waited for.

        That is the time of all vanished processes, less what the remaining ones have inherited from children.
        """
        missing = 0
        for key, old in self._settled.items():
            if key in reading:
                missing -= reading[key].children_ticks - old.children_ticks
            else:
                missing += old.own_ticks + old.children_ticks
        self._forgotten_ticks += max(0, missing)
        self._settled = reading


# Reads one output stream of a jailed command. A command that prints too fast has to wait.


PIECE_BYTES: Final = 64 << 10
PAUSE_SECONDS: Final = 0.004
"""Follows each piece, so a stream carries at most 16 MB a second."""
PIPE_BYTES_MAX: Final = 1 << 20
"""The most that Linux lets an ordinary user's pipe hold."""


class JailOutputReader:
    """Reads one output stream of a jailed command at a bounded rate. It owns the reading end of the pipe."""

    def __init__(self, pipe: int, on_data: Callable[[bytes], None]) -> None:
        self._pipe = pipe
        self._on_data = on_data
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        os.set_blocking(pipe, False)
        self._listen()

    def finish(self) -> None:
        """Pass on what the pipe still holds, and close it."""
        if self._timer is not None:
            self._timer.cancel()
        self._loop.remove_reader(self._pipe)
        try:
            rest = b""
            with suppress(BlockingIOError):
                rest = os.read(self._pipe, PIPE_BYTES_MAX)
            for at in range(0, len(rest), PIECE_BYTES):
                self._on_data(rest[at : at + PIECE_BYTES])
        finally:
            os.close(self._pipe)

    def _listen(self) -> None:
        self._loop.add_reader(self._pipe, self._read)

    def _read(self) -> None:
        try:
            data = os.read(self._pipe, PIECE_BYTES)
        except BlockingIOError:
            return
        self._loop.remove_reader(self._pipe)
        if data:
            self._timer = self._loop.call_later(PAUSE_SECONDS, self._listen)
            self._on_data(data)
