"""Settlement loses no payment across shutdowns, restarts and reorganisations."""

from __future__ import annotations

import asyncio
import threading
from dataclasses import replace
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from noria.bindings.market.values import JobState
from noria.market.messages import Approval
from noria.market.miner.admission import Declined
from noria.market.miner.payment.batching import (
    APPROVAL_WAIT_BLOCKS,
    COMMIT_GAS,
    EARLIER_COMMIT_GAS,
    GAS_MARGIN,
    INCOME_TO_GAS_RATIO,
    credit_gas,
    pay_gas,
)
from noria.market.miner.payment.settlement import (
    BELOW_GAS,
    CREDIT_PAUSE_BLOCKS,
    REORGANISED,
    TOO_LATE,
    Settler,
)
from noria.market.miner.storage.journal import JournalForeign, open_journal
from noria.primitives.types import Address, Hash32
from noria.work.units.batches import verify_draw
from noria.work.units.ids import ProgramId
from noria.work.workers import WorkerPool
from tests.market.miner.fake_chain import MINER, PRICE, ROOT, RULES
from tests.market.miner.payment.settling import all_paid, earned, offered, over
from tests.market.miner.world import STRANGER, Miner, Requester, a_miner, declined

pytestmark = pytest.mark.slow

ENOUGH = 10**13
before_wages = pytest.mark.parametrize("has_wages", [False], ids=["before"])


@pytest.fixture(params=[False, True], ids=["before", "wages"])
def has_wages(request: pytest.FixtureRequest) -> bool:
    return bool(request.param)


def has_sent(miner: Miner, *calls: str) -> bool:
    """Return whether the miner has made exactly these calls, or the ones that replace them with the fork."""
    if miner.chain.state.has_wages:
        calls = tuple(call.replace("commit", "settle") for call in calls if call.startswith("commit"))
    return bool(miner.chain.calls == list(calls))


async def done(miner: Miner, program: ProgramId, units: int = 5, number: int = 1) -> Requester:
    """Create a job with `units` results. Gas is too expensive for the miner to offer them."""
    if number not in miner.chain.state.jobs:
        miner.chain.open(number, program=program)
    requester = Requester(miner, program, job=number)
    await requester.hello()
    miner.chain.gas_price_wei = 10**9
    await requester.order(*[requester.unit(n, b"%d" % n) for n in range(units)], voucher=ENOUGH)
    await requester.collect_all(units)
    return requester


async def why_unpaid(miner: Miner) -> list[str]:
    with capture_logs() as logs:
        await over(miner)
    return [line["reason"] for line in logs if line["event"] == "work_unpaid"]


async def test_a_batch_is_offered_approved_and_paid_at_once(miner: Miner, echo: ProgramId) -> None:
    requester = await done(miner, echo)
    assert requester.last is not None
    assert requester.last.offers == []
    await offered(requester)
    answer = await requester.collect(0)
    (offer,) = answer.offers
    assert (offer.first_index, offer.count) == (0, 5)
    assert offer.fuel * PRICE == earned(requester)
    miner.chain.gas_price_wei = 0
    await requester.collect(0, approvals=requester.approvals(answer.offers))
    await miner.wait_until(lambda: has_sent(miner, "commit_approved"))
    await miner.wait_until(lambda: requester.last is not None)
    answer = await requester.collect(0)
    while answer.paid != answer.earned:
        answer = await requester.collect(100)
    assert int(answer.earned) == int(answer.committed) == int(answer.paid) == earned(requester)
    assert answer.offers == []
    await all_paid(miner, requester)
    assert has_sent(miner, "commit_approved", "credit")


async def test_a_forged_approval_is_ignored(miner: Miner, echo: ProgramId) -> None:
    requester = await done(miner, echo)
    await offered(requester)
    answer = await requester.collect(0)
    (right,) = requester.approvals(answer.offers)
    (foreign,) = replace(requester, key=STRANGER).approvals(answer.offers)
    forged = [foreign, Approval(right.root, bytes(65)), Approval(bytes(32), right.signature)]
    await requester.collect(0, approvals=forged)
    assert len((await requester.collect(0)).offers) == 1
    await requester.collect(0, approvals=[right])
    assert (await requester.collect(0)).offers == []


