"""Uploads of folders: what a miner reports, pins, counts and refuses."""

from __future__ import annotations

import asyncio
import os
import random
import stat
import threading
import tracemalloc
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from noria.market.messages import Put, Stored, missing_chunks
from noria.market.miner.admission import Declined
from noria.market.miner.storage import folders as folder_store
from noria.market.miner.storage import uploads as upload_store
from noria.market.miner.storage.folders import HeldFolder
from noria.market.miner.storage.uploads import UploadStore
from noria.work.blobs.store import BlobStore
from noria.work.files.manifest import MANIFEST_BYTES_MAX, Entry, Folder
from noria.work.units.ids import blob_id
from tests.market.miner.world import declined
from tests.work.files.folders import INVALID

CHUNK = 64 << 10
QUOTA = 4 * CHUNK
"""The share of one assignment."""
JOB, OTHER = 1, 2


def chunk(letter: str) -> bytes:
    return letter.encode() * CHUNK


def folder_of(letters: str, salt: bytes = b"") -> Folder:
    """Return a folder with one file and one chunk for each letter."""
    return Folder([Entry(letter, CHUNK, (blob_id(chunk(letter)),)) for letter in letters], salt=salt)


class Uploads(UploadStore):
    def __init__(self, path: Path, quota_bytes: int = 4 * QUOTA) -> None:
        super().__init__(path, quota_bytes=quota_bytes, pinned={}, program_bytes_max=0, durable=False)
        self.begin(JOB)
        self.begin(OTHER)

    async def send(self, data: bytes, kind: str = "input", job: int = JOB) -> Stored:
        return await self.put(job, Put(job, 0, blob_id(data), kind, len(data), 0, data), set())

    async def query(self, blob: bytes, size: int, kind: str, job: int = JOB) -> Stored:
        return await self.put(job, Put(job, 0, blob, kind, size, 0), set())

    async def announce(self, folder: Folder, job: int = JOB) -> str:
        """Send a manifest and return the names of the files that the miner lacks."""
        missing = missing_chunks(folder.chunks, await self.send(folder.manifest, "folder", job))
        return "".join(entry.path for entry in folder.entries if entry.chunks[0] in missing)

    async def with_unit(self, letters: str, job: int = JOB) -> HeldFolder:
        folder = folder_of(letters)
        for letter in await self.announce(folder, job):
            assert (await self.send(chunk(letter), job=job)).complete
        held = await self.open_folder(job, folder.id)
        held.add_unit()
        return held

    def pinned(self) -> str:
        self._folders._disk.submit(int).result(10)
        return "".join(letter for letter in "abcdefgh" if self._store.holders(blob_id(chunk(letter))))


@pytest.fixture
def uploads(tmp_path: Path) -> Iterator[Uploads]:
    made = Uploads(tmp_path)
    yield made
    made.close()


async def test_one_request_shows_the_missing_chunks_and_reads_none(uploads: Uploads, monkeypatch) -> None:
    folder = folder_of("abc")
    assert await uploads.announce(folder) == "abc"
    await uploads.send(chunk("b"))
    assert await declined(uploads.open_folder(JOB, folder.id)) == "folder-missing"
    monkeypatch.delattr(BlobStore, "get")
    assert await uploads.announce(folder) == await uploads.announce(folder, OTHER) == "ac"


async def test_manifests_and_chunks_resume_piece_by_piece(uploads: Uploads) -> None:
    folder = folder_of("a")
    for kind, data in (("folder", folder.manifest), ("input", chunk("a"))):
        name = blob_id(data)
        assert await uploads.put(JOB, Put(1, 0, name, kind, len(data), 0, data[:9]), set()) == Stored(
            9, False
        )
        assert await uploads.query(name, len(data), kind) == Stored(9, False)
        assert (await uploads.put(JOB, Put(1, 0, name, kind, len(data), 9, data[9:]), set())).complete
    assert (await uploads.open_folder(JOB, folder.id)).source.read(blob_id(chunk("a"))) == chunk("a")
    assert list(uploads._partials.folder.iterdir()) == []


async def test_bytes_under_another_id_are_refused(uploads: Uploads) -> None:
    folder = folder_of("a")
    wrong = Put(1, 0, folder.id, "folder", len(folder.manifest), 0, folder_of("b").manifest)
    assert await declined(uploads.put(JOB, wrong, set())) == "malformed"
    await uploads.announce(folder)
    wrong = Put(1, 0, blob_id(chunk("a")), "input", CHUNK, 0, chunk("b"))
    assert await declined(uploads.put(JOB, wrong, set())) == "malformed"
    assert await uploads.announce(folder) == "a"


