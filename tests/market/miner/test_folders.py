"""Units with a folder, from order to payment."""

from __future__ import annotations

import itertools
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from noria.consensus.certificates.certificate import Certificate
from noria.market.inline_folders import pack_inline
from noria.market.messages import PIECE_BYTES_MAX, BytesPart, PutChunks, Stored, Stream, Unit
from noria.market.miner import self_check
from noria.market.miner.admission import unit_digest
from noria.market.miner.model_offers import OfferedModel
from noria.primitives.hashes import blake3
from noria.work.files.manifest import EMPTY_FOLDER, Entry, Folder, folder_program
from noria.work.files.output import split_output
from noria.work.files.source import FolderSource
from noria.work.pool.unit_future import UnitFuture
from noria.work.units.ids import ProgramId, blob_id, program_id, unit_id
from noria.work.units.receipts import Status
from tests.market.miner.confidential_hire import hired
from tests.market.miner.fake_chain import PRICE
from tests.market.miner.folder_uploads import content, pinned_bytes, upload
from tests.market.miner.payment.settling import all_paid, offered
from tests.market.miner.working_units import ENDLESS_TURNS, ENOUGH, working
from tests.market.miner.world import FUEL, Miner, Requester, a_miner, declined
from tests.work.files.folders import SMALL_CHUNK, source_of
from tests.work.modules import LOAD, READ, STORE, const, leb, name, section, turns, write

pytestmark = pytest.mark.slow

QUOTA = 16 * SMALL_CHUNK
"""The share of one assignment."""


def cat_module() -> bytes:
    """Return a program that writes the file that its input names, up to 60,000 bytes."""
    wasi, i32, i64 = name("wasi_snapshot_preview1"), b"\x7f", b"\x7e"
    path = const(3) + const(0) + const(1024) + const(8) + LOAD
    open_file = path + const(0) + b"\x42\x02\x42\0" + const(0) + const(12) + b"\x10\x02\x1a"
    read = (
        const(4) + const(60_000) + STORE + const(12) + LOAD + const(0) + const(1) + const(8) + b"\x10\0\x1a"
    )
    code = b"\0" + READ + open_file + read + write(1) + b"\x0b"
    types = (
        b"\x60\0\0",
        b"\x60\x04" + i32 * 4 + b"\x01\x7f",
        b"\x60\x09" + i32 * 5 + i64 * 2 + i32 * 2 + b"\x01\x7f",
    )
    imports = (("fd_read", b"\0\x01"), ("fd_write", b"\0\x01"), ("path_open", b"\0\x02"))
    return (
        b"\0asm\x01\0\0\0"
        + section(1, *types)
        + section(2, *(wasi + name(function) + kind for function, kind in imports))
        + section(3, b"\0")
        + section(5, b"\0\x02")
        + section(7, name("memory") + b"\x02\0", name("_start") + b"\0\x03")
        + section(10, leb(len(code)) + code)
    )


CAT = program_id(cat_module())


@pytest.fixture
async def miner(tmp_path, pool, pinned):
    (tmp_path / "cat.wasm").write_bytes(cat_module())
    programs = {**pinned, CAT: tmp_path / "cat.wasm"}
    async with a_miner(tmp_path / "miner", pool, programs, quota_bytes=4 * QUOTA, can_pause=True) as made:
        yield made


@pytest.fixture
def files(tmp_path: Path) -> FolderSource:
    return source_of(tmp_path / "files", {"a": content(0, 3), "b": b"short"})


def stdout(requester: Requester, number: int) -> bytes:
    assert requester.results[number].status == Status.OK
    return split_output(requester.results[number].output)[0]


async def test_a_unit_reads_its_folder_and_pays_the_royalty_without_weight(miner, files) -> None:
    miner.chain.open(program=CAT, royalty=7)
    requester, folder = Requester(miner, CAT), files.folder.id
    await requester.hello()
    unit = requester.unit(1, b"a", folder=folder)
    assert await requester.order(unit, voucher=ENOUGH) == [(1, "folder-missing")]
    assert await upload(requester, files) == 4
    assert await requester.order(unit, requester.unit(2, b"b", folder=folder)) == []
    await requester.collect_all(2)
    assert (stdout(requester, 1), stdout(requester, 2)) == (content(0, 3), b"short")
    first, second = requester.results[1], requester.results[2]
    # `collect` has checked the signature of this receipt.
    assert requester.receipt(first).unit_id == unit_id(folder_program(CAT, folder), blob_id(b"a"), FUEL)
    assert (first.weight, second.weight) == (0, 0)
    assert int(requester.last.earned) == (first.fuel + second.fuel) * (PRICE + 7) > 0
    assert pinned_bytes(miner) == 0


