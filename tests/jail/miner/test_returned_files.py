"""A miner caches the large files that it has returned, so that a later call needs no upload."""

import asyncio
import os
import threading
from contextlib import closing

import pytest

from noria.jail.machine import Ended
from noria.jail.protocol.outputs import pack_output
from noria.market.messages import NATIVE_DETAILS, Put, missing_chunks
from noria.market.miner.storage import returned
from noria.market.miner.storage.uploads import UploadStore
from noria.native.bootstrap.appendix import NAME
from noria.work.files.source import FolderSource
from noria.work.units.receipts import Status
from tests.market.miner.conftest import modules, pinned, pool  # noqa: F401
from tests.native.jails import source_of
from tests.native.miner_world import RICH, call
from tests.native.miner_world import world as world

MIB = 1 << 20


@pytest.fixture
def gate(monkeypatch):
    """Stop each copy before its second chunk, until the test opens the gate."""
    opened, read, count = threading.Event(), FolderSource.read, []

    def slowly(source, chunk):
        count.append(chunk)
        assert len(count) < 2 or opened.wait(20)
        return read(source, chunk)

    monkeypatch.setattr(FolderSource, "read", slowly)
    yield opened
    opened.set()


async def finish(world, boss, files, voucher=RICH, spool=None):
    """Run a call that writes these files, and return their folder."""
    await boss.order(call(boss, 0), voucher=voucher)
    run = await world.run(0)
    folder = source_of(files, run.spool).folder
    if spool is not None:
        run.spool.write_bytes(spool)
    run.settle(Ended(Status.OK, pack_output(b"", folder), b"", 60_000))
    return folder


async def lacking(boss, folder):
    """Return the paths of the files that the miner asks for."""
    missing = missing_chunks(folder.chunks, await boss.put(folder.id, folder.manifest, "folder"))
    return [entry.path for entry in folder.entries if set(entry.chunks) & set(missing)]


@pytest.mark.long
async def test_only_large_files_are_cached_and_they_outlast_the_result_and_a_restart(world):
    boss = await world.hire()
    files = {"large": os.urandom(2 * MIB + 1), "small": os.urandom(MIB - 1), NAME: os.urandom(MIB)}
    folder = await finish(world, boss, files)
    await boss.collect_all(1)
    await boss.collect(0)
    await world.until(lambda: not world.files())
    assert world.miner.service.native.uploads._store.usage().pinned_bytes == 0
    await world.miner.restart()
    assert await lacking(await world.hire(2), folder) == [NAME, "small"]


async def test_an_unpaid_result_is_not_cached(world):
    boss = await world.hire()
    folder = await finish(world, boss, {"large": os.urandom(MIB)}, voucher=1)
    await world.until(lambda: world.miner.service.status().assignments[0].held)
    await asyncio.sleep(0.1)
    assert await lacking(boss, folder) == ["large"]


async def test_a_chunk_that_is_not_what_the_machine_has_named_is_not_cached(world):
    boss = await world.hire()
    good = os.urandom(MIB)
    folder = await finish(world, boss, {"a": good, "b": os.urandom(MIB)}, spool=good + bytes(MIB))
    await boss.collect_all(1)
    await boss.collect(0)
    await world.until(lambda: not world.files())
    assert await lacking(boss, folder) == ["b"]


async def test_a_folder_waits_for_an_unfinished_copy_and_another_does_not(world, gate, tmp_path):
    boss = await world.hire()
    folder = await finish(world, boss, {"large": os.urandom(3 * MIB)})
    await boss.collect_all(1)
    await world.until(lambda: world.miner.service.native.uploads._store.usage().blobs)
    await boss.collect(0)
    assert world.status("kept") == 0
    async with asyncio.timeout(returned.WAIT_SECONDS / 2):
        assert await lacking(boss, source_of({"other": b"x"}, tmp_path / "other").folder) == ["other"]
    asking = asyncio.create_task(lacking(boss, folder))
    await asyncio.sleep(0.1)
    gate.set()
    assert await asking == []
    await world.until(lambda: not world.files())


@pytest.mark.long
async def test_a_stop_during_the_copy_loses_only_its_rest(world, gate):
    boss = await world.hire()
    folder = await finish(world, boss, {name: os.urandom(MIB) for name in "abc"})
    await boss.collect_all(1)
    uploads = world.miner.service.native.uploads
    await world.until(lambda: uploads._store.usage().blobs)
    threading.Thread(target=lambda: uploads.returned._is_closed.wait(20) and gate.set()).start()
    await world.miner.restart()
    assert (await boss.hello(details=NATIVE_DETAILS)).known == [0]
    assert await lacking(boss, folder) in (["c"], ["b", "c"])
    assert len(world.files()) == 1


@pytest.fixture
def uploads(tmp_path):
    limits = {"quota_bytes": 4 * MIB, "share_bytes": 4 * MIB, "program_bytes_max": 0}
    with closing(UploadStore(tmp_path / "store", pinned={}, durable=False, **limits)) as made:
        made.begin(1)
        yield made


def random_file(path, mebibytes):
    return source_of({"file": os.urandom(mebibytes * MIB)}, path)


async def keep(uploads, source):
    await uploads.returned.keep(source, source.folder.chunks)


async def upload(uploads, source):
    folder = source.folder
    await uploads.put(1, Put(1, 0, folder.id, "folder", len(folder.manifest), 0, folder.manifest), set())
    for chunk in folder.chunks:
        await uploads.put_chunks(1, [source.read(chunk)])


def cached(uploads, *sources):
    assert uploads._store.usage().stored_bytes <= 4 * MIB
    return [sum(map(uploads._store.has, each.folder.chunks)) for each in sources]


async def test_the_oldest_returned_files_give_way_to_later_ones_and_to_uploads(uploads, tmp_path):
    first, second, third, sent = (random_file(tmp_path / name, 2) for name in "abcd")
    for source in (first, second, third):
        await keep(uploads, source)
    assert cached(uploads, first, second, third) == [0, 2, 2]
    await upload(uploads, sent)
    assert cached(uploads, second, third, sent) == [0, 2, 2]


async def test_returned_files_displace_nothing_that_is_pinned(uploads, tmp_path):
    sent, result = random_file(tmp_path / "sent", 4), random_file(tmp_path / "result", 1)
    await upload(uploads, sent)
    await keep(uploads, result)
    assert cached(uploads, sent, result) == [4, 0]


async def test_unfinished_copies_take_at_most_half_of_the_cache(uploads, tmp_path):
    older, huge, behind = (random_file(tmp_path / str(size), size) for size in (2, 5, 1))
    await keep(uploads, older)
    await asyncio.gather(keep(uploads, huge), keep(uploads, behind))
    assert cached(uploads, older, huge, behind) == [2, 2, 0]


async def test_a_folder_does_not_wait_long_for_a_slow_disk(uploads, gate, tmp_path, monkeypatch):
    monkeypatch.setattr(returned, "WAIT_SECONDS", 0.01)
    source = random_file(tmp_path / "file", 2)
    copying = asyncio.create_task(keep(uploads, source))
    await asyncio.sleep(0)
    await uploads.returned.wait_for(source.folder.chunks.keys())
    assert not copying.done()
    gate.set()
    await copying
