"""The miner's rules for native calls, on a machine whose calls end when the test says so."""

from __future__ import annotations

from dataclasses import replace

import msgspec
import pytest
from structlog.testing import capture_logs

from noria._core import MachineFailure
from noria.bindings.market.values import JobState
from noria.cli.mining.events import print_event
from noria.inference.models.offers import OfferedModels
from noria.inference.models.store import ModelStore
from noria.jail.machine import Ended
from noria.jail.miner import kept, runs
from noria.jail.miner.kept import KEEP_SECONDS
from noria.jail.process import JailInterrupted
from noria.jail.protocol.calls import FOLDER_BYTES_MAX, PROGRAM
from noria.jail.protocol.outputs import pack_output
from noria.market.messages import NATIVE_DETAILS, BlobPart, InlineFolder, Read, ReadChunks
from noria.market.miner import assignment_table, self_check
from noria.market.miner.admission import Declined
from noria.market.miner.model_offers import OfferedModel
from noria.market.miner.payment import batching, settlement
from noria.operate.miner.events import EventReporter, NativeEvents
from noria.primitives.types import FUEL_MAX
from noria.work.files.manifest import CHUNK_BYTES, EMPTY_FOLDER, Entry, Folder
from noria.work.units.ids import blob_id
from noria.work.units.receipts import FuelMismatch, Status, check_fuel
from tests.market.miner.conftest import echo, modules, pinned, pool, spin  # noqa: F401
from tests.market.miner.fake_chain import BOSS, PRICE
from tests.market.miner.payment.settling import over
from tests.market.miner.working_units import ENDLESS_TURNS
from tests.market.miner.world import STRANGER, Requester, declined
from tests.native.miner_world import GIB, RICH, SECOND, call, settled
from tests.native.miner_world import world as world
from tests.work.modules import turns

pytestmark = pytest.mark.slow


# ---------------------------------------------------------------- consent and members


async def test_a_miner_without_consent_runs_no_native_code(world):
    world.miner.start_native = None
    await world.miner.restart()
    assert await declined(world.offer()) == await declined(world.hire()) == "no-native"


async def test_only_a_member_gets_an_offer_and_a_session(world):
    """Attack: a native call reaches for the miner's keys or network.

    Only members run native code, on machines that consent, in a jail. A kernel bug defeats the jail.
    """
    offer = await world.offer(command="true")
    assert (offer.cores, offer.pythons, offer.has_command) == (2, ["3.12"], True)
    with pytest.raises(Declined, match=r"not-member: .*noria network admit 0x"):
        await world.offer(STRANGER)
    assert await declined(world.offer(peer="thief")) == "not-member"
    assert await declined(world.hire(requester=STRANGER.address)) == "not-member"


async def test_the_owner_is_told_once_whose_calls_run(world, capsys):
    await world.hire()
    events = NativeEvents(EventReporter(print_event))
    for _ in range(2):
        events.report(world.miner.service.status().assignments)
    assert capsys.readouterr().out.lower().count(f"job 1: runs native calls for 0x{BOSS.address.hex()}") == 1


async def test_a_fixed_list_replaces_the_members(world):
    world.fixed = frozenset({STRANGER.address})
    await world.miner.restart()
    assert (await world.offer(STRANGER)).cores == 2
    with pytest.raises(Declined, match=r"not-member: .*--native-for"):
        await world.hire()


@pytest.mark.parametrize("changes", [{"public": True}, {"directed": False}, {"details": b"details"}])
async def test_a_job_with_only_some_native_terms_is_refused(world, changes):
    assert await declined(world.hire(**changes)) == "wrong-terms"


async def test_a_second_hello_changes_no_job(world, echo):  # noqa: F811
    boss = await world.hire()
    assert await declined(boss.hello(details=b"details")) == "wrong-terms"
    world.miner.chain.open(2, program=echo)
    other = Requester(world.miner, echo, 2)
    await other.hello()
    assert await declined(other.hello(program=PROGRAM, details=NATIVE_DETAILS)) == "wrong-terms"
    assert await other.order(other.unit(0, b"", limit=FUEL_MAX + 1)) == [(0, "fuel-limit")]


