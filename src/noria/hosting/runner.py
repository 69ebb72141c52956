"""Runs applications' start-ups and requests in worker processes, which keep their images."""

from __future__ import annotations

import asyncio
import socket
import subprocess
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final, Protocol

from noria._core import MachineFailure
from noria.hosting.state import STATE_BYTES_MAX
from noria.hosting.worker import APPS_KEPT, PREPARE, SERVE, START, WARM
from noria.primitives.types import Hash32
from noria.work.files.manifest import Folder
from noria.work.folders import compiled_folder
from noria.work.pool import channel
from noria.work.pool.channel import HEADER, Frame
from noria.work.pool.handle import WorkerSettings, start_worker
from noria.work.units.ids import BlobId, blob_id
from noria.work.units.receipts import Status
from noria.work.workers import MEMORY_BYTES

IMAGES_BYTES: Final = 1 << 30
WALL_SECONDS: Final = 1800.0
"""Fuel bounds every run, so this only detects a hung machine. It covers a compilation."""
RECEIVE_BYTES: Final = 64 << 10
SMALL_MANIFEST_BYTES: Final = 4 << 10
"""Parsing such a manifest takes less time than passing it to a thread."""

_CODE: Final = (
    "import sys; sys.path.insert(0, sys.argv.pop(1)); from noria.hosting.worker import main; main({})"
)

OnProgress = Callable[[str, int, int], None]
"""Receives the stage of a compilation, and the numbers of finished and of all functions."""


class Chunks(Protocol):
    """The chunks of one application."""

    def read(self, chunk: BlobId, /) -> bytes:
        """Return a chunk. The runner calls this on its event loop."""


@dataclass(frozen=True, slots=True)
class App:
    """Everything that determines a start-up, and so its image."""

    version: Folder
    start_state: Folder
    start_time: int


@dataclass(frozen=True, slots=True)
class Ran:
    """The result of a run. `state` is the old one if nothing differs or the run failed."""

    state: Folder
    status: Status = Status.OK
    response: bytes = b""
    new_chunks: dict[BlobId, bytes] = field(default_factory=dict)
    log: bytes = b""
    fuel: int = 0
    needs_start: bool = False


class _Process:
    """One worker. `served` names the applications whose images it probably has."""

    def __init__(self, settings: WorkerSettings, images_bytes: int) -> None:
        self.socket, theirs = socket.socketpair()
        self.socket.setblocking(False)
        self._unread = bytearray()
        self.served: deque[bytes] = deque(maxlen=APPS_KEPT)
        with theirs:
            code = ("-c", _CODE.format(images_bytes))
            self.process = start_worker(settings, theirs.fileno(), subprocess.DEVNULL, code)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    async def send(self, frame: Frame) -> None:
        message = b"".join((HEADER.pack(*frame[:5], *map(len, frame[5:])), *frame[5:]))
        await asyncio.get_running_loop().sock_sendall(self.socket, message)

    async def receive(self) -> Frame:
        kind, status, number, other, seconds, *lengths = HEADER.unpack(await self._read(HEADER.size))
        return Frame(kind, status, number, other, seconds, *[await self._read(length) for length in lengths])

    async def _read(self, length: int) -> bytes:
        if length > channel.PART_BYTES_MAX:
            raise ConnectionError("it sent an invalid message")
        # Each receive costs a turn of the event loop, so it takes all that has arrived.
        while len(self._unread) < length:
            more = await asyncio.get_running_loop().sock_recv(self.socket, RECEIVE_BYTES)
            if not more:
                raise ConnectionError("it has ended, perhaps for lack of memory")
            self._unread += more
        data = bytes(self._unread[:length])
        del self._unread[:length]
        return data


