"""The work archive stays within its quota, and counts exactly what lies on the disk."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from noria.chain.certificates.work_archive import WorkArchive, archived_unit
from noria.chain.certificates.work_quota import FILE_OVERHEAD_BYTES, FUEL_PER_BYTE, WorkQuotaExceeded
from noria.primitives.types import ZERO_HASH
from noria.work.units.batches import build_batch
from noria.work.units.ids import blob_id, unit_id
from noria.work.units.receipts import Receipt, status_of
from tests.contracts.network import address

QUOTA = 4 << 20
PROGRAM = b"\x07" * 32
LARGE = 300 << 10
"""A part of this size has a file of its own."""
HEAVY = QUOTA * FUEL_PER_BYTE


def open_archive(folder, quota_bytes=QUOTA):
    return WorkArchive(folder, durable=False, quota_bytes=quota_bytes)


def keep(work, job, weight, *parts):
    unit = archived_unit(PROGRAM, b"".join(parts), weight)
    receipt = Receipt(
        genesis_root=ZERO_HASH,
        job=job,
        k=0,
        miner=address(0),
        index=0,
        unit_id=unit_id(PROGRAM, unit.input_id, weight),
        output_id=blob_id(b""),
        status=status_of(0),
        fuel=weight,
        weight=weight,
    )
    batch = build_batch([receipt])
    work.keep(batch, [unit], [parts])
    return batch.commitment.root


def fill(work, weight, size):
    """Keep different inputs until the archive refuses one, and return them by root."""
    kept = {}
    with pytest.raises(WorkQuotaExceeded, match="work_storage_mb"):  # noqa: PT012
        for job in range(1, 1_000):
            data = f"{weight} {job}".encode().ljust(size)
            kept[keep(work, job, weight, data)] = data
    return kept


def on_disk(folder):
    files = {path.stat().st_ino: path.stat().st_size for path in folder.rglob("*") if path.is_file()}
    return sum(files.values()) + FILE_OVERHEAD_BYTES * len(files)


@pytest.mark.parametrize("size", [1, 100 << 10, LARGE])
def test_cheap_batches_fill_only_half_and_no_refusal_drops_a_batch(tmp_path, size):
    work = open_archive(tmp_path)
    kept = fill(work, 1, size)
    assert QUOTA // 4 < work.used_bytes == on_disk(tmp_path) <= QUOTA // 2
    kept |= fill(work, HEAVY, size)
    assert QUOTA * 3 // 4 < work.used_bytes == on_disk(tmp_path) <= QUOTA
    assert sum(path.lstat().st_blocks * 512 for path in tmp_path.glob("batches/**/*")) <= QUOTA

    smaller = open_archive(tmp_path, QUOTA // 8)
    assert {root: smaller.certificate(root, 0)[1] for root in smaller.roots()} == kept
    assert not fill(smaller, HEAVY + 1, size)
    for root in kept:
        smaller.forget(root)
    assert smaller.used_bytes == on_disk(tmp_path) == 0
    assert fill(smaller, HEAVY, size)


def test_a_shared_part_counts_once_and_outlasts_a_refused_batch_that_uses_it(tmp_path):
    work = open_archive(tmp_path)
    shared = bytes(LARGE)
    roots = [keep(work, job, 1, b"own", shared) for job in range(1, 20)]
    with pytest.raises(WorkQuotaExceeded):
        keep(work, 20, 1, shared, b"1" * LARGE, b"2" * QUOTA)
    assert work.used_bytes == on_disk(tmp_path) < 3 * LARGE
    assert keep(work, 1, 1, b"own", shared) == roots[0]
    assert work.used_bytes == on_disk(tmp_path)
    assert {work.certificate(root, 0)[1] for root in roots} == {b"own" + shared}


def test_the_remains_of_a_crash_take_no_room(tmp_path):
    work = open_archive(tmp_path)
    whole = keep(work, 1, 1, bytes(LARGE))
    before = work.used_bytes
    broken = tmp_path / "batches" / f"{keep(work, 2, 1, b'own', bytes(LARGE), b'2' * LARGE).hex()}.batch"
    broken.rename(f"{broken}.partial")
    (tmp_path / "shared" / "unused").write_bytes(b"3" * LARGE)
    work = open_archive(tmp_path)
    assert work.used_bytes == on_disk(tmp_path) == before
    assert work.certificate(whole, 0)[1] == bytes(LARGE)


def test_batches_that_arrive_together_share_the_room(tmp_path):
    work = open_archive(tmp_path)

    def attempt(job):
        with suppress(WorkQuotaExceeded):
            root = keep(work, job, HEAVY, bytes([job]) * LARGE, bytes(LARGE))
            if job % 2:
                work.forget(root)

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(attempt, range(1, 65)))
    assert 0 < work.used_bytes == on_disk(tmp_path) <= QUOTA
    assert all(work.certificate(root, 0)[1].endswith(bytes(LARGE)) for root in work.roots())
