"""Runs an application on this machine, with the hosts' machine and limits."""

from __future__ import annotations

import asyncio
import os
import re
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import msgspec

from noria.hosting.advice import LoggedWarnings
from noria.hosting.client.packing import Packed
from noria.hosting.client.trial_visits import TrialVisitor
from noria.hosting.host.store import AppStore
from noria.hosting.http_messages import Headers, HttpError, HttpRequest, HttpResponse, parse_response
from noria.hosting.machine import Position, Step, Write, step
from noria.hosting.runner import App, Chunks, Runner
from noria.hosting.state import KEY_BYTES, clock_of, state_of
from noria.hosting.version import CHUNK_BYTES, CannotHost, InvalidVersion, Read, Update, read_file
from noria.primitives.differences import NOTHING_ALLOWED, Allowed
from noria.primitives.disk.file_lock import lock_as_owner
from noria.primitives.text import one_line
from noria.work.files.manifest import Entry, Folder
from noria.work.runtimes import ensure_installed
from noria.work.units.ids import BlobId
from noria.work.units.receipts import Status

OnLog = Callable[[bytes], None]
REQUEST_SECONDS: Final = 30
START_SECONDS: Final = 600
VISITS_SECONDS: Final = 60
"""How long a deployment tries requests. Usual applications need a few seconds."""