class Runner:
    """A pool of worker processes that run applications' start-ups and requests, for one event loop.

    An *image* is an application's memory after its start-up, from which each request begins. Each of the
    `workers` keeps up to `images_bytes` of images.

    A method raises `MachineFailure` if this machine has no result, and passes on the errors of `Chunks`.
    Cancelling a run ends its worker, whose images must then be rebuilt.
    """

    def __init__(
        self, workers: int = 2, *, cache: Path | None = None, images_bytes: int = IMAGES_BYTES
    ) -> None:
        settings = WorkerSettings(cache or compiled_folder(), "wasmtime", MEMORY_BYTES, 0, 0)
        self._new = partial(_Process, settings, images_bytes)
        self._turns = asyncio.Semaphore(workers)
        self._idle: list[_Process] = []
        self._busy: set[_Process] = set()
        self._is_closed = False

    async def prepare(self, progress: OnProgress | None = None) -> None:
        """Compile Python for applications, unless this machine has done so. The runtime must be installed."""
        await self._ask(Frame(channel.RUN, PREPARE), {}, None, progress)

    async def close(self) -> None:
        """End the workers. Their runs fail."""
        self._is_closed = True
        for worker in (*self._idle, *self._busy):
            worker.kill()
        while self._idle:
            self._idle.pop().socket.close()

    async def start(self, app: App, chunks: Chunks) -> Ran:
        """Run a start-up. An invalid version gives a failed run."""
        return await self._run(START, app, app.start_state, b"", app.start_time, b"", chunks)

    async def warm_up(self, app: App, chunks: Chunks) -> None:
        """Repeat a start-up for its image alone, unless an idle worker has that."""
        await self._run(WARM, app, app.start_state, b"", app.start_time, b"", chunks)

    async def run(
        self, app: App, state: Folder, request: bytes, time: int, seed: bytes, chunks: Chunks
    ) -> Ran:
        """Answer a request. The worker first repeats the start-up if it lacks the image."""
        return await self._run(SERVE, app, state, request, time, seed, chunks)

    async def _run(
        self, task: int, app: App, state: Folder, request: bytes, time: int, seed: bytes, chunks: Chunks
    ) -> Ran:
        parts = app.version.id + app.start_state.id, state.id + seed, request
        manifests = {bytes(folder.id): folder.manifest for folder in (app.version, app.start_state, state)}
        done, new = await self._ask(
            Frame(channel.RUN, task, time, app.start_time, 0, *parts), manifests, chunks
        )
        if done.status != Status.OK:
            return Ran(state, Status(done.status), log=done.second, fuel=done.number)
        if done.third:
            parse = partial(Folder.parse, done.third, bytes_max=STATE_BYTES_MAX)
            state = parse() if len(done.third) <= SMALL_MANIFEST_BYTES else await asyncio.to_thread(parse)
        return Ran(state, Status.OK, done.first, new, done.second, done.number, bool(done.other))

    async def _ask(
        self,
        order: Frame,
        manifests: dict[bytes, bytes],
        chunks: Chunks | None,
        progress: OnProgress | None = None,
    ) -> tuple[Frame, dict[BlobId, bytes]]:
        new: dict[BlobId, bytes] = {}
        unreadable: Exception | None = None
        async with self._turns:
            worker = self._take(order.first)
            is_sound = False
            try:
                async with asyncio.timeout(WALL_SECONDS):
                    await worker.send(order)
                    while (frame := await worker.receive()).kind in _UNFINISHED:
                        if frame.kind == channel.OUTPUT:
                            new[blob_id(frame.first)] = frame.first
                        elif frame.kind == channel.NO_CHUNK and chunks is not None:
                            try:
                                data = manifests.get(frame.first) or chunks.read(BlobId(Hash32(frame.first)))
                            except Exception as error:
                                data = b""
                                unreadable = error
                            await worker.send(Frame(channel.OUTPUT, first=data))
                        elif progress is not None:
                            progress(frame.first.decode(), frame.number, frame.other)
                # A compilation leaves a worker large.
                is_sound = (frame.kind == channel.DONE or unreadable is not None) and order.status != PREPARE
            except OSError as error:
                raise MachineFailure(f"an application's worker failed: {str(error) or 'it hangs'}") from error
            finally:
                self._busy.remove(worker)
                if is_sound and not self._is_closed:
                    self._idle.append(worker)
                else:
                    worker.kill()
                    worker.socket.close()
        if frame.kind != channel.DONE:
            raise unreadable or MachineFailure(frame.second.decode(errors="replace"))
        return frame, new

    def _take(self, app: bytes) -> _Process:
        """Take an idle worker, preferably one that has the image."""
        if self._is_closed:
            raise MachineFailure("the runner of applications is closed")
        for dead in [worker for worker in self._idle if worker.process.poll() is not None]:
            self._idle.remove(dead)
            dead.socket.close()
        try:
            self._idle = self._idle or [self._new()]
        except OSError as error:
            raise MachineFailure(f"an application's worker cannot start: {error}") from error
        worker = max(reversed(self._idle), key=lambda worker: app in worker.served)
        self._idle.remove(worker)
        self._busy.add(worker)
        if app not in worker.served:
            worker.served.append(app)
        return worker


_UNFINISHED: Final = (channel.OUTPUT, channel.NO_CHUNK, channel.PROGRESS)