async def test_an_expulsion_ends_calls_and_orphans_and_an_unreadable_chain_does_not(world):
    gone, boss = await world.hire(1), await world.hire(2)
    await gone.order(call(gone, 0, is_resumable=True))
    await boss.order(call(boss, 1), call(boss, 2))
    await world.run(1)
    world.miner.chain.close(1)
    await world.until(lambda: world.status("orphans"))
    world.is_unreadable = True
    await world.next_head()
    assert await declined(boss.order(call(boss, 3))) == await declined(world.hire(3)) == "busy"
    assert world.status("running") == 2
    world.is_unreadable, world.members = False, set()
    await world.next_head()
    await boss.collect()
    assert boss.failures == {1: "not-member", 2: "not-member"}
    assert [run.cancelled() for run in world.runs] == [True, True]
    assert await declined(boss.order(call(boss, 3))) == "not-member"
    assert await declined(boss.put(blob_id(b"x"), b"x")) == "not-member"


async def test_a_unit_that_the_machine_cannot_run_is_refused(world):
    boss = await world.hire()
    good = call(boss, 0)
    units = [
        call(boss, 1, cores=3),
        call(boss, 2, memory_bytes=3 * GIB),
        call(boss, 3, command=("blender",)),
        call(boss, 4, command=(), python="3.9"),
        boss.unit(5),
        boss.unit(6, b"\1\0\0\0x"),
        boss.unit(7, good.parts[0].data + b"payload", limit=good.fuel_limit),
        msgspec.structs.replace(good, number=8, sealed=True),
        msgspec.structs.replace(good, number=9, fuel_limit=1),
    ]
    assert await boss.order(*units) == [(number, "machine") for number in range(1, 10)]
    assert not world.runs


# ---------------------------------------------------------------- payment and kept results


async def test_a_call_is_paid_for_its_reserved_cores_and_its_files_can_be_read(world, monkeypatch):
    monkeypatch.setattr(self_check, "SHARE", 1)
    boss, stdout = await world.hire(), bytes(1_500_000)
    await boss.put(blob_id(b"payload"), b"payload")
    await boss.order(call(boss, 0, BlobPart(blob_id(b"payload"), 7), cores=2, seconds=9_000), voucher=RICH)
    run = await world.run(0)
    run.note = "installing torch"
    assert (await boss.collect(0)).note == "installing torch"
    run.end(stdout, file=b"frame", milliseconds=4_000_500)
    await boss.collect_all(1)
    result = boss.results[0]
    assert (run.payload, result.fuel, result.weight) == (b"payload", 8_001 * SECOND, 0)
    assert blob_id(await boss.read(0, 0) + await boss.read(0, 1 << 20)) == result.output_id
    await world.miner.restart()
    assert (await boss.hello(details=NATIVE_DETAILS)).known == [0]
    assert (await world.miner.ask(Read(1, 0, 0, 0, blob_id(b"frame")))).data == b"frame"
    assert await declined(world.miner.ask(Read(1, 0, 0, 0, blob_id(b"payload")))) == "malformed"
    assert (await world.miner.ask(Read(1, 0, 0, 1, blob_id(b"frame"), 3))).data == b"ram"
    assert (await world.miner.ask(ReadChunks(1, 0, 0, [blob_id(b"frame")] * 2))).data == b"frameframe"
    await boss.collect(0)
    await settled(world, boss)
    assert int(boss.last.committed) == result.fuel * PRICE
    await world.until(lambda: not world.files())
    assert (world.status("kept"), len(world.runs)) == (0, 1)


async def test_a_small_result_needs_no_file_and_survives_a_restart(world):
    boss = await world.hire()
    await boss.order(call(boss, 0))
    (await world.run(0)).end(b"small")
    await world.until(lambda: world.status("kept"))
    await world.miner.restart()
    await boss.hello(details=NATIVE_DETAILS)
    await boss.order(call(boss, 0), voucher=RICH)
    await boss.collect_all(1)
    assert await boss.read(0, 0) == boss.results[0].output == pack_output(b"small", EMPTY_FOLDER)
    assert (boss.results[0].log, world.files(), len(world.runs)) == (b"log", [], 1)


async def test_a_recall_ends_only_the_calls_that_have_not_begun(world):
    boss = await world.hire()
    await boss.order(*[call(boss, number) for number in range(3)], voucher=RICH)
    await world.run(1)
    await boss.collect(0, recall=[1, 2, 2, 99])
    for run in world.runs:
        run.end()
    await boss.collect_all(2, gather_milliseconds=1_000)
    assert (boss.failures, len(world.runs)) == ({2: "recalled"}, 2)