class LocalApp:
    """An application that runs on this machine in place of its hosts.

    It answers one request at a time, and stores each write before it responds.
    """

    def __init__(
        self, packed: Packed, runner: Runner, store: AppStore, on_log: OnLog, *, thorough: bool = True
    ) -> None:
        self._packed = packed
        self._runner = runner
        self._store = store
        self._on_log = on_log
        self._turn = asyncio.Lock()
        root = store.record("state")
        self._advice = LoggedWarnings()
        # The adapter sees this file, and then checks all memory after each request.
        self._version = packed.version
        if packed.settings.kind == "python" and thorough:
            entries = [*packed.version.entries, Entry("noria/thorough", 0, ())]
            self._version = Folder(entries, CHUNK_BYTES, packed.version.salt)
        self.position = Position(state=store.folder(root)) if root else Position()

    async def start(self) -> None:
        """Run the start-up above the stored state, or raise `CannotHost`."""
        # The adapter takes a start-up within the second of the last write for a repeated one.
        second = max(int(time.time()), -(-clock_of(self.position.state) // 10**9))
        write = Write(second, os.urandom(16), version=self._version)
        done = await self._apply(write, START_SECONDS)
        if done.status != Status.OK:
            last = done.log.decode(errors="replace").strip().rpartition("\n")[2]
            # Python's own advice for a missing module is about a flag of the runtime.
            advice = "" if "is a compiled package" in last else "; if it is a package, install it"
            last = re.sub(r"\. Site initialization .*", advice, last)
            raise CannotHost(f"the application does not start: {last or done.status.name.lower()}")

    async def check_draws(self) -> None:
        """Log the random values that the start-up keeps in memory. This may take two more start-ups."""
        async with self._turn:
            self._on_log(await warning_of_draws(self._runner, self.position, self))

    async def check_memory(self, name: str) -> None:
        """Raise `CannotHost` if a trial request stores data in memory, where it would be lost."""
        try:
            async with self._turn, asyncio.timeout(VISITS_SECONDS):
                loss = await TrialVisitor(name, self._runner, self.position, self).find_loss()
        except TimeoutError:
            self._on_log(b"noria: the trial is too slow to tell whether requests lose changes to memory\n")
            return
        if loss:
            raise CannotHost(f"{one_line(loss)}. To deploy it anyway, pass --allow SandboxWarning")

    async def visit(self, request: HttpRequest) -> HttpResponse:
        """Return the application's response, or raise `HttpError`."""
        async with self._turn:
            done = await self._apply(
                Write(int(time.time()), os.urandom(16), request.encode()), REQUEST_SECONDS
            )
        if done.status == Status.OUT_OF_FUEL:
            raise HttpError(503, "The request has used all its fuel.")
        if done.status != Status.OK:
            raise HttpError(502, "The application has failed, so this request has changed nothing.")
        return parse_response(done.response, request.method)

    async def version(self, name: str) -> tuple[Update, Headers]:
        """Return the version that a gateway serves."""
        return Update(1, self._packed.version.id, is_static=self._packed.settings.kind == "static"), []

    async def chunks(self, name: str, ids: Sequence[BlobId], *, bytes_max: int = 0) -> dict[BlobId, bytes]:
        """Return chunks of a static site. They are this machine's own, so they need no limit."""
        return {chunk: self.read(chunk) for chunk in ids}

    def read(self, chunk: BlobId, /) -> bytes:
        """Return a chunk of the version or of the state."""
        if chunk == self._packed.version.id:
            return self._packed.version.manifest
        return self._packed.chunks.get(chunk) or self._store.read(chunk)

    async def _apply(self, write: Write, seconds: int) -> Step:
        try:
            async with asyncio.timeout(seconds):
                done = await step(self._runner, self.position, write, self)
        except TimeoutError:
            done = Step(self.position, Status.OUT_OF_FUEL, log=b"noria: the run took over %d s\n" % seconds)
        self._on_log(self._advice.without_repeats(self._version.id, done.log))
        if done.position != self.position:
            state = done.position.state
            manifests = {each.id: each.manifest for each in (state, done.position.start_state)}
            # The state may share chunks with this version, which the next run does not have.
            shared = {id: self.read(id) for id in state.chunks.keys() & self._packed.chunks.keys()}
            self._store.save(shared | done.new_chunks | manifests, {"state": state.id})
            self._store.sweep(manifests, time.monotonic())
        self.position = done.position
        return done


@asynccontextmanager
async def running(
    packed: Packed, folder: Path, on_log: OnLog, *, thorough: bool = True
) -> AsyncIterator[LocalApp]:
    """Start an application that keeps its state in `folder`, or raise `CannotHost`.

    If it is `thorough`, it looks for more changes to memory than hosts do, and so uses more fuel.
    """
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with (folder / "lock").open("a+") as lock:
        if holder := lock_as_owner(lock):
            raise CannotHost(f"process {holder} uses {folder}; stop it, or choose another with --dir")
        # The second worker starts only for the trials of `check_draws`, which run side by side.
        runner = Runner(2)
        try:
            if packed.settings.kind == "python":
                await asyncio.to_thread(ensure_installed)
                await runner.prepare()
            with closing(AppStore(folder / "state.sqlite")) as store:
                app = LocalApp(packed, runner, store, on_log, thorough=thorough)
                await app.start()
                yield app
        finally:
            await runner.close()


async def try_start(
    packed: Packed, on_log: OnLog = lambda _: None, *, name: str = "app", allowed: Allowed = NOTHING_ALLOWED
) -> None:
    """Run the start-up without a state, and some requests, or raise `CannotHost`.

    `on_log` gets the start-up's warnings and traceback. `name` is the one that the application will have.
    """
    visits = packed.settings.kind == "python" and "SandboxWarning" not in allowed
    if visits:
        entries = [*packed.version.entries, Entry("noria/trial-visits", 0, ())]
        packed = replace(packed, version=Folder(entries, CHUNK_BYTES, packed.version.salt))
    with TemporaryDirectory() as folder:
        async with running(packed, Path(folder), on_log, thorough=False) as app:
            await app.check_draws()
            if visits:
                await app.check_memory(name)


# Warns of the random values that a start-up keeps in memory. `noria.hosting.adapter.draws` says how.


NAMES_MAX: Final = 5


async def warning_of_draws(runner: Runner, position: Position, chunks: Chunks) -> bytes:
    """Return a line for the log, or nothing. `position` must follow a start-up.

    The trials begin with its state, so a key that this start-up has stored is the same in both.
    """
    # Trials take time, and without a draw they cannot differ.
    if not _read_object(position.state, "noria-start", chunks.read).get("has_drawn"):
        return b""
    first, second = await asyncio.gather(_trial(runner, position, chunks), _trial(runner, position, chunks))
    names = [name for name in first if name in second and first[name] != second[name]]
    if not names:
        return b""
    listed = ", ".join(names[:NAMES_MAX])
    if len(names) > NAMES_MAX:
        listed += " and others"
    text = (
        f"noria: the start-up keeps a random value in {listed}, so every request gets the same one, and each "
        "later start-up draws another, which ends any login that rests on it; draw a token in the request, "
        "and keep a secret key in a variable from --env-file or in the database"
    )
    return f"{one_line(text)}\n".encode(errors="replace")


async def _trial(runner: Runner, position: Position, chunks: Chunks) -> dict[str, Any]:
    """Return the hashes of a start-up with new random bytes, or none if it fails. Its state is dropped."""
    marked = [*position.version.entries, Entry("noria/trial", 0, ())]
    version = Folder(marked, CHUNK_BYTES, position.version.salt)
    # Without the state's clock it begins at a whole second, so it counts as an update and not as a repeat.
    state = state_of(position.state.entries, os.urandom(KEY_BYTES))
    ran = await runner.start(App(version, state, clock_of(position.state) // 10**9 + 1), chunks)
    return _read_object(ran.state, "noria-hashes", lambda each: ran.new_chunks.get(each) or chunks.read(each))


def _read_object(state: Folder, path: str, read: Read) -> dict[str, Any]:
    """Return a JSON file of the adapter, or nothing. Only a Python application has an adapter."""
    try:
        return msgspec.json.decode(read_file(state, path, read), type=dict[str, Any])
    except (InvalidVersion, msgspec.MsgspecError):
        return {}