@pytest.mark.long
@before_wages
async def test_without_approval_the_voucher_pays_later(miner: Miner, echo: ProgramId) -> None:
    requester = await done(miner, echo)
    await offered(requester)
    miner.chain.gas_price_wei = 0
    miner.chain.mine(APPROVAL_WAIT_BLOCKS)
    await miner.wait_until(lambda: has_sent(miner, "commit"))
    assert [batch.paid for batch in miner.chain.state.batches.values()] == [False]
    await all_paid(miner, requester)
    assert has_sent(miner, "commit", "finalize", "credit")


@pytest.mark.long
async def test_gas_is_not_spent_on_small_batches(miner: Miner, echo: ProgramId, has_wages: bool) -> None:
    price, chain = 10**10, miner.chain
    chain.gas_price_wei = 10**9
    chain.open(program=echo, price=price, cap=10**24)
    requester = Requester(miner, echo)
    await requester.hello()
    await requester.order(*[requester.unit(n, b"%d" % n) for n in range(5)], voucher=10**22)
    await requester.collect_all(5)
    income = sum(result.fuel for result in requester.results.values()) * price * 95 // 100
    gas = COMMIT_GAS if has_wages else EARLIER_COMMIT_GAS + pay_gas(1) + credit_gas(1)
    chain.gas_price_wei = income // gas // INCOME_TO_GAS_RATIO + 1
    chain.mine(20)
    await asyncio.sleep(0.3)
    assert (await requester.collect(0)).offers == []
    # With more receipts, the batch is worth its gas.
    await requester.order(*[requester.unit(n, b"%d" % n) for n in range(5, 8)])
    await requester.collect_all(8)
    chain.mine()
    await miner.wait_until(lambda: miner.service.status().assignments[0].offers)
    assert chain.calls == []
    chain.mine(APPROVAL_WAIT_BLOCKS)
    await miner.wait_until(lambda: has_sent(miner, "commit"))
    assert chain.state.assignments[1, 0].next_index == 8
    assignment = miner.service.status().assignments[0]
    await miner.wait_until(lambda: assignment.record.gas == 100_000 * chain.gas_price_wei)
    ledger = await miner.service.earnings(10)
    assert ledger.totals.earned == sum(result.fuel for result in requester.results.values()) * price


@pytest.mark.long
async def test_a_longer_batch_replaces_a_small_one(miner: Miner, echo: ProgramId) -> None:
    requester = await done(miner, echo, 3)
    await offered(requester)
    first = (await requester.collect(0)).offers
    await requester.collect(0, approvals=requester.approvals(first))
    await requester.order(*[requester.unit(n, b"%d" % n) for n in range(3, 6)])
    await requester.collect_all(6)
    await offered(requester)
    (second,) = (await requester.collect(0)).offers
    assert (second.first_index, second.count) == (0, 6)
    miner.chain.close()
    await all_paid(miner, requester)
    assert len(miner.chain.state.batches) == 1


@pytest.mark.long
async def test_a_job_that_closes_has_everything_committed_once_it_is_worth_its_gas(
    miner: Miner, echo: ProgramId, has_wages: bool
) -> None:
    requester = await done(miner, echo)
    chain = miner.chain
    income = earned(requester) * 95 // 100
    gas = COMMIT_GAS if has_wages else EARLIER_COMMIT_GAS + pay_gas(1)
    chain.gas_price_wei = income // (GAS_MARGIN * gas) + 1
    chain.close()
    (assignment,) = miner.service.status().assignments
    await miner.wait_until(lambda: assignment.offers)
    chain.mine()
    await asyncio.sleep(0.3)
    assert chain.calls == []
    await all_paid(miner, requester)
    assert has_sent(miner, "commit", "finalize", "credit")
    miner.chain.change_job(state=JobState.ENDED)
    await over(miner)
    assert await declined(requester.hello()) == "closed"
    (earnings,) = (await miner.service.earnings(10)).assignments
    assert (earnings.state, earnings.earned, earnings.paid) == (
        "ended",
        earned(requester),
        earned(requester),
    )
    assert earnings.credited == earnings.weight > 0
    assert await miner.journal.receipts(1, 0, 100) == []
    assert (await miner.service.earnings(10)).totals.paid == earned(requester)


