"""A miner keeps the orders of a detached job across restarts, and brings back none that has ended."""

import asyncio
import errno
import itertools
import sqlite3
from contextlib import closing, suppress
from dataclasses import replace

import pytest

from noria._core import MachineFailure
from noria.jail.connections.destinations import AllowList
from noria.jail.connections.repeats import with_repeat
from noria.jail.process import JailInterrupted
from noria.market.inline_folders import pack_inline
from noria.market.messages import (
    DISK_FULL,
    NATIVE_DETAILS,
    BlobPart,
    Detach,
    EndJob,
    Order,
    Unit,
    activity_digest,
)
from noria.market.miner import replay
from noria.market.miner.admission import Declined
from noria.market.miner.storage import journal, orders, uploads
from noria.work.blobs import files, store
from noria.work.files.manifest import Entry, Folder
from noria.work.files.source import FolderSource
from noria.work.units.ids import blob_id
from tests.market.miner.conftest import modules, pinned, pool  # noqa: F401
from tests.market.miner.fake_chain import MINER, ROOT, SESSION
from tests.market.miner.folder_uploads import upload
from tests.market.miner.world import declined
from tests.native.miner_world import RICH, SECOND, call
from tests.native.miner_world import world as world

SECRET = b"hunter2-hunter2"


@pytest.fixture(autouse=True)
def quick_looks(monkeypatch):
    monkeypatch.setattr(replay, "LOOK_SECONDS", 0.01)


async def detached(world, job=1, **changes):
    boss = await world.hire(job, **changes)
    await world.miner.ask(Detach(job, 0))
    return boss


async def known(boss):
    return sorted((await boss.hello(details=NATIVE_DETAILS)).known)


async def crash(world):
    """Stop the miner without another write to its journal."""
    world.miner.journal._apply = lambda statements: None
    await world.miner.stop()
    world.runs.clear()


async def stop(world):
    await world.miner.stop()
    world.runs.clear()


def side(world):
    return world.miner.service.status().assignments[0]


def stored(world):
    with closing(sqlite3.connect(world.miner.folder / "journal.sqlite")) as connection:
        return [number for (number,) in connection.execute("SELECT number FROM stored_order ORDER BY id")]


def folder_with(tmp_path, *contents):
    places = {}
    for index, data in enumerate(contents):
        (tmp_path / f"sent{index}").write_bytes(data)
        places[blob_id(data)] = tmp_path / f"sent{index}", 0
    entries = [Entry(f"file{index}", len(data), (blob_id(data),)) for index, data in enumerate(contents)]
    return FolderSource(Folder(entries), places)


async def heavy_call(boss, number, source, data=b"payload"):
    await upload(boss, source)
    await boss.put(blob_id(data), data)
    return call(boss, number, BlobPart(blob_id(data), len(data)), folder=source.folder.id, cores=2)


@pytest.mark.parametrize("end", [stop, crash])
async def test_calls_go_on_in_their_order_with_their_inputs_and_no_requester(world, tmp_path, end):
    boss = await detached(world)
    large, small = folder_with(tmp_path, b"uploaded"), folder_with(tmp_path.parent, b"inline")
    plain = call(boss, 3, folder=small.folder.id, cores=2)
    inline = Unit(3, plain.fuel_limit, plain.parts, folder=plain.folder, files=pack_inline(small))
    assert not await boss.order(await heavy_call(boss, 7, large), inline, voucher=RICH)
    await world.run(0)
    await end(world)
    await world.miner.start()
    assert (side(world).is_detached, side(world).stored) == (True, 2)
    assert world.miner.service.native.uploads._store.usage().pinned_bytes == 2 * store.BLOCK_BYTES
    first = await world.run(0)
    assert (first.payload, first.folder.read(blob_id(b"uploaded"))) == (b"payload", b"uploaded")
    first.end()
    second = await world.run(1)
    assert second.folder.read(blob_id(b"inline")) == b"inline"
    second.end()
    await world.until(lambda: len(side(world).results) == 2)
    assert (await known(boss), stored(world)) == ([3, 7], [])
    await boss.collect_all(2)


