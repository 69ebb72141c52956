"""The owner's service: its rules, its failures, and the money that crashes and reorganisations must keep."""

import asyncio
import json
import random

import pytest

from noria.bindings.access import ChainAccessError
from noria.datasets.envelopes import Reply
from noria.datasets.errors import DataError
from noria.datasets.hub import calls, views
from noria.datasets.owner import service
from noria.datasets.owner.database import ANYBODY
from noria.datasets.running import NoEnclaveYet, Outcome, RunFailed
from noria.primitives import rlp
from tests.datasets.chain import ASKER, DAY, OWNER, PRICE, STRANGER
from tests.datasets.hospital import MARK, open_hospital

pytestmark = pytest.mark.slow


@pytest.fixture
async def hospital(tmp_path):
    async with open_hospital(tmp_path) as hospital:
        hospital.approve()
        yield hospital


def data_of(raw: bytes) -> bytes:
    return rlp.decode(raw[1:])[7]


def failing(error):
    async def script(_):
        raise error

    return script


async def never(_):
    await asyncio.Event().wait()


def jump(hospital, request, seconds_left) -> None:
    """Let time pass on a stalled chain."""
    hospital.chain.wait_until(request.deadline - seconds_left)


async def test_a_request_runs_once_it_is_final_and_logged_and_its_answer_pays(hospital):
    async def script(permit):
        assert hospital.entry(request).state == "running"
        return await hospital.echo(permit)

    hospital.script, hospital.chain.finality_lag = script, 2
    request, before = await hospital.ask(), await hospital.access.balance(OWNER.address)
    await hospital.step(2, mine=True)
    assert (hospital.runs, hospital.lines) == ([], ["request 1: waiting until its block is final"])
    await hospital.work(3)
    assert (await hospital.state(request), hospital.entry(request).state) == ("answered", "answering")
    await hospital.work()
    entry = hospital.entry(request)
    assert await hospital.reply(request) == Reply("answer", b"[40, 1]")
    assert (entry.state, entry.arguments, entry.reply) == (
        "answered",
        {"age": 40},
        await hospital.sealed(request),
    )
    gas = (await hospital.access.result(entry.transaction)).fee
    assert await hospital.access.balance(OWNER.address) - before == entry.paid - gas > PRICE // 2


async def test_a_request_of_a_lost_branch_never_runs(hospital):
    hospital.chain.finality_lag = 2
    await hospital.ask(18)
    await hospital.step()
    await hospital.reorganise(1)
    await hospital.ask(65)
    await hospital.work(8)
    assert [run.arguments for run in hospital.runs] == [{"age": 65}]


@pytest.mark.long
async def test_a_development_chain_may_undo_a_final_request(hospital):
    await hospital.ask(18)
    await hospital.step()
    await hospital.reorganise(1)
    request = await hospital.ask(65)
    await hospital.work()
    assert json.loads((await hospital.reply(request)).text)[0] == 65
    assert len({data_of(raw) for _, raw in hospital.sent}) == 1


@pytest.mark.long
@pytest.mark.parametrize("age", [95, 1.0, True, "1", [1], None])
async def test_leak_differences_between_close_questions(hospital, age):
    hospital.approve([1, 94], fuel=12345)
    unlisted, listed = await hospital.ask(age), await hospital.ask(1)
    await hospital.work(5)
    assert b"not approved these arguments" in (await hospital.reply(unlisted)).text
    assert (await hospital.state(unlisted), await hospital.state(listed)) == ("refused", "answered")
    assert [(repr(run.arguments), run.fuel) for run in hospital.runs] == [("{'age': 1}", 12345)]


async def test_leak_averaging_away_a_scripts_noise(hospital):
    hospital.approve(accounts=(ASKER.address, STRANGER.address))
    requests = [await hospital.ask(), await hospital.ask(asker=STRANGER)]
    await hospital.work()
    hospital.approve()
    hospital.kill()
    requests.append(await hospital.ask())
    await hospital.work()
    assert [await hospital.reply(each) for each in requests] == [Reply("answer", b"[40, 1]")] * 3
    assert len({await hospital.sealed(each) for each in requests}) == 3


