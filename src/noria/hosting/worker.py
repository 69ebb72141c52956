"""The process that runs applications and keeps their images. `noria.hosting.runner` starts it."""

from __future__ import annotations

import hashlib
import re
from collections import OrderedDict
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import Final

from noria import _core
from noria.hosting import version as versions
from noria.hosting.state import KEY_BYTES, STATE_BYTES_MAX, Output, clock_of, keyed_seed
from noria.work.files.manifest import Folder, InvalidFolder
from noria.work.pool import channel, process
from noria.work.pool.channel import Frame
from noria.work.runtimes import installed
from noria.work.units.ids import blob_id
from noria.work.units.logs import LOG_BYTES_MAX, marked
from noria.work.units.receipts import Status

REQUEST_FUEL: Final = 10**10
START_FUEL: Final = 2 * 10**11
CHANGED_BYTES_MAX: Final = 16 << 20
RESPONSE_BYTES_MAX: Final = 16 << 20
CHUNKS_KEPT: Final = 1024
APPS_KEPT: Final = 64
FUEL_PER_NANOSECOND: Final = 16
PAUSE_NANOSECONDS: Final = 10**6
"""Separates two writes, so that their times also differ in whole milliseconds."""

PREPARE, START, SERVE, WARM = range(4)
"""The ``status`` of a `RUN`. ``number`` is its time, and ``other`` the start-up's. Parts: the ids of the
version and the start state; the state's id and the seed; the request. `WARM` only builds a missing image.

The worker asks for each chunk and manifest with `NO_CHUNK`, and sends each new chunk as `OUTPUT`. In
`DONE`, ``other`` is 1 if a new start-up is due, and the third part is the new manifest, if any."""

_EXPORTS: Final = b"\x06memory\x02\x00\x06_start\x00\xef\x59"
_ADDED: Final = b"\x04turn\x00\x39\x0ahost_alloc\x00\xfb\x28"
"""The pinned module's exports, and its functions 57 and 5243."""


def runtime_module() -> bytes:
    """Return a copy of the pinned Python that also exports ``turn`` and ``host_alloc``."""
    old = bytes((7, 1 + len(_EXPORTS), 2))
    new = bytes((7, 1 + len(_EXPORTS + _ADDED), 4))
    return installed().path.read_bytes().replace(old + _EXPORTS, new + _EXPORTS + _ADDED, 1)


@dataclass(slots=True)
class _App:
    """An application that a worker has started. `program` is its image, and `start` its start-up's output."""

    version: Folder
    state: Folder
    """The latest state, which saves parsing it again."""
    start_clock: int
    environment: list[str]
    program: _core.Program | None = None
    start: Output | None = None
    size: int = 0