async def test_a_result_waits_for_a_long_call_only_as_long_as_the_poll_allows(world):
    boss = await world.hire()
    await boss.order(call(boss, 0), call(boss, 1), voucher=RICH)
    (await world.run(1)).end()
    await boss.collect_all(1, gather_milliseconds=10)
    assert (list(boss.results), boss.last.running) == ([1], 1)


async def test_a_held_result_survives_a_restart_and_any_wait(world):
    boss = await world.hire()
    await boss.order(*[call(boss, number) for number in range(3)])
    for index in range(3):
        (await world.run(index)).end(file=b"frame")
    await world.until(lambda: world.status("kept") == 3)
    assert await declined(world.miner.ask(Read(1, 0, 0, 0, blob_id(b"frame")))) == "malformed"
    await world.miner.restart()
    for _ in range(3):
        world.now += KEEP_SECONDS
        await world.next_head()
    await boss.hello(details=NATIVE_DETAILS)
    await boss.order(*boss.units.values(), voucher=RICH)
    await boss.collect_all(3)
    assert ([result.fuel for result in boss.results.values()], len(world.runs)) == ([SECOND] * 3, 3)


@pytest.mark.long
@pytest.mark.parametrize("restarts", [False, True])
async def test_a_later_job_gets_a_paid_result_free_and_still_settles(world, restarts):
    first = await world.hire(1)
    await first.order(call(first, 0, is_resumable=True), voucher=RICH)
    (await world.run(0)).settle(Ended(Status.OUT_OF_FUEL, b"too long", b"", 60_100))
    await first.collect_all(1)
    if restarts:
        await world.miner.restart()
    assert (await world.offer()).kept == [first.receipt(first.results[0]).unit_id]
    second = await world.hire(2)
    await second.order(call(second, 0, is_resumable=True))
    await second.collect_all(1)
    assert (first.results[0].fuel, second.results[0].fuel) == (60 * SECOND, 0)
    assert second.results[0].output == b"too long"
    free = second.receipt(second.results[0])
    check_fuel(free, 60 * SECOND, is_native=True)
    with pytest.raises(FuelMismatch):
        check_fuel(free, 60 * SECOND)
    while not (await second.collect(flush=True)).offers:
        pass
    await second.collect(0, approvals=second.approvals(second.last.offers))
    await second.order(call(second, 1), voucher=RICH)
    (await world.run(1)).end()
    await second.collect_all(2)
    await settled(world, second)
    assert (await world.offer()).kept == []


async def test_an_acknowledged_replica_stays_free_until_its_room_is_needed(world, monkeypatch):
    monkeypatch.setattr(kept, "KEPT_MAX", 1)
    for job, fuel in ((1, SECOND), (2, 0)):
        boss = await world.hire(job, replicas=2)
        await boss.order(call(boss, 0, is_resumable=True), voucher=RICH)
        if fuel:
            (await world.run(0)).end()
        await boss.collect_all(1)
        await boss.collect(0)
        assert (boss.results[0].fuel, len((await world.offer()).kept)) == (fuel, 1)
    await boss.order(call(boss, 1))
    while len(world.runs) < 2:
        await world.next_head()
    assert world.status("kept") == 0


@pytest.mark.parametrize(("replicas", "env"), [(1, ()), (2, (("NORIA_REPLICATED", "1"),))])
async def test_the_miner_tells_its_machine_that_a_job_has_replicas(world, replicas, env):
    boss = await world.hire(1, replicas=replicas)
    await boss.order(call(boss, 0), voucher=RICH)
    assert (await world.run(0)).call.env == env


async def test_two_jobs_that_hold_one_result_pay_for_it_once(world):
    jobs = await world.hire(1), await world.hire(2)
    for boss in jobs:
        await boss.order(call(boss, 0))
    (await world.run(0)).end(file=b"frame")
    await world.until(lambda: sum(each.held for each in world.miner.service.status().assignments) == 2)
    for boss in jobs:
        await boss.collect_all(1, allow=boss.voucher(RICH))
        assert (await world.miner.ask(Read(boss.job, 0, 0, 0, blob_id(b"frame")))).data == b"frame"
        await boss.collect(0)
    assert ([boss.results[0].fuel for boss in jobs], len(world.runs)) == ([SECOND, 0], 1)
    assert world.status("kept") == 0


