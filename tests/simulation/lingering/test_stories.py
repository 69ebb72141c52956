"""Recorded stories. Each ends with the calm weather and the audit of all stories, and adds its own checks."""

import itertools
from contextlib import closing
from dataclasses import dataclass, replace
from unittest.mock import patch

import pytest

from noria.account.jobs.store import explain_job, job_values, view_of
from noria.account.providers.node_errors import NodeUnreachable
from noria.bindings.access import ChainAccessError
from noria.bindings.market.job_on_chain import read_job_on_chain
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_job
from noria.market.requester.errors import BudgetSpent, JobClosed, JobNotOpened
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import JobJournal
from noria.primitives.types import NOR
from tests.simulation.jobs.invariants import locked_wei
from tests.simulation.jobs.laptop import WALLET
from tests.simulation.jobs.steps import (
    BeginBranch,
    Congest,
    Cut,
    FillDisk,
    Kill,
    LoseBranch,
    Pause,
    Reorganise,
    Restart,
    Stall,
    Wait,
)
from tests.simulation.kernel.client import simulate
from tests.simulation.kernel.trace import TRACE
from tests.simulation.lingering.desk import COST, Market
from tests.simulation.lingering.scenario import play
from tests.simulation.lingering.steps import Cancel, KillGuard, Pay, Reboot, Script

pytestmark = pytest.mark.long
LINGERS = [Market(1), Script(linger=5), Wait()]


@dataclass(frozen=True)
class Look:
    """Call ``await check(desk)`` in the middle of a story."""

    check: object

    async def play(self, desk):
        await self.check(desk)


def job_is(number, state):
    async def check(desk):
        assert (await read_job(desk.chain.direct.access, number)).state is state

    return Look(check)


def ends(desk):
    return [(each.view.job, each.view.state) for each in desk.turns if each.view]


def errors(desk):
    return [type(error) for each in desk.programs for error in each.errors]


def check(story, *arguments):
    outcome = simulate(story, *arguments)
    assert not outcome.invariant, str(outcome)


# ---------------------------------------------------------------- adoption


async def each_script_has_its_own_costs_and_none_sends_a_transaction(world):
    async def look(desk):
        rows = desk.rows()
        assert await desk.chain.direct.access.nonce(WALLET.address) == 1  # The opening.
        assert [job_values(row)["state"] for row in rows] == ["lingering", "adopted", "adopted"]
        assert "lingers for" in str(explain_job(rows[0], None))
        with closing(JobJournal()) as journal:
            assert [len(journal.receipts(row.id)) for row in rows] == [3, 3, 1]

    desk = await play(world, [*LINGERS, Script((1, 1, 1), linger=5, executors=2), Wait(), Look(look)])
    assert ends(desk) == [(1, "lingering")] * 3
    assert [int(each.view.assignments[0].earned) for each in desk.turns] == [COST, 3 * COST, 3 * COST]


async def native_scripts_share_a_job_across_a_restart_and_keep_their_budgets(world):
    first = Script((1, 1, 1), linger=30, budget=14)
    steps = [
        Market(1, is_native=True),
        first,
        Wait(),
        Restart(0, 1),
        Pause(4),
        replace(first, seconds=(1,) * 7),
    ]
    desk = await play(world, [*steps, Wait()])
    # A call starts only while the rest of the budget covers its reservation of ten.
    assert [(each.view.job, len(each.results)) for each in desk.turns] == [(1, 3), (1, 5)]
    assert errors(desk) == [BudgetSpent] * 2
    assert await locked_wei(desk) == {1: (14 + 3) * COST}


async def a_native_script_with_other_miners_opens_its_own_job(world):
    scripts = [Script(miners=count, linger=9) for count in (1, 2, 2, 1)]
    desk = await play(
        world, [Market(2, is_native=True), *(each for one in scripts for each in (one, Wait()))]
    )
    assert [each.view.job for each in desk.turns] == [1, 2, 2, 1]


