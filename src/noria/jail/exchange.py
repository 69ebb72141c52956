"""The node's side of one call: it sends the order, and bounds everything that comes back."""

from __future__ import annotations

import json
import re
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import BinaryIO, Final

from noria._core import MachineFailure
from noria.jail import frames
from noria.jail.conda.sent import further_variables
from noria.jail.folder import WORK
from noria.jail.process import TICK_SECONDS, Jail, JailBroken
from noria.jail.protocol.calls import FOLDER_BYTES_MAX, STDOUT_BYTES_MAX, Call
from noria.jail.protocol.notes import SIGNALLED
from noria.jail.protocol.outputs import pack_failure, pack_output
from noria.jail.salvage.tails import tail_lines
from noria.jail.waiting import WaitingClock
from noria.native.bootstrap.saves import VARIABLE
from noria.primitives.errors import Error
from noria.primitives.text import mask_unprintable
from noria.work.files.manifest import (
    CHUNK_BYTES,
    EMPTY_FOLDER,
    FILES_MAX,
    MANIFEST_BYTES_MAX,
    Entry,
    Folder,
    InvalidFolder,
)
from noria.work.units.ids import BlobId, blob_id
from noria.work.units.logs import OnLog, clip
from noria.work.units.receipts import Status

COPY_SECONDS: Final = 1800
"""The limit for the free time in which the worker copies, sends or removes files."""
PAUSE_SECONDS_MAX: Final = 5
"""A longer gap between two checks counts as this long: the node was stopped, and the call may have ended."""
HANDLER_MILLISECONDS: Final = 10
"""A call's signal handlers are first looked for after this time, which spares the shortest calls the cost."""
STDOUT_IN_LOG_BYTES: Final = 8 << 10
REASON_BYTES_MAX: Final = 1024
_SIGNALS: Final = {number.value: number.name for number in signal.Signals}


class LimitReached(Error):
    """A call must end, with a status and a reason that are equal on all machines."""

    def __init__(self, status: Status, reason: str) -> None:
        super().__init__(status, reason)
        self.status = status
        self.reason = reason


