"""The block store and the work archive keep one copy of a data set, for as long as something uses it."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from noria.chain.blocks.store import BlockBody, BlockStore, StoredBlock
from noria.chain.certificates.work_archive import ArchivedInputMissing, WorkArchive, archived_unit
from noria.consensus.votes.messages import Checkpoint
from noria.primitives.hashes import blake3
from noria.primitives.types import ZERO_HASH, Hash32
from noria.work.units.batches import build_batch
from noria.work.units.ids import blob_id, unit_id
from noria.work.units.receipts import Receipt, status_of
from tests.chain.harness import PROGRAM, address

DATA_SET = bytes(range(256)) * 1_200


def put(store: BlockStore, height: int, own: bytes) -> Hash32:
    root = blake3(own)
    block = StoredBlock(root, ZERO_HASH, height, height, root, final=False)
    store.put([(block, BlockBody(b"", None, (own, b"shared", b"shared")))])
    return root


def test_a_chunk_goes_with_its_last_block(tmp_path: Path) -> None:
    def held() -> list[bytes]:
        return [data for data in (b"first", b"second", b"fork", b"shared") if store.chunk(blob_id(data))]

    with closing(BlockStore(tmp_path / "blocks", ZERO_HASH, durable=False)) as store:
        store.enable_pruning()
        first, second, fork = put(store, 1, b"first"), put(store, 2, b"second"), put(store, 2, b"fork")
        store.finalise(Checkpoint(1, second), [first, second], [fork])
        assert held() == [b"first", b"second", b"shared"]
        store.prune(2, 64)
        assert held() == [b"second", b"shared"]
        store.prune(3, 64)
        assert held() == []


def test_a_damaged_chunk_is_missing_until_a_block_brings_it_again(tmp_path: Path) -> None:
    with closing(BlockStore(tmp_path / "blocks", ZERO_HASH, durable=False)) as store:
        put(store, 1, b"first")
        with closing(sqlite3.connect(store.path)) as db, db:
            db.execute("UPDATE chunks SET data = x'00'")
        assert store.chunk(blob_id(b"shared")) is None
        put(store, 2, b"second")
        assert store.chunk(blob_id(b"shared")) == b"shared"


def keep(work: WorkArchive, own: bytes) -> Hash32:
    unit = archived_unit(PROGRAM, own + DATA_SET, 9)
    receipt = Receipt(
        genesis_root=ZERO_HASH,
        job=1,
        k=0,
        miner=address(0),
        index=0,
        unit_id=unit_id(PROGRAM, unit.input_id, 9),
        output_id=blob_id(b""),
        status=status_of(0),
        fuel=1,
        weight=1,
    )
    batch = build_batch([receipt])
    work.keep(batch, [unit], [(own, DATA_SET)])
    return batch.commitment.root


def copies(folder: Path) -> int:
    return len({path.stat().st_ino for path in folder.rglob("*") if path.stat().st_size >= len(DATA_SET)})


def test_batches_share_a_large_part(tmp_path: Path) -> None:
    work = WorkArchive(tmp_path, durable=False)
    first, second = keep(work, b"first"), keep(work, b"second")
    assert copies(tmp_path) == 1
    work.forget(first)
    assert work.certificate_with_parts(second, 0)[1] == [b"second", DATA_SET]
    work.forget(second)
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["batches", "shared"]


def test_a_new_batch_does_not_share_a_damaged_part(tmp_path: Path) -> None:
    work = WorkArchive(tmp_path, durable=False)
    first = keep(work, b"first")
    (tmp_path / "shared" / blake3(DATA_SET).hex()).write_bytes(b"damaged")
    assert work.certificate(keep(work, b"second"), 0)[1] == b"second" + DATA_SET
    with pytest.raises(ArchivedInputMissing, match="damaged"):
        work.certificate(first, 0)