async def test_an_ordinary_job_stores_no_order(world):
    boss = await world.hire()
    await boss.order(call(boss, 0))
    await world.miner.restart()
    assert await known(boss) == []


@pytest.mark.parametrize("is_written", [False, True])
@pytest.mark.parametrize("step", range(11))
async def test_a_crash_at_any_write_breaks_no_promise(world, step, is_written):
    boss = await detached(world)
    apply, writes = world.miner.journal._apply, itertools.count()
    has_died = asyncio.Event()
    loop = asyncio.get_running_loop()

    def dying(statements):
        number = next(writes)
        if number < step + is_written:
            apply(statements)
        if number >= step:
            loop.call_soon_threadsafe(has_died.set)
            raise sqlite3.DatabaseError("the power is gone")

    world.miner.journal._apply = dying
    accepted, cancelled = set(), set()

    async def story():
        with suppress(Declined):
            for number in range(5):
                if not await boss.order(call(boss, number, cores=2), voucher=RICH):
                    accepted.add(number)
            cancelled.update((3, 4))
            await boss.collect(0, cancel=[3], recall=[4], taken=[])
            (await world.run(0)).end()
            (await world.run(1)).settle(MachineFailure("broken"))
            while not (0 in boss.results and 1 in boss.failures):
                await boss.collect(50, taken=[])

    tasks = [asyncio.create_task(story()), asyncio.create_task(has_died.wait())]
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    await asyncio.wait(tasks[:1], timeout=0.02)
    for task in tasks:
        task.cancel()
    has_failed = {1} if len(world.runs) > 1 else set()
    await crash(world)
    await world.miner.start()
    listed = set(await known(boss))
    assert accepted - cancelled - has_failed <= listed
    assert listed.isdisjoint(boss.failures)
    assert not accepted or side(world).record.voucher_total == RICH
    async with asyncio.timeout(20):
        while listed - boss.results.keys():
            for run in world.runs:
                if not run.done():
                    run.end()
            await boss.collect(10, allow=boss.voucher(RICH))
    assert len({run.call.nonce for run in world.runs}) == len(world.runs)
    assert (side(world).record.fuel, stored(world)) == (2 * SECOND * len(listed), [])


async def test_a_finished_call_that_waits_for_its_voucher_does_not_run_again(world):
    boss = await detached(world)
    await boss.order(call(boss, 0))
    (await world.run(0)).end()
    await world.until(lambda: side(world).held)
    await stop(world)
    await world.miner.start()
    assert await known(boss) == [0]
    await boss.collect_all(1, allow=boss.voucher(RICH))
    assert (world.runs, boss.results[0].fuel) == ([], SECOND)


async def test_a_call_that_a_shutdown_breaks_runs_again(world):
    boss = await detached(world)
    await boss.order(call(boss, 0))
    run = await world.run(0)
    await world.miner.service.commit_before_stop()
    run.settle(MachineFailure("the system is going down"))
    await world.until(lambda: side(world).failures)
    assert await declined(boss.collect(0)) == "not-mining"
    await world.miner.restart()
    await world.run(1)


async def overstay(world):
    """Let the second run be in a gap for too long, and return the run for which it is stopped."""
    await world.run(1)
    promises = world.miner.service._assignments.scheduler._queue._gaps._promises
    promises.update({key: replace(each, ends_at=0) for key, each in promises.items()})
    world.runs[0].end()
    return await world.run(2)


async def test_a_call_that_overstays_in_a_gap_runs_again_without_its_requester(world):
    boss = await detached(world)
    await boss.order(call(boss, 0, seconds=600), call(boss, 1, cores=2), call(boss, 2), voucher=RICH)
    large = await overstay(world)
    await world.miner.journal.write()
    assert (large.call.nonce, stored(world)) == (b"1", [1, 2])
    large.end()
    (await world.run(3)).end()
    await boss.collect_all(3)
    assert (boss.failures, side(world).record.fuel) == ({}, 4 * SECOND)