@pytest.mark.long
async def test_a_batch_that_never_covers_its_gas_is_dropped_at_no_cost(miner: Miner, echo: ProgramId) -> None:
    requester = await done(miner, echo)
    await offered(requester)
    miner.chain.close()
    (running,) = miner.service.status().assignments
    await miner.wait_until(lambda: running.closing)
    miner.chain.change_assignment(cap=ENOUGH)
    await miner.wait_until(lambda: running.on_chain.cap == ENOUGH)
    miner.chain.mine(RULES.close_blocks + 1)
    assert await why_unpaid(miner) == [BELOW_GAS]
    assert miner.chain.calls == []
    (assignment,) = (await miner.service.earnings(10)).assignments
    assert (assignment.state, assignment.earned, assignment.paid, assignment.gas) == (
        "ended",
        earned(requester),
        0,
        0,
    )


@pytest.mark.long
@before_wages
async def test_credit_is_not_paid_for_with_more_than_the_assignment_has_earned(
    miner: Miner, echo: ProgramId
) -> None:
    requester = await done(miner, echo)
    await offered(requester)
    chain = miner.chain
    chain.gas_price_wei = 0
    await requester.collect(0, approvals=requester.approvals((await requester.collect(0)).offers))
    await miner.wait_until(lambda: has_sent(miner, "commit_approved"))
    chain.gas_price_wei = earned(requester)
    chain.mine(RULES.challenge_blocks)
    await asyncio.sleep(0.3)
    assert has_sent(miner, "commit_approved")
    # The miner retries at increasing intervals.
    chain.gas_price_wei = 0
    chain.mine(CREDIT_PAUSE_BLOCKS)
    await miner.wait_until(lambda: has_sent(miner, "commit_approved", "credit"))


@pytest.mark.long
async def test_a_miner_says_that_a_reorganisation_took_its_pay(miner: Miner, echo: ProgramId) -> None:
    await done(miner, echo)
    del miner.chain.state.jobs[1]
    assert await why_unpaid(miner) == [REORGANISED]


@pytest.mark.long
async def test_a_job_that_is_over_before_its_miner_is_back(miner: Miner, echo: ProgramId) -> None:
    requester = await done(miner, echo)
    miner.chain.close()
    miner.chain.state.jobs[1] = replace(miner.chain.state.jobs[1], state=JobState.ENDED, closing_block=1)
    assert await why_unpaid(miner) == [TOO_LATE]
    (assignment,) = (await miner.service.earnings(10)).assignments
    assert (assignment.state, assignment.paid) == ("ended", 0)
    assert assignment.earned == earned(requester)


# ---------------------------------------------------------------- restarts


STEPS = ("ordered", "released", "taken", "offered", "approved", "sent", "committed", "paid", "credited")


