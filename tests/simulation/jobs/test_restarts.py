"""A miner that is stopped or killed finishes a detached job while its user is away."""

from dataclasses import dataclass

import pytest

from tests.simulation.jobs.scenario import play
from tests.simulation.jobs.shared_stories import check
from tests.simulation.jobs.steps import Pause, Restart, Wait
from tests.simulation.jobs.sweep import Run, Sweep

pytestmark = pytest.mark.long


@dataclass(frozen=True)
class ExpectResults:
    count: int

    async def play(self, user):
        (assignment,) = user.miners[0].service.status().assignments
        assert (len(assignment.results), assignment.stored) == (self.count, 0)


async def a_restarted_miner_finishes_alone(world, step):
    leave = [Sweep(seconds=(12, 12, 12), cores=(1,)), Run(3, leaves=True), Wait()]
    user = await play(world, [*leave, Restart(0, 2, step), Pause(50), ExpectResults(3)])
    assert user.paid_calls() == dict.fromkeys(range(3), 1)


@pytest.mark.parametrize(
    "step", [None, 1, *(pytest.param(step, marks=pytest.mark.soak) for step in (0, *range(2, 12)))]
)
def test_a_restarted_miner_finishes_alone(step):
    check(a_restarted_miner_finishes_alone, step)
