"""Miners install a version's packages before anything is paid or stopped."""

import asyncio
import threading
from concurrent.futures import CancelledError
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from noria.hosting.services.client import trials
from noria.hosting.services.client.consent import NoHosts
from noria.hosting.services.host import server as host_trials
from noria.hosting.services.settings import ServiceSettings
from noria.jail.packages import NoWheel
from noria.network.errors import Refusal, RequestRefused

A, B, C, D, E, OWNER = (bytes([number]) * 20 for number in range(1, 7))
SETTINGS = ServiceSettings(("serve",), "3.12", ("only-mac==1",))
APP = SimpleNamespace(hosts=[A, B, C], term=SimpleNamespace(members=(A, B, C)))


class Miner:
    """Has real trials, and a pip that `works`, `fails` or is `slow`."""

    def __init__(self, kind):
        self.kind = kind
        self.trials = host_trials.PackageTrials()
        self.stopped = threading.Event()
        self.packages = self
        self.view = SimpleNamespace(
            pythons={"3.12": SimpleNamespace(program=None)}, versions=lambda: ["3.12"]
        )

    @contextmanager
    def use(self, _python, requirements, stop, _on_note):
        if self.kind == "fails":
            raise NoWheel(f"pip cannot install {requirements[0]}")
        if self.kind == "slow":
            stop.wait()
            self.stopped.set()
            raise CancelledError
        yield Path()


@pytest.fixture
async def miners(monkeypatch):
    monkeypatch.setattr(trials, "PAUSE_SECONDS", 0.001)
    monkeypatch.setattr(trials, "SILENCE_SECONDS", 0)
    made = {}

    async def ask(address, body, _kind):
        miner = made[address]
        if miner.kind in ("busy", "silent"):
            raise RequestRefused("too many trials") if miner.kind == "busy" else TimeoutError
        return await miner.trials.answer(miner, OWNER, body.settings)

    def make(kinds):
        made.update(zip((A, B, C, D, E), map(Miner, kinds.split()), strict=False))
        return SimpleNamespace(ask=ask, miners=made, expelled=AsyncMock(return_value=[]))

    yield make
    for miner in made.values():
        await miner.trials._end(miner.trials._trials)


async def test_a_package_without_a_wheel_is_refused_before_the_payment(miners):
    with pytest.raises(NoHosts, match=r"nothing was paid: .*01: pip cannot install only-mac==1"):
        await trials.try_on_members(miners("fails slow slow"), [A, B, C], SETTINGS, pytest.fail)


async def test_three_members_with_the_packages_end_the_wait(miners):
    hosts = miners("works slow works works")
    assert await trials.try_on_members(hosts, [A, B, C, D], SETTINGS, pytest.fail) == [A, B, C, D]


async def test_only_a_failure_excludes_a_member_and_the_owner_is_told_what_is_unknown(miners):
    said = []
    hosts = miners("works fails busy silent")
    assert await trials.try_on_members(hosts, [A, B, C, D], SETTINGS, said.append) == [A, C, D]
    assert "only after the payment" in said[0]
    assert "too many trials" in said[0]


async def test_an_update_needs_one_host_that_can_install(miners):
    await trials.try_on_seated(miners("works slow slow"), APP, SETTINGS, pytest.fail)


async def test_an_update_that_no_host_can_install_changes_nothing(miners):
    said = []
    await trials.try_on_seated(miners("fails works busy"), APP, SETTINGS, said.append)
    assert "01: pip cannot install" in said[0]
    with pytest.raises(NoHosts, match="nothing has changed"):
        await trials.try_on_seated(miners("fails fails silent"), APP, SETTINGS, pytest.fail)


@pytest.mark.parametrize("kinds", ["busy busy fails", "fails busy busy", "silent fails fails"])
async def test_an_update_goes_on_while_a_host_may_still_install(miners, kinds):
    said = []
    await trials.try_on_seated(miners(kinds), APP, SETTINGS, said.append)
    assert "cannot install the packages" in said[0]


async def test_an_expelled_host_is_not_asked(miners):
    hosts = miners("busy busy fails")
    hosts.expelled.return_value = [C]
    await trials.try_on_seated(hosts, APP, SETTINGS, pytest.fail)


async def test_trials_are_bounded_and_end_when_their_owners_have_gone(miners, monkeypatch):
    miner = miners("slow").miners[A]

    async def begin(owner, count):
        for number in range(count):
            await miner.trials.answer(miner, owner, ServiceSettings(("x",), "3.12", (f"a=={number}",)))

    with pytest.raises(Refusal):
        await begin(A, host_trials.OWNER_TRIALS_MAX + 1)
    await begin(B, host_trials.OWNER_TRIALS_MAX)
    with pytest.raises(Refusal):
        await begin(C, 1)
    monkeypatch.setattr(host_trials, "IDLE_SECONDS", 0.001)
    running = asyncio.create_task(miner.trials.run())
    assert await asyncio.to_thread(miner.stopped.wait, 60)
    running.cancel()
    await asyncio.wait([running])
    await begin(C, 1)