async def test_a_receipt_and_its_mark_share_a_transaction(world, monkeypatch):
    journal, transactions = world.miner.journal, []
    apply = journal._apply
    monkeypatch.setattr(journal, "_apply", lambda rows: (transactions.append(rows), apply(rows)))
    boss = await world.hire()
    await boss.order(call(boss, 0), voucher=RICH)
    (await world.run(0)).end()
    await boss.collect_all(1)
    (rows,) = [rows for rows in transactions if any("INTO receipt" in text for text, _ in rows)]
    assert any("INTO kept" in text and msgspec.msgpack.decode(row[2])["is_paid"] for text, row in rows)


async def test_another_member_gets_no_kept_result(world):
    world.members.add(STRANGER.address)
    boss, other = await world.hire(1), await world.hire(2, requester=STRANGER.address)
    await boss.order(call(boss, 0, is_resumable=True))
    (await world.run(0)).end(b"secret")
    await world.until(lambda: world.status("kept"))
    assert (await world.offer(STRANGER)).kept == []
    await other.order(call(other, 0, is_resumable=True), voucher=RICH)
    (await world.run(1)).end(b"own")
    await other.collect_all(1)
    assert other.results[0].output == pack_output(b"own", EMPTY_FOLDER)


async def test_a_damaged_result_and_a_failed_machine_cost_nothing(world):
    boss = await world.hire()
    await boss.order(call(boss, 0))
    (await world.run(0)).end(file=b"frame")
    await world.until(lambda: world.status("kept"))
    await world.miner.restart()
    (file,) = world.files()
    file.write_bytes(bytes(file.stat().st_size))
    await boss.hello(details=NATIVE_DETAILS)
    await boss.order(call(boss, 0), call(boss, 1), voucher=RICH)
    (await world.run(1)).settle(MachineFailure("pip has failed"))
    while len(boss.failures) < 2:
        await boss.collect()
    assert (boss.failures, boss.last.earned, world.status("kept")) == ({0: "machine", 1: "machine"}, "0", 0)


async def test_an_interrupted_call_is_free_and_may_be_ordered_here_again(world):
    boss = await world.hire()
    await boss.order(call(boss, 0), voucher=RICH)
    (await world.run(0)).settle(JailInterrupted("the jail got SIGTERM from outside"))
    while not boss.failures:
        await boss.collect()
    assert (boss.failures, boss.last.earned) == ({0: "cancelled"}, "0")


async def test_results_of_ended_jobs_expire_or_make_room(world, monkeypatch):
    monkeypatch.setattr(kept, "KEPT_MAX", 2)
    first, second = await world.hire(1), await world.hire(2)
    await first.order(call(first, 0), call(first, 1))
    for index in range(2):
        (await world.run(index)).end()
    await world.until(lambda: world.status("kept") == 2)
    await second.order(call(second, 2))
    assert "storage" in (await second.collect(0)).note
    world.miner.chain.close(1)
    while len(world.runs) < 3:
        await world.next_head()
    assert world.status("kept") == 1
    world.now += KEEP_SECONDS - 1
    await world.next_head()
    assert world.status("kept") == 1
    world.now += 1
    await world.next_head()
    await world.until(lambda: not world.status("kept"))


@pytest.mark.long
async def test_batches_stay_below_the_contract_s_fuel_limit(world):
    world.miner.chain.gas_price_wei = 10**9
    boss = await world.hire()
    await boss.order(*[call(boss, number, cores=2, seconds=3_600_000) for number in range(3)], voucher=RICH)
    for index, milliseconds in enumerate((3_000_000, 3_600_000_000, 3_600_000_000)):
        (await world.run(index)).end(milliseconds=milliseconds)
    await boss.collect_all(3)
    await settled(world, boss)
    fuels = [batch.fuel for batch in world.miner.chain.state.batches.values()]
    assert fuels == [6_000 * SECOND, 72 * 10**15, 72 * 10**15]