async def test_a_chunk_is_pinned_until_the_last_unit_of_its_last_folder(uploads: Uploads) -> None:
    first, second = await uploads.with_unit("abc"), await uploads.with_unit("bcd")
    assert await uploads.with_unit("abc") is first
    assert uploads._bytes(JOB) == QUOTA
    first.remove_unit()
    assert uploads.pinned() == "abcd"
    first.remove_unit()
    assert uploads.pinned() == "bcd"
    second.remove_unit()
    assert (uploads.pinned(), uploads._bytes(JOB)) == ("", 0)
    # A later order needs no upload.
    assert await uploads.open_folder(JOB, first.source.folder.id) is first
    assert uploads.pinned() == "abc"


async def test_a_chunk_that_is_also_an_input_stays_pinned(uploads: Uploads) -> None:
    held = await uploads.with_unit("ab")
    assert await uploads.hold(JOB, blob_id(chunk("a")), CHUNK) == CHUNK
    held.remove_unit()
    assert uploads.pinned() == "a"


async def test_folders_with_units_leave_no_room_until_they_end(uploads: Uploads) -> None:
    held, waiting = await uploads.with_unit("abc"), folder_of("cde")
    assert await declined(uploads.announce(waiting)) == "no-room"
    assert await declined(uploads.open_folder(JOB, waiting.id)) == "no-room"
    assert await declined(uploads.send(bytes(CHUNK + 1))) == "no-room"
    assert (uploads.pinned(), uploads._bytes(JOB)) == ("abc", 3 * CHUNK)
    assert await uploads.announce(waiting, OTHER) == "de"
    held.remove_unit()
    assert await uploads.query(waiting.id, len(waiting.manifest), "folder") == Stored(
        len(waiting.manifest), True, b"\x06"
    )


async def test_folders_without_units_give_way_oldest_first(uploads: Uploads) -> None:
    for letters in ("ab", "cd", "ef"):
        for letter in await uploads.announce(folder_of(letters)):
            await uploads.send(chunk(letter))
    assert uploads.pinned() == "cdef"
    await uploads.send(b"an input")
    assert uploads.pinned() == "ef"
    uploads.deactivate(JOB)
    assert uploads.pinned() == ""


async def test_a_folder_that_can_never_fit_is_refused(uploads: Uploads, monkeypatch) -> None:
    assert await declined(uploads.announce(folder_of("abcde"))) == "folder-refused"
    await uploads.send(b"an input")
    assert await uploads.announce(folder_of("abcd")) == "abcd"
    assert uploads.inputs(JOB).sizes == {}
    await uploads.send(b"an input")
    uploads.inputs(JOB).weigh([blob_id(b"an input")])
    assert await declined(uploads.announce(folder_of("abcd"))) == "no-room"
    monkeypatch.setattr(upload_store, "BLOBS_MAX", 3)
    assert await declined(uploads.announce(folder_of("abc"))) == "folder-refused"
    await uploads.with_unit("ab")
    assert await declined(uploads.announce(folder_of("c"))) == "no-room"


@pytest.mark.parametrize(
    "name", ["nothing", "huge size", "one id with two sizes", "[b'a/../b']", "[b'\\xff']"]
)
async def test_an_invalid_manifest_is_refused_and_leaves_nothing(uploads: Uploads, name: str) -> None:
    assert await declined(uploads.send(INVALID[name], "folder")) == "folder-refused"
    assert (uploads._store.usage().blobs, uploads._folders.of(JOB).memory_bytes) == (0, 0)


async def test_a_long_manifest_is_refused_before_its_upload(uploads: Uploads) -> None:
    assert await declined(uploads.query(bytes(32), MANIFEST_BYTES_MAX + 1, "folder")) == "folder-refused"


async def test_a_false_size_pins_nothing(uploads: Uploads) -> None:
    """Attack: hostile manifests fill a miner's disk or memory.

    Open folders count against the job's share. The miner pins only chunks of the declared size, and limits
    the memory of manifests.
    """
    understated = Folder([Entry("a", 1, (blob_id(chunk("a")),))])
    assert await uploads.announce(understated) == "a"
    (await uploads.with_unit("a", OTHER)).remove_unit()
    assert await uploads.announce(understated) == "a"
    assert uploads.pinned() == ""
    assert await declined(uploads.announce(folder_of("a"))) == "folder-refused"


async def test_a_folders_id_gives_another_job_nothing(uploads: Uploads) -> None:
    """Attack: a requester reads another job's files through an id from a receipt.

    A manifest serves only the assignment that uploaded it. An output never counts as an upload.
    """
    folder = (await uploads.with_unit("ab")).source.folder
    assert await uploads.query(folder.id, len(folder.manifest), "folder", OTHER) == Stored(0, False)
    assert await declined(uploads.open_folder(OTHER, folder.id)) == "folder-missing"
    assert await uploads.hold(OTHER, folder.id, len(folder.manifest)) is None


