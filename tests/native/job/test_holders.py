"""A call prefers the miner that has its files, but never waits for it. Jobs run in virtual time."""

import asyncio
import os

import pytest

from noria.native.assignment import holders
from noria.native.assignment.holders import FileHolders, marks_of, sample_of
from noria.work.files.manifest import Entry, Folder
from tests.native import fake_miners
from tests.native.fake_miners import Miner, call_of, ended, native_job, now
from tests.native.jails import source_of
from tests.native.virtual_jobs import miner_of, virtual

MIB = 1 << 20


@pytest.fixture
def content(monkeypatch):
    monkeypatch.setattr(fake_miners, "CHUNK", MIB)
    return os.urandom(MIB + 1)


@pytest.fixture
def source(content, tmp_path):
    return source_of({"another name": content}, tmp_path / "file")


async def make_on_the_small_miner(world, small):
    """Let a miner return its file, although calls prefer the other, which has more free cores."""
    blocker, maker = await world.run(call_of(5, cores=4), call_of(1))
    assert miner_of(maker) == small.address != miner_of(blocker)
    await asyncio.sleep(5)


@virtual
async def test_a_call_goes_to_the_miner_that_has_returned_its_file_also_in_a_second_job(
    content, source, tmp_path
):
    large, small = Miner(1, cores=4), Miner(2, content=content)
    async with native_job(large, small, spool=tmp_path) as world:
        await make_on_the_small_miner(world, small)
        assert miner_of(*await world.run(call_of())) == large.address
        assert miner_of(*await world.run(call_of(), folder=source)) == small.address
    async with native_job(Miner(1, cores=4), Miner(2)) as world:
        await asyncio.sleep(5)
        assert miner_of(*await world.run(call_of(), folder=source)) == small.address


@virtual
async def test_a_call_goes_to_the_miner_that_has_received_its_file(source):
    large, small = Miner(1, cores=4), Miner(2)
    async with native_job(large, small) as world:
        blocker = world.submit(call_of(5, cores=4))
        assert miner_of(*await world.run(call_of(), folder=source)) == small.address
        await ended(blocker)
        await asyncio.sleep(5)
        assert miner_of(*await world.run(call_of(), folder=source)) == small.address


@pytest.mark.parametrize("user", ["this job", "another job"])
@virtual
async def test_a_call_goes_elsewhere_at_once_if_the_holder_is_busy(content, source, tmp_path, user):
    large, small = Miner(1, cores=4), Miner(2, content=content)
    async with native_job(large, small, spool=tmp_path) as world:
        await make_on_the_small_miner(world, small)
        if user == "this job":
            others = world.submit(call_of(100), folder=source)
        else:
            small.busy_until = now() + 100
            others = world.submit(call_of(100))
        await asyncio.sleep(3)
        assert small.room.cores == 0
        began = now()
        assert miner_of(*await world.run(call_of(1), folder=source)) == large.address
        assert now() - began < 1.5
        await ended(others)


def folder_of(*mebibytes):
    entries = (
        Entry(f"{number:05}", size * MIB, tuple(os.urandom(32) for _ in range(size)))
        for number, size in enumerate(mebibytes)
    )
    return Folder(entries, bytes_max=1 << 40)


def test_a_sample_is_small_and_weighs_files_by_their_bytes():
    folder = folder_of(*[1] * 1000, 3000)
    memory = FileHolders()
    memory.note(b"many", Folder(folder.entries[:-1], bytes_max=1 << 40))
    memory.note(b"most", Folder(folder.entries[-1:], bytes_max=1 << 40))
    sample = sample_of(folder)
    assert len(sample) <= holders.SAMPLE_MAX
    held = [memory.held_bytes(miner, sample) / MIB for miner in (b"many", b"most", b"none")]
    assert held == pytest.approx([1000, 3000, 0], rel=0.05)


def test_the_memory_forgets_what_it_has_not_seen_for_longest(monkeypatch):
    monkeypatch.setattr(holders, "MARKS_MAX", 2)
    first, second, third = folders = [folder_of(2) for _ in range(3)]
    memory = FileHolders()
    for folder in (first, second, first, third):
        memory.note(b"miner", folder)
    assert [memory.held_bytes(b"miner", marks_of(each)) for each in folders] == [2 * MIB, 0, 2 * MIB]
