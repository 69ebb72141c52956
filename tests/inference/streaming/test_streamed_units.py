"""Streamed units between a real job and real miners: payment, cancellation, faults and lies."""

import asyncio
import threading
from dataclasses import replace

import pytest
from msgspec.structs import replace as changed

from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_batch, read_job
from noria.inference.engine.formats import RECORD
from noria.inference.engine.units import AnswerUnit, CheckUnit
from noria.inference.streaming import unit_stream
from noria.inference.streaming.assignment import AHEAD_RECORDS
from noria.inference.streaming.unit_stream import StreamOrder
from noria.market import messages
from noria.market.messages import Followed
from noria.market.miner import streams
from noria.market.miner.assignment import Assignment
from noria.market.miner.unit_scheduler import UnitScheduler
from noria.market.requester.errors import BudgetSpent, JobClosed, MinerLost, NoMiners, UnitCancelled
from noria.work.units.ids import blob_id, unit_id
from noria.work.units.receipts import Status
from tests.contracts.network import SMALL, up_to_wages
from tests.inference.streaming.world import PRICE, ask, new_answer, until
from tests.node.hostile.bounds import BOUNDS, containers

pytestmark = pytest.mark.slow


def limit_output(monkeypatch, tokens):
    """Make the miners' workers seem to hang after so many tokens."""
    monkeypatch.setattr(streams, "STREAM_BYTES_MAX", tokens * RECORD.size)


@pytest.mark.long
async def test_an_answer_streams_against_the_voucher_and_is_paid_without_weight_or_input_on_chain(world):
    miner, checker = await world.miner(), await world.miner()
    job, answer, seen = await world.job(), new_answer(world.model), []
    stream = ask(
        job,
        miner.address,
        answer,
        lambda: seen.append((len(stream.output), stream.cost, miner.assignment.budget)),
    )
    result, order = await stream.result(), stream.order
    local = await world.local(order.input, order.fuel_limit)
    assert (result.status, result.output, result.fuel) == (Status.OK, local.output, local.fuel)
    assert len(answer.tokens) == 100
    assert len(seen) >= 3
    for (before, _, _), (_, cost, voucher) in zip([(0, 0, 0), *seen], seen, strict=False):
        assert cost <= voucher <= PRICE * order.fuel_bound(before + AHEAD_RECORDS * RECORD.size)

    check = CheckUnit(answer)
    assert await job.choose(check.fuel_limit, exclude=[miner.address]) == checker.address
    verdict = await job.start(checker.address, StreamOrder(check.input, check.fuel_limit)).result()
    assert check.agrees(verdict.status, verdict.output)

    await until(lambda: miner.assignment.record.earned and checker.assignment.record.earned)
    await job.close()
    await until(lambda: all(each.assignment.on_chain.committed for each in world.miners))
    assert await world.committed(job) == job.spent == result.cost + verdict.cost
    assert result.replicas[0].receipt.weight == 0
    assert not (await read_job(world.chain, job.number)).earns_credit
    public = b"".join(world.chain.transactions)
    assert world.installed.program_id in public
    for secret in (order.input[-16:], answer.request.salt, result.input_id, result.output[: RECORD.size]):
        assert secret not in public
    assert len(world.journal.receipts(world.journal.find(job.number).id)) == 2


@pytest.mark.parametrize("world", [[up_to_wages]], indirect=True, ids=["wages"])
async def test_with_wages_an_answer_earns_credit_that_no_block_shows(world):
    miner, job = await world.miner(), await world.job()
    result = await ask(job, miner.address, new_answer(world.model)).result()
    await until(lambda: miner.assignment.record.earned)
    await job.close()
    await until(lambda: miner.assignment.credited)

    assert miner.assignment.paid == result.cost
    assert miner.assignment.credited == result.cost // SMALL.floor_min_wei
    (entry,) = world.chain.market.network.state().credits(miner.address)
    assert entry.cumulative == miner.assignment.credited
    assert (await read_batch(world.chain, miner.address, entry.batch_root)).weight == 0


