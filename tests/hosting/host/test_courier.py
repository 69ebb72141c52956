"""Couriers and their large writes, with restarted and hostile hosts at the other end."""

import asyncio
import random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from noria.hosting.heads import Write
from noria.hosting.host import courier, large_writes
from noria.hosting.host.courier import NOTES_MAX, UNPACKED_BYTES_MAX, NoteCourier
from noria.hosting.host.events import Note
from noria.hosting.host.large_writes import OPEN_PER_SOURCE, LargeWrites
from noria.hosting.messages import MalformedAppMessage, PackedNote, Replicate, encode
from noria.network.errors import Refusal, RequestRefused
from noria.primitives.concurrency.background import BackgroundTasks

NOTE = Note(bytes(32), 1.0, silence=10.0)
LARGE = Write(0, bytes(16), random.Random(0).randbytes(2 << 20))


class Desk:
    """A host whose member has no writes. It records what its couriers send and deliver."""

    def __init__(self):
        self.tasks = BackgroundTasks("test")
        member = SimpleNamespace(record=SimpleNamespace(is_active=True, entry=None), find_write={}.get)
        self.writes = LargeWrites(member, self.tasks)
        self.delivered = asyncio.Queue()
        self.sent = []

    def courier(self, answer):
        async def ask(body):
            self.sent.append(body)
            await asyncio.sleep(0)
            return await answer(body)

        return NoteCourier(ask, self.delivered.put_nowait, self.writes, self.tasks)

    async def next_write(self):
        async with asyncio.timeout(30):
            while not (note := await self.delivered.get()).write:
                pass
        return note.write


@pytest.fixture
async def desk():
    desk = Desk()
    yield desk
    await desk.tasks.stop()


def naming(write):
    return Replicate(encode(replace(NOTE, write_name=courier._name_of(write))))


async def gives(call):
    return LARGE.request[call.offset : call.offset + call.size_bytes]


async def hangs(_):
    await asyncio.Event().wait()


async def gives_zeros(call):
    return bytes(call.size_bytes)


async def gives_nothing(_):
    return b""


async def test_a_write_that_both_hosts_name_again_and_again_is_fetched_once(desk):
    couriers = [desk.courier(gives), desk.courier(gives)]
    for _ in range(2):
        for each in 3 * couriers:
            each.receive(naming(LARGE))
        await desk.tasks.wait()
    assert await desk.next_write() == LARGE
    assert sum(call.size_bytes for call in desk.sent) == len(LARGE.request)


@pytest.mark.parametrize("liar", [hangs, gives_zeros, gives_nothing])
async def test_a_lying_source_cannot_keep_a_write_from_a_host(desk, monkeypatch, liar):
    monkeypatch.setattr(large_writes, "travel_seconds", lambda _: 0.05)
    monkeypatch.setattr(large_writes, "BATCH_SECONDS", 0)
    for answer in (liar, gives):
        desk.courier(answer).receive(naming(LARGE))
    assert await desk.next_write() == LARGE


async def test_a_slow_host_takes_bounded_memory(desk):
    slow = desk.courier(hangs)
    writes = [Write(time, bytes(16), bytes(20_000)) for time in range(NOTES_MAX + 9)]
    for write in writes:
        slow.send(replace(NOTE, write=write))
    for write in writes:
        slow.receive(naming(write))
    assert [note.write for note in slow._waiting] == NOTES_MAX * [None]
    assert len(desk.writes._open) == OPEN_PER_SOURCE


async def test_a_repeated_note_is_short_and_a_restarted_host_misses_none(desk):
    async def answer(body):
        try:
            receiver.receive(body)
        except Refusal as refusal:
            raise RequestRefused(str(refusal)) from refusal

    sender = desk.courier(answer)
    for _ in range(2):
        receiver = desk.courier(hangs)
        for clock in (1.5, 2.5, 3.5):
            note = replace(NOTE, clock=clock, recent=LARGE.request[:1600])
            sender.send(note)
            await desk.tasks.wait()
            assert desk.delivered.get_nowait() == note
        assert len(desk.sent[-1].data) < 60


async def test_a_packed_note_that_is_damaged_or_huge_is_rejected(desk):
    huge = encode(replace(NOTE, write=Write(0, bytes(16), bytes(UNPACKED_BYTES_MAX))))
    for body in (PackedNote(b"", b"\xff"), PackedNote(b"", b""), courier._pack(huge, b"")):
        with pytest.raises(MalformedAppMessage, match="packed note"):
            desk.courier(hangs).receive(body)