@pytest.mark.long
@pytest.mark.parametrize("step", STEPS)
async def test_a_restart_after_any_step_loses_nothing_that_was_released(
    miner: Miner, echo: ProgramId, step: str
) -> None:
    chain = miner.chain
    chain.open(program=echo)
    requester = Requester(miner, echo)
    await requester.hello()
    chain.gas_price_wei = 10**9
    units = [requester.unit(n, b"%d" % n) for n in range(4)]
    await requester.order(*units, voucher=ENOUGH)
    if step == "ordered":
        await miner.restart()
        await requester.hello()
        await requester.order(*units)
    while len(requester.results) < 4:
        await requester.collect(1_000, acknowledge=False)
    if step == "released":
        before = dict(requester.results)
        await miner.restart()
        assert sorted((await requester.hello()).known) == [0, 1, 2, 3]
        requester.results.clear()
        await requester.collect_all(4)
        # The receipts are identical: no unit ran or was indexed twice.
        assert requester.results == before
    await requester.collect(0)
    if step == "taken":
        await miner.restart()
        welcome = await requester.hello()
        assert (welcome.known, welcome.next_index) == ([], 4)
        assert int(welcome.earned) == earned(requester)
    await offered(requester)
    if step == "offered":
        await miner.restart()
        await requester.hello()
        await offered(requester)
    answer = await requester.collect(0)
    assert sum(offer.count for offer in answer.offers) == 4
    await requester.collect(0, approvals=requester.approvals(answer.offers))
    if step == "approved":
        await miner.restart()
        await requester.hello()
        assert (await requester.collect(0)).offers == []
    chain.swallow = step == "sent"
    chain.gas_price_wei = 0
    chain.mine()
    if step == "sent":
        await asyncio.sleep(0.3)
        assert chain.calls == []
        await miner.restart()
        chain.swallow = False
        chain.mine()
    await miner.wait_until(lambda: has_sent(miner, "commit_approved"))
    if step in ("committed", "paid"):
        await miner.restart()
    chain.mine(RULES.challenge_blocks)
    await miner.wait_until(lambda: has_sent(miner, "commit_approved", "credit"))
    if step == "credited":
        await miner.restart()
    await all_paid(miner, requester)
    assert has_sent(miner, "commit_approved", "credit")
    # Unit numbers and receipt indices continue.
    await requester.hello()
    await requester.order(requester.unit(9, b"9"), voucher=ENOUGH)
    await requester.collect_all(5)
    assert requester.results[9].index == 4
    chain.close()
    await all_paid(miner, requester)


async def test_a_journal_that_cannot_be_written_releases_nothing(miner: Miner, echo: ProgramId) -> None:
    miner.chain.open(program=echo)
    requester = Requester(miner, echo)
    await requester.hello()
    assert miner.journal._write_to is not None
    miner.journal._write_to.execute("DROP TABLE receipt")
    await requester.order(requester.unit(1, b"x"), voucher=ENOUGH)
    await miner.wait_until(lambda: miner.service.status().problem)
    with pytest.raises(Declined, match=r"^busy: .*journal"):
        await requester.collect(0)
    assert requester.results == {}


