"""A group's jobs outlive a long branch that loses, and a finality that stands still."""

import math
from unittest.mock import AsyncMock

import pytest

from noria.bindings.market.calls import top_up_call
from noria.bindings.sending import TransactionDisplaced, TransactionSender
from noria.client.job import settings, setup
from noria.execution.system_contracts import JOB_MARKET
from noria.market.miner.payment import settlement
from noria.market.requester.detached_view import NOT_FINAL
from noria.market.requester.errors import BudgetSpent, JobNotOpened
from noria.market.requester.job_contract import JobContract
from noria.market.requester.lifecycle.opening import LOST_OPENINGS_MAX
from noria.native import executor
from noria.native.detached import job as detached_job
from tests.hosting.chain import OWNER, STRANGER
from tests.simulation.jobs.invariants import locked_wei, own_jobs
from tests.simulation.jobs.scenario import play
from tests.simulation.jobs.shared_stories import check, errors_of, has_said
from tests.simulation.jobs.steps import BeginBranch, Kill, LoseBranch, Pause, Stall, StallFinality, Wait
from tests.simulation.jobs.sweep import LIMIT, Run, Sweep, User
from tests.simulation.kernel.trace import TRACE

pytestmark = pytest.mark.long
KINDS = "verified", "native", "detached"
LOSSES = {
    "renumbered": LoseBranch(renumbers=True),
    "replayed": LoseBranch(),
    "dropped": LoseBranch(replays=False),
    "displaced": LoseBranch(renumbers=True, replays=False),
}


async def a_running_job_goes_on(world, kind, loss):
    world.is_group = True
    user = await play(
        world, [Sweep(kind, (1, *[19] * 9)), BeginBranch(), Run(30), Pause(11), loss, Wait(300)]
    )
    first, *later = user.programs
    assert not first.errors
    assert not any(each.submitted for each in later)
    assert await locked_wei(user) == {1 + loss.renumbers: 30 * LIMIT}
    if kind != "verified" and not loss.renumbers:
        assert sum("native_call_started" in line for line in TRACE.lines) == len(user.numbers)


@pytest.mark.sampled(11)
@pytest.mark.parametrize("loss", LOSSES)
@pytest.mark.parametrize("kind", KINDS)
def test_a_running_job_goes_on(kind, loss):
    check(a_running_job_goes_on, kind, LOSSES[loss])


async def an_absent_user_gets_a_detached_jobs_results(world, loss):
    world.is_group = True
    away = [Run(9), Pause(6), Kill(), Pause(10), loss, Pause(15)]
    user = await play(world, [Sweep(seconds=(7, 19)), BeginBranch(), *away, Run(9), Wait(150)])
    assert not any(each.errors for each in user.programs)
    assert not user.programs[2].submitted
    assert sum("native_call_started" in line for line in TRACE.lines) == 2


@pytest.mark.sampled(3)
@pytest.mark.parametrize("loss", LOSSES)
def test_an_absent_user_gets_a_detached_jobs_results(loss):
    check(an_absent_user_gets_a_detached_jobs_results, LOSSES[loss])


async def begin(world, sweep, *steps):
    """Play some steps in a group, without the calm weather and the audit."""
    world.is_group = True
    user = User(world, sweep)
    await user.prepare()
    for step in steps:
        await step.play(user)
    return user


async def a_job_asks_again_for_funds_that_were_undone(world):
    payments = []

    async def faucet(_, account, __):
        sender = TransactionSender(world.chain.direct.access, STRANGER)
        payments.append(await sender.send_call(account, b"", 10 * LIMIT))

    setup.faucet = faucet
    steps = BeginBranch(), Run(9), Pause(11), LOSSES["dropped"], Wait(200)
    user = await begin(world, Sweep("native", (19,) * 3, (1,), wallet=0), *steps)
    assert user.seen == {0, 1, 2}
    assert len(payments) == 2
    assert await locked_wei(user) == {1: 9 * LIMIT}


