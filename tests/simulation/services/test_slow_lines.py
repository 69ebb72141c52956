"""Deployments, copies and backups at 1 Mbit/s."""

import asyncio
import random
from dataclasses import replace
from pathlib import Path

import pytest

from tests.simulation.agents.shared_stories import check
from tests.simulation.kernel.trace import now
from tests.simulation.services.commands import Backup, Deploy
from tests.simulation.services.story import begin

pytestmark = pytest.mark.long


async def an_owner_deploys_and_backs_up_through_outages(world, size):
    stage = await begin(world)
    laptop = stage.computer("laptop")
    line = world.network.shape(laptop, 1, 1)
    Path("weights.bin").write_bytes(random.Random(0).randbytes(size))
    for command, direction, copies in ((Deploy(), line.up, 3), (Backup(), line.down, 1)):
        asyncio.get_running_loop().call_later(12, world.network.cut, laptop, 3, hosts_of(stage))
        said = await stage.play(command)
        assert copies * size < direction.bytes < 1.2 * copies * size
        assert now() - said.began < 1.5 * copies * size / direction.bytes_per_second
        assert any(" MB/s" in each for each in said.lines)


def hosts_of(stage):
    return [stage.computer(each) for each in ("leader", "second", "third")]


async def a_slow_leader_keeps_its_seat_while_both_followers_copy(world, size):
    stage = await begin(world)
    term = stage.group.app.term
    line = world.network.shape(stage.computer("leader"), 1, 1)
    jail = stage.group.jails[-1]
    copier = jail.supervisor.copier
    copier._intervals = replace(copier._intervals, copy_failure=20)
    (jail._data / "table").write_bytes(random.Random(0).randbytes(size))
    began = now()
    assert await jail.process.run(copier.take()) == ""
    assert now() - began > 20
    assert size < line.up.bytes < 2.4 * size
    await stage.group.refresh()
    assert stage.group.app.term == term


def test_an_owner_deploys_and_backs_up_through_outages():
    check(an_owner_deploys_and_backs_up_through_outages, 2_500_000)


def test_a_slow_leader_keeps_its_seat_while_both_followers_copy():
    check(a_slow_leader_keeps_its_seat_while_both_followers_copy, 2_000_000)
