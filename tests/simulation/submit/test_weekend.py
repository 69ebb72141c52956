"""A submitted script gets through a weekend, and each of the story's main checks catches a broken Noria."""

import shutil
from dataclasses import replace

import pytest

from noria.jail.driver import terms
from noria.jail.driver.supervisor import Driver
from noria.market.requester.assignment.connection import Connection
from noria.native.driver import client, purse
from noria.primitives.types import NOR
from tests.simulation.jobs.shared_stories import check
from tests.simulation.kernel.client import simulate
from tests.simulation.sharing.chain import answering
from tests.simulation.submit import accidents
from tests.simulation.submit.weekend import Weekend, play

pytestmark = pytest.mark.long

SHORT = Weekend(steps=(24, 12), cores=(1, 2, 2), hour=20, call_hours=(0.5, 1.5))
PARALLEL = replace(SHORT, steps=(20, 0), cores=(1, 2))


def test_a_short_weekend_with_a_purse_of_three_times_the_work():
    check(play, replace(SHORT, budget=20 * NOR))


@pytest.mark.soak
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_a_weekend_of_a_thousand_calls(seed):
    check(play, Weekend(), seed=seed)


def test_four_parallel_steps_outlast_ten_restarts_and_five_stalls():
    check(accidents.play, replace(PARALLEL, budget=200 * NOR))


@pytest.mark.soak
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_parallel_steps_wait_for_each_other_if_the_purse_is_small(seed):
    check(accidents.play, replace(PARALLEL, budget=7 * NOR), seed=seed)


def a_start_keeps_the_old_jobs():
    client.close_old_jobs = answering(None)
    # Otherwise the script's first executor would close them.
    client.LIVE_STATES = ()


def a_start_loses_the_saved_results():
    begin = Driver._begin

    def begin_without_results(driver):
        shutil.rmtree(driver.folder.kept / terms.PROJECT / "first", ignore_errors=True)
        return begin(driver)

    Driver._begin = begin_without_results


def the_script_shows_no_grant():
    Connection._show = answering(None)


def the_sweep_leaves_money():
    sign = purse.sign_transaction
    purse.sign_transaction = lambda key, value, **fields: sign(key, value=value - 1, **fields)


@pytest.mark.soak
@pytest.mark.parametrize(
    ("variant", "invariant"),
    [
        (a_start_keeps_the_old_jobs, "a start frees the money of the last one"),
        (a_start_loses_the_saved_results, "no saved call runs again"),
        (the_script_shows_no_grant, "all calls finish"),
        (the_sweep_leaves_money, "the wallet has all but the work and the fees"),
    ],
)
def test_each_check_catches_its_fault(variant, invariant):
    outcome = simulate(play, SHORT, variant=variant)
    assert outcome.invariant == invariant, str(outcome)