class Exchange:
    """The node's conversation with a jail's worker about one call: its order, time, log, output and files.

    Its attributes also hold if a limit ends the call early. `link` puts the call's large files into its
    working folder, if the worker asks for that.
    """

    def __init__(
        self, jail: Jail, call: Call, on_log: OnLog | None = None, link: Callable[[], None] = lambda: None
    ) -> None:
        self._jail = jail
        self._call = call
        self._on_log = on_log
        self._link = link
        self._logged_bytes = 0
        project = jail.project
        self._waiting = WaitingClock(project.server, jail.meter, call, project.waited) if project else None
        self.needs_new_runner = False
        self._since = self._checked = time.monotonic()
        self._processor_seconds = time.process_time()
        self.has_begun = False
        self.is_running = False
        self.has_succeeded = False
        self.is_signalled = False
        self.has_exited = False
        """Whether the call has ended by itself, and not through a limit or a signal."""
        self.has_left_files = False
        """Whether the working folder is as the call left it, and not half filled or emptied by the worker."""
        self.catches_sigterm = False
        """Whether a process of the call had a handler for SIGTERM, and so could answer it with a success."""
        self.has_children = False
        """Whether the call had several processes, so that one could outlive a signal to another."""
        self._handlers_due = HANDLER_MILLISECONDS
        self.milliseconds = 0
        self.used = b""
        """The data of the worker's frame USED, if it has come."""
        self.log = b""
        self._stdout = bytearray()
        self.notes = b""
        """The node's lines for the end of the log."""
        self._tails: bytes | None = None
        self.spooled_bytes = 0
        self.on_end: Callable[[], None] = lambda: None
        """Is called when the call has ended and its time has stopped, before its files arrive."""

    @property
    def whole_log(self) -> bytes:
        """The log, then the `notes`, and a line if the call got its signal. No output can push these out."""
        signalled = f"\n{SIGNALLED}\n".encode() if self.is_signalled else b""
        return clip(self.log + (self._tails or b"") + self.notes + signalled)

    @property
    def limit_ends_at(self) -> float:
        """While the call runs, the monotonic time at which it reaches its time limit."""
        return self._since + self._call.seconds

    @property
    def is_client_away(self) -> bool:
        """Whether the call has waited so long for its client that it gives way to other work."""
        return self.is_running and self._waiting is not None and self._waiting.is_away

    def failure(self, reason: bytes) -> bytes:
        """Return a failed call's output. A command keeps its stdout, since diff, say, reports by failing."""
        # A function's stdout is the beginning of an encoded value, and a submitted script's goes to its log.
        return pack_failure(reason, self._stdout if self._call.command and not self._call.driver else b"")

    def read_tails(self) -> None:
        """Add the ends of a failed call's text files to its log, once."""
        if self._tails is None and self.has_left_files and self._jail.project is None:
            self._tails = tail_lines(self._jail.work, self._jail.files, self._jail.layout.place_of(""))

    def skip_suspension(self) -> None:
        """After a wait for the jail, leave out of the call's time what only a suspension explains."""
        now = time.monotonic()
        waited = now - max(self._checked, self._since)
        if waited <= frames.SUSPENSION_SECONDS:
            return
        # A node that is only busy is late too, but it uses the processor, and its calls go on meanwhile.
        worked = time.process_time() - self._processor_seconds
        if worked < waited / 2:
            self._since += waited - TICK_SECONDS
            self._checked = now

    def look_for_handlers(self) -> None:
        """Update `catches_sigterm` and `has_children`: ever less often, but at least once a second."""
        if self.is_running and not self.catches_sigterm and self.milliseconds >= self._handlers_due:
            self._handlers_due = min(2 * self.milliseconds, self.milliseconds + 1000)
            self.catches_sigterm = self._jail.meter.catches(signal.SIGTERM)
            self.has_children |= len(self._jail.meter.processes()) > 1

    def check_time(self) -> None:
        """Update `milliseconds`, and raise if the call or the worker has taken too long."""
        now = time.monotonic()
        self._since += max(0, now - max(self._checked, self._since) - PAUSE_SECONDS_MAX)
        self._checked = now
        self._processor_seconds = time.process_time()
        seconds = now - self._since
        if self._waiting is not None:
            self._waiting.check(seconds, is_running=self.is_running)
        if self.is_running:
            self.milliseconds = min(round(seconds * 1000), self._call.seconds * 1000)
            if seconds > self._call.seconds:
                raise LimitReached(Status.OUT_OF_FUEL, f"it ran for more than {self._call.seconds:,} s")
        elif seconds > COPY_SECONDS:
            raise JailBroken("the jail has stopped answering")

    def run(self, payload: memoryview, cores: list[int], spool: Path) -> tuple[Status, bytes]:
        """Return the call's status and output.

        The jail is then ready for the next call, unless the call has failed and has files to return.
        """
        # The rest of a command's payload is only for the node.
        payload = payload[: self._call.input_bytes] if self._call.command else payload
        checkpoint = self._call.checkpoint_path
        work = self._call.folder or WORK
        env = dict(self._call.env) | ({VARIABLE: f"{work}/{checkpoint}"} if checkpoint else {})
        if self._jail.conda is not None:
            env |= {**self._jail.conda.variables, **further_variables(self._call, work)}
        if not self._call.connect and "HF_ENDPOINT" not in env:
            # Hugging Face's library would retry for half a paid minute for each file.
            env.setdefault("HF_HUB_OFFLINE", "1")
        # On this way the variables reach no command line, and affect neither bubblewrap nor the worker.
        fields = {
            "command": self._call.command,
            "env": env,
            "checkpoint": checkpoint or None,
            "outputs": self._call.outputs,
            "signal": self._call.signal,
            "signal_after": self._call.seconds - self._call.signal_seconds,
            "cores": cores,
            "needs_new_runner": self.needs_new_runner,
            "length": len(payload),
        }
        order = json.dumps(fields).encode()
        self._jail.send(frames.FRAME.pack(frames.ORDER, len(order)) + order)
        if (frame := self._receive(frames.LINKS, frames.STARTED, frames.ENDED))[0] == frames.LINKS:
            self._link()
            self._jail.send(b"\0")
            frame = self._receive(frames.STARTED, frames.ENDED)
        if frame[0] == frames.ENDED:
            problem = mask_unprintable(frame[1][:REASON_BYTES_MAX].decode(errors="replace"))
            raise MachineFailure(f"the call cannot enter its folders ({problem}): check them in the project")
        self._since = time.monotonic()
        self.has_begun = True
        self.is_running = True
        self.has_left_files = True
        self._jail.send(payload)
        stdout = self._stdout
        kinds = frames.STDOUT, frames.LOG, frames.SIGNALLED, frames.BEAT, frames.USED, frames.ENDED
        while (frame := self._receive(*kinds))[0] != frames.ENDED:
            if frame[0] == frames.SIGNALLED:
                self.is_signalled = True
            elif frame[0] == frames.BEAT:
                free_seconds = self._waiting.beat(frame[1]) if self._waiting else 0
                self._since = min(self._since + free_seconds, time.monotonic())
            elif frame[0] == frames.USED:
                if len(frame[1]) != frames.USAGE.size:
                    raise JailBroken("the jail has sent an invalid usage")
                self.used = frame[1]
            elif frame[0] == frames.LOG:
                self.log = clip(self.log + frame[1])
                if self._on_log is not None:
                    self._on_log(self._logged_bytes, frame[1])
                self._logged_bytes += len(frame[1])
            elif len(stdout) + len(frame[1]) > STDOUT_BYTES_MAX:
                raise LimitReached(Status.OUTPUT_LIMIT, f"its output exceeded {STDOUT_BYTES_MAX >> 20} MiB")
            else:
                stdout += frame[1]
        self.check_time()
        self._since = time.monotonic()
        self.is_running = False
        self.has_exited = not frame[1].startswith(b"-")
        is_success = frame[1] == frames.SUCCEEDED.encode()
        self.has_left_files = not is_success
        self.on_end()
        if is_success:
            files = EMPTY_FOLDER
            if (frame := self._receive(frames.FILE, frames.DONE))[0] == frames.FILE:
                with spool.open("wb") as file:
                    files = self._receive_files(frame, file)
            self.has_succeeded = True
            return Status.OK, pack_output(stdout, files)
        self.read_tails()
        if not self._call.returns_files_on_failure:
            self._jail.send(b"\0")
            self._receive(frames.DONE)
        if frame[1] == frames.RAISED.encode():
            return Status.OK, pack_output(stdout, EMPTY_FOLDER)
        if frame[1].startswith(frames.UNFIT.encode()):
            return Status.FAILED, frame[1][len(frames.UNFIT) :][:REASON_BYTES_MAX].replace(b"\0", b"")
        if not re.fullmatch(rb"-?[0-9]{1,3}", frame[1]):
            raise JailBroken("the jail has sent an invalid exit code")
        if self._call.command:
            # Many programs print their errors there.
            end = frames.Quoter().quote(clip(bytes(stdout), STDOUT_IN_LOG_BYTES), is_last=True)
            self.log = clip(end + self.log)
        code = int(frame[1])
        reason = f"exit code {code}" if code >= 0 else f"signal {_SIGNALS.get(-code, -code)}"
        return Status.FAILED, reason.encode()

    def _receive(self, *kinds: int) -> tuple[int, bytes]:
        frame = self._jail.receive()
        if frame[0] not in kinds:
            raise JailBroken("the jail has sent an unexpected message")
        return frame

    def _receive_files(self, frame: tuple[int, bytes], spool: BinaryIO) -> Folder:
        entries: list[Entry] = []
        written: dict[BlobId, None] = {}
        total = names = 0
        while frame[0] == frames.FILE:
            size = int.from_bytes(frame[1][:8], "little")
            path = frame[1][8:]
            total = total + size
            names = names + len(path)
            if total > FOLDER_BYTES_MAX or len(entries) == FILES_MAX or names > MANIFEST_BYTES_MAX:
                limit = f"{FOLDER_BYTES_MAX >> 30} GiB or {FILES_MAX:,} files"
                raise LimitReached(Status.OUTPUT_LIMIT, f"its new files exceeded {limit}")
            chunks = []
            for at in range(0, size, CHUNK_BYTES):
                data = self._receive(frames.CHUNK)[1]
                if len(data) != min(CHUNK_BYTES, size - at):
                    raise LimitReached(Status.FAILED, "one of its new files could not be read")
                chunks.append(blob_id(data))
                if chunks[-1] not in written:
                    written[chunks[-1]] = None
                    self.spooled_bytes += spool.write(data)
            entries.append(Entry(path.decode(errors="surrogateescape"), size, tuple(chunks)))
            frame = self._receive(frames.FILE, frames.DONE)
        try:
            folder = Folder(entries, bytes_max=FOLDER_BYTES_MAX)
        except InvalidFolder as error:
            raise LimitReached(Status.OUTPUT_LIMIT, f"its new files cannot travel: {error}") from None
        if list(written) != list(folder.chunks):
            raise JailBroken("the jail has sent its files out of order")
        return folder