async def test_a_call_that_has_overstayed_gets_no_second_gap(world):
    """Its client would give it up after a few stops."""
    boss = await world.hire()
    await boss.order(call(boss, 0, seconds=600), call(boss, 1, cores=2), call(boss, 2), voucher=RICH)
    await overstay(world)
    await boss.order(call(boss, 3, seconds=600), call(boss, 4, cores=2), call(boss, 5, name=2), call(boss, 6))
    (await world.run(2)).end()
    await world.run(4)
    assert [run.call.nonce for run in world.runs[3:]] == [b"3", b"6"]


async def test_a_call_whose_jail_the_system_ends_runs_again_a_few_times(world):
    boss = await detached(world)
    await boss.order(call(boss, 0), voucher=RICH)
    for index in range(orders.INTERRUPTIONS_MAX + 1):
        (await world.run(index)).settle(JailInterrupted("the machine lacks memory"))
    await world.until(lambda: side(world).failures)
    (failure,) = (await boss.collect()).failures
    assert (failure.reason, stored(world), side(world).running) == ("cancelled", [], 0)


async def test_an_interrupted_call_with_destinations_gets_the_note_and_counts_as_no_crash(world, monkeypatch):
    monkeypatch.setattr(replay, "CRASHES_MAX", 1)
    connect = ("db.noria.test:443",)
    world.allowed = AllowList.parse(connect)
    await world.miner.restart()
    boss = await detached(world)
    await boss.order(call(boss, 0, connect=connect), voucher=RICH)
    (await world.run(0)).settle(JailInterrupted("the machine lacks memory"))
    (await world.run(1)).end()
    await boss.collect_all(1)
    assert boss.results[0].log == with_repeat(b"log")

    await boss.order(call(boss, 1))
    (await world.run(2)).settle(JailInterrupted("the machine lacks memory"))
    await world.run(3)
    await stop(world)
    await world.miner.start()
    await world.run(0)


@pytest.mark.parametrize("cause", ["owner", "expulsion", "closing", "pause"])
@pytest.mark.parametrize("is_deleted", [True, False])
async def test_an_ended_call_does_not_return(world, cause, is_deleted):
    boss = await detached(world)
    await boss.order(call(boss, 0, cores=2), call(boss, 1))
    if not is_deleted:
        world.miner.journal._apply = lambda statements: None
    if cause == "owner":
        await world.miner.ask(EndJob(MINER.sign(activity_digest(ROOT, "boss")), 1, ""))
    elif cause == "expulsion":
        world.members = set()
        world.miner.chain.mine()
    elif cause == "closing":
        world.miner.chain.close()
    else:
        world.miner.service.pause.begin("a test")
    await world.until(lambda: not side(world).units)
    await stop(world)
    assert stored(world) == ([] if is_deleted else [0, 1])
    await world.miner.start()
    await world.until(lambda: not stored(world))
    assert not world.runs


async def start_behind(world, monkeypatch):
    """Start the miner with a head that is older than its clock. Return what lets the head catch up."""
    block = world.miner.chain.block
    lag = [1_000]

    async def old_block(number):
        return replace(await block(number), timestamp=world.miner.chain.times[-1] - lag[0])

    monkeypatch.setattr(world.miner.chain, "block", old_block)
    await world.miner.start()
    await asyncio.sleep(5 * replay.LOOK_SECONDS)
    assert (side(world).stored, world.runs) == (1, [])
    return lambda: lag.insert(0, 0)


@pytest.mark.parametrize("event", ["closing", "deadline", "expulsion", "nothing", "silence"])
async def test_restored_calls_wait_for_the_blocks_that_the_node_has_missed(world, monkeypatch, event):
    boss = await detached(world)
    await boss.order(call(boss, 0))
    await stop(world)
    catch_up = await start_behind(world, monkeypatch)
    if event == "silence":
        monkeypatch.setattr(replay, "ALONE_SECONDS", 0)
    else:
        catch_up()
    if event == "closing":
        world.miner.chain.close()
    elif event == "deadline":
        world.miner.chain.change_job(deadline=1)
    elif event == "expulsion":
        world.members = set()
    await world.until(lambda: world.runs or not stored(world))
    assert bool(world.runs) == (event in ("nothing", "silence"))


