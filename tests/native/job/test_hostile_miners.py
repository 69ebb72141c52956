"""A native job among miners that demand unearned money or return false results, in virtual time."""

import asyncio
from dataclasses import replace

import msgspec
import pytest

from noria.jail.protocol.calls import OUTPUT_BYTES_MAX
from noria.market.requester.errors import BudgetSpent, NoAgreement
from noria.work.files.manifest import CHUNK_BYTES
from noria.work.units.receipts import Status
from tests.market.requester.fakes import content_of
from tests.native import fake_miners
from tests.native.fake_miners import CORE_SECOND, Miner, Side, Submitted, call_of, ended, native_job
from tests.native.virtual_jobs import calls, virtual


def states(world):
    return [place.state for place in world.job.view().assignments]


def keep(miner, call):
    """Return a unit whose result the miner claims to have from an earlier job."""
    kept = Submitted(call)
    miner.machine = msgspec.structs.replace(miner.machine, kept=[kept.unit.unit_id])
    return kept


# ---------------------------------------------------------------- money


@virtual
async def test_a_demand_for_a_call_that_has_not_been_ordered_gets_no_voucher(monkeypatch):
    monkeypatch.setattr(Side, "needed", lambda side: CORE_SECOND)
    miner = Miner(1)
    miner.put = lambda *_: asyncio.Event().wait()
    async with native_job(miner) as world:
        world.submit(call_of(), data=bytes(300_000))
        await asyncio.sleep(3)
        assert (miner.orders, miner.side.allowed) == ([], 0)


@virtual
async def test_a_demand_above_the_limit_of_a_kept_call_raises_no_cap():
    miner = Miner(1)
    miner.behaviour.demands = 100 * CORE_SECOND
    kept = keep(miner, call_of(limit=10))
    async with native_job(miner, budget=CORE_SECOND, first=kept.call, tops_up=True) as world:
        world.job.add(kept.unit)
        await asyncio.sleep(15)
        assert miner.side.held
        assert world.chain.rows[0].cap <= 10 * CORE_SECOND


@virtual
async def test_a_kept_call_that_proves_unpaid_cannot_spend_what_another_has_reserved():
    miner = Miner(1, cores=2)
    kept = keep(miner, call_of(8, limit=10))
    async with native_job(miner, budget=15 * CORE_SECOND, first=kept.call) as world:
        (reserving,) = world.submit(call_of(10, limit=10))
        await asyncio.sleep(0.5)
        world.job.add(kept.unit)
        await ended([kept, reserving])
    assert isinstance(kept.error, BudgetSpent)
    assert reserving.result().cost == miner.side.earned == 10 * CORE_SECOND


@virtual
async def test_a_miner_that_ignores_a_cancellation_gets_no_further_advance(monkeypatch):
    collect = Side.collect
    miner = Miner(1, cores=3)
    async with native_job(miner) as world:
        await world.run(call_of(0.5))
        (stopped,) = world.submit(call_of(100))
        await asyncio.sleep(0.2)
        allowed = miner.side.allowed
        with monkeypatch.context() as patch:
            patch.setattr(
                Side, "collect", lambda side, poll: collect(side, msgspec.structs.replace(poll, cancel=[]))
            )
            world.job.stop(stopped.unit)
            later = world.submit(*calls(2, 0.5))
            await asyncio.sleep(0.2)
            assert (miner.running, miner.side.allowed) == (3, allowed)
        assert all(unit.result() for unit in await ended(later))


@virtual
async def test_a_late_demand_for_a_cancelled_call_gets_no_voucher(monkeypatch):
    async def delay_demands(side, poll):
        answer = await collect(side, poll)
        if int(answer.needed):
            await asyncio.sleep(0.5)
        return answer

    collect = Side.collect
    monkeypatch.setattr(Side, "collect", delay_demands)
    miner = Miner(1, cores=2)
    async with native_job(miner) as world:
        stopped, _ = world.submit(call_of(1.5), call_of(100))
        await asyncio.sleep(1.7)
        assert miner.side.held
        world.job.stop(stopped.unit)
        await asyncio.sleep(2)
        assert miner.side.allowed == 0


@pytest.mark.parametrize(("index", "state"), [(0, "ready"), (1, "closed")])
@virtual
async def test_a_miner_may_repeat_a_result_but_not_charge_for_it_again(index, state):
    miner, sent = Miner(1, cores=2), []
    miner.behaviour.change_result = lambda result: sent.append(result) or result
    async with native_job(miner, Miner(2)) as world:
        await world.run(call_of(2, cores=2))
        await asyncio.sleep(1)
        miner.side.results[1] = msgspec.structs.replace(sent[0], index=index)
        miner.side.wake.set()
        await asyncio.sleep(1)
        assert states(world) == [state, "ready"]


# ---------------------------------------------------------------- results


@virtual
async def test_a_wrong_chunk_that_travels_in_pieces_bans_its_miner(tmp_path, monkeypatch):
    monkeypatch.setattr(fake_miners, "CHUNK", CHUNK_BYTES)
    content = bytes(200_000)
    liar = Miner(1, cores=2, content=content, change_chunk=lambda data: data[:-1] + b"x")
    async with native_job(liar, Miner(2, content=content), spool=tmp_path) as world:
        result = await world.submit(call_of(), releases=False)[0]
        assert states(world) == ["banned", "ready"]
    assert len(liar.reads) > 1
    assert content_of(result.files) == content


@virtual
async def test_an_output_above_the_limit_bans_its_miner_before_any_download(monkeypatch):
    read, reads = Side.read, []
    monkeypatch.setattr(Side, "read", lambda side, request: reads.append(request) or read(side, request))
    liar = Miner(1, cores=2)
    liar.behaviour.change_result = lambda result: msgspec.structs.replace(
        result, output=None, output_bytes=OUTPUT_BYTES_MAX + 1
    )
    async with native_job(liar, Miner(2)) as world:
        await world.run(call_of())
        assert (states(world), reads) == (["banned", "ready"], [])


@virtual
async def test_replicas_with_one_output_and_two_statuses_do_not_agree():
    miners = Miner(1, status=Status.FAILED), Miner(2, status=Status.MEMORY_LIMIT)
    async with native_job(*miners, replicas=2) as world:
        (unit,) = await world.run(call_of())
    assert isinstance(unit.error, NoAgreement)
    assert [result.output for result in unit.error.results] == [b"exit code 3"] * 2


@virtual
async def test_a_masked_secret_in_a_long_output_gets_no_replica_banned():
    padding = b" " * 300_000
    miners = Miner(1, status=Status.FAILED), Miner(2, status=Status.FAILED, slowness=3)
    for miner in miners:
        miner.behaviour.lie = lambda outcome, _: replace(outcome, output=b"no zircon" + padding)
    unit = Submitted(call_of())
    async with native_job(*miners, replicas=2) as world:
        world.job.add(replace(unit.unit, secrets=("zircon",)))
        await ended([unit])
        assert states(world) == ["ready", "ready"]
    assert unit.result().output == b"no ******" + padding