@pytest.mark.long
async def test_a_full_batch_of_free_receipts_blocks_no_payment(world, monkeypatch):
    for module in (batching, settlement):
        monkeypatch.setattr(module, "BATCH_RECEIPTS_MAX", 2)
    world.miner.chain.gas_price_wei = 1
    first, second = await world.hire(1), await world.hire(2)
    await first.order(call(first, 0), voucher=RICH)
    (await world.run(0)).end()
    await first.collect_all(1)
    await second.order(call(second, 0), call(second, 1, name=0), call(second, 2), voucher=RICH)
    await second.collect_all(2)
    (await world.run(1)).end()
    await second.collect_all(3)
    await settled(world, second)
    assert int(second.last.committed) == SECOND * PRICE


async def test_a_job_that_only_fetches_a_paid_result_is_no_unpaid_work(world):
    chain = world.miner.chain
    chain.gas_price_wei = RICH
    first, second = await world.hire(1), await world.hire(2)
    await first.order(call(first, 0), voucher=RICH)
    (await world.run(0)).end()
    await first.collect_all(1)
    await second.order(call(second, 0))
    await second.collect_all(1)
    with capture_logs() as logs:
        for number, job in chain.state.jobs.items():
            chain.state.jobs[number] = replace(job, state=JobState.ENDED, closing_block=1)
        await over(world.miner)
    assert [line["job"] for line in logs if line["event"] == "work_unpaid"] == [1]


@pytest.mark.long
async def test_a_small_folder_needs_no_upload_if_the_order_holds_exactly_its_bytes(world):
    folder = Folder([Entry(name, 3, (blob_id(name.encode()),)) for name in ("one", "two")])
    boss = await world.hire()

    def carrying(unit, manifest=folder.manifest, data=b"onetwo"):
        return msgspec.structs.replace(unit, files=InlineFolder(manifest, data))

    unit = call(boss, 0, folder=folder.id)
    for wrong in (
        *(carrying(unit, data=data) for data in (b"twoone", b"one", b"onetwo!")),
        carrying(unit, b"\xff" * 512),
        carrying(unit, EMPTY_FOLDER.manifest, b""),
        carrying(call(boss, 1)),
    ):
        assert await boss.order(wrong) == [(wrong.number, "folder-refused")]
    assert await boss.order(carrying(unit), voucher=RICH) == []
    run = await world.run(0)
    assert list(map(run.folder.read, folder.chunks)) == [b"one", b"two"]
    run.end()
    await boss.collect_all(1)
    assert boss.results[0].weight == 0


@pytest.mark.parametrize(("seconds", "calls"), [(3600, 2), (0.01, 1)])
async def test_a_result_waits_for_others_until_the_queue_is_short_or_time_is_up(
    world, monkeypatch, seconds, calls
):
    monkeypatch.setattr("noria.market.miner.storage.journal.GATHER_SECONDS", seconds)
    boss = await world.hire()
    await boss.order(*(call(boss, number) for number in range(5)), voucher=RICH)
    for number in range(calls):
        await boss.collect(0)
        assert not boss.results
        (await world.run(number)).end()
        await world.run(number + 2)
    await boss.collect_all(calls)
    assert len(boss.results) == calls