async def a_job_without_a_budget_replaces_its_lost_top_ups(world, kind):
    executor.BUDGET = settings.BUDGET = LIMIT // 8
    openings = []
    real_open = JobContract.open

    async def open_job(self, plan, key):
        openings.append(plan.budget)
        return await real_open(self, plan, key)

    JobContract.open = open_job
    steps = BeginBranch(), Run(), Pause(15), LOSSES["dropped"], Wait(300)
    user = await begin(world, Sweep(kind, (19,) * 10), *steps)
    assert not user.programs[0].errors
    assert user.seen == set(range(10))
    assert openings == [LIMIT // 8] * 2
    assert (await locked_wei(user))[1] > LIMIT // 8


@pytest.mark.sampled(3)
@pytest.mark.parametrize("kind", KINDS)
def test_a_job_without_a_budget_replaces_its_lost_top_ups(kind):
    check(a_job_without_a_budget_replaces_its_lost_top_ups, kind)


async def another_jobs_top_up_does_not_raise_the_budget(world):
    user = await begin(world, Sweep("native", (7,) * 6, (1,)), Run(1.5), Pause(5))
    await TransactionSender(world.chain.direct.access, OWNER).send_call(JOB_MARKET, top_up_call(1), 9 * LIMIT)
    assert await user.wait(100)
    assert set(errors_of(user.programs[0])) == {BudgetSpent}
    assert 0 < (await own_jobs(user))[0].committed <= 1.5 * LIMIT


async def a_node_that_hides_a_job_locks_only_a_few_budgets(world):
    JobContract.find = AsyncMock(return_value=None)
    user = await begin(world, Sweep("native", (1,), (1,)), Run(1), Wait(300))
    assert errors_of(user.programs[0]) == [JobNotOpened]
    assert len(await own_jobs(user)) == 1 + LOST_OPENINGS_MAX


async def a_miner_lets_an_ended_job_go_and_counts_its_pay_in_a_stall(world):
    settlement.GROUP_END_SECONDS = 20
    user = await begin(world, Sweep("native", (7,), (1,)), StallFinality(math.inf), Run(1), Wait(), Pause(10))
    service = user.miners[0].service
    (waiting,) = service.status().assignments
    assert await world.until(lambda: not service.status().assignments, 30)
    assert waiting.record.paid == (await own_jobs(user))[0].committed > 0


async def a_detached_script_can_leave_in_a_stall(world):
    detached_job.GROUP_FINALITY_SECONDS = 5
    steps = StallFinality(math.inf), Run(2, leaves=True), Wait(15)
    user = await begin(world, Sweep(seconds=(19, 19), cores=(1,)), *steps)
    assert user.programs[0].left_until
    assert has_said(user, NOT_FINAL)


async def a_groups_node_keeps_a_running_jobs_pay_for_its_closing(world):
    user = await begin(world, Sweep("native", (19,) * 6, (1,)), Run(9), Pause(100))
    assert user.miners[0].service.defers_pay
    assert (await own_jobs(user))[0].committed == 0
    await user.wait(60)
    (waiting,) = user.miners[0].service.status().assignments
    assert await world.until(lambda: waiting.on_chain.committed == waiting.record.earned > 0, 10)


async def a_sleeping_miner_loses_pay_only_by_missing_the_closing(world, is_stalled, misses_closing):
    stall = [StallFinality(math.inf)] if is_stalled else []
    asleep = Run(9), Pause(20), Stall("miner0", 40)
    user = await begin(world, Sweep("native", (7,) * 3, (1,)), *stall, *asleep)
    (assignment,) = user.miners[0].service.status().assignments
    assert assignment.record.earned > assignment.on_chain.committed == 0
    if misses_closing:
        await user.interrupt()
    assert await user.wait(100)
    await Pause(45).play(user)
    assert (await own_jobs(user))[0].committed == (0 if misses_closing else assignment.record.earned)


@pytest.mark.parametrize("misses_closing", [False, True])
@pytest.mark.parametrize("is_stalled", [pytest.param(False, marks=pytest.mark.soak), True])
def test_a_sleeping_miner_loses_pay_only_by_missing_the_closing(is_stalled, misses_closing):
    check(a_sleeping_miner_loses_pay_only_by_missing_the_closing, is_stalled, misses_closing)


async def a_sender_gets_past_lost_transactions_that_it_cannot_repeat(world):
    chain = await world.create_chain()
    await chain.start()
    fork = chain.final_number
    earlier, sender = (TransactionSender(chain.direct.access, OWNER) for _ in range(2))
    for each in (earlier, earlier, sender):
        await each.send_call(STRANGER.address, b"")
    await chain.lose_branch(fork, replays=False)
    with pytest.raises(TransactionDisplaced, match="dropped an earlier transaction"):
        await sender.send_call(STRANGER.address, b"")
    # These also pass the nonces at which the mempool still holds the abandoned ones.
    for _ in range(4):
        assert (await sender.send_call(STRANGER.address, b"", 1)).ok


@pytest.mark.parametrize(
    "story",
    [
        a_job_asks_again_for_funds_that_were_undone,
        another_jobs_top_up_does_not_raise_the_budget,
        pytest.param(a_node_that_hides_a_job_locks_only_a_few_budgets, marks=pytest.mark.soak),
        a_miner_lets_an_ended_job_go_and_counts_its_pay_in_a_stall,
        a_detached_script_can_leave_in_a_stall,
        a_groups_node_keeps_a_running_jobs_pay_for_its_closing,
        a_sender_gets_past_lost_transactions_that_it_cannot_repeat,
    ],
)
def test_that(story):
    check(story)
