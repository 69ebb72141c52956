"""Several calls in one unit: their form in its payload and its log, and a machine's account of them.

The unit is its first call's own, with a further section. A machine runs each call as it would run a unit.
`docs/protocol/native.md` says which one is the *last*, whose outcome is the unit's. The outcomes of the
earlier ones form the log's first line, which also travels while the unit runs.
"""

from __future__ import annotations

import base64
import io
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Final, Self

import msgspec

from noria.jail.protocol.calls import FOLDER_BYTES_MAX, Argument, Call, OutputPath
from noria.jail.protocol.outputs import split_output
from noria.jail.run import Ended
from noria.market.call_usage import JOINED_MARK, CallUsage, usage_in
from noria.native.bootstrap.references import SECTION
from noria.work.errors import MalformedResult
from noria.work.files.manifest import EMPTY_FOLDER, Entry, Folder
from noria.work.files.source import FolderSource
from noria.work.units.ids import blob_id
from noria.work.units.logs import LOG_BYTES_MAX, LogBuffer, OnLog, clip
from noria.work.units.receipts import Status

JOINED: Final = 254
"""The kind of the section with the further calls. It follows the bootstrap."""
CALLS_MAX: Final = 64
"""A unit's own cost is then a small part of a call's."""
SECTION_BYTES_MAX: Final = 192 << 10
"""With the first call's small parts, this fits into an order."""
OUTCOMES_BYTES_MAX: Final = 18 << 10
"""In Base64, they fit into the first 28 KiB of a log, which are never cut."""
OUTCOME_BYTES: Final = 20
"""What the encoding adds to one outcome, at most."""
START_SECONDS: Final = 0.6
"""No call begins after this time, which is twice that of a full unit. A call that takes it is *long*."""
FETCH_SECONDS: Final = 2.0
"""A client has this long to fetch the first line, before the last call's prints may push it out."""
LINE_START: Final = f"\n{JOINED_MARK}".encode()
_PER_CALL: Final = msgspec.Meta(max_length=CALLS_MAX)


class FurtherCall(msgspec.Struct, frozen=True, array_like=True):
    """How a call differs from its unit's first one.

    Its payload has the first one's `shared_bytes` after the section, and then its `own`. Its folder lacks the
    `removed` paths, and has the `added` ones with this content. Its header has its own `arguments` after the
    program, and its own `outputs`. It `is_serial` if it must see what the calls before it have written.
    """

    shared_bytes: Annotated[int, msgspec.Meta(ge=0)]
    own: bytes
    removed: frozenset[str]
    added: dict[str, bytes]
    arguments: tuple[Argument, ...] = ()
    outputs: tuple[OutputPath, ...] = ()
    is_serial: bool = False

    def header_beside(self, first: Call) -> Call:
        """Return the call's header. Without the project view, a jail is made for its first call's outputs."""
        command = first.command and (first.command[0], *self.arguments)
        return msgspec.structs.replace(first, command=command, outputs=self.outputs if first.project else ())

    def folder_beside(self, first: FolderSource | None) -> FolderSource | None:
        """Return the call's files, or raise `InvalidFolder`."""
        if not (self.removed or self.added):
            return first
        first = first or FolderSource(EMPTY_FOLDER, {})
        entries = [entry for entry in first.folder.entries if entry.path not in self.removed]
        chunks = dict(first.in_memory)
        for path, data in self.added.items():
            chunk = blob_id(data)
            chunks[chunk] = data
            entries.append(Entry(path, len(data), (chunk,) if data else ()))
        folder = Folder(entries, first.folder.chunk_bytes, bytes_max=FOLDER_BYTES_MAX)
        return replace(first, folder=folder, in_memory=chunks)


class EarlierOutcome(msgspec.Struct, frozen=True, array_like=True):
    """The outcome of a call that has returned, and was not its unit's last. It pays for its time.

    `spool` has the distinct chunks of the files that its `output` lists.
    """

    milliseconds: Annotated[int, msgspec.Meta(ge=0, le=2**32)]
    output: bytes
    log: bytes
    spool: bytes = b""

    def files(self) -> FolderSource:
        """Return the call's new files, or raise `MalformedResult`."""
        folder = split_output(self.output)[1]
        spool = io.BytesIO(self.spool)
        chunks = {chunk: spool.read(size) for chunk, size in folder.chunks.items()}
        if folder.size > OUTCOMES_BYTES_MAX or any(blob_id(data) != chunk for chunk, data in chunks.items()):
            raise MalformedResult("a miner has sent damaged files of a joined call: try join=False")
        return FolderSource(folder, {}, in_memory=chunks)


