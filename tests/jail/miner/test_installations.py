"""Calls whose packages come from an index that answers only when the test lets it."""

from __future__ import annotations

import asyncio
import threading
from contextlib import closing
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest

from noria.jail.machine import Machine, MachineSettings
from noria.jail.packages import Packages
from noria.market.messages import AskActivity, activity_digest
from tests.market.miner.conftest import modules, pinned, pool  # noqa: F401
from tests.market.miner.fake_chain import MINER, ROOT
from tests.native.jails import require_jail
from tests.native.miner_world import GIB, RICH, call
from tests.native.miner_world import world as world
from tests.native.package_index import publish as publish

pytestmark = pytest.mark.slow


class HeldIndex(SimpleHTTPRequestHandler):
    def do_GET(self):
        self.server.asked.set()
        self.server.released.wait(120)
        super().do_GET()

    def log_message(self, *_):
        pass


@pytest.fixture
def index(world, publish, tmp_path, monkeypatch):
    """Give the world a real machine's installer. Its calls still end when the test says so."""
    require_jail()
    publish("tiny", "1")
    server = ThreadingHTTPServer(("127.0.0.1", 0), partial(HeldIndex, directory=tmp_path / "index"))
    server.asked, server.released = threading.Event(), threading.Event()
    server.handle_error = lambda *_: None
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    monkeypatch.setenv("PIP_FIND_LINKS", f"http://127.0.0.1:{server.server_port}/")
    monkeypatch.setenv("PIP_TIMEOUT", "120")
    server.packages = Packages(tmp_path / "packages", GIB)
    with (
        server,
        closing(Machine(MachineSettings(tmp_path / "jail", 2, GIB, GIB), server.packages)) as machine,
    ):
        world.pythons[:] = machine.pythons
        world.installer = machine.install
        yield server
        server.released.set()
        server.shutdown()


def with_packages(world, boss, number, package="tiny==1", **changes):
    return call(boss, number, command=(), python=world.pythons[0], packages=(package,), **changes)


async def ordered(world, index, job=1, **changes):
    boss = await world.hire(job)
    await boss.order(with_packages(world, boss, 0, **changes), voucher=RICH)
    assert await asyncio.to_thread(index.asked.wait, 60)
    return boss


async def until_polled(boss, check):
    async with asyncio.timeout(60):
        while not check(polled := await boss.collect(200)):
            pass
    return polled


async def activity(world):
    return await world.miner.ask(AskActivity(MINER.sign(activity_digest(ROOT, "boss"))))


async def test_other_jobs_have_the_machine_during_an_installation_whose_call_then_comes_first(world, index):
    waiter = await ordered(world, index, cores=2, memory_bytes=2 * GIB)
    polled = await waiter.collect(0)
    assert (polled.running, polled.queued, polled.note) == (1, 0, "installing tiny==1 (package 1)")
    described = await activity(world)
    [job] = described.jobs
    assert (job.running.count, [each.reason for each in job.waits]) == (0, ["packages"])
    assert (described.native.used_memory_bytes, described.undelivered) == (0, 0)

    other = await world.hire(2)
    await other.order(*(call(other, number) for number in range(4)), voucher=RICH)
    await world.run(1)
    index.released.set()
    await until_polled(waiter, lambda polled: polled.queued)
    world.runs[0].end()
    await other.collect_all(1)
    assert len(world.runs) == 2
    world.runs[1].end()
    assert (await world.run(2)).call.packages == ("tiny==1",)
    world.runs[2].end(milliseconds=1)
    await waiter.collect_all(1)
    assert waiter.results[0].fuel == world.runs[2].call.fuel(1)


async def test_a_job_sets_aside_no_more_calls_than_could_run_and_they_keep_their_order(world, index):
    boss = await ordered(world, index)
    await boss.order(*(with_packages(world, boss, number) for number in (1, 2)))
    polled = await boss.collect(0)
    assert (polled.running, polled.queued, world.runs) == (2, 1, [])
    [job] = (await activity(world)).jobs
    assert [(each.reason, each.count, each.bound) for each in job.waits] == [("packages", 3, None)]
    index.released.set()
    await world.run(1)
    assert [run.call.nonce for run in world.runs] == [b"0", b"1"]


async def test_cancelling_the_last_call_ends_its_installation(world, index):
    boss = await ordered(world, index)
    await boss.order(with_packages(world, boss, 1))
    staging = index.packages.folder / "new"
    assert (await boss.collect(0, cancel=[0])).running == 1
    assert list(staging.iterdir())
    assert (await boss.collect(0, cancel=[1])).running == 0
    await world.until(lambda: not list(staging.iterdir()))
    [assignment] = world.miner.service.status().assignments
    assert (assignment.abandoned, world.runs) == (0, [])


async def test_the_packages_of_a_call_that_waits_for_cores_stay_until_its_job_ends(world, index):
    other = await world.hire(2)
    await other.order(call(other, 0, cores=2), voucher=RICH)
    index.released.set()
    boss = await ordered(world, index)
    await until_polled(boss, lambda polled: polled.queued)
    assert index.packages.cache.trim(0) > 0
    world.miner.chain.close(1)
    await world.until(lambda: not any(each.queued for each in world.miner.service.status().assignments))
    await world.next_head()
    await world.until(lambda: index.packages.cache.trim(0) == 0)


async def test_a_failed_installation_ends_its_call_without_a_turn(world, index):
    index.released.set()
    boss = await ordered(world, index, package="absent==1")
    [failure] = (await until_polled(boss, lambda polled: polled.failures)).failures
    assert (failure.reason, world.runs) == ("machine", [])
    assert "absent" in failure.message