@pytest.mark.parametrize("returns", [True, False])
async def test_the_calls_of_a_missing_job_wait_until_it_returns_or_is_gone(world, returns):
    boss = await detached(world)
    await boss.order(call(boss, 0), voucher=RICH)
    await stop(world)
    chain = world.miner.chain
    job = chain.state.jobs.pop(1)
    await world.miner.start()
    await asyncio.sleep(5 * replay.LOOK_SECONDS)
    assert (stored(world), world.runs) == ([0], [])
    if returns:
        chain.state.jobs[1] = job
    chain.mine(final=True)
    await world.until(lambda: world.runs or not stored(world))
    assert [run.requester for run in world.runs] == [f"0x{job.requester.hex()}"] * returns


@pytest.mark.parametrize(("end", "most"), [(crash, replay.CRASHES_MAX), (stop, 5)])
async def test_a_call_that_keeps_ending_its_miner_fails_and_lets_the_next_one_run(
    world, monkeypatch, end, most
):
    monkeypatch.setattr(replay, "STARTS_MAX", 5)
    boss = await detached(world)
    await boss.order(call(boss, 0, cores=2), call(boss, 1, cores=2))
    for _ in range(most):
        assert (await world.run(0)).call.nonce == b"0"
        await world.miner.journal.write()
        await end(world)
        await world.miner.start()
    assert (await world.run(0)).call.nonce == b"1"
    await known(boss)
    (failure,) = (await boss.collect()).failures
    assert (failure.number, failure.reason, stored(world)) == (0, "machine", [1])
    assert f"{most} times" in failure.message


async def test_only_a_repeated_call_with_destinations_gets_the_note(world):
    connect = ("db.noria.test:443",)
    world.allowed = AllowList.parse(connect)
    await world.miner.restart()
    boss = await detached(world)
    await boss.order(call(boss, 0, connect=connect), call(boss, 1), call(boss, 2, connect=connect))
    await world.run(1)
    await crash(world)
    await world.miner.start()
    await known(boss)
    await boss.collect(0, allow=boss.voucher(RICH))
    for index in range(3):
        (await world.run(index)).end()
    await boss.collect_all(3)
    assert [boss.results[number].log for number in range(3)] == [with_repeat(b"log"), b"log", b"log"]


@pytest.mark.parametrize("loss", ["payload", "chunk", "row", "cores"])
async def test_an_order_that_cannot_return_is_missing_from_the_welcome(world, tmp_path, loss):
    boss = await detached(world)
    await boss.order(await heavy_call(boss, 0, folder_with(tmp_path, b"chunk")), call(boss, 1))
    blobs = world.miner.service.native.uploads._store
    await stop(world)
    if loss == "row":
        with closing(sqlite3.connect(world.miner.folder / "journal.sqlite")) as connection, connection:
            connection.execute("UPDATE stored_order SET unit = x'c1' WHERE number = 0")
    elif loss == "cores":
        world.cores = 1
    else:
        blobs.path(blob_id(loss.encode())).unlink()
    await world.miner.start()
    assert (await known(boss), stored(world)) == ([1], [1])


async def test_inputs_are_synced_once_and_a_request_takes_one_write(world, tmp_path, monkeypatch):
    boss = await detached(world)
    world.miner.service.pause.set_rest("until Monday")
    unit = await heavy_call(boss, 0, folder_with(tmp_path, b"chunk"))
    blobs = world.miner.service.native.uploads._store
    blobs._files._durable = True
    events = []
    monkeypatch.setattr(files, "_sync_path", events.append)
    world.miner.journal._apply = lambda statements: events.append("write")
    await boss.order(unit, *(call(boss, number) for number in range(1, 200)))
    assert {blobs.path(blob_id(b"chunk")), blobs.path(blob_id(b"payload"))} < set(events[:-1])
    assert events.index("write") == len(events) - 1
    events.clear()
    await boss.order(call(boss, 200, unit.parts[1], folder=unit.folder))
    assert events == ["write"]


async def test_a_slow_disk_syncs_a_large_folder_over_several_orders(world, tmp_path, monkeypatch):
    monkeypatch.setattr(uploads, "SYNC_SECONDS", -1)
    monkeypatch.setattr(uploads, "SYNC_BLOBS", 2)
    boss = await detached(world)
    unit = await heavy_call(boss, 0, folder_with(tmp_path, b"one", b"two"))
    assert (await boss.order(unit), stored(world)) == ([(0, "full")], [])
    assert (await boss.order(unit), stored(world)) == ([], [0])


