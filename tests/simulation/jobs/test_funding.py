"""Stories about a detached job's money, in which the wallet is short or a miner misbehaves."""

import asyncio
import time

import pytest

from noria.account.wallet import GroupDeclines
from noria.bindings.access import ChainAccessError
from noria.bindings.market.calls import update_call
from noria.bindings.sending import TransactionSender
from noria.client.job import setup
from noria.execution.system_contracts import MINER_REGISTRY
from noria.jail.miner.host import Host
from noria.market.requester.errors import BudgetSpent
from noria.native.detached import runner
from tests.hosting.chain import PRICE
from tests.simulation.jobs.invariants import locked_wei
from tests.simulation.jobs.shared_stories import ONE_PAID_AND_ONE_LATE, check, errors_of, has_said
from tests.simulation.jobs.steps import Cut, Pause, Wait
from tests.simulation.jobs.sweep import LIMIT, Collect, Run, Sweep, User
from tests.simulation.kernel.processes import current

pytestmark = pytest.mark.long


async def begin(world, sweep, *steps):
    """Play steps without the audit, which assumes honest miners and a constant price."""
    user = User(world, sweep)
    await user.prepare()
    await go_on(user, *steps)
    return user


async def go_on(user, *steps):
    for step in steps:
        await step.play(user)


async def a_group_that_declines_to_fill_the_wallet_is_asked_once(world):
    requests = []

    async def decline(*arguments):
        requests.append(arguments)
        raise GroupDeclines("the invitation's money is used up")

    setup.faucet = decline
    user = await begin(world, Sweep(seconds=(5, 5), cores=(1,), pause=2, wallet=1.2), Run(), Wait())
    assert not user.running
    assert has_said(user, "too little to lock")
    assert errors_of(user.programs[0]) == [BudgetSpent]
    assert len(requests) <= 4  # The opening and the top-up each try two amounts.


async def a_wallet_that_cannot_prepay_all_calls_pays_for_one_after_another(world):
    sweep = Sweep(seconds=(3,) * 6, cores=(1,), wallet=3.6)
    # Only the first call is known when the job opens.
    submit = User._submit

    def submit_the_rest_at_once(user, executor, program, number):
        future = submit(user, executor, program, number)
        if not number:
            time.sleep(1)
        return future

    User._submit = submit_the_rest_at_once
    user = await begin(world, sweep, Run(), Wait())
    assert has_said(user, "too little to lock")
    assert user.seen == set(range(6))


async def collecting_pays_no_more_than_the_budget_after_a_rise_of_the_price(world):
    user = await begin(world, *ONE_PAID_AND_ONE_LATE)
    sender = TransactionSender(user.chain.direct.access, user.miners[0].key)
    await sender.send_call(MINER_REGISTRY, update_call("peer 0", 10**9, 8 * PRICE))
    await go_on(user, Pause(5), Collect(), Wait())
    assert (await locked_wei(user))[2] <= 2 * LIMIT
    await go_on(user, Pause(15), Collect(), Wait())
    assert (await locked_wei(user))[3] <= 2 * LIMIT
    await go_on(user, Run(8), Wait())
    assert user.seen == {0, 1}


async def a_miner_that_never_takes_its_kept_call_delays_no_other_miner_for_long(world):
    sweep = Sweep(seconds=(15,), cores=(1, 1))
    user = await begin(world, sweep, Run(1, deadline=25, leaves=True), Wait(), Pause(40))
    ((_, _, address, _),) = user.receipts
    keeper = next(each.computer for each in user.miners if each.key.address == address)
    prepare = Host.prepare

    async def hang_at_the_keeper(*arguments):
        if current().computer is keeper:
            await asyncio.Event().wait()
        return await prepare(*arguments)

    Host.prepare = hang_at_the_keeper
    user.sweep = Sweep(seconds=(15, 1))
    await go_on(user, Run(3), Pause(60))
    assert 1 in user.seen


async def the_wait_for_the_last_charges_outlasts_a_node_that_fails_once(world):
    read = runner.DetachedOpener.read
    final_charge = runner.DetachedRunner._final_charge
    failures = [ChainAccessError("the node does not answer")]

    async def fail_once(*arguments):
        if failures:
            raise failures.pop()
        return await read(*arguments)

    def charge_with_a_failure(*arguments):
        runner.DetachedOpener.read = fail_once
        return final_charge(*arguments)

    runner.DetachedRunner._final_charge = charge_with_a_failure
    steps = Run(3, deadline=25), Pause(8), Cut("laptop", 25), Wait(90)
    user = await begin(world, Sweep(seconds=(15,), cores=(1,)), *steps)
    assert not failures
    assert user.seen == {0}


@pytest.mark.parametrize(
    "story",
    [
        a_group_that_declines_to_fill_the_wallet_is_asked_once,
        a_wallet_that_cannot_prepay_all_calls_pays_for_one_after_another,
        collecting_pays_no_more_than_the_budget_after_a_rise_of_the_price,
        a_miner_that_never_takes_its_kept_call_delays_no_other_miner_for_long,
        the_wait_for_the_last_charges_outlasts_a_node_that_fails_once,
    ],
)
def test_that(story):
    check(story)