async def test_a_revocation_holds_for_an_answer_that_no_node_has_taken(hospital, monkeypatch):
    async def down(_):
        raise ChainAccessError("gone")

    request = await hospital.ask()
    with monkeypatch.context() as patch:
        patch.setattr(hospital.access, "send", down)
        await hospital.work()
    hospital.database.revoke(ASKER.address, None)
    await hospital.work()
    assert (await hospital.state(request), "withdrawn" in hospital.lines[-1]) == ("open", True)
    hospital.approve()
    await hospital.work()
    assert await hospital.state(request) == "answered"


async def test_a_revocation_during_the_run_stops_the_answer(hospital):
    request = await hospital.ask()
    await hospital.step()
    hospital.database.revoke(ASKER.address, None)
    await hospital.work()
    assert (len(hospital.runs), await hospital.state(request)) == (1, "refused")
    assert not hospital.entry(request).sent
    assert hospital.database.stored(hospital.entry(request).outcome), "the log must show the run"


async def test_a_revocation_just_before_the_sending_stops_the_answer(hospital, monkeypatch):
    async def balance(_):
        hospital.database.revoke(ASKER.address, None)
        return PRICE

    request = await hospital.ask()
    monkeypatch.setattr(hospital.access, "balance", balance)
    await hospital.work(5)
    assert await hospital.state(request) == "refused"


async def test_an_answer_that_has_left_is_paid_despite_a_revocation(hospital):
    request = await hospital.ask()
    await hospital.step(2)
    hospital.database.revoke(ASKER.address, None)
    await hospital.reorganise(0)
    await hospital.work()
    assert await hospital.state(request) == "answered"


@pytest.mark.long
@pytest.mark.parametrize(("decision", "state"), [("released", "answered"), ("withheld", "refused")])
async def test_a_result_waits_for_its_review(tmp_path, decision, state):
    async with open_hospital(tmp_path, "review = true") as hospital:
        hospital.approve()
        request = await hospital.ask()
        await hospital.start().serve(once=True)
        assert (hospital.entry(request).state, hospital.sent) == ("review", [])
        assert "waiting for your review" in hospital.lines[-1]
        hospital.database.review(hospital.entry(request).outcome, decision)
        await hospital.work()
        assert (await hospital.state(request), len(hospital.runs)) == (state, 1)


async def test_leak_the_sandboxs_warnings_leave_as_one_flag_also_after_a_review_and_a_restart(tmp_path):
    async with open_hospital(tmp_path, "review = true") as hospital:
        hospital.approve()
        hospital.script = lambda _: asyncio.sleep(0, Outcome(b"7", MARK, 1, (MARK,)))
        first = await hospital.ask()
        await hospital.work()
        hospital.database.review(hospital.entry(first).outcome, "released")
        hospital.kill()
        second = await hospital.ask()
        await hospital.work()
        assert [await hospital.reply(each) for each in (first, second)] == [Reply("answer", b"7", True)] * 2
        assert len(hospital.runs) == 1


async def test_only_named_accounts_get_refusals_and_only_so_many_a_day(hospital, monkeypatch):
    monkeypatch.setattr(service, "REFUSALS_MAX", 2)
    named = [await hospital.ask(sealed=b"noise"), await hospital.ask(script=b"other"), await hospital.ask(7)]
    strangers = [await hospital.ask(asker=STRANGER), await hospital.ask(asker=STRANGER, sealed=b"noise")]
    await hospital.work(6)
    states = [hospital.entry(each).state for each in named + strangers]
    assert states == ["refused"] * 2 + ["ignored"] * 3
    await hospital.chain.advance(DAY + 1)
    request = await hospital.ask(7)
    await hospital.work()
    assert (await hospital.state(request), hospital.runs) == ("refused", [])
    assert await hospital.access.nonce(OWNER.address) == 1 + 3


async def test_a_later_approval_takes_up_an_ignored_request(hospital):
    request = await hospital.ask(asker=STRANGER)
    await hospital.work(2)
    hospital.approve(accounts=(STRANGER.address,))
    await hospital.work()
    assert await hospital.state(request) == "answered"