async def test_a_nearly_full_disk_refuses_the_order(world, monkeypatch):
    boss = await detached(world)
    usage = store.shutil.disk_usage(world.miner.folder)
    monkeypatch.setattr(store.shutil, "disk_usage", lambda _: usage._replace(free=1 << 10))
    answer = await world.miner.ask(Order(1, 0, [call(boss, 0)], None))
    assert [(each.reason, each.message) for each in answer.refused] == [("busy", DISK_FULL)]
    assert await known(boss) == []


@pytest.mark.parametrize("request_kind", ["order", "cancellation", "voucher"])
async def test_a_full_journal_confirms_nothing_and_loses_nothing(world, monkeypatch, request_kind):
    monkeypatch.setattr(orders, "WRITE_SECONDS", 0.05)
    monkeypatch.setattr(journal, "RETRY_SECONDS", 0.01)
    boss = await detached(world)
    world.miner.service.pause.set_rest("until Monday")
    await boss.order(call(boss, 0))

    def full(statements):
        raise OSError(errno.ENOSPC, "No space left on device")

    world.miner.journal._apply = full
    requests = {
        "order": lambda: boss.order(call(boss, 1)),
        "cancellation": lambda: boss.collect(0, cancel=[0]),
        "voucher": lambda: boss.collect(0, allow=boss.voucher(RICH)),
    }
    assert await declined(requests[request_kind]()) == "busy"
    del world.miner.journal._apply
    await world.until(lambda: not world.miner.journal.problem)
    assert stored(world) == {"order": [0, 1], "cancellation": [], "voucher": [0]}[request_kind]


async def test_an_account_cannot_fill_the_journal_with_many_jobs(world, tmp_path, monkeypatch):
    monkeypatch.setattr(orders, "ACCOUNT_BYTES_MAX", 4 * orders.ROW_BYTES_MIN)
    monkeypatch.setattr(orders, "BYTES_MAX", 5 * orders.ROW_BYTES_MIN)
    world.members.add(SESSION.address)
    first, second = await detached(world, 1), await detached(world, 2)
    other = await detached(world, 3, requester=SESSION.address)
    assert not await first.order(await heavy_call(first, 0, folder_with(tmp_path, b"chunk")))
    large = call(second, 0, bytes(2 * orders.ROW_BYTES_MIN))
    assert await second.order(large, *(call(second, n) for n in (1, 2, 3))) == [(0, "full"), (3, "full")]
    await world.miner.restart()
    for each in (first, second, other):
        await known(each)
    assert await second.order(call(second, 3)) == [(3, "full")]
    assert await other.order(call(other, 0), call(other, 1)) == [(1, "full")]
    await first.collect(0, cancel=[0])
    assert not await second.order(call(second, 3), call(second, 4))


async def test_secrets_are_private_and_leave_the_disk_with_their_order(world, monkeypatch):
    monkeypatch.setattr(orders, "ERASE_SECONDS", 0)

    def holders():
        return [path for path in world.miner.folder.glob("journal.*") if SECRET in path.read_bytes()]

    boss = await detached(world)
    await boss.order(call(boss, 0, SECRET * 999), call(boss, 1, SECRET), voucher=RICH)
    assert {path.stat().st_mode & 0o777 for path in holders()} == {0o600}
    await stop(world)
    await world.miner.start()
    await known(boss)
    await boss.collect(0, cancel=[0])
    await world.until(lambda: world.runs and world.runs[-1].payload == SECRET)
    world.runs[-1].end()
    await world.until(lambda: not holders())


async def test_orders_outlast_a_start_without_a_jail(world):
    boss = await detached(world)
    await boss.order(call(boss, 0))
    await stop(world)
    world.miner.start_native = None
    await world.miner.start()
    assert await declined(known(boss)) == "no-native"
    await stop(world)
    world.miner.start_native = world.host
    await world.miner.start()
    assert await known(boss) == [0]