@pytest.mark.parametrize("is_over", [False, True])
async def test_an_outputs_id_gives_another_job_nothing(uploads: Uploads, is_over: bool) -> None:
    output, generation = blob_id(chunk("a")), uploads.begin(JOB)
    uploads.outputs.keep(JOB, generation, output, chunk("a"))
    assert await uploads.announce(folder_of("a"), OTHER) == "a"
    assert await uploads.hold(OTHER, output, CHUNK) is None
    uploads.outputs.release(JOB) if is_over else uploads.outputs.drop(JOB, generation, output)
    assert await uploads.announce(folder_of("a"), OTHER) == "a"
    assert await uploads.hold(OTHER, output, CHUNK) is None


async def test_a_chunk_outlives_an_output_with_the_same_bytes(uploads: Uploads) -> None:
    output, generation = blob_id(chunk("a")), uploads.begin(JOB)
    uploads.outputs.keep(JOB, generation, output, chunk("a"))
    held = await uploads.with_unit("a", OTHER)
    uploads.outputs.drop(JOB, generation, output)
    assert held.source.read(output) == chunk("a")


async def test_one_lost_chunk_reveals_all_damage(uploads: Uploads) -> None:
    held = await uploads.with_unit("abcd")
    a, b, c, _ = (path for path, _ in held.source.places.values())
    for path in (a, b, c):
        path.unlink()
    b.write_bytes(chunk("x"))
    c.write_bytes(b"short")
    held.owner.on_lost(held, blob_id(chunk("a")))
    held.remove_unit()
    assert await uploads.announce(held.source.folder) == "abc"
    await uploads.with_unit("abcd")
    assert [held.source.read(each) for each in held.source.places] == [*map(chunk, "abcd")]


async def test_four_jobs_fill_the_store(uploads: Uploads) -> None:
    async def fill(job: int, letter: str) -> None:
        uploads.begin(job)
        data = letter.encode() * QUOTA
        await uploads.send(data, job=job)
        uploads.inputs(job).use([blob_id(data)])

    for job, letter in enumerate("abcd", 10):
        await fill(job, letter)
    assert await declined(uploads.send(b"e")) == "busy"


async def test_eight_jobs_fill_the_memory_for_manifests(uploads: Uploads, monkeypatch) -> None:
    # Both limits shrink by the same factor, until one small manifest is a job's share.
    share = (await uploads.with_unit("a")).memory_bytes
    ratio = folder_store.ALL_MEMORY_BYTES_MAX / folder_store.MEMORY_BYTES_MAX
    monkeypatch.setattr(folder_store, "MEMORY_BYTES_MAX", share)
    monkeypatch.setattr(folder_store, "ALL_MEMORY_BYTES_MAX", ratio * share)
    for job in range(10, 17):
        uploads.begin(job)
        await uploads.with_unit("a", job)
    assert await declined(uploads.announce(folder_of("b"), OTHER)) == "busy"


async def test_manifests_without_units_make_room_in_memory(uploads: Uploads, monkeypatch) -> None:
    first = await uploads.with_unit("a")
    monkeypatch.setattr(folder_store, "MEMORY_BYTES_MAX", 2 * first.memory_bytes)
    for letter in "bc":
        await uploads.announce(folder_of(letter))
    assert uploads._folders.of(JOB).get(folder_of("b").id) is None
    await uploads.with_unit("c")
    assert await declined(uploads.announce(folder_of("d"))) == "no-room"
    assert await declined(uploads.announce(folder_of("abcdefgh"))) == "folder-refused"

    monkeypatch.setattr(folder_store, "ALL_MEMORY_BYTES_MAX", 2 * first.memory_bytes)
    assert await declined(uploads.announce(folder_of("d"), OTHER)) == "busy"
    first.remove_unit()
    assert await uploads.announce(folder_of("d"), OTHER) == "d"
    assert uploads._folders.of(JOB).memory_bytes == first.memory_bytes


@pytest.mark.long
@pytest.mark.parametrize(("name", "size"), [("", 0), ("", 1), ("\U0001f600" + "x" * 240, 0)], ids=range(3))
async def test_the_estimate_covers_a_manifests_memory(uploads: Uploads, name: str, size: int) -> None:
    entries = [Entry(f"{name}{n}", size, (blob_id(b"%d" % n),) * size) for n in range(500)]
    manifest = Folder(entries).manifest
    await uploads.send(Folder(()).manifest, "folder")
    tracemalloc.start()
    try:
        await uploads.send(manifest, "folder")
        held = uploads._folders.of(JOB).get(blob_id(manifest))
        assert held.source.packed_places
        used, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert used < held.memory_bytes


