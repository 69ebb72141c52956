"""A detached job avoids machines that rest, and names those that will not work on it."""

from dataclasses import replace

import pytest

from noria.market.miner.pause import Pause
from noria.market.requester.machine_names import machine_name
from noria.native.detached import job
from noria.native.detached.assignment import PrepaidInbox
from noria.native.matchmaking.sleepers import ASLEEP
from noria.primitives.times import format_time
from tests.market.miner.conftest import echo, modules, pinned, pool, spin  # noqa: F401
from tests.native.detached.detached_group import group as group

pytestmark = pytest.mark.long


def rest(miner):
    pause = Pause(miner.world.folder)
    pause.set_rest("until Monday")
    miner.service._assignments.scheduler._pause = pause


def ordered(client):
    return [each.ordered for each in client.runner.job.view().assignments]


async def test_a_resting_machine_gets_no_calls_and_is_named(group):
    await group.start(4, 1)
    rest(group.miners[0])
    async with group.client(range(4)) as client:
        await client.can_leave()
        assert ordered(client) == [0, 4]
        assert f"Left out: {machine_name(group.miners[0].address)}, which rests" in client.held.remarks[0]


async def test_a_resting_machine_that_alone_fits_gets_the_calls_and_the_user_the_deadline(group):
    await group.start(1, 1)
    rest(group.miners[0])
    group.machines[1].commands = ()
    async with group.client(range(3)) as client:
        await client.can_leave()
        assert ordered(client) == [3, 0]
        waiting, lacking, _ = client.held.remarks
        for words in ("3 waiting calls", "until Monday", "No working", format_time(client.held.deadline)):
            assert words in waiting
        assert "lacks the command" in lacking


async def test_a_miner_that_never_reports_does_not_halt_the_dealing(group, monkeypatch):
    monkeypatch.setattr(job, "BLOCKED_SECONDS", 0.3)
    monkeypatch.setattr(PrepaidInbox, "has_report", property(lambda _: False, lambda *_: None))
    monkeypatch.setattr(PrepaidInbox, "_poll_milliseconds", lambda _: 50)
    await group.start(1)
    assert (await group.detach([0])).calls == 1


async def test_a_later_script_still_names_the_machines_that_slept_at_the_opening(group):
    await group.start(1)
    sleepers = dict.fromkeys((bytes([number]) * 20 for number in range(10)), ASLEEP)
    async with group.client() as client:
        client.runner._opener = replace(client.runner._opener, left_out=lambda: sleepers)
        client.submit([0])
        await client.can_leave()
    left_out, _ = (await group.detach([0])).remarks
    assert left_out.endswith(" and 2 more, each of which is asleep or unreachable.")


async def test_a_miners_activity_shows_that_a_job_is_detached(group, monkeypatch):
    await group.start(1)
    await group.detach([0])
    server = group.miners[0].service._handler.activity
    monkeypatch.setattr(server, "_pause", lambda: Pause(group.world.folder))
    assert server._describe({}).jobs[0].is_detached