@pytest.mark.long
async def test_cancelling_after_ten_tokens_pays_for_ten_with_a_true_receipt(world, monkeypatch):
    limit_output(monkeypatch, 10)
    miner, job, answer = await world.miner(), await world.job(), new_answer(world.model)
    stream = ask(job, miner.address, answer)
    await until(lambda: len(answer.tokens) == 10)
    assert {name for name, _, _ in containers(miner.service._assignments)} <= BOUNDS.keys()
    stream.cancel()
    result, order = await stream.result(), stream.order
    fuels = []
    await asyncio.wrap_future(
        world.pool.submit(
            world.installed.source,
            order.input,
            order.fuel_limit,
            on_output=lambda *part: fuels.append(part[2]),
        )
    )
    assert result.fuel_limit == fuels[9]
    again, receipt = await world.local(order.input, result.fuel_limit), result.replicas[0].receipt
    assert (receipt.status, receipt.output_id, receipt.fuel) == (
        again.status,
        blob_id(again.output),
        again.fuel,
    )
    assert receipt.unit_id == unit_id(world.installed.program_id, blob_id(order.input), fuels[9])
    assert job.spent == miner.assignment.record.earned == fuels[9] * PRICE
    assert (await ask(job, miner.address, new_answer(world.model, 3)).result()).status is Status.OK


@pytest.mark.long
@pytest.mark.parametrize("is_ordered", [False, True])
async def test_cancelling_before_any_output_is_free(world, monkeypatch, is_ordered):
    limit_output(monkeypatch, 0)
    miner, job = await world.miner(), await world.job()
    stream = ask(job, miner.address, new_answer(world.model))
    await until(lambda: stream.is_accepted or not is_ordered)
    stream.cancel()
    with pytest.raises(UnitCancelled):
        await stream.result()
    assert job.spent == miner.assignment.owed == 0


@pytest.mark.long
async def test_a_reader_that_vanishes_pays_for_what_it_has_read(world, monkeypatch):
    limit_output(monkeypatch, 10)
    miner, job, answer = await world.miner(), await world.job(), new_answer(world.model)
    stream = ask(job, miner.address, answer)
    await until(lambda: len(answer.tokens) == 10)
    await world.transport.close()
    monkeypatch.setattr(streams, "ABSENT_SECONDS", -100.0)
    await world.mine_until(lambda: miner.assignment.paid)
    assert await world.committed(job) == stream.cost > 0


@pytest.mark.long
async def test_cancelling_the_job_elsewhere_ends_its_answers_and_pays_them(world, monkeypatch):
    limit_output(monkeypatch, 10)
    miner, job, answer = await world.miner(), await world.job(), new_answer(world.model)
    stream = ask(job, miner.address, answer)
    await until(lambda: len(answer.tokens) == 10)
    world.journal.ask_close(world.journal.find(job.number).id)
    assert "noria job cancel" in await job.wait_closed()
    for waiting in (stream.result(), job.choose(0)):
        with pytest.raises(JobClosed):
            await waiting
    await job.close()
    assert (await read_job(world.chain, job.number)).state is JobState.CLOSING
    await until(lambda: miner.assignment.record.earned == stream.cost)