async def an_adopter_can_spend_its_whole_budget_and_no_more(world):
    steps = [Market(1), Script((1, 1, 1), linger=5, budget=4), Wait(), Script((1,) * 5, budget=4), Wait()]
    desk = await play(world, steps)
    assert [(each.view.job, len(each.results)) for each in desk.turns] == [(1, 3), (1, 4)]
    assert errors(desk) == [BudgetSpent]
    assert await locked_wei(desk) == {1: 7 * COST}


async def a_wallet_that_cannot_refill_the_job_does_not_adopt_it(world):
    async def empty_the_wallet(desk):
        left = await desk.chain.direct.access.balance(WALLET.address) - NOR // 10 - COST // 2
        await Pay(more=left / COST).play(desk)

    desk = await play(world, [*LINGERS, Look(empty_the_wallet), Wait(), Script(), Wait()])
    assert desk.rows()[-1].wants_close
    assert desk.turns[1].key != desk.turns[0].key


async def two_scripts_race_each_other_and_the_guard(world, pause, winners):
    desk = await play(world, [*LINGERS, Pause(pause), Script(linger=1), Script(linger=1), Wait()])
    assert sum(each.view.job == 1 for each in desk.turns[1:]) == winners
    assert not errors(desk)


@pytest.mark.parametrize(("pause", "winners"), [(0, 1), (4.7, 1), (5, 0)])
def test_two_scripts_race_each_other_and_the_guard(pause, winners):
    check(two_scripts_race_each_other_and_the_guard, pause, winners)


# ---------------------------------------------------------------- deaths


async def a_script_dies_at_each_write_of_adopting_and_parking(world):
    @dataclass(frozen=True)
    class DieAtEachWrite:
        async def play(self, desk):
            for write in itertools.count():
                await Script(linger=5, budget=200).play(desk)
                await desk.wait(20)
                await Script(linger=5, budget=200).play(desk)
                process = desk.running.process
                process.before_step(write, process.kill, "write")
                await desk.wait(20)
                if desk.turns[-1].view:
                    assert write >= 7
                    return

    desk = await play(world, [Market(1), DieAtEachWrite()])
    assert not errors(desk)


@pytest.mark.long
def test_a_script_dies_at_each_write_of_adopting_and_parking():
    check(a_script_dies_at_each_write_of_adopting_and_parking)


async def a_killed_script_gets_its_budget_back_and_a_suspended_one_keeps_its_job(world):
    steps = [Market(1), Script((3,), linger=0), Pause(4), Stall("laptop", 55)]
    steps += [Script((1, 15), linger=0), Pause(6), Kill(), Pause(28), job_is(2, JobState.ASSIGNED), Pause(15)]
    desk = await play(world, [*steps, job_is(2, JobState.ENDED), job_is(1, JobState.ASSIGNED)])
    assert [each.results for each in desk.turns] == [[0], [1]]
    assert desk.rows()[0].state == "closed"


async def the_next_script_closes_a_job_that_has_lost_its_guard(world, loss):
    desk = await play(
        world, [*LINGERS, loss, Script((5,), linger=0), Wait(), Pause(6), job_is(1, JobState.ENDED)]
    )
    assert ends(desk) == [(1, "lingering"), (2, "closing")]


@pytest.mark.parametrize("loss", [KillGuard(), Reboot()], ids=repr)
def test_the_next_script_closes_a_job_that_has_lost_its_guard(loss):
    check(the_next_script_closes_a_job_that_has_lost_its_guard, loss)


async def a_guard_tries_again_until_a_node_answers(world):
    steps = [*LINGERS, Cut("laptop", 20), Pause(20), job_is(1, JobState.ASSIGNED), Pause(20)]
    await play(world, [*steps, job_is(1, JobState.ENDED)])


# ---------------------------------------------------------------- commands


