"""Checked jobs stay within what the court can refund, in virtual time."""

import asyncio
from contextlib import closing
from types import SimpleNamespace

import pytest

from noria.market.contracts import ASSIGNMENTS_MAX
from noria.market.requester.cover import CHECK_SECONDS, COVER_REACHED, Cover, read_cover
from noria.market.requester.errors import BudgetSpent, NoMachine, NoMiners
from noria.primitives.types import NOR
from tests.contracts.court import COVER, LIMIT, Court, court_spec
from tests.contracts.network import address
from tests.market.requester.dice import Dice
from tests.market.requester.fakes import HEAVY_FUEL, PRICE, Behaviour, TruthfulRuns, truth
from tests.market.requester.test_audits import SlowLink, audited, four, virtually

FUEL = truth(bytes(8), 10**9).fuel
UNIT_PRICE = FUEL * PRICE
HEAVY_PRICE = HEAVY_FUEL * PRICE
POLICIES = {
    "audits": {"audit": 0.05},
    "replicas": {"audit": 0, "replicas": 2},
    "sample": {"audit": 0, "replicas": 1, "sample": 0.5, "local_runs": TruthfulRuns()},
}


class FakeCover(Cover):
    async def objection(self, miner):
        return "its bond is gone" if miner in self.access else ""


def cover_of(wei, without_bond=()):
    return FakeCover(set(without_bond), SimpleNamespace(cover=wei))


def spares(count):
    return [SlowLink(4 + n, Behaviour(window=8)) for n in range(count)]


@pytest.fixture
def dice(monkeypatch):
    return Dice(monkeypatch, probation=False)


async def run(user, count, prefix=b"", **settings):
    """Run units of equal fuel, and return their errors."""
    first = len(user.units)
    units = user.job.order(*(prefix + b"%08d" % (first + n) for n in range(count)), **settings)
    user.units += units
    await user.run(0)
    return [error for unit in units if (error := unit.future.exception())]


def check_paid_within(user, cover):
    """Check that no cap exceeds the cover, and that miners hold approvals for all their receipts."""
    assert max(row.cap for row in user.job.chain.rows) <= cover.rules.cover
    for miner in user.job.chain.everybody:
        for assignment in miner.assignments.values():
            assert assignment.earned <= cover.rules.cover
            assert assignment.offers == assignment.unbatched == []


@pytest.mark.parametrize("policy", POLICIES)
@virtually
async def test_a_job_above_the_cover_spreads_over_more_miners(monkeypatch, policy):
    Dice(monkeypatch, 20)
    cover = cover_of(20 * UNIT_PRICE)
    settings = {"cover": cover, "spare": spares(12), "budget": 2_000 * UNIT_PRICE, **POLICIES[policy]}
    async with audited(four(), **settings) as user:
        await run(user, 100, fuel_limit=FUEL)
        await user.runner.close()
    assert user.endings() == {True: 100}
    assert user.runner.budget.spent > 4 * cover.rules.cover
    check_paid_within(user, cover)


@pytest.mark.parametrize(("wei", "done"), [(0, 20), (-1, 19), (UNIT_PRICE - 1, 20)])
@virtually
async def test_miners_earn_up_to_the_cover_and_further_calls_fail_by_name(wei, done):
    cover = cover_of(20 * UNIT_PRICE + wei)
    async with audited(four()[:2], audit=0, cover=cover, budget=2_000 * UNIT_PRICE) as user:
        errors = await run(user, 21, fuel_limit=FUEL)
    assert user.endings() == {True: done, NoMiners: 21 - done}
    assert all(COVER_REACHED in str(error) and "in a new job" in str(error) for error in errors)
    assert [each.budget.received for each in user.runner.assignments] == [done * UNIT_PRICE] * 2
    check_paid_within(user, cover)


@virtually
async def test_a_budget_that_ends_with_the_cover_does_not_stall():
    cover = cover_of(20 * UNIT_PRICE)
    async with audited(four()[:2], audit=0, cover=cover, budget=40 * UNIT_PRICE, spare=spares(2)) as user:
        await run(user, 21, fuel_limit=FUEL)
    assert user.endings() == {True: 20, NoMiners: 1}


@virtually
async def test_a_slow_miner_finishes_its_last_unit_after_the_others_have_retired(dice):
    cover, miners = cover_of(5 * UNIT_PRICE), four()[:2]
    miners[1].behaviour.delay_seconds = 2
    async with audited(miners, cover=cover, budget=2_000 * UNIT_PRICE) as user:
        await run(user, 11, fuel_limit=FUEL)
    assert user.endings() == {True: 10, NoMiners: 1}


@virtually
async def test_calls_wait_for_a_miner_that_is_drawn_but_not_read_yet(dice):
    settings = {"audit": 0, "replicas": 1, "cover": cover_of(5 * UNIT_PRICE), "spare": spares(1)}
    async with audited(four()[:1], budget=100 * UNIT_PRICE, **settings) as user:
        user.job.chain.block_seconds = 5
        await run(user, 10, fuel_limit=FUEL)
    assert user.endings() == {True: 10}


