"""Carries the notes between this host and one other, in few bytes and never behind a large write."""

from __future__ import annotations

import asyncio
import zlib
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from noria.hosting.heads import Write
from noria.hosting.host.events import RECENT_BYTES_MAX, Note, WriteName
from noria.hosting.host.large_writes import LargeWrites, WriteSource
from noria.hosting.messages import Body, MalformedAppMessage, PackedNote, Replicate, decode, encode
from noria.hosting.travel import SMALL_WRITE_BYTES_MAX
from noria.network.errors import Refusal, RequestRefused, TransportError
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.hashes import blake3
from noria.primitives.types import ZERO_HASH

NOTES_MAX: Final = 512
"""For the notes that wait. Each has at most two small writes, which makes 16 MiB."""
UNPACKED_BYTES_MAX: Final = 2 * RECENT_BYTES_MAX
"""Beside the recent stamps, a note without a request has less than 10 KiB."""
_RAW_WINDOW_BITS: Final = -13
"""DEFLATE without a header. Its window of 8 KiB holds two usual notes."""


class NoteCourier:
    """Sends notes to one host through `ask`, and passes those of that host to `deliver`.

    The rules put whole writes into their notes, as often as they like. Here a large one is replaced by its
    name, and the receiver puts it back once it has it. A note without a request is compressed against the one
    before, so an idle one carries little more than its clocks.
    """

    def __init__(
        self,
        ask: Callable[[Body], Awaitable[bytes]],
        deliver: Callable[[Note], None],
        writes: LargeWrites,
        tasks: BackgroundTasks,
    ) -> None:
        self._ask = ask
        self._deliver = deliver
        self._writes = writes
        self._tasks = tasks
        self._waiting: deque[Note] = deque(maxlen=NOTES_MAX)
        self._sending: asyncio.Task[None] | None = None
        self._sent_base = self._received_base = b""
        self._heard = Note(ZERO_HASH, 0)
        """The host's last note. A fetched write arrives as a part of it, because an older one is outdated."""
        self._proposals = WriteSource(ask, lambda write: deliver(replace(self._heard, write=write)))
        self._forwards = WriteSource(ask, lambda write: deliver(replace(self._heard, forward=write)))

    def send(self, note: Note) -> None:
        """Send a note in the background. It replaces a waiting one that it makes unnecessary."""
        if note.write and (name := _name_of(note.write)):
            note = replace(note, write=None, write_name=name)
        if note.forward and (name := _name_of(note.forward)):
            note = replace(note, forward=None, forward_name=name)
        if self._waiting and _covers(note, self._waiting[-1]):
            self._waiting.pop()
        self._waiting.append(note)
        if self._sending is None or self._sending.done():
            self._sending = self._tasks.spawn(self._send_waiting())

    def receive(self, body: Replicate | PackedNote) -> None:
        """Deliver a note at once, or raise `Refusal` or `MalformedAppMessage`."""
        note = decode(self._unpack(body) if isinstance(body, PackedNote) else body.data, Note)
        self._heard = replace(note, write=None, forward=None)
        if note.write_name:
            note = replace(note, write=self._writes.obtain(note.write_name, self._proposals))
        if note.forward_name:
            note = replace(note, forward=self._writes.obtain(note.forward_name, self._forwards))
        self._deliver(note)

    async def _send_waiting(self) -> None:
        try:
            while self._waiting:
                await self._send(self._waiting.popleft())
        except TransportError:
            self._waiting.clear()

    async def _send(self, note: Note) -> None:
        data = encode(note)
        # A compressed size could tell one visitor about the secrets in another's request.
        has_request = any(write and write.request for write in (note.write, note.forward))
        if not has_request:
            base = self._sent_base
            self._sent_base = b""
            # A host that has restarted lacks the base, and gets the whole note.
            with suppress(RequestRefused):
                await self._ask(_pack(data, base))
                self._sent_base = data
                return
        await self._ask(Replicate(data))

    def _unpack(self, body: PackedNote) -> bytes:
        base = self._received_base if body.base else b""
        if body.base != _id_of(base):
            raise Refusal("this host lacks the earlier note: send a whole one")
        unpacker = zlib.decompressobj(_RAW_WINDOW_BITS, zdict=base)
        try:
            data = unpacker.decompress(body.data, UNPACKED_BYTES_MAX)
        except zlib.error as error:
            raise MalformedAppMessage(f"invalid packed note: {error}") from error
        if not unpacker.eof:
            raise MalformedAppMessage("a packed note is incomplete or too long")
        self._received_base = data
        return data


def _name_of(write: Write) -> WriteName | None:
    size = len(write.request)
    if size <= SMALL_WRITE_BYTES_MAX:
        return None
    return WriteName(write.stamp, size, write.time, write.nonce, write.update)


def _covers(new: Note, old: Note) -> bool:
    """Return whether a note has all writes of an earlier one. The rest of a note is its sender's state."""
    return (
        old.write in (None, new.write)
        and old.forward in (None, new.forward)
        and old.write_name in (None, new.write_name)
        and old.forward_name in (None, new.forward_name)
    )


def _pack(data: bytes, base: bytes) -> PackedNote:
    packer = zlib.compressobj(wbits=_RAW_WINDOW_BITS, zdict=base)
    return PackedNote(_id_of(base), packer.compress(data) + packer.flush())


def _id_of(base: bytes) -> bytes:
    return blake3(base)[:8] if base else b""