async def cancel_closes_a_lingering_job_and_waits_for_the_refund(world):
    await play(world, [Market(1), Script(linger=600), Wait(), Cancel(), Wait(), job_is(1, JobState.ENDED)])


async def cancel_does_not_call_a_job_closing_that_its_script_could_not_close(world):
    desk = await play(world, [Market(1), Script((60,)), Pause(4), Cut("laptop", 25), Cancel(), Wait()])
    assert errors(desk) == [JobClosed, NodeUnreachable]


async def cancel_closes_a_job_that_its_script_could_not_close(world):
    steps = [Market(1), Script((60,)), Pause(4), Cut("laptop", 23), Cancel(), Stall("laptop", 25, step=1)]
    desk = await play(world, [*steps, Wait(), job_is(1, JobState.ENDED)])
    assert not desk.turns[0].runner.is_closed_on_chain


async def two_payments_at_once_unlock_the_money_and_each_pays_once(world, by_node):
    # Each payment alone needs no locked money.
    pay = Pay(0.55, by_node=by_node)
    steps = [Market(1), Script(linger=600), Wait(), pay, pay, Wait(), job_is(1, JobState.ENDED)]
    desk = await play(world, steps)
    assert [block is not None for _, block in desk.payments.values()] == [True, True]
    assert desk.rows()[0].state == "closed"


@pytest.mark.parametrize("by_node", [False, True])
def test_two_payments_at_once_unlock_the_money_and_each_pays_once(by_node):
    check(two_payments_at_once_unlock_the_money_and_each_pays_once, by_node)


# ---------------------------------------------------------------- reorganisations


async def receipts_that_a_miner_never_commits_are_not_listed(world):
    steps = [*LINGERS, Congest(6), Script(linger=2), Pause(3), Cut("miner0", 35), Wait(), Pause(30)]
    desk = await play(world, steps)
    found = await read_job_on_chain(desk.chain.direct.access, 1)
    assert [each.view.job for each in desk.turns] == [1, 1]
    assert found.committed < sum(int(each.view.spent) for each in desk.turns)
    # The listing asks the chain only about rows that are not settled.
    assert not view_of(desk.rows()[-1]).is_settled


async def a_confirmed_payment_is_lost_with_its_block(world):
    desk = await play(world, [Market(1), Pay(), Wait(), LoseBranch(replays=False)])
    [(receiver, (_, block))] = desk.payments.items()
    assert block is not None
    assert await desk.chain.direct.access.balance(receiver) == 0


async def a_reorganised_job_is_left_to_its_guard(world):
    steps = [
        Market(1),
        Script((0,)),
        Wait(),
        Reorganise(6, renumbers=True),
        Pause(5),
        Script(linger=1),
        Wait(),
    ]
    desk = await play(world, steps)
    assert (desk.turns[1].view.job, desk.turns[1].view.spent_earlier) == (3, "0")
    assert desk.rows()[-1].wants_close


async def an_adopted_job_that_is_renumbered_starts_from_zero_and_closes(world):
    steps = [Market(1), Script((0,)), Wait(), Script((3,)), Pause(0.5), Reorganise(6, renumbers=True), Wait()]
    desk = await play(world, steps)
    assert ends(desk) == [(1, "lingering"), (2, "closing")]
    assert (desk.turns[1].view.spent, desk.turns[1].view.spent_earlier) == (str(COST), "0")
    assert not errors(desk)


async def a_group_opens_an_adopted_job_again_that_its_branch_has_lost(world):
    world.is_group = True
    adopted = [Market(1), BeginBranch(), Script((0,)), Wait(), Script((50,), linger=1), Pause(1)]
    desk = await play(world, [*adopted, LoseBranch(renumbers=True, replays=False), Wait(150)])
    assert ends(desk) == [(1, "lingering"), (2, "closing")]
    assert not errors(desk)


