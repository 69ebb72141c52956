"""A job's explanation says why each of its calls waits, as the real miners and the real placing decide it."""

import asyncio
import math
import re

import pytest

from noria.market.miner import unit_scheduler
from noria.market.requester import machine_names
from noria.market.requester.assignment.channel import ChannelState
from noria.market.requester.status import explain
from tests.native.fake_miners import GIB
from tests.native.virtual_jobs import virtual
from tests.simulation.sharing.lab import HOUR, shared_lab
from tests.simulation.sharing.machines import key_of

NO_PROMISE = re.compile(r"; latest start (unknown.*|in .*, unless new work comes first)\.$")


@pytest.fixture(autouse=True)
def names(monkeypatch):
    monkeypatch.setattr(machine_names, "_shown", {key_of(name).address: name for name in ("ws1", "ws2")})
    # An order notes its time on the real clock, so it never grows old in this lab.
    monkeypatch.setattr(unit_scheduler, "EXPLAIN_SECONDS", -math.inf)


async def waits(job, seconds=15):
    """Let the job settle, and return its sentences about waiting calls."""
    await asyncio.sleep(seconds)
    reasons = explain(job.runner.view()).reasons
    found = [each.message for each in reasons if each.name in ("waiting", "limit")]
    return [NO_PROMISE.sub("", each) for each in found]


@virtual
async def test_a_large_call_has_a_latest_start_and_others_wait_behind_its_reservation():
    async with shared_lab() as lab:
        await lab.machine(2)
        ada, ben, cy = map(lab.job, ("ada", "ben", "cy"))
        ada.submit(HOUR, limit=HOUR + 600)
        assert await waits(ada) == []
        ben.submit(5, cores=2)
        (large,) = await waits(ben)
        assert re.fullmatch(r"1 call waits at ws1 for free cores; latest start in 1 h \d+ min\.", large)
        cy.submit(5, limit=3 * HOUR)
        assert await waits(cy) == ["1 call waits at ws1 behind a reservation for an earlier, larger call"]


@virtual
async def test_a_call_waits_for_memory_for_a_rest_or_for_the_owner():
    async with shared_lab() as lab:
        machine = await lab.machine(2, memory=4 * GIB, owner="ada")
        ada, ben = lab.job("ada"), lab.job("ben")
        ada.submit(HOUR, memory=3 * GIB)
        await waits(ada)
        ben.submit(5, memory=2 * GIB)
        assert (await waits(ben))[0].startswith("1 call waits at ws1 for free memory")
        ada.submit(HOUR, memory=3 * GIB)
        assert await waits(ada) == [
            "1 call waits in the script for memory on ws1, behind this job's earlier calls"
        ]
        assert await waits(ben, 0) == ["1 call waits at ws1 behind the calls of the machine's owner"]
        await machine.rest()
        assert await waits(ben) == ["1 call waits at ws1 for the machine's rest to end"]
        assert await waits(ada, 0) == [
            "1 call waits in the script for a machine that rests or works for its owner (ws1)"
        ]


@virtual
async def test_every_call_of_a_long_sweep_is_counted_once():
    async with shared_lab() as lab:
        await lab.machine(2)
        await lab.machine(1)
        sweep, limited = lab.job("ada"), lab.job("ben", max_running=1)
        limited.sweep(5, HOUR)
        assert await waits(limited) == ["The limit max_running=1 (--jobs) holds back 4 units."]
        sweep.sweep(100, HOUR)
        found = await waits(sweep)
        assert sum(int(each.split()[0]) for each in found) == 98
        assert re.match(r"64 calls wait in the script for cores on ws\d, ws\d", found[-2])
        assert found[-1].endswith("wait in the script behind this job's other waiting calls")


@virtual
async def test_a_machine_that_has_yet_to_be_greeted_is_not_called_asleep(monkeypatch):
    def keep_greeting(channel):
        channel.set_down(ChannelState.GREETING)

    monkeypatch.setattr("noria.market.requester.assignment.channel.MinerChannel.set_ready", keep_greeting)
    async with shared_lab() as lab:
        await lab.machine(1)
        job = lab.job("ada")
        job.submit(1)
        assert await waits(job) == ["1 call waits in the script for the job to connect to ws1"]


@virtual
async def test_a_call_that_fits_only_a_sleeping_machine_names_it():
    async with shared_lab() as lab:
        await lab.machine(1)
        large = await lab.machine(2)
        job = lab.job("ada")
        await job.submit(1).ended.wait()
        await large.suspend()
        job.submit(1, cores=2)
        assert await waits(job, 45) == [
            "1 call waits in the script for a machine that does not answer, and may be asleep (ws2)"
        ]
