"""Upload quotas, and clean-up after an assignment is deactivated."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from noria.market.messages import Put
from noria.market.miner.admission import Declined
from noria.market.miner.storage import blob_cache
from noria.market.miner.storage import uploads as module
from noria.market.miner.storage.uploads import UploadStore
from noria.work.units.ids import blob_id

FIRST, SECOND = 1, 2


@pytest.fixture
def uploads(tmp_path: Path) -> Iterator[UploadStore]:
    made = UploadStore(tmp_path, quota_bytes=1 << 20, pinned={}, program_bytes_max=1 << 10, durable=False)
    made.begin(FIRST)
    yield made
    made.close()


async def upload(uploads: UploadStore, assignment: int, data: bytes) -> None:
    stored = await uploads.put(
        assignment, Put(1, assignment, blob_id(data), "input", len(data), 0, data), set()
    )
    assert stored.complete


def holders(uploads: UploadStore, data: bytes) -> list[str]:
    return uploads._store.holders(blob_id(data))


async def test_the_number_of_blobs_per_assignment_is_bounded(
    uploads: UploadStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "BLOBS_MAX", 3)
    for number in range(3):
        await upload(uploads, FIRST, bytes([number]))
        uploads.inputs(FIRST).use([blob_id(bytes([number]))])
    with pytest.raises(Declined, match=r"^no-room"):
        await upload(uploads, FIRST, b"one more")
    # Stored blobs can be referenced again, and the limit is per assignment.
    await upload(uploads, FIRST, b"\x00")
    uploads.begin(SECOND)
    await upload(uploads, SECOND, b"one more")
    with pytest.raises(Declined, match=r"^no-room"):
        await uploads.hold(FIRST, blob_id(b"one more"), 8)
    assert len(holders(uploads, b"one more")) == 1
    uploads.inputs(FIRST).leave([blob_id(b"\x01")])
    assert await uploads.hold(FIRST, blob_id(b"one more"), 8) == 8
    assert holders(uploads, b"\x01") == []


async def test_an_assignment_has_a_quarter_of_all_bytes(uploads: UploadStore) -> None:
    large, small = b"a" * (200 << 10), b"b" * (100 << 10)
    with pytest.raises(Declined, match=r"^malformed: the input needs 262,145 bytes.* room for 262,144"):
        await upload(uploads, FIRST, bytes((256 << 10) + 1))
    await upload(uploads, FIRST, large)
    with uploads.inputs(FIRST).in_use(blob_id(large)), pytest.raises(Declined, match=r"^no-room"):
        await upload(uploads, FIRST, small)
    await upload(uploads, FIRST, small)
    assert (holders(uploads, large), uploads._bytes(FIRST)) == ([], len(small))
    # A false size does not get the cached blob past the quota.
    with uploads.inputs(FIRST).in_use(blob_id(small)), pytest.raises(Declined, match=r"^no-room"):
        await uploads.hold(FIRST, blob_id(large), 1)
    assert holders(uploads, large) == []


async def test_the_input_that_has_been_idle_for_longest_gives_way(uploads: UploadStore) -> None:
    blobs = [bytes([number]) * (80 << 10) for number in range(4)]
    for data in blobs[:3]:
        await upload(uploads, FIRST, data)
    with uploads.inputs(FIRST).in_use(blob_id(blobs[0])):
        pass
    await upload(uploads, FIRST, blobs[3])
    assert [len(holders(uploads, data)) for data in blobs] == [1, 0, 1, 1]


async def test_a_job_whose_share_is_the_whole_store_goes_on(uploads: UploadStore) -> None:
    uploads.share_bytes = uploads._store.quota_bytes
    for number in range(30):
        await upload(uploads, FIRST, bytes([number]) * ((64 << 10) + 1))
    assert len(holders(uploads, bytes([29]) * ((64 << 10) + 1))) == 1


async def test_idle_inputs_of_other_jobs_give_way_but_needed_ones_do_not(uploads: UploadStore) -> None:
    blobs = [bytes([number]) * uploads.share_bytes for number in range(5)]
    for number, data in enumerate(blobs):
        uploads.begin(number)
        await upload(uploads, number, data)
        if not number:
            uploads.inputs(number).use([blob_id(data)])
    assert [len(holders(uploads, data)) for data in blobs] == [1, 0, 0, 0, 1]


async def test_idle_inputs_give_way_to_outputs(uploads: UploadStore) -> None:
    data, output = b"i" * (200 << 10), b"o" * (100 << 10)
    await upload(uploads, FIRST, data)
    uploads.outputs.keep(FIRST, uploads.begin(FIRST), blob_id(output), output)
    assert uploads.has_output_quota(FIRST)
    assert uploads.is_overfull(FIRST)
    await uploads.trim(FIRST)
    assert (holders(uploads, data), uploads.is_overfull(FIRST)) == ([], False)


async def test_the_cache_is_bounded_and_all_blobs_stay_readable(
    uploads: UploadStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(blob_cache, "CACHE_BLOBS_MAX", 2)
    blobs = [bytes([number]) * 9 for number in range(5)]
    for data in blobs:
        await upload(uploads, FIRST, data)
    assert [uploads.cached(blob_id(data)) for data in blobs] == [None, None, None, *blobs[3:]]
    assert [await uploads.load(blob_id(data)) for data in blobs] == blobs
    assert (len(uploads._cache._blobs), uploads._cache.size) == (2, 18)


async def test_the_last_refused_programs_are_remembered(
    uploads: UploadStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "REFUSED_MAX", 2)
    for name in (b"a", b"b", b"a", b"c"):
        uploads.refuse(name, f"{name.decode()} is none")
    assert [uploads.refused(name) for name in (b"a", b"b", b"c")] == ["a is none", "", "c is none"]


@pytest.mark.parametrize("call", ["put_all", "get"])
async def test_an_upload_during_deactivation_is_not_pinned(
    uploads: UploadStore, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:
    uploads.begin(SECOND)
    await upload(uploads, SECOND, b"there already")
    real: Callable[..., Any] = getattr(uploads._store, call)

    def late(*arguments: Any, **options: Any) -> Any:
        monkeypatch.undo()
        found = real(*arguments, **options)
        uploads.deactivate(FIRST)
        uploads.release_inputs(FIRST)
        return found

    monkeypatch.setattr(uploads._store, call, late)
    coming = (
        upload(uploads, FIRST, b"late")
        if call == "put_all"
        else uploads.hold(FIRST, blob_id(b"there already"), 13)
    )
    with pytest.raises(Declined, match=r"^closed: the assignment is not active"):
        await coming
    assert holders(uploads, b"late") == []
    assert len(holders(uploads, b"there already")) == 1
    assert FIRST not in uploads._inputs
    assert not uploads._locks.keys() & {FIRST}


async def test_an_upload_does_not_count_against_the_next_generation(
    uploads: UploadStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = uploads._store.put_all

    def late(*arguments: Any, **options: Any) -> Any:
        monkeypatch.undo()
        found = real(*arguments, **options)
        uploads.deactivate(FIRST)
        uploads.release_inputs(FIRST)
        uploads.begin(FIRST)
        return found

    monkeypatch.setattr(uploads._store, "put_all", late)
    with pytest.raises(Declined, match=r"^busy: the assignment was reactivated"):
        await upload(uploads, FIRST, b"late")
    assert (holders(uploads, b"late"), uploads.inputs(FIRST).sizes, uploads._bytes(FIRST)) == ([], {}, 0)
    await upload(uploads, FIRST, b"late")
    assert (len(holders(uploads, b"late")), uploads._bytes(FIRST)) == (1, 4)


async def test_concurrent_pins_of_one_blob_count_once(
    uploads: UploadStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    uploads.begin(SECOND)
    await upload(uploads, SECOND, b"shared")
    monkeypatch.setattr(module, "BLOBS_MAX", 1)
    assert await asyncio.gather(*(uploads.hold(FIRST, blob_id(b"shared"), 6) for _ in range(2))) == [6, 6]
    assert len(holders(uploads, b"shared")) == 2
    assert uploads._bytes(FIRST) == 6


async def test_an_assignment_that_was_never_begun_can_put_nothing(uploads: UploadStore) -> None:
    with pytest.raises(Declined, match=r"^closed"):
        await upload(uploads, SECOND, b"data")
    assert list(uploads._partials.folder.iterdir()) == []


async def test_concurrent_loads_share_one_read(uploads: UploadStore, monkeypatch) -> None:
    blob = uploads._store.put(b"shared")
    monkeypatch.setattr(uploads._store, "get", Mock(wraps=uploads._store.get))
    assert await asyncio.gather(*(uploads.load(blob) for _ in range(12))) == [b"shared"] * 12
    assert uploads._store.get.call_count == 1