@pytest.mark.long
async def test_a_miner_continues_when_its_full_disk_has_space_again(
    miner: Miner, echo: ProgramId, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("noria.market.miner.storage.journal.RETRY_SECONDS", 0.01)
    miner.chain.open(program=echo)
    requester, database = Requester(miner, echo), miner.journal._write_to
    await requester.hello()
    assert database is not None
    database.execute("PRAGMA max_page_count = 1")
    await requester.order(*(requester.unit(n, bytes([n]) * 9_000) for n in range(3)), voucher=ENOUGH)
    problem = await miner.wait_until(lambda: miner.service.journal_problem)
    assert "journal.sqlite cannot be written: database or disk is full; free some space" in problem
    assert await declined(requester.collect(0)) == "busy"
    assert await declined(requester.hello()) == "busy"
    await asyncio.wrap_future(miner.journal._writer.submit(database.execute, "PRAGMA max_page_count = 99999"))
    await miner.wait_until(lambda: not miner.service.status().problem)
    miner.chain.mine()
    await requester.collect_all(3)
    assert sorted(result.index for result in requester.results.values()) == [0, 1, 2]
    miner.chain.close()
    await miner.wait_until(lambda: miner.chain.state.assignments[1, 0].committed == earned(requester))


@pytest.mark.long
async def test_an_assignment_that_cannot_be_settled_stops_and_goes_on_when_it_can(
    miner: Miner, echo: ProgramId, monkeypatch: pytest.MonkeyPatch
) -> None:
    requester = await done(miner, echo, units=1)
    (assignment,) = miner.service.status().assignments

    async def broken(settler: Settler) -> bool:
        raise RuntimeError("unexpected failure")

    with monkeypatch.context() as patch:
        patch.setattr(Settler, "_act", broken)
        miner.chain.mine()
        await miner.wait_until(lambda: assignment.problem)
        assert await requester.order(requester.unit(7, b"x")) == [(7, "full")]
        # The miner still answers polls.
        assert (await requester.collect(0)).results == []
    miner.chain.mine()
    await miner.wait_until(lambda: not assignment.problem)
    assert await requester.order(requester.unit(7, b"7")) == []
    await requester.collect_all(2)
    miner.chain.close()
    await all_paid(miner, requester)


async def test_another_miners_journal_is_refused(tmp_path: Path) -> None:
    journal = await open_journal(tmp_path / "journal.sqlite", ROOT, MINER.address)
    await journal.close()
    for root, miner in ((ROOT, Address(bytes(20))), (Hash32(bytes(32)), MINER.address)):
        with pytest.raises(JournalForeign, match="use another folder"):
            await open_journal(tmp_path / "journal.sqlite", root, miner)


# ---------------------------------------------------------------- reorganisations


@pytest.mark.long
@before_wages
async def test_reverted_commits_are_repeated(miner: Miner, echo: ProgramId) -> None:
    requester = await done(miner, echo)
    await offered(requester)
    answer = await requester.collect(0)
    miner.chain.gas_price_wei = 0
    await requester.collect(0, approvals=requester.approvals(answer.offers))
    await miner.wait_until(lambda: has_sent(miner, "commit_approved"))
    miner.chain.revert(1)
    await miner.wait_until(lambda: miner.chain.calls == ["commit_approved"] * 2)
    miner.chain.mine(RULES.challenge_blocks)
    await miner.wait_until(lambda: miner.service.status().assignments[0].credited)
    miner.chain.revert(1)
    await miner.wait_until(lambda: miner.chain.calls[2:] == ["credit"] * 2)
    # Revert the commit and all later blocks.
    miner.chain.revert(len(miner.chain.blocks) - 2)
    await all_paid(miner, requester)
    assert miner.chain.calls[4:] == ["commit_approved", "credit"]


@pytest.mark.long
@pytest.mark.parametrize("has_wages", [True], ids=["wages"])
async def test_a_payment_that_has_moved_is_not_final_at_its_old_number(miner: Miner, echo: ProgramId) -> None:
    """Attack: a reorganisation moves a payment or a job's ending, and drops it once its old number is final.

    Miners, guards and wallets compare the hashes of the blocks in which they have read it.
    """
    requester = await done(miner, echo)
    chain = miner.chain
    chain.gas_price_wei = 0
    chain.close()
    await miner.wait_until(lambda: miner.service.status().assignments[0].paid)
    paid = chain.state
    # Between two readings, the payment moves one block on, and its old number becomes final.
    chain.revert(1)
    chain.final = len(chain.blocks) - 2
    chain.blocks[-1] = paid
    # The miner's next step looks up the batch, and then decides.
    readings = []
    batch = chain.batch

    async def counted(root):
        readings.append(root)
        return await batch(root)

    chain.batch = counted
    await miner.wait_until(lambda: readings)
    chain.revert(1)
    await miner.wait_until(lambda: len(chain.calls) == 2)
    await all_paid(miner, requester)


@pytest.mark.long
async def test_a_job_that_reorganisations_remove_and_restore(miner: Miner, echo: ProgramId) -> None:
    requester = await done(miner, echo)
    await requester.order(requester.unit(50, b"50", sealed=True))
    while not requester.seals:
        await requester.collect(1_000)
    chain = miner.chain
    state = chain.state
    job, assignment = state.jobs.pop(1), state.assignments.pop((1, 0))
    chain.mine()
    await miner.wait_until(lambda: not miner.service.status().assignments[0].is_canonical)
    assert await declined(requester.collect(0)) == "unknown-job"
    assert await declined(requester.hello()) == "unknown-job"
    chain.state.jobs[1], chain.state.assignments[1, 0] = job, assignment
    chain.mine()
    await requester.hello()
    answer = await requester.collect(0)
    assert int(answer.earned) == earned(requester)
    assert requester.failures == {50: "cancelled"}
    chain.close()
    await all_paid(miner, requester)


@pytest.mark.long
async def test_another_job_under_the_same_number_is_another_job(miner: Miner, echo: ProgramId) -> None:
    requester = await done(miner, echo)
    chain = miner.chain
    old_job, old_assignment = chain.state.jobs[1], chain.state.assignments[1, 0]
    chain.open(program=echo, price=PRICE + 1)
    other = Requester(miner, echo, price=PRICE + 1)
    welcome = await other.hello()
    assert (welcome.next_index, welcome.earned, welcome.known) == (0, "0", [])
    await other.order(other.unit(0, b"0"), voucher=ENOUGH)
    await other.collect_all(1)
    # The original job returns with its original state.
    chain.state.jobs[1], chain.state.assignments[1, 0] = old_job, old_assignment
    chain.mine()
    await miner.wait_until(
        lambda: [s.is_canonical for s in miner.service.status().assignments] == [True, False]
    )
    welcome = await requester.hello()
    assert welcome.next_index == 5
    assert int(welcome.earned) == earned(requester)
    chain.close()
    await all_paid(miner, requester)
    # The miner drops the other branch's assignment once its removal is final.
    async with asyncio.timeout(20):
        while len(miner.service.status().assignments) == 2:
            chain.mine(1, final=True)
            await asyncio.sleep(0.1)
    states = {
        assignment.price: assignment.state for assignment in (await miner.service.earnings(9)).assignments
    }
    assert states[PRICE + 1] == "gone"


@pytest.mark.long
async def test_an_assignment_that_comes_back_is_activated_once(miner: Miner, echo: ProgramId) -> None:
    requester = await done(miner, echo)
    await requester.order(requester.unit(50, b"50", sealed=True))
    while not requester.seals:
        await requester.collect(1_000)
    chain, assignments = miner.chain, miner.service._assignments
    mine, assignment = assignments.at(1, 0), chain.state.assignments[1, 0]
    # Switch branches and back before the miner reads the chain.
    chain.state.assignments[1, 0] = replace(assignment, price=PRICE + 1)
    await Requester(miner, echo, price=PRICE + 1).hello()
    assert assignments.at(1, 0) is not mine
    chain.state.assignments[1, 0] = assignment
    welcome = await requester.hello()
    assert assignments.at(1, 0) is mine
    assert len(miner.service.status().assignments) == 2
    assert int(welcome.earned) == earned(requester)
    # The miner reports an outcome for every unit that was in flight.
    async with asyncio.timeout(20):
        while 50 not in requester.results and 50 not in requester.failures:
            await requester.collect(1_000, open=[50])
    chain.close()
    await all_paid(miner, requester)


@pytest.mark.long
async def test_after_a_restart_each_job_of_a_number_is_activated_once(miner: Miner, echo: ProgramId) -> None:
    requester = await done(miner, echo, 2)
    chain = miner.chain
    job, assignment = chain.state.jobs[1], chain.state.assignments[1, 0]
    chain.open(program=echo, price=PRICE + 1)
    other = Requester(miner, echo, price=PRICE + 1)
    await other.hello()
    await other.order(*[other.unit(number, b"%d" % number) for number in range(9)], voucher=ENOUGH)
    await other.collect_all(9)
    chain.state.jobs[1], chain.state.assignments[1, 0] = job, assignment
    chain.mine()
    await miner.restart()
    assignments = miner.service._assignments
    before = set(assignments)
    assert len(before) == 2
    last = assignments.at(1, 0)
    assert last is not None
    assert last.assignment.record.price == PRICE + 1
    await requester.hello()
    assert set(assignments) == before
    assert assignments.at(1, 0) is not last
    chain.close()
    await all_paid(miner, requester)


@pytest.mark.long
async def test_an_assignment_is_not_readmitted_before_its_clean_up_ends(
    miner: Miner, echo: ProgramId, monkeypatch: pytest.MonkeyPatch
) -> None:
    requester = await done(miner, echo)
    chain, release = miner.chain, miner.uploads.release
    entered, go_on = threading.Event(), threading.Event()

    def slow(assignment: int) -> None:
        entered.set()
        assert go_on.wait(20)
        release(assignment)

    monkeypatch.setattr(miner.uploads, "release", slow)
    job, assignment = chain.state.jobs.pop(1), chain.state.assignments.pop((1, 0))
    try:
        while not entered.is_set():
            chain.mine(1, final=True)
            await asyncio.sleep(0.05)
        chain.state.jobs[1], chain.state.assignments[1, 0] = job, assignment
        assert await declined(requester.hello()) == "closed"
    finally:
        go_on.set()
    await miner.wait_until(lambda: not miner.service.status().assignments)
    welcome = await requester.hello()
    assert welcome.known == []


@pytest.mark.long
async def test_a_syncing_node_keeps_its_batches(miner: Miner, echo: ProgramId) -> None:
    """A node syncs from genesis after losing its store, while the miner's journal is up to date."""
    requester = await done(miner, echo, 3)
    await offered(requester)
    miner.chain.gas_price_wei = 0
    await requester.collect(0, approvals=requester.approvals((await requester.collect(0)).offers))
    await miner.wait_until(lambda: has_sent(miner, "commit_approved"))
    miner.chain.mine(RULES.challenge_blocks)
    await miner.wait_until(lambda: has_sent(miner, "commit_approved", "credit"))
    async with asyncio.timeout(20):
        while miner.service.status().assignments[0].record.paid != earned(requester):
            miner.chain.mine(1, final=True)
            await asyncio.sleep(0.1)
    miner.chain.gas_price_wei = 10**9
    await requester.order(*[requester.unit(n, b"%d" % n) for n in range(3, 6)])
    await requester.collect_all(6)
    await offered_rest(requester, 3)
    before = miner.chain.state
    miner.chain.state.batches, kept = {}, before.batches
    assignment = before.assignments[1, 0]
    miner.chain.change_assignment(committed=0, next_index=0)
    await asyncio.sleep(0.3)
    await miner.restart()
    miner.chain.mine(3)
    await asyncio.sleep(0.3)
    assert has_sent(miner, "commit_approved", "credit")
    miner.chain.state.batches = kept
    miner.chain.state.assignments[1, 0] = assignment
    miner.chain.close()
    await all_paid(miner, requester)


async def offered_rest(requester: Requester, count: int) -> None:
    async with asyncio.timeout(20):
        while sum(offer.count for offer in (await requester.collect(500, flush=True)).offers) != count:
            pass


@pytest.mark.long
async def test_batches_outside_the_window_are_pruned(
    tmp_path: Path, pool: WorkerPool, pinned: dict[ProgramId, Path], echo: ProgramId
) -> None:
    roots_in_window: set[Hash32] = set()
    async with a_miner(tmp_path, pool, pinned, roots_in_window=lambda: roots_in_window) as miner:
        requester = await done(miner, echo)
        await offered(requester)
        await requester.collect(0, approvals=requester.approvals((await requester.collect(0)).offers))
        miner.chain.close()
        await all_paid(miner, requester)
        (root,) = miner.work.roots()
        certificate, _ = miner.work.certificate(root, 0)
        batch, _records = await miner.service._context.archive.build(
            miner.service.status().assignments[0].record, 0, 5
        )
        verify_draw(batch.commitment, certificate.proof, 0)
        # The batch is first in the journal, then in the weight window, then in neither.
        await miner.service._prune_archive()
        assert miner.work.roots() == [root]
        roots_in_window.add(root)
        miner.chain.change_job(state=JobState.ENDED)
        await over(miner)
        await miner.service._prune_archive()
        assert miner.work.roots() == [root]
        roots_in_window.clear()
        await miner.service._prune_archive()
        assert miner.work.roots() == []


async def test_a_batch_that_is_archived_during_a_pruning_stays(
    tmp_path: Path, pool: WorkerPool, pinned: dict[ProgramId, Path], echo: ProgramId
) -> None:
    entered, go_on = threading.Event(), threading.Event()

    def slow_window() -> set[Hash32]:
        entered.set()
        assert go_on.wait(20)
        return set()

    async with a_miner(tmp_path, pool, pinned, roots_in_window=slow_window) as miner:
        requester = await done(miner, echo)
        pruning = asyncio.create_task(miner.service._prune_archive())
        await miner.wait_until(entered.is_set)
        await offered(requester)
        await requester.collect(0, approvals=requester.approvals((await requester.collect(0)).offers))
        await all_paid(miner, requester)
        go_on.set()
        await pruning
        assert miner.work.roots() == list(miner.chain.state.batches)
