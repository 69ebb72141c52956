"""Several calls in one unit: their form in its payload and its log, and a machine's account of them.

The unit is its first call's own, with a further section. A machine runs each call as it would run a unit.
`docs/protocol/native.md` says which one is the *last*, whose outcome is the unit's. The outcomes of the
earlier ones form the log's first line, which also travels while the unit runs.
"""

from __future__ import annotations

import base64
import time
from collections.abc import Sequence
from dataclasses import replace
from typing import Annotated, Final, Self

import msgspec

from noria.jail.protocol.calls import FOLDER_BYTES_MAX, Call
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
OUTCOME_BYTES: Final = 16
"""What the encoding adds to one outcome, at most."""
START_SECONDS: Final = 0.6
"""No call begins after this time, which is twice that of a full unit. A call that takes it is *long*."""
FETCH_SECONDS: Final = 2.0
"""A client has this long to fetch the first line, before the last call's prints may push it out."""
LINE_START: Final = f"\n{JOINED_MARK}".encode()


class FurtherCall(msgspec.Struct, frozen=True, array_like=True):
    """How a call differs from its unit's first one.

    Its payload has the first one's `shared_bytes` after the section, and then its `own`. Its folder lacks the
    `removed` paths, and has the `added` ones with this content.
    """

    shared_bytes: Annotated[int, msgspec.Meta(ge=0)]
    own: bytes
    removed: frozenset[str]
    added: dict[str, bytes]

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
    """The outcome of a call that has returned, and was not its unit's last. It pays for its time."""

    milliseconds: Annotated[int, msgspec.Meta(ge=0, le=2**32)]
    output: bytes
    log: bytes


_CALLS: Final = msgspec.msgpack.Decoder(Annotated[list[FurtherCall], msgspec.Meta(max_length=CALLS_MAX - 1)])
_OUTCOMES: Final = msgspec.msgpack.Decoder(list[EarlierOutcome])


def pack_further(calls: Sequence[FurtherCall]) -> bytes:
    """Return the section with these calls."""
    data = msgspec.msgpack.encode(calls)
    return SECTION.pack(JOINED, len(data)) + data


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
    return outcomes, log[end + 1 :]


def is_plain(status: Status, output: bytes, log: bytes) -> bool:
    """Return whether an outcome is small and has no files, so that it could be an earlier one."""
    if status != Status.OK or len(output) + len(log) + OUTCOME_BYTES > OUTCOMES_BYTES_MAX:
        return False
    return output[4 + int.from_bytes(output[:4], "little") :] == EMPTY_FOLDER.manifest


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
        """Read what follows the bootstrap in an untrusted payload. An invalid section counts as none."""
        if len(rest) < SECTION.size:
            return None
        kind, length = SECTION.unpack_from(rest)
        if kind != JOINED or length > SECTION_BYTES_MAX:
            return None
        end = SECTION.size + length
        try:
            further = _CALLS.decode(rest[SECTION.size : end])
        except (ValueError, RecursionError, msgspec.MsgspecError):
            return None
        return cls(rest[end:], folder, further, on_log, is_local=is_local)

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
        # An agent waits to see whether a shutdown has caused the success of such a call.
        is_doubtful = ended.catches_sigterm or ended.has_children
        if ended.has_raised or is_doubtful or not is_plain(ended.status, ended.output, ended.log):
            return None
        is_late = self._line or time.monotonic() > self._began + START_SECONDS
        if is_late or _size(ended) > self._room or len(self._earlier) == len(self._further):
            return None
        return self._further[len(self._earlier)]

    def folder_of(self, call: FurtherCall) -> FolderSource | None:
        """Return a further call's files, or raise `InvalidFolder`."""
        return call.folder_beside(self._first_folder)

    def advance(self, ended: Ended, call: FurtherCall, folder: FolderSource | None) -> None:
        """Keep the present call's outcome, and go on to the next."""
        self._earlier.append(EarlierOutcome(max(1, ended.milliseconds), ended.output, ended.log))
        self._latest = ended
        self._call_began = time.monotonic()
        self._room -= _size(ended)
        self._held = LogBuffer(2 * LOG_BYTES_MAX)
        self.payload = memoryview(b"".join((self._first[: call.shared_bytes], call.own)))
        self.folder = folder

    def finish_before(self, failure: BaseException, call: Call) -> Ended | BaseException:
        """End with the previous call after a machine's `failure`, so that only the present one runs again.

        The failure stays if there is no such call, or if the client may already have the earlier outcomes.
        So it does for a client on the same machine, which repeats nothing.
        """
        if self._latest is None or self._line or self._is_local:
            return failure
        self._earlier.pop()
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


def _size(ended: Ended) -> int:
    return len(ended.output) + len(ended.log) + OUTCOME_BYTES
