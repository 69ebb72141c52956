"""Late replicas get duplicates, but calls that have only become longer do not."""

import asyncio

import pytest

from noria.market.requester.scheduling.timeouts import STUCK_SECONDS, StragglerDetector
from tests.market.requester.fakes import Behaviour, FakeMiner, truth
from tests.market.requester.job_inputs import inputs, right
from tests.market.requester.jobs import running_job
from tests.native.virtual_jobs import virtual


@pytest.mark.parametrize(("latest", "timeout"), [([5] * 2, 1), ([5] * 4, 15), ([999] * 7, STUCK_SECONDS)])
def test_the_timeout_follows_the_latest_replicas_up_to_a_limit(latest, timeout):
    detector = StragglerDetector()
    for seconds in [0.1] * 100 + latest:
        detector.record(seconds)
    assert detector.timeout(others_wait=False) == timeout


@pytest.mark.parametrize("replicas", [1, 2])
@virtual
async def test_long_calls_after_short_ones_get_no_duplicates(replicas):
    behaviour = Behaviour()
    async with running_job([FakeMiner(number, behaviour) for number in range(4)], replicas=replicas) as job:
        await job.results(job.order(*inputs(40)))
        behaviour.delay_seconds = 5.1
        wanted = job.order(*inputs(8, "later"))
        await job.results(wanted)
        right(wanted)
        assert job.runner.scheduler.counts.replaced == 0


@virtual
async def test_miners_that_all_hold_back_a_unit_delay_it_only_until_it_is_stuck():
    seen = set()

    async def hold_first_run(data, fuel_limit):
        if data.startswith(b"held") and data not in seen:
            seen.add(data)
            await asyncio.sleep(3_600)
        return truth(data, fuel_limit)

    miners = [FakeMiner(number, Behaviour(run=hold_first_run)) for number in range(2)]
    async with running_job(miners, replicas=1) as job:
        await job.results(job.order(*inputs(10)))
        wanted = job.order(*inputs(4, "held"))
        await asyncio.sleep(STUCK_SECONDS + 2)
        right(wanted)
