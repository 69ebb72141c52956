"""Recorded stories. Each ends with the calm weather and the audit of all stories, and adds its own checks."""

import math

import pytest

from noria.cluster.agent.link import AgentRefused
from tests.simulation.agents.lab import LONG_BYTES, Cluster
from tests.simulation.agents.scenario import play
from tests.simulation.agents.shared_stories import KILLED_WHILE_LEAVING, check, times_of
from tests.simulation.agents.steps import KillAgent, Revoke, StartAgent, StopAgent
from tests.simulation.jobs.steps import Cut, Pause, Wait

pytestmark = pytest.mark.long
CALL_ENDS = r"agent\d +call \d ends"
"""The miner also repeats each ticket's first unit."""


async def a_killed_agents_call_runs_elsewhere_within_a_lease(world, kind):
    cluster = Cluster(kind, seconds=(7,), cores=(1,), long=(0,))
    lab = await play(world, [cluster, Pause(5), KillAgent(0), StartAgent(0), Wait()])
    [killed], [ended] = times_of("kill -9 agent0"), times_of(CALL_ENDS)
    assert 25 < ended - 7 - killed < 31.5
    assert not lab.programs[0].errors


@pytest.mark.parametrize("kind", ["verified", "native", "detached"])
def test_a_killed_agents_call_runs_elsewhere_within_a_lease(kind):
    check(a_killed_agents_call_runs_elsewhere_within_a_lease, kind)


async def an_agent_that_was_cut_off_loses_its_result_and_joins_again(world):
    steps = [Cluster(seconds=(7, 7), cores=(1, 1)), Pause(7), Cut("agent0", 45), Wait(), Pause(10)]
    lab = await play(world, steps)
    assert len(times_of(CALL_ENDS)) == 3
    assert lab.paid_calls() == {0: 1, 1: 1}
    assert len(times_of("Joined the miner")) == 3


async def three_vanished_agents_fail_a_call_at_no_cost(world):
    lost = [Pause(3), KillAgent(0), Pause(31), StartAgent(0)]
    lab = await play(world, [Cluster("native", seconds=(15,), cores=(1,)), *lost * 3, Wait()])
    [error] = lab.programs[0].errors
    assert "3 machines vanished" in str(error)
    assert lab.paid_calls() == {0: 1}


async def revoking_reaches_running_work(world):
    lab = await play(world, [Cluster(seconds=(7,), cores=(1,)), Pause(5), Revoke(0), Pause(2), StartAgent(0)])
    error = lab.agents[0].task.result()
    assert isinstance(error, AgentRefused)
    assert "was revoked: get a new one with `noria miner ticket`" in str(error)
    assert len(times_of(CALL_ENDS)) == 1
    assert not lab.programs[0].errors


async def an_agent_leaves_at_the_end_of_its_lifetime_or_when_idle(world):
    steps = [Cluster(seconds=(15,), cores=(1,)), StopAgent(0), StartAgent(0, lifetime=10, idle=5), Pause(11)]
    lab = await play(world, [*steps, StartAgent(0, idle=5), Pause(22)])
    [busy], [ended], [idle] = map(times_of, ("lifetime is over", CALL_ENDS, "no work for 5 seconds"))
    assert ended - busy == pytest.approx(16, abs=1)
    assert idle - ended == pytest.approx(5, abs=0.5)
    assert not lab.miner.fleet.snapshot().dropped


async def the_next_agent_deletes_the_files_of_one_that_was_killed_while_leaving(world):
    await play(world, KILLED_WHILE_LEAVING)
    assert times_of("kill -9 agent0")


@pytest.mark.parametrize(
    "story",
    [
        an_agent_that_was_cut_off_loses_its_result_and_joins_again,
        three_vanished_agents_fail_a_call_at_no_cost,
        revoking_reaches_running_work,
        an_agent_leaves_at_the_end_of_its_lifetime_or_when_idle,
        the_next_agent_deletes_the_files_of_one_that_was_killed_while_leaving,
    ],
)
def test_that(story):
    check(story)


async def agents_that_share_a_slow_line_send_each_output_once(world):
    line = world.network.shape(world.computer("miner0"), math.inf, 1)
    lab = await play(world, [Cluster("native", seconds=(1,) * 6, cores=(2, 2, 2), long=(*range(6),)), Wait()])
    assert 6 * LONG_BYTES < line.down.bytes < 1.2 * 6 * LONG_BYTES
    assert len(times_of("Joined the miner")) == 3
    assert not lab.programs[0].errors


def test_agents_that_share_a_slow_line_send_each_output_once():
    check(agents_that_share_a_slow_line_send_each_output_once)