class _Worker(process.Worker):
    """The worker process's loop. It runs start-ups and requests, and keeps the most recently used images."""

    images_bytes_max: int

    def serve(self) -> None:
        self.python: _core.Program | None = None
        self.apps: OrderedDict[tuple[bytes, int], _App] = OrderedDict()
        self.chunk = lru_cache(CHUNKS_KEPT)(self.fetch)
        super().serve()

    def fetch(self, _app: bytes, chunk: bytes) -> bytes:
        """Ask the runner for a chunk. The cache's key includes the application, so tenants share none."""
        self.channel.send(Frame(channel.NO_CHUNK, first=chunk))
        data = self.channel.receive().first
        if blob_id(data) != chunk:
            raise _core.MachineFailure(f"the application's chunk {chunk.hex()} is missing or damaged")
        return data

    def folder(self, root: bytes) -> Folder:
        return Folder.parse(self.fetch(b"", root), bytes_max=STATE_BYTES_MAX)

    def runtime(self) -> _core.Program:
        if self.python is None:
            self.python = self.compile(runtime_module(), "")
        return self.python

    def run(self, request: Frame) -> Frame:
        self.start()
        if request.status == PREPARE:
            self.runtime()
            return Frame(channel.DONE)
        key = request.first, request.other
        if request.status == START or key not in self.apps:
            try:
                app, started = self.start_up(request)
            except (versions.InvalidVersion, InvalidFolder, _core.InvalidProgram, _core.BlobMissing) as error:
                return Frame(channel.DONE, Status.FAILED, second=str(error.args[-1]).encode(errors="replace"))
            if started.status != Status.OK:
                return started
            self.keep(key, app)
            if request.status == START:
                return started
        self.apps.move_to_end(key)
        if request.status == WARM:
            return Frame(channel.DONE)
        app = self.apps[key]
        root = request.second[:32]
        seed = request.second[32:]
        if app.state.id != root:
            app.state = self.folder(root)
        return self.turn(app, request, request.number, seed)

    def keep(self, key: tuple[bytes, int], app: _App) -> None:
        """Keep an image. An application has at most two, so that its start-ups cannot evict all others."""
        self.apps.pop(key, None)
        secret = app.state.salt[:KEY_BYTES]
        for old in [old for old, other in self.apps.items() if other.state.salt[:KEY_BYTES] == secret][:-1]:
            del self.apps[old]
        room = self.images_bytes_max - app.size
        while self.apps and (len(self.apps) == APPS_KEPT or sum(a.size for a in self.apps.values()) > room):
            self.apps.popitem(last=False)
        self.apps[key] = app

    def start_up(self, request: Frame) -> tuple[_App, Frame]:
        version = self.folder(request.first[:32])
        state = self.folder(request.first[32:])
        if {version.chunk_bytes, state.chunk_bytes} != {versions.CHUNK_BYTES}:
            raise versions.InvalidVersion("an application's chunks have 64 KiB; pack it with `noria deploy`")
        read = partial(self.chunk, request.first)
        settings = versions.Settings.of(version, read)
        environment = [f"{name}={value}" for name, value in settings.variables.items()]
        app = _App(version, state, clock_of(state, request.other), environment)
        if settings.kind == "python":
            app.program = self.runtime()
            seed = keyed_seed(state, request.other, b"start", version.id)
            return app, self.turn(app, request, request.other, seed, (versions.START, versions.SERVE))
        if settings.kind == "wasi":
            module = versions.read_file(version, versions.PROGRAM, read)
            app.program = self.compile(module, "")
            app.size = 4 * len(module)
        return app, Frame(channel.DONE)

    def turn(
        self, app: _App, request: Frame, time: int, seed: bytes, scripts: tuple[str, str] | None = None
    ) -> Frame:
        """Run a request, or a start-up if there are `scripts`."""
        if app.program is None:
            return Frame(channel.DONE, Status.FAILED, second=b"a static site runs no requests")
        read = partial(self.chunk, request.first)
        clock = clock_of(app.state, time)
        outcome, image = app.program.run_app(
            b"" if scripts else request.third,
            START_FUEL if scripts else REQUEST_FUEL,
            seed=seed,
            manifests=(app.version.manifest, app.state.manifest),
            times=(app.start_clock, clock),
            room=min(CHANGED_BYTES_MAX, STATE_BYTES_MAX - app.state.size),
            environment=app.environment,
            read_chunk=read,
            derive=derive,
            scripts=scripts,
        )
        self.used = None if scripts else app.program
        printed = marked(outcome.log, LOG_BYTES_MAX)

        def failed(status: int, reason: object = "") -> Frame:
            return Frame(channel.DONE, status, outcome.fuel, second=printed + str(reason).encode())

        if outcome.status != Status.OK:
            return failed(outcome.status)
        output = Output(outcome.output)
        if len(output.response) > RESPONSE_BYTES_MAX:
            return failed(Status.OUTPUT_LIMIT, "the response exceeds 16 MiB")
        clock += outcome.fuel // FUEL_PER_NANOSECOND + PAUSE_NANOSECONDS
        try:
            state = output.applied(app.version, app.state, clock, is_start=bool(scripts))
        except InvalidFolder as error:
            return failed(Status.OUTPUT_LIMIT, f"the state is full: {error}")
        cause = output.outdates(app.start, state, read) if app.start else None
        is_due = cause is not None
        log = printed + (_about_restart(cause) if cause else b"")
        if not scripts or request.status == START:
            for data in output.chunks.values():
                self.channel.send(Frame(channel.OUTPUT, first=data))
        if scripts:
            if image is None:
                return failed(Status.FAILED, "the application exited during its start-up")
            output.response = b""
            output.chunks = {}
            app.program = image
            app.start = output
            app.size = image.image_bytes
        manifest = b"" if state == app.state else state.manifest
        app.state = state
        return Frame(channel.DONE, Status.OK, outcome.fuel, is_due, 0, output.response, log, manifest)


def _about_restart(path: str) -> bytes:
    """Return the log's line about a repeated start-up. The log is no part of what hosts sign."""
    if path.startswith("commands/") or path == "commands":
        return b""
    what = "data that it loads" if path == "noria-start" else repr(path.removeprefix(versions.FILES))
    return f"noria: the start-up runs again, because the request has changed {what}\n".encode()


def main(images_bytes_max: int) -> None:
    """Serve a runner."""
    _Worker.images_bytes_max = images_bytes_max
    process.main(_Worker)


# The device ``/dev/kdf``, which hashes an application's passwords at native speed.


MEMORY_MAX: Final = 64 << 20
KEY_BYTES_MAX: Final = 1024
HASHES: Final = {b"sha1": (20, 2000), b"sha224": (28, 2000), b"sha256": (32, 2000)}
HASHES.update({b"sha384": (48, 4000), b"sha512": (64, 4000)})
"""The size of each digest, and the fuel for one iteration."""

_REQUEST: Final = re.compile(
    rb"(?:scrypt (N) (N) (N)|pbkdf2 (\w+) (N)) (N) ([0-9a-f]*) ([0-9a-f]*)\n?".replace(b"N", rb"[1-9]\d{0,8}")
)


def derive(request: bytes, fuel: int) -> tuple[int, bytes]:
    """Return the price of a request and its key. An invalid or unaffordable request gets no key."""
    price = 100_000 + 64 * len(request)
    found = _REQUEST.fullmatch(request)
    if found is None or len(found[7]) % 2 or len(found[8]) % 2 or int(found[6]) > KEY_BYTES_MAX:
        return price, b""
    size = int(found[6])
    password = bytes.fromhex(found[7].decode())
    salt = bytes.fromhex(found[8].decode())
    if found[4] in HASHES:
        digest_bytes, each = HASHES[found[4]]
        iterations = int(found[5])
        price += -(-size // digest_bytes) * (iterations * each + 16 * len(salt))
        if price <= fuel:
            return price, hashlib.pbkdf2_hmac(found[4].decode(), password, salt, iterations, size)
    elif found[1]:
        n, r, p = map(int, found.group(1, 2, 3))
        if 128 * r * (n + p + 2) > MEMORY_MAX or n == 1 or n & (n - 1) or n.bit_length() > 16 * r:
            return price, b""
        price += r * p * (4000 * n + 64 * len(salt) + 64 * size + 16_000)
        if price <= fuel:
            return price, hashlib.scrypt(
                password, salt=salt, n=n, r=r, p=p, maxmem=2 * MEMORY_MAX, dklen=size
            )
    return price, b""