class JoinedSection(msgspec.Struct, frozen=True, array_like=True):
    """A unit's further calls. A resumable one also has the ids of all its calls' `own_units`."""

    further: Annotated[list[FurtherCall], msgspec.Meta(max_length=CALLS_MAX - 1)]
    own_units: Annotated[list[Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]], _PER_CALL]


_SECTIONS: Final = msgspec.msgpack.Decoder(JoinedSection)
_OUTCOMES: Final = msgspec.msgpack.Decoder(list[EarlierOutcome])


def pack_further(calls: Sequence[FurtherCall], own_units: Sequence[bytes] = ()) -> bytes:
    """Return the section with these calls."""
    data = msgspec.msgpack.encode((calls, own_units))
    return SECTION.pack(JOINED, len(data)) + data


def split_section(rest: memoryview) -> tuple[JoinedSection, memoryview] | None:
    """Read what follows the bootstrap in an untrusted payload. An invalid section counts as none."""
    kind, length = SECTION.unpack_from(rest) if len(rest) >= SECTION.size else (0, 0)
    end = SECTION.size + length
    if kind == JOINED and length <= SECTION_BYTES_MAX:
        with suppress(ValueError, RecursionError, msgspec.MsgspecError):
            return _SECTIONS.decode(rest[SECTION.size : end]), rest[end:]
    return None


def pack_earlier(outcomes: Sequence[EarlierOutcome]) -> bytes:
    """Return the first line of a unit's log."""
    return LINE_START + base64.b64encode(msgspec.msgpack.encode(outcomes)) + b"\n"


