"""The node's side of one jail's server: it starts the process, feeds it, and collects each call's changes."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Hashable, Iterator, Sequence
from concurrent import futures
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import Any, Final

import msgspec

import noria
from noria._core import MachineFailure
from noria.jail.project.answers import CallAnswers
from noria.jail.project.cache import ProjectCache
from noria.jail.project.changes import TreeChange
from noria.jail.project.channel import CHUNK_BYTES, ServerChannel, framed
from noria.jail.project.facts import ClientRequests, ProjectRefusal, RunnerReads
from noria.jail.project.overlay import ProjectOverlay
from noria.jail.protocol.calls import FOLDER_BYTES_MAX, Call
from noria.jail.protocol.project import (
    REPORT,
    RETURNED,
    ChunkName,
    PathChange,
    ProjectLink,
    ProjectReport,
    encode_project_message,
)
from noria.primitives.errors import Error
from noria.work.files.manifest import EMPTY_FOLDER, FILES_MAX, Folder
from noria.work.files.source import FolderSource

TICK_SECONDS: Final = 0.25
OBSERVED_BYTES_MAX: Final = 32 << 20
RUNNER_FILES_MAX: Final = 1 << 17
_START: Final = "import sys; sys.path.append(sys.argv[4]); from noria.jail.project.fuse import main; main()"


class ProjectChangesTooLarge(Error):
    """A call's changes to the project cannot travel. The message is the reason for its failure."""


