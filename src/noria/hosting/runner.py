"""Runs applications' start-ups and requests."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Protocol

from noria import _core
from noria.hosting import version as versions
from noria.primitives import rlp
from noria.primitives.hashes import blake3
from noria.work.files.manifest import Entry, Folder
from noria.work.files.output import split_output
from noria.work.folders import compiled_folder
from noria.work.functions import capture
from noria.work.ids import BlobId, blob_id
from noria.work.receipts import Status
from noria.work.runtimes import installed

REQUEST_FUEL: Final = 10**10
START_FUEL: Final = 2 * 10**11
STATE_BYTES_MAX: Final = 256 << 20
RESPONSE_BYTES_MAX: Final = 16 << 20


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


def state_of(entries: Iterable[Entry], key: bytes) -> Folder:
    """Return a state, or raise `InvalidFolder`."""
    return Folder(entries, versions.CHUNK_BYTES, key, bytes_max=STATE_BYTES_MAX)


def keyed_seed(state: Folder, time: int, *parts: bytes) -> bytes:
    """Return a seed that only those can predict who know the state's salt."""
    return blake3(b"noria/app-seed/1" + rlp.encode([state.salt, state.id, time.to_bytes(8), *parts]))


class Runner:
    """Runs applications on one event loop."""

    def __init__(self, workers: int = 2, *, cache: Path | None = None) -> None:
        self._sandbox = _core.Sandbox(cache or compiled_folder())
        self._python: _core.Program | None = None

    async def prepare(self, progress: Callable[[str, int, int], None] | None = None) -> None:
        """Compile Python for applications, unless this machine has done so."""

    async def close(self) -> None:
        """End the workers."""

    async def start(self, app: App, chunks: Chunks) -> Ran:
        """Run a start-up."""
        if versions.Settings.of(app.version, chunks.read).kind != "python":
            return Ran(app.start_state)
        return await asyncio.to_thread(self._run, app, app.start_state, None, chunks)

    async def run(
        self, app: App, state: Folder, request: bytes, time: int, seed: bytes, chunks: Chunks
    ) -> Ran:
        """Answer a request."""
        return await asyncio.to_thread(self._run, app, state, request, chunks)

    def _run(self, app: App, state: Folder, request: bytes | None, chunks: Chunks) -> Ran:
        files = {entry.path: entry for entry in (*app.version.entries, *state.entries)}
        parents = {path[: at + 1] for path in files for at, letter in enumerate(path[:-1]) if letter == "/"}
        folder = Folder((entry for entry in files.values() if entry.path not in parents), state.chunk_bytes)
        if versions.Settings.of(app.version, chunks.read).kind == "wasi":
            program = self._sandbox.load(versions.read_file(app.version, versions.PROGRAM, chunks.read))
            data = request or b""
        else:
            program = self._python = self._python or self._sandbox.load(installed().path.read_bytes())
            stdin = f"open('/tmp/in', 'wb', 0).write({request!r})\nos.close(0)\n"
            stdin += "os.open('/tmp/in', os.O_RDONLY)\n"
            serve = "" if request is None else stdin + versions.SERVE
            script = f"{versions.START}\nimport os\n{serve}\nos._exit(0)"
            data = capture(exec).call([script, {"__name__": "__main__"}]).archive
        outcome = program.run(data, START_FUEL, folder=folder.manifest, read_chunk=chunks.read)
        if outcome.status or outcome.output[4:].startswith(b"NoriaRe"):
            return Ran(
                state, Status(outcome.status or 1), log=outcome.log + outcome.output, fuel=outcome.fuel
            )
        response, changed = split_output(outcome.output)
        entries, new = {entry.path: entry for entry in state.entries}, {}
        for path, content in changed.items():
            pieces = [
                content[at : at + state.chunk_bytes] for at in range(0, len(content), state.chunk_bytes)
            ]
            entries[path] = Entry(path, len(content), tuple(map(blob_id, pieces)))
            new |= dict(zip(entries[path].chunks, pieces, strict=True))
        return Ran(
            state_of(entries.values(), state.salt), Status.OK, response, new, outcome.log, outcome.fuel
        )