async def test_only_a_native_job_may_send_a_large_folder(world, echo):  # noqa: F811
    chunks = tuple(blob_id(b"%d" % number) for number in range(FOLDER_BYTES_MAX // CHUNK_BYTES))
    folder = Folder([Entry("data", FOLDER_BYTES_MAX, chunks)], bytes_max=FOLDER_BYTES_MAX)
    assert (await (await world.hire()).put(folder.id, folder.manifest, "folder")).complete
    world.miner.chain.open(2, program=echo)
    other = Requester(world.miner, echo, 2)
    await other.hello()
    assert await declined(other.put(folder.id, folder.manifest, "folder")) == "folder-refused"


# ---------------------------------------------------------------- cores


async def test_a_resumable_call_outlives_its_job_but_no_cancellation(world):
    first = await world.hire(1)
    await first.order(call(first, 0, is_resumable=True), call(first, 1, is_resumable=True), call(first, 2))
    await world.run(1)
    await first.collect(0, cancel=[1])
    await world.run(2)
    world.miner.chain.close(1)
    await world.until(lambda: world.status("orphans"))
    assert [run.cancelled() for run in world.runs] == [False, True, True]
    second = await world.hire(2)
    await second.order(call(second, 1, cores=2), call(second, 0, is_resumable=True), voucher=RICH)
    assert world.status("orphans") == 0
    world.runs[0].end()
    await second.collect_all(1)
    assert (second.results[0].fuel, (await world.run(3)).call.cores) == (SECOND, 2)


async def test_an_orphan_gives_way_to_an_ordered_call(world, monkeypatch):
    monkeypatch.setattr(runs, "ORPHAN_SECONDS", 0.05)
    first, second = await world.hire(1), await world.hire(2)
    await first.order(call(first, 0, is_resumable=True), call(first, 1, is_resumable=True))
    await world.run(1)
    world.miner.chain.close(1)
    await world.until(lambda: world.status("orphans") == 2)
    await second.order(call(second, 2))
    await world.run(2)
    assert [run.cancelled() for run in world.runs] == [False, True, False]


async def test_calls_share_the_memory(world):
    boss = await world.hire()
    await boss.order(call(boss, 0, memory_bytes=GIB + 1), call(boss, 1))
    polled = await boss.collect(0)
    assert (polled.running, polled.queued) == (1, 1)


async def test_calls_leave_a_service_its_memory(world):
    world.miner.service.native.reserve(GIB)
    assert (await world.offer()).memory_bytes == GIB
    boss = await world.hire()
    await boss.order(call(boss, 0), call(boss, 1))
    polled = await boss.collect(0)
    assert (polled.running, polled.queued) == (1, 1)
    world.miner.service.native.reserve(0)
    await world.run(1)


async def test_calls_and_sandbox_units_take_turns(world, spin):  # noqa: F811
    boss = await world.hire()
    world.miner.chain.open(2, program=spin)
    other = Requester(world.miner, spin, 2)
    await other.hello()
    await boss.order(call(boss, 0, cores=2), call(boss, 1, cores=2), voucher=RICH)
    await other.order(other.unit(0, turns(ENDLESS_TURNS), limit=FUEL_MAX))
    polled = await other.collect(0)
    assert (polled.queued, polled.note) == (1, "native calls reserve this miner's cores")
    (await world.run(0)).note = "installing torch (package 1)"
    assert (await other.collect(0)).note == f"{polled.note}, and one waits for an installation or a GPU"
    (await world.run(0)).end(milliseconds=1)
    await boss.collect_all(1)
    assert ((await other.collect(0)).running, (await boss.collect(0)).queued) == (1, 1)
    await other.collect(0, cancel=[0])
    await world.run(1)


async def test_a_waiting_call_is_not_overtaken_but_leaves_idle_cores_to_the_sandbox(world, echo):  # noqa: F811
    small, large = await world.hire(1), await world.hire(2)
    await small.order(call(small, 0), voucher=RICH)
    await large.order(call(large, 1, cores=2))
    world.miner.chain.open(3, program=echo)
    other = Requester(world.miner, echo, 3)
    await other.hello()
    await other.order(other.unit(0, b"hello"), voucher=RICH)
    await other.collect_all(1)
    await small.order(call(small, 2, memory_bytes=2 * GIB))
    (await world.run(0)).end()
    assert (await world.run(1)).call.cores == 2


async def test_calls_and_models_share_the_memory(world, modules, spin):  # noqa: F811
    scheduler, model = world.miner.service._assignments.scheduler, OfferedModel(modules[1], 0, GIB + 1)
    scheduler.models = OfferedModels(ModelStore(world.miner.folder / "models"), 2 * GIB, None)
    scheduler.models.get = {spin: model}.get
    boss = await world.hire()
    world.miner.chain.open(2, program=spin)
    other = Requester(world.miner, spin, 2)
    await other.hello()
    await boss.order(call(boss, 0), voucher=RICH)
    await other.order(other.unit(0, turns(ENDLESS_TURNS), limit=FUEL_MAX))
    assert (await other.collect(0)).queued == 1
    (await world.run(0)).end()
    await boss.collect_all(1)
    await boss.order(call(boss, 1))
    assert ((await other.collect(0)).running, (await boss.collect(0)).queued) == (1, 1)
    await other.collect(0, cancel=[0])
    await world.until(lambda: world.status("running"))


async def test_a_stranger_s_job_evicts_no_running_call(world, echo, monkeypatch):  # noqa: F811
    monkeypatch.setattr(assignment_table, "ASSIGNMENTS_MAX", 1)
    boss = await world.hire()
    await boss.order(call(boss, 0))
    world.miner.chain.open(2, program=echo)
    assert await declined(Requester(world.miner, echo, 2).hello()) == "busy"