class ProjectServer:
    """The server of one jail, whose calls all have the roots, the folder and the checkpoint of `call`.

    It keeps their new bytes in `folder`, which the jail's watch must count. The mount stands for the user's
    ``/``. The folders `tops` exist before any call, and `links` are pairs of a path and a target that only
    this jail has. Jails of the same `owner` share what the cache knows. Each wait calls its `tick` four times
    a second, which raises to end the wait; the server must then be closed.

    Attributes
    ----------
    has_open_files
        After `end`, whether a process still holds a file that later calls cannot use, so that it must end.
    """

    def __init__(
        self,
        cache: ProjectCache,
        owner: Hashable,
        folder: Path,
        call: Call,
        *,
        tops: Sequence[str] = (),
        links: Sequence[tuple[str, str]] = (),
        niceness: int = 0,
    ) -> None:
        self.has_open_files = False
        self._cache = cache
        self._owner = owner
        self._folder = folder
        self._errors = folder.with_suffix(".errors")
        self._call = msgspec.structs.replace(call, outputs=())
        self._places = tops, links
        self._loop = cache.loop
        self._overlay = ProjectOverlay(self._call, None, tops, links)
        self._answers = CallAnswers(cache, owner, self._overlay, None)
        self._reads = RunnerReads()
        self._fault = ""
        self._unsent = bytearray()
        self._questions: set[asyncio.Task[None]] = set()
        self._runner = b""
        self._turn = 0
        for each in folder, cache.folder:
            each.mkdir(0o700, parents=True, exist_ok=True)
        (orders, their_orders), (answers, their_answers) = socket.socketpair(), socket.socketpair()
        self._orders, self._channel = ServerChannel(orders), ServerChannel(answers)
        with their_orders, their_answers, self._errors.open("wb") as errors:
            ends = their_orders.fileno(), their_answers.fileno()
            words = *ends, niceness, Path(noria.__file__).parent.parent
            try:
                self._process = subprocess.Popen(
                    [sys.executable, "-I", "-S", "-c", _START, *map(str, words)],
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.DEVNULL,
                    stderr=errors,
                    pass_fds=ends,
                    start_new_session=True,
                    env={name: os.environ[name] for name in os.environ.keys() & {"LD_LIBRARY_PATH"}},
                )
            except OSError:
                orders.close()
                answers.close()
                raise
        orders.settimeout(TICK_SECONDS)
        answers.setblocking(False)
        settings = str(folder), str(cache.folder), self._overlay.roots, list(self._overlay.spine)
        self._loop.call_soon_threadsafe(self._send, settings)
        self._loop.call_soon_threadsafe(self._loop.add_reader, answers, self._take_questions)

    @property
    def pid(self) -> int:
        """The id of the server's process, whose memory and processor time belong to the jail."""
        return self._process.pid

    @property
    def waited_seconds(self) -> float:
        """The time for which the present or last call has waited for its client."""
        return self._answers.client.waited_seconds if self._answers.client else 0

    @property
    def silent_seconds(self) -> float:
        """For how long the call has now waited without any answer."""
        return self._answers.client.silent_seconds if self._answers.client else 0

    @property
    def checkpoint_place(self) -> str:
        """The checkpoint's path below the mount, without the links that the call has met on the way."""
        return os.fsdecode(self._overlay.private[1:])

    def attach(self, device: int) -> None:
        """Serve a mounted device. The caller closes its own descriptor."""
        with suppress(OSError):  # The next order reports a dead server.
            socket.send_fds(self._orders.socket, [b"\0"], [device])

    def begin(
        self,
        link: ProjectLink | None,
        overlay: FolderSource | None,
        tick: Callable[[], None] = lambda: None,
        outputs: tuple[str, ...] = (),
    ) -> None:
        """Show the next call its unit's folder over its client's project. This never waits for the client.

        The call may make its `outputs` also outside the roots.
        """
        self.interrupt()
        last = self._overlay.source
        is_same = (last and last.folder, self._call.outputs) == (overlay and overlay.folder, outputs)
        if is_same and not self._call.checkpoint:  # A link above that may have changed.
            self._overlay.source = overlay
        else:
            self._call = msgspec.structs.replace(self._call, outputs=outputs)
            self._overlay = ProjectOverlay(self._call, overlay, *self._places)
        client = None if link is None else ClientRequests(link, self._loop)
        self._answers = CallAnswers(self._cache, self._owner, self._overlay, client)
        self._fault = ""
        self._order(tick, "begin")

    def is_runner_outdated(self, tick: Callable[[], None] = lambda: None) -> bool:
        """After `begin`, return whether a file that the runner has read has changed since.

        This may wait for the client's log, which `waited_seconds` then leaves out.
        """
        if self._reads.is_outdated or not self._reads.versions:
            return self._reads.is_outdated
        checked = asyncio.run_coroutine_threadsafe(self._answers.has_changed(self._reads), self._loop)
        while not futures.wait([checked], TICK_SECONDS).done and not checked.cancelled():
            tick()
        return checked.cancelled() or checked.exception() is not None or checked.result()

    def interrupt(self) -> None:
        """Fail all that waits for the client, now and later. Until then, a waiting process cannot die."""
        if self._answers.client is not None:
            self._loop.call_soon_threadsafe(self._answers.client.close)

    def forget_runner(self) -> None:
        """Note that the next call starts in a new process, which has observed nothing."""
        self._runner = b""
        self._reads = RunnerReads()

    def end(
        self, spool: Path, tick: Callable[[], None] = lambda: None, earlier: Folder = EMPTY_FOLDER
    ) -> Folder:
        """Write a call's report and new bytes to `spool` after the `earlier` files, and drop its changes.

        There is no report if neither the call nor its runner has used the project.

        Raises
        ------
        ProjectChangesTooLarge
            If they cannot travel.
        MachineFailure
            If the server has died, or has failed to give the call something that it should have had.
        """
        self._order(tick, "flush")
        found = self._order(tick, "report", self._overlay.private)
        self.interrupt()
        self.has_open_files = found["has_open_files"]
        try:
            if fault := self._fault or found["fault"]:
                raise MachineFailure(f"the call could not get its project's files: {fault[:300]}")
            return self._spool(found, spool, tick, earlier)
        finally:
            with suppress(OSError):
                self._orders.send(("clear",))

    def close(self) -> None:
        """End the process, which ends the mount. The caller removes the folder."""
        if self._process.returncode is None:
            self.interrupt()
            self._process.kill()
            self._process.wait()
            self._orders.socket.close()
            self._cache.run(self._disconnect)

    def _order(self, tick: Callable[[], None], *order: Any) -> Any:
        try:
            self._orders.send(order)
            while True:
                with suppress(TimeoutError):
                    if replies := self._orders.receive():
                        return replies[0]
                tick()
        except (EOFError, ConnectionError) as error:
            words = ["it was killed", *self._errors.read_text(errors="replace").splitlines()][-1][:300]
            raise MachineFailure(f"the server of the project's files has ended: {words}") from error

    def _spool(self, found: dict[str, Any], spool: Path, tick: Callable[[], None], earlier: Folder) -> Folder:
        # That module imports the jail's own, which imports this one.
        from noria.jail.salvage.leftovers import spool_files

        if found["changes"] is None:
            raise ProjectChangesTooLarge("the paths that it has changed in the project are too long")
        changes = []
        contents: dict[str, Iterator[bytes]] = {}
        size = earlier.size
        for change in map(TreeChange._make, found["changes"]):
            source = change.source
            if change.content is not None:
                source = b"%d" % len(contents)
                contents[RETURNED + source.decode()] = self._chunks(*change.content, tick)
                size += change.content[2] - change.content[1]
            changes.append(PathChange(*change._replace(source=source)[:-1]))
        if (whole := self._report(changes, found)) is None:
            return earlier
        report = encode_project_message(whole)
        contents[REPORT] = (report[at : at + CHUNK_BYTES] for at in range(0, len(report), CHUNK_BYTES))
        if size + len(report) > FOLDER_BYTES_MAX or len(contents) + len(earlier.entries) > FILES_MAX:
            limit = f"{FOLDER_BYTES_MAX >> 30} GiB or {FILES_MAX:,} files"
            raise ProjectChangesTooLarge(f"its new files exceeded {limit}")
        return spool_files(contents, spool, earlier)

    def _report(self, changes: list[PathChange], found: dict[str, Any]) -> ProjectReport | None:
        overlay = self._overlay
        # A call never sees what the client has in a declared output.
        unseen = tuple(path + b"/" for path in overlay.hidden)
        looked = [row for row in found["looked"] if row[0] != overlay.private and row[0] not in overlay.links]
        looked = [row for row in looked if not row[0].startswith(unseen)]
        listed: dict[bytes, list[bytes]] = found["listed"]
        names = list(listed.values()) if self._call.is_resumable else []
        read = [ChunkName(*key) for key in found["read"]]
        texts = chain(listed, *names, (row[0] for row in looked), (chunk.path for chunk in read))
        report = ProjectReport(changes, refused=found["refused"], outdated=found["outdated"], is_partial=True)
        if not found["is_partial"] and sum(map(len, texts)) <= OBSERVED_BYTES_MAX:
            seen = {"looked": looked, "listed": list(listed), "names": names, "read": read}
            report = msgspec.structs.replace(report, is_partial=False, **seen)
        # A report takes room in a joined unit, and only `resume` needs what the runner has observed before.
        if report == ProjectReport() and not (self._runner and self._call.is_resumable):
            return None
        if self._call.command:
            return report
        self._note_reads(report)
        self._runner, self._turn = (self._runner, self._turn + 1) if self._runner else (os.urandom(16), 0)
        return msgspec.structs.replace(report, runner=self._runner, turn=self._turn)

    def _note_reads(self, report: ProjectReport) -> None:
        reads = self._reads
        for chunk in report.read:
            if reads.versions.setdefault(chunk.path, chunk.version) != chunk.version:
                reads.is_outdated = True
            elif chunk.path not in reads.watched and chunk.version not in self._overlay.entries:
                reads.unchecked.add(chunk.path)
        if report.is_partial or len(reads.versions) > RUNNER_FILES_MAX:
            reads.is_outdated = True

    def _chunks(self, number: int, start: int, end: int, tick: Callable[[], None]) -> Iterator[bytes]:
        if start < end:
            with (self._folder / str(number)).open("rb") as file:
                file.seek(start)
                for at in range(start, end, CHUNK_BYTES):
                    tick()
                    yield file.read(min(CHUNK_BYTES, end - at))

    # These run on the cache's loop.

    def _take_questions(self) -> None:
        try:
            questions = self._channel.receive()
        except BlockingIOError:
            return
        except (EOFError, OSError):
            self._loop.remove_reader(self._channel.socket)
            return
        for question in questions:
            task = self._loop.create_task(self._answer(self._answers, question))
            self._questions.add(task)
            task.add_done_callback(self._questions.discard)

    async def _answer(self, answers: CallAnswers, question: tuple[Any, ...]) -> None:
        code, answer = errno.EIO, None
        try:
            code, answer = 0, await answers.answer(*question[1:])
        except ProjectRefusal as refusal:
            code = refusal.args[0]
        except asyncio.CancelledError:
            if answers.client is not None and not answers.client.is_closed and answers is self._answers:
                self._fault = "the way to the client has closed"
        except Exception as error:
            # A program may take the error for an absent file, so its result must not count.
            if answers is self._answers:
                self._fault = str(error) or type(error).__name__
        self._send((question, code, answer))

    def _send(self, message: Any) -> None:
        is_waiting = bool(self._unsent)
        self._unsent += framed(message)
        if not is_waiting:
            self._flush()
            if self._unsent:
                self._loop.add_writer(self._channel.socket, self._flush_later)

    def _flush(self) -> None:
        try:
            del self._unsent[: self._channel.socket.send(self._unsent)]
        except BlockingIOError:
            pass
        except OSError:
            self._unsent.clear()

    def _flush_later(self) -> None:
        self._flush()
        if not self._unsent:
            self._loop.remove_writer(self._channel.socket)

    def _disconnect(self) -> None:
        self._loop.remove_reader(self._channel.socket)
        self._loop.remove_writer(self._channel.socket)
        self._channel.socket.close()