async def test_files_in_an_order_are_checked_and_bounded_and_carry_no_weight(miner, files, monkeypatch):
    monkeypatch.setattr("noria.market.miner.assignment.INLINE_QUEUED_MAX", files.folder.size + 10)
    miner.chain.open(program=CAT)
    requester = Requester(miner, CAT)
    await requester.hello()
    packed = pack_inline(files)
    forged = msgspec.structs.replace(packed, data=packed.data[:-1] + b"!")
    units = [
        msgspec.structs.replace(requester.unit(number, b"b", folder=files.folder.id), files=each)
        for number, each in enumerate([packed, packed, forged, None])
    ]
    refused = await requester.order(*units, voucher=ENOUGH)
    assert refused == [(1, "full"), (2, "folder-refused"), (3, "folder-missing")]
    await requester.collect_all(1)
    assert (stdout(requester, 0), requester.results[0].weight, pinned_bytes(miner)) == (b"short", 0, 0)
    assert await requester.order(units[1]) == []


async def test_a_mixed_batch_keeps_its_weight_and_shows_no_unit_with_a_folder(miner, echo, files) -> None:
    requester = await working(miner, echo)
    miner.chain.gas_price_wei = 10**9
    await upload(requester, files)
    folders = [files.folder.id, None, files.folder.id]
    units = [requester.unit(n, b"secret" if f else b"1", folder=f) for n, f in enumerate(folders)]
    await requester.order(*units, voucher=ENOUGH)
    await requester.collect_all(3)
    await miner.restart()
    await requester.hello()
    await offered(requester)
    await requester.collect(0, approvals=requester.approvals((await requester.collect(0)).offers))
    await all_paid(miner, requester)
    ((root, batch),) = miner.chain.state.batches.items()
    assert batch.weight == requester.results[1].fuel
    for offset in (0, batch.weight // 2, batch.weight - 1):
        certificate, data = miner.work.certificate(root, offset)
        assert (certificate, data) == (
            Certificate(certificate.proof, echo, blob_id(b"1"), FUEL),
            b"1",
        )
    assert not any(b"secret" in path.read_bytes() for path in (miner.folder / "work").glob("*.*"))


@pytest.mark.long
async def test_a_map_over_many_times_the_quota_ends(miner, tmp_path) -> None:
    requester = await working(miner, CAT)
    shared = {"shared": content(-1, 4)}
    sources = [source_of(tmp_path / str(n), {"a": content(n, 5), **shared}) for n in range(20)]
    uploaded = 0
    for first, second, third in zip(range(0, 18, 2), range(1, 19, 2), range(2, 20, 2), strict=True):
        for number in (first, second):
            uploaded += await upload(requester, sources[number])
            unit = requester.unit(number, b"a", sealed=True, folder=sources[number].folder.id)
            assert await requester.order(unit, voucher=ENOUGH) == []
        assert await declined(upload(requester, sources[third])) == "no-room"
        assert await requester.order(Unit(99, FUEL, [], folder=sources[third].folder.id)) == [(99, "no-room")]
        assert pinned_bytes(miner) == 14 * SMALL_CHUNK
        await requester.collect_all(second + 1, open=[first, second])
    assert uploaded == 4 + 18 * 5 > miner.quota_bytes // SMALL_CHUNK
    assert [stdout(requester, n) for n in range(18)] == [content(n, 5) for n in range(18)]
    assert pinned_bytes(miner) == 0


async def test_cancelling_and_the_end_of_the_job_end_the_pins(miner, spin, files) -> None:
    requester = await working(miner, spin)
    await upload(requester, files)
    units = [requester.unit(n, turns(ENDLESS_TURNS), limit=10**13, folder=files.folder.id) for n in range(4)]
    assert await requester.order(*units, voucher=ENOUGH) == []
    await requester.collect(0, cancel=[3, 2, 1])
    assert pinned_bytes(miner) == 4 * SMALL_CHUNK
    await requester.collect(0, cancel=[0])
    assert pinned_bytes(miner) == 0
    assert await upload(requester, files) == 0
    assert pinned_bytes(miner) == 4 * SMALL_CHUNK
    miner.chain.close()
    await miner.wait_until(lambda: miner.chain.mine(final=True) or not miner.service.status().assignments)
    assert pinned_bytes(miner) == 0


@pytest.mark.long
@pytest.mark.parametrize("damage", [None, b"", bytes(SMALL_CHUNK)], ids=["lost", "truncated", "changed"])
async def test_a_damaged_chunk_is_a_free_failure_and_can_be_uploaded_again(miner, files, damage) -> None:
    requester = await working(miner, CAT)
    await upload(requester, files)
    path = miner.uploads._store.path(files.folder.entries[0].chunks[1])
    path.unlink()
    if damage is not None:
        path.write_bytes(damage)
    assert await requester.order(requester.unit(1, b"a", folder=files.folder.id), voucher=ENOUGH) == []
    while not (answer := await requester.collect()).failures:
        assert not answer.results
    assert (requester.failures, answer.earned) == ({1: "folder-missing"}, "0")
    assert str(miner.folder) not in answer.failures[0].message
    again = requester.unit(2, b"a", folder=files.folder.id)
    assert await requester.order(again) == [(2, "folder-missing")]
    assert await upload(requester, files) == 1
    assert await requester.order(again) == []
    await requester.collect_all(1)
    assert (stdout(requester, 2), requester.results[2].index) == (content(0, 3), 0)


async def test_a_restart_keeps_results_commitments_and_chunks(miner, files) -> None:
    requester, folder = await working(miner, CAT), files.folder.id
    await upload(requester, files)
    done, sealed = requester.unit(1, b"a", folder=folder), requester.unit(2, b"b", sealed=True, folder=folder)
    await requester.order(done, sealed, voucher=ENOUGH)
    while not (requester.results and requester.seals):
        await requester.collect(taken=[])
    result, seal = requester.results.pop(1), requester.seals.pop(2)

    await miner.restart()
    assert (await requester.hello()).known == [1]
    assert await requester.order(done, sealed) == [(2, "folder-missing")]
    for other in (None, EMPTY_FOLDER.id):
        assert await requester.order(msgspec.structs.replace(done, folder=other)) == [(1, "number-taken")]
    assert await upload(requester, files) == 0
    assert await requester.order(sealed) == []
    while not (requester.results and requester.seals):
        await requester.collect(taken=[])
    assert (requester.results, requester.seals) == ({1: result}, {2: seal})


def test_a_unit_without_a_folder_keeps_the_digest_that_journals_hold() -> None:
    encoded = msgspec.msgpack.encode([9, [{"type": "bytes", "data": b"x"}]])
    assert unit_digest(Unit(1, 9, [BytesPart(b"x")])) == blake3(encoded)


@pytest.mark.long
@pytest.mark.parametrize("fault", ["none", "machine", "evicted chunk"])
async def test_the_self_check_uses_the_folder_and_blames_only_the_machine(miner, files, monkeypatch, fault):
    settle, runs = UnitFuture.settle, itertools.count()

    def flaky(unit, outcome):
        if unit.program.id == CAT:
            outcome = replace(outcome, fuel=outcome.fuel + next(runs) * (fault == "machine"))
            if fault == "evicted chunk":
                miner.uploads._store.path(blob_id(b"short")).unlink()
        settle(unit, outcome)

    monkeypatch.setattr(self_check, "SHARE", 1)
    monkeypatch.setattr(UnitFuture, "settle", flaky)
    requester = await working(miner, CAT)
    await upload(requester, files)
    await requester.order(requester.unit(1, b"b", folder=files.folder.id), voucher=ENOUGH)
    await requester.collect_all(1)
    await miner.service._assignments.scheduler._self_check._tasks.wait()
    assert next(runs) == (1 if fault == "evicted chunk" else 2)
    assert bool(miner.service.pause.notice) == (fault == "machine")


async def refusals(requester: Requester, folder: Folder = EMPTY_FOLDER) -> tuple[str, str]:
    ((_, reason),) = await requester.order(requester.unit(1, folder=folder.id))
    return await declined(requester.put(folder.id, folder.manifest, "folder")), reason


@pytest.mark.long
async def test_a_confidential_job_has_no_folders(miner: Miner, echo: ProgramId) -> None:
    async with hired(miner, echo) as client:
        await client.send_key()
        assert await declined(miner.ask(PutChunks(client.job, client.k, [b"a"]))) == "folder-refused"
        assert await refusals(client) == ("folder-refused", "folder-refused")


async def test_models_and_streams_have_no_folders(miner, echo, modules, monkeypatch) -> None:
    miner.chain.open(program=echo, public=False)
    requester = Requester(miner, echo)
    await requester.hello()
    await upload(requester, FolderSource(EMPTY_FOLDER, {}))
    stream = Stream(1, 0, [requester.unit(1, folder=EMPTY_FOLDER.id)])
    assert [each.reason for each in (await miner.ask(stream)).refused] == ["program"]
    monkeypatch.setattr(
        miner.service._assignments.scheduler, "model", lambda _: OfferedModel(modules[0], 0, 0)
    )
    assert [each.reason for each in (await miner.ask(stream)).refused] == ["folder-refused"]
    assert await refusals(requester) == ("folder-refused", "folder-refused")


async def test_one_request_brings_many_chunks_and_only_those_of_open_folders(miner: Miner) -> None:
    assert await declined(miner.ask(PutChunks(1, 0, [b"a"]))) == "no-session"
    requester = await working(miner, CAT)
    folder = Folder([Entry(each, 1, (blob_id(each.encode()),)) for each in "abc"])
    lying = Folder([Entry("small", 1, (blob_id(b"large"),))])
    for each in (folder, lying):
        await requester.put(each.id, each.manifest, "folder")
    assert await declined(miner.ask(PutChunks(1, 0, [b"a", bytes(PIECE_BYTES_MAX)]))) == "malformed"
    assert await miner.ask(PutChunks(1, 0, [b"a", b"b", b"a", b"?", b"large", b"c"])) == Stored(10, True)
    assert (miner.uploads._store.usage().blobs, pinned_bytes(miner)) == (3, 3 * 4096)
    assert await requester.order(requester.unit(1, b"c", folder=folder.id), voucher=ENOUGH) == []
    await requester.collect_all(1)
    assert split_output(requester.results[1].output)[0] == b"c"