@pytest.mark.long
@pytest.mark.parametrize("fault", ["gone", "silent", "stalled"])
async def test_another_miner_continues_an_answer(world, monkeypatch, fault):
    first, second = await world.miner(), await world.miner()
    job, answer, thawed = await world.job(), new_answer(world.model), asyncio.Event()

    async def freeze(request, response):
        await thawed.wait()
        return response

    with monkeypatch.context() as patch:
        limit_output(patch, 10)
        stream = ask(job, first.address, answer)
        await until(lambda: len(answer.tokens) == 10)
        if fault == "gone":
            await first.stop()
        elif fault == "silent":
            patch.setattr(unit_stream, "SILENT_SECONDS", 0.01)
            first.tamper = freeze
            job._assignment_of(first.address).channel.has_news.set()  # The open poll has the old time limit.
        else:
            patch.setattr(unit_stream, "STALL_SECONDS", 0.0)
            stream.extend()
        with pytest.raises(MinerLost, match="stalled" if fault == "stalled" else "did not finish"):
            await stream.result()
    thawed.set()
    assert await job.choose(0, exclude=[first.address], wait_seconds=60) == second.address
    rest = await ask(job, second.address, answer).result()
    whole = await world.local(stream.order.input, stream.order.fuel_limit)
    assert answer.tokens == [token for token, _ in RECORD.iter_unpack(whole.output)]
    if fault == "gone":
        await first.start()
    await until(lambda: job.view().done == 2)
    assert job.spent - rest.cost == first.assignment.record.earned == stream.cost
    assert job.miners == [first.address, second.address]


@pytest.mark.long
async def test_output_that_was_charged_but_lost_arrives_with_the_receipt(world):
    miner, job, answer = await world.miner(), await world.job(), new_answer(world.model)

    async def lose(request, response):
        return changed(response, partials=[]) if isinstance(response, Followed) else response

    miner.tamper = lose
    stream = ask(job, miner.address, answer)
    await until(lambda: miner.assignment.owed)
    await miner.stop()
    await miner.start()
    await until(lambda: job.view().done == 1)
    assert (
        0 < job.spent == miner.assignment.record.earned <= PRICE * stream.order.fuel_bound(len(stream.output))
    )
    assert (answer.tokens, job.miners) == ([], [miner.address])


async def expect_ban(world, job, miner, reason):
    stream = ask(job, miner.address, new_answer(world.model))
    with pytest.raises(MinerLost, match=f"banned.*({reason})"):
        await stream.result()
    assert miner.address in world.journal.bans(world.chain.genesis_root)
    assert miner.assignment.budget <= PRICE * stream.order.fuel_bound(
        len(stream.output) + AHEAD_RECORDS * RECORD.size
    )
    assert job.view().done == 0
    with pytest.raises(NoMiners):
        await job.choose(0)


@pytest.mark.long
@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda part: changed(part, data=b""), "costs at most"),
        (lambda part: changed(part, fuel=2**62), "its voucher covers"),
        (lambda part: changed(part, offset=part.offset + 1), "skipped"),
        (lambda part: changed(part, offset=2**50), "too long"),
        (lambda part: changed(part, number=99), "never ordered"),
        (lambda part: changed(part, offset=0), "changed output"),
    ],
)
async def test_a_false_partial_bans_the_miner(world, change, reason):
    miner, job = await world.miner(), await world.job()

    async def lie(request, response):
        if not isinstance(response, Followed):
            return response
        return changed(response, partials=[change(part) for part in response.partials])

    miner.tamper = lie
    await expect_ban(world, job, miner, reason)


@pytest.mark.long
@pytest.mark.parametrize("lie", ["other output", "less output", "fuel without output"])
async def test_a_signed_result_must_match_the_stream(world, monkeypatch, lie):
    finish = Assignment.finish

    def falsify(self, unit, finished):
        output = {
            "other output": b"x" * len(finished.output),
            "less output": finished.output[: RECORD.size],
        }.get(lie, b"")
        fuel = finished.fuel if output else 1
        finish(
            self,
            unit,
            replace(finished, output=output, output_id=blob_id(output), output_bytes=len(output), fuel=fuel),
        )

    monkeypatch.setattr(Assignment, "finish", falsify)
    if lie == "fuel without output":
        limit_output(monkeypatch, 0)
    miner, job = await world.miner(), await world.job()
    await expect_ban(world, job, miner, "costs at most" if lie == "fuel without output" else "differs")