@pytest.mark.parametrize(("local_runs", "done"), [(None, 20), (TruthfulRuns(), 25)])
@virtually
async def test_the_last_miner_continues_only_with_local_runs(local_runs, done):
    cover, miners = cover_of(20 * UNIT_PRICE), four()[:2]
    settings = {"audit": 0, "cover": cover, "spare": spares(1), "local_runs": local_runs}
    async with audited(miners, budget=2_000 * UNIT_PRICE, **settings) as user:
        await run(user, 25, fuel_limit=FUEL)
    assert user.endings()[True] == done == 25 - user.endings()[NoMiners]


@virtually
async def test_units_that_burn_more_than_expected_are_paid_within_the_cover():
    """Cheap units set the estimate. The later ones burn their whole fuel limit."""
    cover, miners = cover_of(50 * UNIT_PRICE), four()[:2]
    async with audited(miners, audit=0, cover=cover, budget=2_000 * UNIT_PRICE) as user:
        await run(user, 25, fuel_limit=10 * FUEL)
        errors = await run(user, 8, b"endless", fuel_limit=10 * FUEL)
    assert [type(error) for error in errors] == [NoMiners] * 6
    check_paid_within(user, cover)
    for miner in miners:
        [assignment] = miner.assignments.values()
        assert assignment.ran == len(assignment.receipts) == 27


@virtually
async def test_a_long_unit_that_exceeds_the_rest_of_the_cover_moves_to_other_miners():
    cover = cover_of(HEAVY_PRICE + 10 * UNIT_PRICE)
    async with audited(four()[:2], audit=0, cover=cover, spare=spares(2), budget=9 * HEAVY_PRICE) as user:
        await run(user, 20, fuel_limit=FUEL)
        await run(user, 1, b"heavy", fuel_limit=10**9)
        await user.runner.close()
    assert user.endings() == {True: 21}
    assert {each.receipt.k for each in user.units[-1].future.result().replicas} == {2, 3}
    check_paid_within(user, cover)


@pytest.mark.parametrize(("budget", "error"), [(9 * HEAVY_PRICE, NoMachine), (HEAVY_PRICE // 2, BudgetSpent)])
@virtually
async def test_a_unit_dearer_than_the_cover_fails_alone_and_costs_nothing(budget, error):
    async with audited(four(), audit=0, cover=cover_of(HEAVY_PRICE), budget=budget) as user:
        await run(user, 4, fuel_limit=FUEL)
        [found] = await run(user, 1, b"heavy", fuel_limit=10**9)
        await run(user, 4, fuel_limit=FUEL)
    assert user.endings() == {True: 8, error: 1}
    assert ("more than the court can refund" in str(found)) == (error is NoMachine)
    assert user.runner.budget.spent == 16 * UNIT_PRICE


@pytest.mark.parametrize(
    ("named", "budget", "words"),
    [
        (0, 2 * COVER, ""),
        (0, 2 * COVER + 1, "needs at least 3 miners"),
        (0, ASSIGNMENTS_MAX * COVER, "needs at least 64 miners"),
        (0, ASSIGNMENTS_MAX * COVER + 1, "can spend only 25600 NOR"),
        (3, 3 * COVER, ""),
        (3, 3 * COVER + 1, "can spend only 1200 NOR"),
    ],
)
def test_the_warning_starts_where_the_miners_may_not_suffice(named, budget, words):
    plan = SimpleNamespace(named=tuple(map(address, range(named))), replicas=2)
    warning = cover_of(COVER).budget_warning(plan, budget)
    assert words in warning
    assert bool(warning) == bool(words)


@pytest.mark.parametrize(("bond", "objection"), [(8_000, "limit for penalties"), (4_000, "bond is below")])
def test_the_real_court_rules_out_a_miner_that_cannot_pay(tmp_path, bond, objection):
    with closing(Court.start(tmp_path, court_spec(bond=bond * NOR))) as court:
        cover = court.read(read_cover)
        jobs, unit = [court.hire(1, committed=LIMIT // 4) for _ in range(2)], court.decide()
        assert (cover.rules.cover, court.read(lambda _: cover.objection(address(1)))) == (COVER, "")
        for job in jobs:
            court.convict(job, 1, unit)
        assert objection in court.read(lambda _: cover.objection(address(1)))


@virtually
async def test_a_miner_with_nothing_to_lose_gets_no_units(dice):
    miners = four()
    cover = cover_of(10**20, [miners[0].address])
    async with audited(miners, cover=cover) as user:
        await user.run(30)
        cover.access.add(miners[1].address)
        await asyncio.sleep(CHECK_SECONDS + 1)
        assert [each.reason for each in user.runner.assignments] == ["its bond is gone"] * 2 + [""] * 2
        await user.run(30)
    assert miners[0].requests == 0
    assert user.endings() == {True: 60}