def split_earlier(log: bytes, calls: int) -> tuple[list[EarlierOutcome], bytes] | None:
    """Return the earlier outcomes and the last call's log; None unless the log begins with the whole line.

    Raises
    ------
    MalformedResult
        If the line is invalid for a unit of so many `calls`.
    """
    end = log.find(b"\n", 1, LOG_BYTES_MAX // 2)
    if not log.startswith(LINE_START) or end < 0:
        return None
    try:
        outcomes = _OUTCOMES.decode(base64.b64decode(log[len(LINE_START) : end], validate=True))
    except (ValueError, RecursionError, msgspec.MsgspecError):
        raise MalformedResult("a miner has sent invalid outcomes of joined calls: try join=False") from None
    if len(outcomes) >= calls or not all(is_plain(Status.OK, each.output, each.log) for each in outcomes):
        raise MalformedResult("a miner has sent impossible outcomes of joined calls: try join=False")
    for each in outcomes:
        each.files()
    return outcomes, log[end + 1 :]


def terms_of(call: Call) -> Call:
    """Return what the headers of a unit's calls have in common."""
    return msgspec.structs.replace(call, command=(), outputs=(), nonce=b"")


def own_units_in(payload: memoryview) -> list[bytes]:
    """Return the ids of the own units that a command's untrusted payload names."""
    return found[0].own_units if (found := split_section(payload)) else []


def last_unit(log: bytes, own_units: Sequence[bytes]) -> bytes:
    """Return the own unit of the call that an untrusted log names as the last; empty if it names none."""
    with suppress(MalformedResult):
        if found := split_earlier(log, len(own_units)):
            return own_units[len(found[0])]
    return b""


def is_plain(status: Status, output: bytes, log: bytes) -> bool:
    """Return whether an outcome is a small success, and so could be an earlier one."""
    return status == Status.OK and _size(output, log) <= OUTCOMES_BYTES_MAX


class JoinedRun:
    """A machine's account of a unit with several calls. One thread at a time uses it.

    It holds back the running call's log until it knows that this call is the last, and *announces* that.
    A client on the same machine `is_local`, and so gets every byte of the log.
    """

    def __init__(
        self,
        first: memoryview,
        folder: FolderSource | None,
        further: list[FurtherCall],
        on_log: OnLog | None,
        *,
        is_local: bool,
    ) -> None:
        self.payload = self._first = first
        self.folder = self._first_folder = folder
        self._further = further
        self._on_log = on_log
        self._is_local = is_local
        self._began = self._call_began = time.monotonic()
        self._earlier: list[EarlierOutcome] = []
        self._latest: Ended | None = None
        self._room = OUTCOMES_BYTES_MAX
        self._held = LogBuffer(2 * LOG_BYTES_MAX)
        self._passed = 0
        self._line = b""
        self._announced_at = 0.0

    @classmethod
    def of(
        cls, rest: memoryview, folder: FolderSource | None, on_log: OnLog | None, *, is_local: bool
    ) -> Self | None:
        """Return the account for what follows a unit's bootstrap; None if the unit has only one call."""
        found = split_section(rest)
        return cls(found[1], folder, found[0].further, on_log, is_local=is_local) if found else None

    def header(self, first: Call) -> Call:
        """Return the present call's header, given that of the unit."""
        return self._further[len(self._earlier) - 1].header_beside(first) if self._earlier else first

    def log(self, offset: int, data: bytes) -> None:
        """Take a piece of the running call's log."""
        self._held.write(offset, data)
        if self._held.end > self._room:
            self.announce()
        self.tick()

    def announce(self) -> None:
        """Make the present call the last, and send the first line of the log."""
        if not self._line:
            self._line = pack_earlier(self._earlier)
            self._announced_at = time.monotonic()
            if self._on_log is not None:
                self._on_log(0, self._line)

    def tick(self) -> None:
        """Announce a long call, and pass on its log."""
        now = time.monotonic()
        if now > self._call_began + START_SECONDS:
            self.announce()
        fits = len(self._line) + self._held.end <= LOG_BYTES_MAX
        if self._line and (fits or self._is_local or now >= self._announced_at + FETCH_SECONDS):
            self._pass_on()

    def _pass_on(self) -> None:
        offset, data = self._held.read(self._passed)
        self._passed = offset + len(data)
        if data and self._on_log is not None:
            self._on_log(len(self._line) + offset, data)

    def next_after(self, ended: Ended) -> FurtherCall | None:
        """Return the call that may follow one with this outcome."""
        if ended.has_raised or ended.status != Status.OK or len(self._earlier) == len(self._further):
            return None
        is_late = self._line or time.monotonic() > self._began + START_SECONDS
        if is_late or _size(ended.output, ended.log) > self._room:
            return None
        following = self._further[len(self._earlier)]
        # A call's changes reach the project only through the client.
        return None if following.is_serial and split_output(ended.output)[1].entries else following

    def folder_of(self, call: FurtherCall) -> FolderSource | None:
        """Return a further call's files, or raise `InvalidFolder`."""
        return call.folder_beside(self._first_folder)

    def advance(self, ended: Ended, call: FurtherCall, folder: FolderSource | None, spool: Path) -> None:
        """Keep the present call's outcome with its `spool`, and go on to the next, or raise `OSError`."""
        chunks = spool.read_bytes() if split_output(ended.output)[1].chunks else b""
        spool.unlink(missing_ok=True)
        self._earlier.append(EarlierOutcome(max(1, ended.milliseconds), ended.output, ended.log, chunks))
        self._latest = ended
        self._call_began = time.monotonic()
        self._room -= _size(ended.output, ended.log)
        self._held = LogBuffer(2 * LOG_BYTES_MAX)
        self.payload = memoryview(b"".join((self._first[: call.shared_bytes], call.own)))
        self.folder = folder

    def finish_before(self, failure: BaseException, call: Call, spool: Path) -> Ended | BaseException:
        """End with the previous call after a machine's `failure`, so that only the present one runs again.

        The failure stays if there is no such call, or if the client may already have the earlier outcomes.
        So it does for a client on the same machine, which repeats nothing.
        """
        if self._latest is None or self._line or self._is_local:
            return failure
        try:
            spool.write_bytes(self._earlier.pop().spool)
        except OSError:
            return failure
        return self.finish(self._latest, call)

    def finish(self, last: Ended, call: Call) -> Ended:
        """Return the unit's outcome. Its log ends with the usage of all calls, if the last has its own."""
        if self._line:
            self._pass_on()
        if time.monotonic() > self._call_began + START_SECONDS:
            # The client may have returned these calls as free, and the long one must not pay for them.
            self._earlier = [msgspec.structs.replace(each, milliseconds=0) for each in self._earlier]
        log = pack_earlier(self._earlier) + last.log
        if not self._earlier:
            return replace(last, log=clip(log))
        usages = [*(usage_in(each.log) for each in self._earlier), usage_in(last.log)]
        if usages[-1].cpu_seconds is not None:
            peak_bytes = max(each.peak_memory_bytes or 0 for each in usages)
            log += CallUsage(peak_bytes, sum(each.cpu_seconds or 0 for each in usages)).line()
        milliseconds = last.milliseconds + sum(each.milliseconds for each in self._earlier)
        # The rounded times must not add up to more than has passed.
        passed = int(1000 * (time.monotonic() - self._began))
        return replace(last, log=clip(log), milliseconds=min(milliseconds, passed, 1000 * call.seconds))


def _size(output: bytes, log: bytes) -> int:
    size = len(output) + len(log) + OUTCOME_BYTES
    # A large output need not be parsed.
    return size if size > OUTCOMES_BYTES_MAX else size + split_output(output)[1].size