async def an_adopted_job_that_vanishes_fails_by_name(world):
    steps = [Market(1), Script((0,)), Wait(), Script((30,)), Pause(0.5), Congest(25), Reorganise(6), Wait()]
    desk = await play(world, steps)
    assert errors(desk) == [JobNotOpened]
    assert "reverted the adopted job 1" in desk.turns[1].view.problem
    assert desk.turns[1].view.state != "lingering"


async def a_job_whose_ending_is_reverted_for_good_is_closed_again(world):
    async def revert_the_ending(desk):
        assert desk.rows()[0].state == "closed"
        # The transaction returns to the mempool, but its number then names the stranger's job.
        await Reorganise(6, renumbers=True).play(desk)

    # No miner answers, so the job waits for the contract's draw, and its closing ends it at once.
    steps = [Market(1), Restart(0, 2), Script(choose="best"), Pause(1.5), Kill(), Cancel(), Wait()]
    steps += [Look(revert_the_ending), Pause(5)]
    desk = await play(world, [*steps, job_is(2, JobState.OPEN)])
    assert desk.rows()[0].number == 2


async def a_guard_closes_the_job_of_an_adopter_whose_disk_fills(world):
    script = Script((1, 1), linger=12, budget=500)
    desk = await play(world, [script, Wait(), script, FillDisk("laptop", 6)])
    assert len(desk.rows()) == 2
    assert desk.turns[1].view.state == "new"


async def cancel_does_not_take_another_job_for_its_own(world):
    async def renumber_before_the_closing(desk):
        process = desk.running.process
        process.before_step(0, lambda: process.stall(5), "transaction")
        await Pause(0.5).play(desk)
        await Reorganise(6, renumbers=True).play(desk)

    steps = [Market(1), Script(), Pause(1.5), Kill(), Cancel(), Look(renumber_before_the_closing), Wait()]
    await play(world, steps)
    assert any("prints: job 2: it is over" in line for line in TRACE.lines)


async def cancel_repeats_a_failed_closing_once_a_block(world):
    async def cancel_in_vain(desk):
        with closing(JobJournal()) as journal:
            journal.set_state(desk.rows()[0].id, "closing")
        with patch.object(JobContract, "close", side_effect=ChainAccessError("refused")) as close:
            await Cancel().play(desk)
            await Pause(4).play(desk)
        assert 2 <= close.call_count <= 6

    await play(world, [Market(1), Script(), Pause(4), Kill(), Look(cancel_in_vain), Wait()])


@pytest.mark.parametrize(
    "story",
    [
        each_script_has_its_own_costs_and_none_sends_a_transaction,
        native_scripts_share_a_job_across_a_restart_and_keep_their_budgets,
        a_native_script_with_other_miners_opens_its_own_job,
        an_adopter_can_spend_its_whole_budget_and_no_more,
        a_wallet_that_cannot_refill_the_job_does_not_adopt_it,
        a_killed_script_gets_its_budget_back_and_a_suspended_one_keeps_its_job,
        a_guard_tries_again_until_a_node_answers,
        cancel_closes_a_lingering_job_and_waits_for_the_refund,
        cancel_does_not_call_a_job_closing_that_its_script_could_not_close,
        cancel_closes_a_job_that_its_script_could_not_close,
        receipts_that_a_miner_never_commits_are_not_listed,
        a_confirmed_payment_is_lost_with_its_block,
        a_reorganised_job_is_left_to_its_guard,
        an_adopted_job_that_is_renumbered_starts_from_zero_and_closes,
        a_group_opens_an_adopted_job_again_that_its_branch_has_lost,
        an_adopted_job_that_vanishes_fails_by_name,
        a_job_whose_ending_is_reverted_for_good_is_closed_again,
        a_guard_closes_the_job_of_an_adopter_whose_disk_fills,
        cancel_does_not_take_another_job_for_its_own,
        cancel_repeats_a_failed_closing_once_a_block,
    ],
)
def test_that(story):
    check(story)
