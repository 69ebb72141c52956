"""A group's jobs beside a machine that fails every call."""

import asyncio

from tests.native.virtual_jobs import virtual
from tests.simulation.sharing.lab import BRISK, shared_lab


@virtual
async def test_retries_wait_for_the_sleeping_machine_on_which_the_command_works():
    async with shared_lab(BRISK) as lab:
        await lab.machine(1, fails=True)
        sleeper = await lab.machine(1)
        job = lab.job("ada", retries=1)
        for call in job.sweep(2, 5):
            await call.ended.wait()
        await sleeper.stop()
        job.sweep(3, 5)
        await asyncio.sleep(90)
        await sleeper.start()
        await job.finish()

        assert [call.error for call in job.calls] == [None] * 5


@virtual
async def test_retries_of_two_users_wait_for_their_turns_at_the_healthy_machine():
    async with shared_lab(BRISK) as lab:
        await lab.machine(4, fails=True)
        await lab.machine(2)
        jobs = [lab.job(user, retries=1) for user in ("ada", "bo")]
        calls = [call for job in jobs for call in job.sweep(10, 10)]
        for job in jobs:
            await job.finish()

        assert [call.error for call in calls] == [None] * 20
        assert [sum("gets no more calls" in each for each in job.warnings) for job in jobs] == [1, 1]