@pytest.mark.long
async def test_a_flood_is_bounded_and_yields_to_named_accounts(hospital, monkeypatch):
    monkeypatch.setattr(service, "CROWD_MAX", 2)
    hospital.approve(range(6), accounts=(ANYBODY,))
    flood = [await hospital.ask(age, asker=STRANGER, seconds=DAY // 2) for age in range(6)]
    for number in range(20):
        await hospital.ask(asker=STRANGER, sealed=b"noise %d" % number)
    request = await hospital.ask()
    await hospital.step(2, mine=True)
    assert await hospital.state(request) == "answered"
    assert len(hospital.database.entries("seen", "running")) == 2
    await hospital.work(16)
    assert [await hospital.state(each) for each in flood] == ["answered"] * 6


async def test_a_free_answer_costs_at_most_3_gwei_for_gas_and_holds_up_no_single_pass(hospital, monkeypatch):
    async def dear_tip():
        return 3 * 10**9

    hospital.approve(accounts=(ANYBODY,))
    await hospital.transact(OWNER, calls.set_price_call(hospital.set, 0))
    request = await hospital.ask(asker=STRANGER, price=0)
    before = await hospital.access.balance(OWNER.address)
    with monkeypatch.context() as patch:
        patch.setattr(hospital.access, "tip", dear_tip)
        patch.setattr(service, "ONCE_SECONDS", 30)
        await hospital.start().serve(once=True)
    assert hospital.lines[-1] == "request 1: waiting for a gas price that its price covers"
    assert not hospital.sent
    await hospital.work()
    assert await hospital.state(request) == "answered"
    assert 0 < before - await hospital.access.balance(OWNER.address) <= 3 * 10**9 * calls.answer_gas(64)


async def test_answers_that_wait_for_gas_cost_their_runs_and_keep_out_other_strangers(hospital, monkeypatch):
    async def dear_tip():
        return 3 * 10**9

    monkeypatch.setattr(service, "CROWD_MAX", 2)
    monkeypatch.setattr(hospital.access, "tip", dear_tip)
    hospital.approve(accounts=(ANYBODY,))
    await hospital.transact(OWNER, calls.set_price_call(hospital.set, 0))
    cheap = [await hospital.ask(age, asker=STRANGER, seconds=DAY // 2, price=0) for age in (18, 65)]
    await hospital.transact(OWNER, calls.set_price_call(hospital.set, PRICE))
    paying = await hospital.ask(asker=STRANGER)
    await hospital.work()
    assert (len(hospital.runs), hospital.sent, hospital.entry(paying).state) == (2, [], "ignored")
    named = await hospital.ask(18)
    await hospital.work()
    assert [await hospital.state(each) for each in (paying, named)] == ["open", "answered"]
    jump(hospital, cheap[-1], 3599)
    await hospital.work(6)
    assert [await hospital.state(each) for each in (*cheap, paying)] == ["open", "open", "answered"]


@pytest.mark.long
async def test_a_slow_script_holds_up_no_stored_answer_and_no_refund(hospital):
    await hospital.ask(18)
    await hospital.work()
    hospital.script = never
    await hospital.ask(40, seconds=2 * DAY)
    await hospital.step()
    stored, behind = await hospital.ask(18), await hospital.ask(65)
    await hospital.work()
    assert await hospital.state(stored) == "answered"
    assert "request 4: waiting for the script of request 2" in hospital.lines
    jump(hospital, behind, 3599)
    await hospital.work()
    assert b"an hour before the deadline" in (await hospital.reply(behind)).text


async def test_no_answer_is_first_sent_in_the_last_hour_of_a_stalled_chain(hospital):
    request = await hospital.ask()
    await hospital.step()
    jump(hospital, request, 3599)
    await hospital.work()
    assert (len(hospital.runs), await hospital.state(request)) == (1, "refused")


async def test_an_underpriced_answer_is_replaced_but_not_in_the_last_hour_and_then_cancelled(
    hospital, monkeypatch
):
    async def tip():
        return tips[-1]

    request, tips = await hospital.ask(), [10**9]
    monkeypatch.setattr(hospital.access, "tip", tip)
    await hospital.step(2)
    tips.append(2 * 10**9)
    await hospital.step()
    (_, first), (_, second) = hospital.sent
    assert (first != second, data_of(first), len(hospital.chain.chain.mempool)) == (True, data_of(second), 1)
    jump(hospital, request, 3599)
    tips.append(3 * 10**9)
    hospital.kill()
    await hospital.step(2)
    assert len(hospital.sent) == 2
    jump(hospital, request, 1799)
    await hospital.work(2)
    assert (data_of(hospital.sent[-1][1]), len(hospital.chain.chain.mempool)) == (b"", 0)
    await hospital.chain.advance(1800)
    await hospital.step()
    assert (await hospital.state(request), hospital.entry(request).state) == ("open", "expired")


async def test_no_answer_queues_behind_a_stuck_transaction(hospital):
    request = await hospital.ask()
    await hospital.step()
    await hospital.chain.chain.mine()
    mine, hospital.chain.mine = hospital.chain.mine, lambda: asyncio.sleep(0)
    await hospital.transact(OWNER, calls.set_price_call(hospital.set, 1))
    await hospital.step(2)
    assert (hospital.sent, "an earlier transaction" in hospital.lines[-1]) == ([], True)
    hospital.chain.mine = mine
    await hospital.work()
    assert await hospital.state(request) == "answered"


async def test_no_answer_leaves_without_money_for_its_gas(hospital, monkeypatch):
    request = await hospital.ask()
    monkeypatch.setattr(hospital.access, "balance", lambda _: asyncio.sleep(0, 0))
    await hospital.work()
    assert (hospital.sent, hospital.entry(request).sent) == ([], False)
    assert "for gas: send it money" in hospital.lines[-1]


async def test_failure_the_service_is_offline(hospital):
    refunded, forgotten = await hospital.ask(), await hospital.ask()
    await hospital.chain.advance(DAY + 9)
    await hospital.transact(ASKER, calls.expire_call(refunded.id))
    await hospital.work(2)
    assert [hospital.entry(each).state for each in (refunded, forgotten)] == ["expired"] * 2
    assert hospital.runs == hospital.sent == []


@pytest.mark.long
async def test_failure_no_enclave_is_acceptable(hospital):
    hospital.script, request = failing(NoEnclaveYet("none")), await hospital.ask()
    for _ in range(5):
        await hospital.work(3)
        await hospital.chain.advance(service.RETRY_SECONDS)
    assert (len(hospital.runs), hospital.sent) == (5, [])
    assert "request 1: waiting for an acceptable enclave" in hospital.lines
    hospital.script = hospital.echo
    await hospital.work()
    assert await hospital.state(request) == "answered"


async def test_a_single_pass_asks_for_an_enclave_once_for_each_request(hospital):
    async def script(_):
        await hospital.chain.advance(2 * service.RETRY_SECONDS)
        raise NoEnclaveYet("none")

    hospital.script = script
    await hospital.ask(18)
    await hospital.ask(40)
    await hospital.start().serve(once=True)
    assert (len(hospital.runs), hospital.sent) == (2, [])


async def test_requests_that_have_waited_a_day_get_no_more_refusals(hospital, monkeypatch):
    monkeypatch.setattr(service, "REFUSALS_MAX", 1)
    hospital.script, requests = never, [await hospital.ask(seconds=3 * DAY) for _ in range(2)]
    await hospital.step()
    await hospital.chain.advance(2 * DAY)
    hospital.database.revoke(ASKER.address, None)
    await hospital.work()
    assert [hospital.entry(each).state for each in requests] == ["refused", "ignored"]


async def test_failure_three_attempts_end_in_a_machine_failure(hospital):
    error = RunFailed(MARK)
    error.enclaves = ("miner",)
    hospital.script, first = failing(error), await hospital.ask()
    for _ in range(3):
        await hospital.work(3)
        await hospital.chain.advance(service.RETRY_SECONDS)
    hospital.script, second = hospital.echo, await hospital.ask()
    await hospital.work()
    for request in first, second:
        assert b"approve it again" in (await hospital.reply(request)).text
    entry = hospital.entry(first)
    assert (len(hospital.runs), entry.enclaves, MARK in entry.log) == (3, ("miner",) * 3, True)
    assert MARK not in "".join(hospital.lines) + entry.reason
    hospital.approve()
    third = await hospital.ask()
    await hospital.work()
    assert await hospital.state(third) == "answered"


async def test_a_script_that_kills_the_service_runs_three_times_but_the_owners_stop_does_not_count(hospital):
    async def script(permit):
        started.set()
        await never(permit)

    hospital.script, request, started = script, await hospital.ask(), asyncio.Event()
    for _ in range(3):
        task = asyncio.create_task(hospital.start().serve())
        await started.wait()
        started.clear()
        task.cancel()
        await asyncio.wait([task])
    for _ in range(5):
        hospital.kill()
        await hospital.work(2)
    assert (len(hospital.runs), await hospital.state(request)) == (3 + 3, "refused")


@pytest.mark.long
@pytest.mark.parametrize("seconds_left", [DAY // 2, 600])
async def test_failure_a_reorganisation_removes_an_answer(hospital, seconds_left):
    request = await hospital.ask()
    await hospital.step(2, mine=True)
    hospital.chain.finality_lag, sealed = 2, await hospital.sealed(request)
    await hospital.step()
    await hospital.reorganise(1)
    jump(hospital, request, seconds_left)
    assert await hospital.state(request) == "open"
    hospital.kill()
    await hospital.work()
    assert (await hospital.sealed(request), hospital.entry(request).state) == (sealed, "answered")


async def test_an_answer_that_a_lost_block_has_shown_is_paid_even_after_the_deadline(hospital):
    request = await hospital.ask()
    await hospital.step(2, mine=True)
    hospital.chain.finality_lag = 2
    await hospital.step()
    await hospital.reorganise(1)
    hospital.kill()
    await hospital.chain.advance(DAY + 9)
    await hospital.chain.mine(2)
    await hospital.work()
    assert (await hospital.state(request), hospital.entry(request).paid > 0) == ("answered", True)


async def test_nobody_pays_for_a_failure_under_the_lower_fuel_limit_of_another_account(hospital):
    async def script(permit):
        return Outcome(b"7" if permit.fuel > 5 else None, "", 5)

    hospital.script, replies = script, []
    hospital.approve(accounts=(STRANGER.address,), fuel=5)
    for asker in STRANGER, STRANGER, ASKER:
        request = await hospital.ask(asker=asker)
        await hospital.work()
        replies.append((await hospital.reply(request)).outcome)
    assert (replies, len(hospital.runs)) == (["failed", "failed", "answer"], 2)


async def test_more_fuel_that_is_approved_during_a_run_counts(hospital):
    async def script(permit):
        hospital.approve(fuel=10**11)
        return Outcome(b"7" if permit.fuel == 10**11 else None, "", 5)

    hospital.script, request = script, await hospital.ask()
    await hospital.work(5)
    assert (await hospital.reply(request), hospital.entry(request).log) == (Reply("answer", b"7"), "")


async def test_failure_the_researcher_is_offline_or_loses_the_key(hospital):
    lost = await hospital.ask()
    await hospital.work()
    await hospital.chain.advance(10 * DAY)
    again = await hospital.ask()
    await hospital.work()
    assert hospital.entry(lost).reply == await hospital.sealed(lost)
    assert await hospital.reply(again) == await hospital.reply(lost)
    assert hospital.entry(again).paid == hospital.entry(lost).paid > 0


async def test_the_chain_repairs_a_log_that_has_lost_entries(hospital):
    hospital.approve(runs=1)
    requests = [await hospital.ask(), await hospital.ask(7)]
    await hospital.work(5)
    before = [hospital.entry(each) for each in requests]
    hospital.kill()
    hospital.database.connection.executescript("DELETE FROM entries; DELETE FROM runs")
    await hospital.step()
    for old, new in zip(before, map(hospital.entry, requests), strict=True):
        for name in ("state", "arguments", "reply", "transaction", "paid", "sent"):
            assert getattr(old, name) == getattr(new, name)
    assert ([each.state for each in before], hospital.database.approvals()[0].used) == (
        ["answered", "refused"],
        1,
    )


async def test_a_single_pass_gives_up_on_a_node_that_fails(hospital, monkeypatch):
    async def broken():
        raise ChainAccessError("gone")

    monkeypatch.setattr(hospital.access, "finalised_number", broken)
    monkeypatch.setattr(service, "ONCE_SECONDS", 0)
    monkeypatch.setattr(service, "POLL_SECONDS", 0)
    with pytest.raises(DataError, match="still wait for the chain"):
        await hospital.start().serve(once=True)
    assert hospital.lines == ["waiting for the node: gone"]


async def check_money(hospital, requests, balances) -> None:
    """Each request has bought one answer or is refunded, and each answer that left was paid."""
    answers, gas = 0, {OWNER: 0, ASKER: 0}
    for request in requests:
        entry, state = hospital.entry(request), await hospital.state(request)
        left = {data_of(raw) for _, raw in hospital.sent if request.id in raw}
        if state == "answered":
            reply, answers = await hospital.reply(request), answers + 1
            assert left == {calls.answer_call(request.id, entry.reply)}
            assert reply.text == hospital.database.stored(entry.outcome).result
            assert json.loads(reply.text)[0] == entry.arguments["age"]
        else:
            assert left == {calls.refuse_call(request.id, entry.reply)}
        assert (entry.state, entry.sent) == (state, state == "answered")
    for log in await hospital.access.logs([calls.DataMarket.address], [], 2, 10**6):
        payer = ASKER if "question" in calls.DataMarket.decode_log(log) else OWNER
        gas[payer] += (await hospital.access.result(log.transaction)).fee
    earned = answers * (PRICE - await views.read_fee(hospital.access, PRICE))
    assert sum(entry.paid for entry in hospital.database.entries()) == earned
    assert await hospital.access.balance(OWNER.address) == balances[0] + earned - gas[OWNER]
    assert await hospital.access.balance(ASKER.address) == balances[1] - answers * PRICE - gas[ASKER]
    assert await hospital.access.balance(calls.DataMarket.address) == 0


@pytest.mark.long
async def test_failure_the_service_is_killed_at_each_step(hospital):
    balances = [await hospital.access.balance(key.address) for key in (OWNER, ASKER)]
    hospital.approve(range(200))
    hospital.chain.finality_lag, requests = 1, []
    while hospital.fuse is None:
        requests.append(await hospital.ask(len(requests)))
        hospital.fuse = len(requests) - 1
        await hospital.chain.mine()
        await hospital.work(4)
        fuse, hospital.fuse = hospital.fuse, None
        await hospital.work(3)
        hospital.fuse = fuse
        assert await hospital.state(requests[-1]) == "answered"
    assert hospital.database.approvals()[0].used == len(requests) > 40
    # Only the kills between a run's start and the storing of its outcome repeat it.
    assert len(hospital.runs) - len(requests) <= 4
    await check_money(hospital, requests, balances)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
async def test_money_and_answers_change_hands_together_despite_kills_and_reorganisations(hospital, seed):
    balances = [await hospital.access.balance(key.address) for key in (OWNER, ASKER)]
    dice, asked, final = random.Random(seed), [], hospital.chain.chain.head.number
    hospital.approve(range(6), runs=4)
    hospital.chain._final = lambda _: hospital.chain._header(final)
    hospital.chain.access._chain.payload_at = hospital.chain._final
    for _ in range(150):
        head, action = hospital.chain.chain.head.number, dice.random()
        if action < 0.12 and len(asked) < service.REFUSALS_MAX:
            asked.append(await hospital.ask(dice.randrange(7)))
        elif action < 0.25:
            await hospital.reorganise(dice.randint(0, min(3, head - final)))
            asked = [each for each in asked if each.asked_block <= hospital.chain.chain.head.number]
        elif action < 0.45:
            final = dice.randint(final, head)
        hospital.fuse = dice.randrange(60) if dice.random() < 0.4 else None
        await hospital.step(mine=dice.random() < 0.5)
    hospital.fuse = None
    for _ in range(25):
        final = hospital.chain.chain.head.number
        await hospital.work(1)
    assert 0 < len({run.key for run in hospital.runs}) <= hospital.database.approvals()[0].used <= 4
    assert len(hospital.database.entries()) == len(asked)
    await check_money(hospital, asked, balances)
