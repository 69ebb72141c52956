"""The money and the failures of a measurement: real contracts, miners in memory, and virtual time."""

import asyncio
import time
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import msgspec
import pytest

from noria.account.wallet import Wallet
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_job, read_job_count
from noria.bindings.sending import TransactionSender
from noria.client.job import speeds
from noria.client.job.guard import GUARD_VARIABLE
from noria.market.requester.job import JobRunner
from noria.market.requester.job_contract import JobContract
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle.job import JobLifecycle
from noria.market.requester.speed_measurement import UNIT_SECONDS, units_per_cap
from tests.contracts.market import REQUESTER, SESSION, key_of
from tests.market.requester import fakes
from tests.market.requester.draw.market_world import start  # noqa: F401
from tests.market.requester.fakes import PRICE, FakeNetwork
from tests.virtual_time import run_virtually

CORES = [1, 1, 4, 4]
"""The first machine colludes with the second, so equal shares would be their gain."""
FUEL_LIMIT = 1_300_000
CAP = units_per_cap(CORES) * FUEL_LIMIT * PRICE


class LocalRuns(fakes.TruthfulRuns):
    def close(self):
        pass


async def run_on(cores, data, fuel_limit):
    async with cores:
        await asyncio.sleep(UNIT_SECONDS)
    return fakes.truth(data, fuel_limit)


class Group:
    """Four machines. `budgets` lists those of the measuring jobs."""

    def __init__(self, world, journal, monkeypatch):
        self.world = world
        self.journal = journal
        self.budgets = []
        self.warnings = []
        for miner, cores in zip(world.miners, CORES, strict=True):
            miner.behaviour.workers = cores
            miner.behaviour.run = partial(run_on, asyncio.Semaphore(cores))
        function = SimpleNamespace(call=lambda arguments: SimpleNamespace(archive=arguments[0]))

        async def at_once(*_):
            return function

        async def no_sponsor(*_):
            pass

        def runner(*arguments, **options):
            return JobRunner(*arguments, **options, clock=asyncio.get_running_loop().time)

        monkeypatch.setenv(GUARD_VARIABLE, "off")
        monkeypatch.setattr(asyncio, "to_thread", at_once)
        monkeypatch.setattr(speeds, "FUEL_LIMIT", FUEL_LIMIT)
        monkeypatch.setattr(speeds, "scale_for", lambda _: 1)
        monkeypatch.setattr(speeds, "JobRunner", runner)
        monkeypatch.setattr(speeds, "job_config", self._job_config)
        monkeypatch.setattr(speeds, "local_executions", lambda *_: (LocalRuns(), None))
        monkeypatch.setattr(speeds, "pinned", lambda _: SimpleNamespace(program_id=fakes.PROGRAM))
        monkeypatch.setattr("noria.client.job.setup.fund_account", no_sponsor)

    async def _job_config(self, _connected, _program, settings):
        self.budgets.append(settings.budget)
        config = await self.world.config(miners=settings.miners, replicas=1)
        plan = replace(config.plan, budget=settings.budget, max_price=settings.max_price)
        return replace(config, plan=plan, draw=None)

    async def colluders_share(self, budget=1):
        chain = self.world.chain
        key = key_of(REQUESTER)
        connected = SimpleNamespace(
            access=chain, job_contract=lambda _: JobContract(chain, TransactionSender(chain, key))
        )
        network = FakeNetwork(self.world.miners, SESSION.address)
        weigher = speeds.GroupSpeeds(
            connected, network, self.journal, Wallet(key), print, print, self.warnings.append
        )
        config = await self.world.config(max_price=8 * PRICE)
        job = await weigher.weigh(replace(config, plan=replace(config.plan, budget=budget), tops_up=True))
        weights = {each.miner: each.weight for each in job.draw.members}
        return sum(weights[each.address] for each in self.world.miners[:2]) / sum(weights.values())

    async def states(self):
        chain = self.world.chain
        return [(await read_job(chain, number + 1)).state for number in range(await read_job_count(chain))]


@pytest.fixture
def group(start, tmp_path, monkeypatch):  # noqa: F811
    with closing(JobJournal(tmp_path / "jobs.sqlite")) as journal:
        yield Group(start(len(CORES)), journal, monkeypatch)


def test_a_miner_that_makes_the_opening_revert_does_not_get_an_equal_share(group):
    group.world.chain.before_sending.append(partial(group.world.asks, 0, 9 * PRICE))
    assert run_virtually(group.colluders_share()) < 0.2
    assert not group.warnings


def test_vague_quotes_neither_slow_honest_machines_nor_leave_lasting_figures(group):
    for miner in group.world.miners[2:]:
        miner.behaviour.is_vague = True
    assert run_virtually(group.colluders_share()) == pytest.approx(sum(CORES[:2]) / sum(CORES), abs=0.02)
    (file,) = group.journal.path.parent.glob("speeds-*.json")
    (figures,) = msgspec.json.decode(file.read_bytes())
    assert figures["expires"] - time.time() == pytest.approx(speeds.BUSY_SECONDS, abs=300)


def test_a_dear_miner_does_not_raise_what_a_liar_can_take(group):
    group.world.asks(0, 8 * PRICE)
    run_virtually(group.colluders_share())
    assert group.budgets == [len(CORES) * CAP]


def test_announced_workers_neither_empty_the_wallet_nor_prevent_the_measurement(group):
    group.world.miners[0].behaviour.workers = 128
    spare = 4 * len(CORES) * CAP

    async def story():
        balance = await group.world.chain.balance(key_of(REQUESTER).address)
        return await group.colluders_share(budget=balance - spare)

    assert run_virtually(story()) == pytest.approx(0.2, abs=0.03)
    assert group.budgets == [spare // 2]


def test_two_scripts_at_once_share_one_measurement(group):
    """Colluders could otherwise serve only one of them, and seem twice as fast in it."""

    async def story():
        return await asyncio.gather(group.colluders_share(), group.colluders_share())

    first, second = run_virtually(story())
    assert len(group.budgets) == 1
    assert first == second == pytest.approx(0.2, abs=0.03)


def test_an_interrupt_lets_the_closing_finish(group, monkeypatch):
    close_on_chain = JobLifecycle._close_on_chain

    async def story():
        async def interrupted(lifecycle):
            await asyncio.sleep(1)
            weighing.cancel()
            await asyncio.sleep(1)
            await close_on_chain(lifecycle)

        monkeypatch.setattr(JobLifecycle, "_close_on_chain", interrupted)
        weighing = asyncio.create_task(group.colluders_share())
        with suppress(asyncio.CancelledError):
            await weighing
        assert weighing.cancelled()
        return await group.states()

    assert run_virtually(story()) == [JobState.CLOSING]
