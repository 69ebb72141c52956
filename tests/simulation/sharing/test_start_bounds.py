"""While no new work arrives, no call starts later than its job or its machine has said."""

import asyncio
import math
import random
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.market.messages import Shape
from noria.market.miner import unit_scheduler
from noria.market.room import fits, without
from noria.market.start_bounds import slots_for
from tests.native.fake_miners import GIB, now
from tests.native.virtual_jobs import virtual
from tests.simulation.sharing.lab import BRISK, DAY, HOUR, Pace, shared_lab

SLOW_TICKS = Pace(True, tick_seconds=15, client_head_seconds=60, miner_head_seconds=HOUR)


@pytest.fixture(autouse=True)
def explained_at_once(monkeypatch):
    monkeypatch.setattr(unit_scheduler, "EXPLAIN_SECONDS", -math.inf)


async def settled(lab, seconds=40):
    """Let the jobs hear all that their miners have to say."""
    for each in lab.machines.values():
        each.port.holds_polls = False
        each.port.cut()
    await asyncio.sleep(seconds)
    for each in lab.machines.values():
        each.port.holds_polls = True


def said_in_script(job) -> list[float | None]:
    """Return the seconds until the latest start of each group of calls that the script has."""
    views = [each for each in job.runner.view().waits if not each.is_at_machine]
    assert all(each.may_be_overtaken or each.latest_start is None for each in views)
    return [each.latest_start and each.latest_start - time.time() for each in views]


def waits_at(machine) -> dict:
    scheduler = machine.service._assignments.scheduler
    jobs = machine.service.status().assignments
    return {job.units[wait.number].native.call.nonce: wait for job in jobs for wait in scheduler.waits(job)}


def submit_some(job, chance, count, cores_max):
    """Submit calls that use their whole limits. Half of the jobs are sweeps of small calls."""
    is_mixed = chance.random() < 0.5
    for _ in range(count):
        seconds = chance.choice([600, 900, 2_400])
        cores = chance.randint(1, cores_max) if is_mixed else 1
        memory = chance.choice([1, 2, 5]) * GIB if is_mixed else GIB
        job.submit(seconds, limit=seconds, cores=cores, memory=memory)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
@virtual
async def test_no_call_starts_later_than_was_said(seed):
    chance = random.Random(seed)
    async with shared_lab(SLOW_TICKS, DAY) as lab:
        for _ in range(1 + seed % 2):
            await lab.machine(
                chance.choice([3, 4]), memory=8 * GIB, cores_per_member=chance.choice([None, 3])
            )
        # The others' calls all reach a machine, so that none of them is new work.
        for user in ("ada", "ben", "cy", "dan"):
            submit_some(lab.job(user), chance, 1, 3)
        await settled(lab, 20)
        sweep = lab.job("eve")
        submit_some(sweep, chance, 12, 3)
        await settled(lab)
        said_at = now()
        seconds = said_in_script(sweep)
        assert seconds
        assert None not in seconds
        await sweep.finish()
        assert max(each.runs[-1].started_at for each in sweep.calls) <= said_at + min(seconds)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
@virtual
async def test_no_call_in_a_queue_starts_later_than_its_machine_has_said(seed):
    chance = random.Random(seed)
    async with shared_lab(SLOW_TICKS, DAY) as lab:
        machine = await lab.machine(4, memory=8 * GIB)
        for user in range(7):
            submit_some(lab.job(f"user{user % 5}"), chance, 1, 4 if seed % 2 else 1)
        await asyncio.sleep(30)
        assert len(machine.queued) + len(machine.running) == 7
        said = []
        while waits := waits_at(machine):
            for name, wait in waits.items():
                assert (wait.latest_seconds is None) != (wait.bound_seconds is None)
                said.append((lab.calls[name], now() + (wait.bound_seconds or wait.latest_seconds)))
            await asyncio.sleep(250)
        assert said
        assert [call.name for call, at in said if call.runs[-1].started_at > at] == []


@virtual
async def test_the_time_of_a_plain_sweep_is_close_and_counts_other_jobs():
    async with shared_lab(BRISK) as lab:
        await lab.machine(2)
        await lab.machine(2)
        sweep = lab.job("ada")
        sweep.sweep(13, HOUR, limit=HOUR)
        await settled(lab)
        (alone,) = said_in_script(sweep)
        assert 3 * HOUR - 40 < alone < 3.1 * HOUR
        lab.job("ben").submit(5, limit=4 * HOUR)
        await settled(lab)
        (shared,) = said_in_script(sweep)
        assert 4 * HOUR - 80 < shared < 4.1 * HOUR


@virtual
async def test_there_is_no_time_while_the_only_machine_rests():
    async with shared_lab(BRISK) as lab:
        machine = await lab.machine(1)
        sweep = lab.job("ada")
        sweep.sweep(70, HOUR, limit=HOUR)
        await settled(lab)
        assert None not in said_in_script(sweep)
        await machine.rest()
        await settled(lab)
        assert said_in_script(sweep) == [None, None]
        assert sweep.runner.view().waits[-1].sentence.endswith("because some calls wait for more than room.")


@virtual
async def test_there_is_no_time_behind_a_call_that_has_outlasted_its_limit():
    async with shared_lab(BRISK) as lab:
        machine = await lab.machine(1)
        lab.job("ada").submit(100, limit=100)
        await settled(lab)
        machine.running[0].freeze()
        sweep = lab.job("ben")
        sweep.sweep(2, 5)
        await settled(lab, 150)
        ends = [each.sentence.partition("; ")[2] for each in sweep.runner.view().waits]
        assert ends == ["latest start unknown, because other work has no known end."] * 2


def shapes(most: int, gpus_max: int):
    gpus = st.lists(st.integers(1, 3), max_size=gpus_max).map(tuple)
    return st.builds(Shape, st.integers(1, most), st.integers(1, most), gpus)


@given(shapes(16, 6), st.lists(shapes(4, 2), min_size=1, max_size=6))
def test_as_many_calls_as_there_are_slots_fit_together(machine, calls):
    calls = [each for each in calls if fits(each, machine)]
    slots = min((slots_for(each, machine) for each in calls), default=0)
    for count, call in enumerate(calls[:slots]):
        assert fits(call, without(machine, calls[:count]))