async def test_a_shortened_receipt_cannot_charge_beyond_its_output(world, monkeypatch):
    limit_output(monkeypatch, 1)
    miner, job, answer = await world.miner(), await world.job(), new_answer(world.model)
    stream = ask(job, miner.address, answer)
    await until(lambda: answer.tokens)
    miner.assignment.units[1].stream.fuel = stream.order.fuel_bound(RECORD.size) + 1
    stream.cancel()
    with pytest.raises(MinerLost, match=r"banned.*costs at most"):
        await stream.result()


async def test_an_error_of_the_reader_cancels_the_unit_and_a_ban_fails_the_others(world, monkeypatch):
    limit_output(monkeypatch, 10)
    miner, job = await world.miner(), await world.job()
    failing = ask(job, miner.address, new_answer(world.model), lambda: 1 / 0)
    other = ask(job, miner.address, new_answer(world.model))
    with pytest.raises(ZeroDivisionError):
        await failing.result()
    await until(lambda: job.view().done == 1)
    job.ban(miner.address, "wrong model")
    for stream in (other, ask(job, miner.address, new_answer(world.model))):
        with pytest.raises(MinerLost, match="wrong model"):
            await stream.result()


@pytest.mark.long
async def test_concurrent_answers_share_a_voucher(world):
    miner, job = await world.miner(), await world.job()
    answers = [new_answer(world.model, 60) for _ in range(6)]
    results = await asyncio.gather(*(ask(job, miner.address, answer).result() for answer in answers))
    assert [len(answer.tokens) for answer in answers] == [60] * 6
    assert job.spent == miner.assignment.owed == sum(result.cost for result in results)


async def test_long_inputs_and_outputs_travel_in_pieces(world, monkeypatch):
    monkeypatch.setattr(messages, "INLINE_BYTES_MAX", 10)
    monkeypatch.setattr("noria.market.miner.unit_scheduler.INLINE_BYTES_MAX", 10)
    miner, job = await world.miner(), await world.job()
    assert len((await ask(job, miner.address, new_answer(world.model)).result()).output) == 100 * RECORD.size


@pytest.mark.long
async def test_caps_rise_until_the_budget_is_spent(world):
    answer = new_answer(world.model, 200)
    budget = PRICE * AnswerUnit(answer).fuel_bound_at(80 * RECORD.size)
    miner, job = await world.miner(), await world.job(budget)
    with pytest.raises(MinerLost, match="used up"):
        await ask(job, miner.address, answer).result()
    assert 80 <= len(answer.tokens) < 200
    assert job.spent <= budget == int(job.view().assignments[0].cap)
    with pytest.raises(BudgetSpent):
        await job.choose(AnswerUnit(answer).fuel_limit)


async def test_a_unit_that_runs_out_of_fuel_costs_only_its_output(world):
    miner, job, unit = await world.miner(), await world.job(), AnswerUnit(new_answer(world.model))
    stream = job.start(
        miner.address, StreamOrder(unit.input, unit.fuel_limit // 2, unit.fuel_bound_at, RECORD.size)
    )
    with pytest.raises(MinerLost):
        await stream.result()
    assert job.miners == [miner.address]
    assert job.spent == miner.assignment.owed <= PRICE * unit.fuel_bound_at(len(stream.output))


async def test_cancelling_a_running_unit_frees_its_worker(world, monkeypatch):
    forward, resumed = UnitScheduler._on_output, threading.Event()

    def pause(*write):
        forward(*write)
        resumed.wait(60)

    monkeypatch.setattr(UnitScheduler, "_on_output", pause)
    miner, job, answer = await world.miner(), await world.job(), new_answer(world.model)
    stream = ask(job, miner.address, answer)
    await until(lambda: answer.tokens)
    running = miner.assignment.units[1].future
    stream.cancel()
    result = await stream.result()
    resumed.set()
    await until(lambda: not miner.assignment.running)
    assert running.cancelled()
    assert (result.status, len(answer.tokens), miner.assignment.failures) == (Status.OUT_OF_FUEL, 1, {})
    assert miner.assignment.owed == result.cost