async def test_a_full_store_is_busy_and_takes_the_chunk_later(uploads: Uploads) -> None:
    blob = uploads._store.put(bytes(4 * QUOTA), holder="others")
    await uploads.announce(folder_of("a"))
    assert await declined(uploads.send(chunk("a"))) == "busy"
    assert await uploads.announce(folder_of("a")) == "a"
    uploads._store.unpin(blob, "others")
    await uploads.with_unit("a")
    assert uploads.pinned() == "a"


async def test_a_chunk_that_arrives_during_deactivation_is_not_pinned(uploads: Uploads, monkeypatch) -> None:
    entered, go_on, put = threading.Event(), threading.Event(), uploads._store.put_all

    def late(blobs: Any, **options: Any) -> None:
        entered.set()
        assert go_on.wait(20)
        put(blobs, **options)

    monkeypatch.setattr(uploads._store, "put_all", late)
    await uploads.announce(folder_of("a"))
    sending = asyncio.create_task(uploads.send(chunk("a")))
    assert await asyncio.to_thread(entered.wait, 20)
    uploads.deactivate(JOB)
    uploads.begin(JOB)
    go_on.set()
    assert await declined(sending) == "closed"
    assert (uploads.pinned(), uploads._bytes(JOB)) == ("", 0)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
async def test_units_keep_their_chunks_in_any_order_of_events(uploads: Uploads, seed: int) -> None:
    async def client(chance: random.Random) -> int:
        units = 0
        for _ in range(30):
            letters = "".join(sorted(chance.sample("abcdefgh", chance.randint(1, 3))))
            with suppress(Declined):
                folder = folder_of(letters)
                for letter in await uploads.announce(folder):
                    # A chunk of a folder that has closed meanwhile would be an ordinary input.
                    with uploads._folders.of(JOB).get(folder.id).in_use():
                        await uploads.announce(folder)
                        await uploads.send(chunk(letter))
                if chance.random() < 0.2:
                    continue
                held = await uploads.open_folder(JOB, folder.id)
                held.add_unit()
                units += 1
                await asyncio.to_thread(int)
                assert set(letters) <= set(uploads.pinned())
                assert len(uploads.pinned()) * CHUNK <= uploads._bytes(JOB) <= QUOTA
                if chance.random() < 0.2:
                    held.owner.on_lost(held, blob_id(chunk(letters[0])))
                held.remove_unit()
        return units

    assert sum(await asyncio.gather(*(client(random.Random(10 * seed + n)) for n in range(3))))
    while uploads._folders.of(JOB).close_idle():
        pass
    assert (uploads.pinned(), uploads._bytes(JOB)) == ("", 0)


@pytest.mark.slow
async def test_only_inputs_wait_for_the_disk(uploads: Uploads, monkeypatch) -> None:
    store, synced = uploads._store, []
    store._files._durable = store._index._durable = True
    monkeypatch.setattr(
        os, "fsync", lambda descriptor: synced.append(stat.S_ISREG(os.fstat(descriptor).st_mode))
    )
    for data, files, synchronous in ((chunk("a"), 0, 1), (b"an input", 1, 2)):
        await uploads.announce(folder_of("a"))
        await uploads.send(data)
        assert sum(synced) == files
        assert store._index._connection.execute("PRAGMA synchronous").fetchone() == (synchronous,)


async def test_a_start_ends_the_pins_of_a_killed_miner(tmp_path: Path) -> None:
    killed = Uploads(tmp_path)
    await killed.with_unit("ab")
    await killed.send(chunk("c"))
    killed._folders._disk.shutdown()
    killed._store.close()
    uploads = Uploads(tmp_path)
    try:
        assert uploads.pinned() == "c"
        assert await uploads.announce(folder_of("ab")) == ""
    finally:
        uploads.close()


async def test_a_full_store_takes_all_chunks_of_a_request_or_none(uploads: Uploads) -> None:
    blob = uploads._store.put(bytes(4 * QUOTA - CHUNK), holder="others")
    await uploads.announce(folder_of("ab"))
    assert await declined(uploads.put_chunks(JOB, [chunk("a"), chunk("b")])) == "busy"
    assert (uploads.pinned(), await uploads.announce(folder_of("ab"))) == ("", "ab")
    uploads._store.unpin(blob, "others")
    await uploads.put_chunks(JOB, [chunk("a"), chunk("b")])
    assert (uploads.pinned(), await uploads.announce(folder_of("ab"))) == ("ab", "")
