"""Programs hand a job on, with real miners and contracts on a chain that a test can reorganise."""

import asyncio
import time
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest

from noria.account.jobs.recovery import close_orphaned_jobs
from noria.account.jobs.store import job_values
from noria.account.wallet import Wallet
from noria.bindings.market.values import JobState
from noria.cli.job import logs
from noria.client.job import guard
from noria.client.linger import lingering
from noria.client.linger.waiting import wait_while_lingering
from noria.market.messages import Welcome
from noria.market.requester.journal import JournalError
from noria.market.requester.lifecycle.unlocking import unlocking
from noria.market.requester.verification.cover import CourtLimits
from noria.primitives.types import NOR
from tests.client.linger.lingering import latest
from tests.client.linger.lingering import running as running
from tests.client.linger.lingering import world as world
from tests.contracts.market import REQUESTER, key_of
from tests.inference.streaming.conftest import patience  # noqa: F401
from tests.market.lifecycle.world import ACCOUNT, BUDGET
from tests.market.miner.conftest import modules, pool  # noqa: F401

pytestmark = pytest.mark.slow


@pytest.mark.long
async def test_money_from_elsewhere_does_not_raise_an_adopters_budget(world):
    await world.kind.next()
    await world.contract.top_up(1, BUDGET)
    await world.call()
    assert int(world.view().budget) == BUDGET
    await world.contract.raise_cap(1, 0, BUDGET)
    budget = world.kind.job.lifecycle.budget
    await world.until(lambda: budget.assignments[0].on_chain > BUDGET)
    await world.call()
    assert budget.assignments[0].cap <= budget.limit == BUDGET + budget.earlier


async def test_any_other_term_needs_a_new_job(world):
    scripts = world.kind
    config = scripts.config
    terms = {
        "program": bytes(32),
        "details": b"x",
        "budget": BUDGET + 1,
        "miners": 2,
        "replicas": 2,
        "public": True,
        "named": (),
        "deadline": 1,
        "developer": ACCOUNT,
    }
    for name, value in terms.items():
        assert not await scripts.adopts(plan=replace(config.plan, **{name: value})), name
    other_chain = replace(config.domain, genesis_root=bytes(32))
    policy = {"sample": 0.5, "audit": 0.1, "may_grow": True, "court": CourtLimits(1), "domain": other_chain}
    for name, value in (policy | {"choose": "lot"}).items():
        assert not await scripts.adopts(**{name: value}), name
    assert not await scripts.adopts(max_price=1)
    assert await scripts.lingering().claim(config, SimpleNamespace(requester=bytes(20))) is None
    assert await scripts.adopts(title="another script")


async def test_one_of_two_programs_wins_and_a_late_closer_leaves_it_alone(world, monkeypatch):
    stale = replace(latest(world), is_alive=False)
    assert sorted(await asyncio.gather(world.kind.adopts(), world.kind.adopts())) == [False, True]
    monkeypatch.setattr(world.journal, "leftovers", lambda _: [stale])
    await close_orphaned_jobs(world.chain, Wallet(key_of(REQUESTER)), world.journal)
    assert (await world.contract.job(1)).state is JobState.ASSIGNED
    # The winner dies, and nobody continues from the old totals.
    world.journal.release(latest(world).id)
    assert not await world.kind.adopts()


async def test_only_a_live_intact_row_of_this_boot_is_adopted(world):
    journal = world.journal
    good = journal.snapshot(1)
    changes = [("process_start", 0), ("process_start", 1), ("wants_close", 1), ("machine", "other boot")]
    changes += [("lingers_until", time.time() - 1), ("snapshot", b"\xff"), ("view", b"{")]
    changes += [("snapshot", good[:end]) for end in range(0, len(good), 97)]
    for column, value in changes:
        [before] = journal._rows(f"select {column} from jobs", ())
        journal._do(f"update jobs set {column} = ?", (value,))
        assert not await world.kind.adopts(), column
        journal._do(f"update jobs set {column} = ?", before)
    assert await world.kind.adopts()


async def test_a_job_that_has_changed_on_chain_is_not_adopted(world):
    stored = msgspec.json.decode(world.journal.snapshot(1), type=lingering.LingerState)

    async def objection(banned=(), **changes):
        config = replace(world.kind.config, **changes)
        return await lingering.reason_not_to_adopt(stored, config, world.contract, banned)

    assert await objection() == ""
    assert "banned" in await objection([world.miners[0].address])
    assert "too dear" in await objection(plan=replace(world.kind.config.plan, max_price=1))
    assert "cover" in await objection(cover=SimpleNamespace(rules=SimpleNamespace(cover=BUDGET)))
    await world.contract.top_up(1, BUDGET)
    assert "more than the budget" in await objection()
    await world.contract.raise_cap(1, 0, 1)
    assert "caps have changed" in await objection()
    await world.contract.close(1)
    assert "closed" in await objection()


async def test_a_miner_with_other_totals_gets_no_work_and_no_ban(world):
    async def inflate(request, answer):
        is_welcome = isinstance(answer, Welcome)
        return msgspec.structs.replace(answer, earned=str(2 * world.cost)) if is_welcome else answer

    world.miners[0].tamper = inflate
    await world.kind.next()
    await world.until(lambda: world.states() == ["closed"])
    assert world.view().spent == "0"
    assert not world.journal.bans(world.chain.genesis_root)


async def test_a_ban_names_the_earlier_programs_and_closes_the_job(world):
    world.journal._do("update jobs set title = 'first.py'")
    await world.kind.next()
    await world.call()
    world.kind.job.scheduler.ban(0, "it lied")
    await world.kind.close()
    [warning] = world.kind.warnings
    assert "first.py" in warning
    assert world.kind.job.is_closed_on_chain


async def test_only_a_clean_job_may_linger(running, monkeypatch):
    job = running.kind.job
    [assignment] = job.assignments
    budget = assignment.budget
    changes = [(job.scheduler.counts, name, 1) for name in ("failed", "stopped", "invalid", "disputes")]
    changes += [
        (job.budget, "total", BUDGET + 1),
        (job.lifecycle, "_hurry", True),
        (job.lifecycle, "_balance", 0),
        (job._rebalancer, "_is_extending", True),
        (budget, "raising", 1),
        (budget, "verified", 0),
        (budget, "allowed", 0),
        (budget, "cap", BUDGET),
        (budget, "cover", 2 * running.cost),
        (assignment, "_reported_wei", running.cost + 1),
        (assignment.channel, "is_ready", False),
        (assignment._replicas, "all", {1: None}),
    ]

    def check():
        assert lingering.reason_not_to_linger(job) == ""
        while changes:
            with monkeypatch.context() as patch:
                patch.setattr(*(change := changes.pop()))
                assert lingering.reason_not_to_linger(job), change
        return False

    job.lifecycle.park(check)
    await running.kind.close()
    assert not changes


@pytest.mark.long
@pytest.mark.parametrize("obstacle", ["age", "journal", "cancel", "guard"])
async def test_a_job_that_cannot_be_handed_over_closes(running, monkeypatch, obstacle):
    def fail(*arguments, **options):
        raise JournalError("the disk is full")

    if obstacle == "age":
        running.kind.turn._opened_at -= 3600
    elif obstacle == "journal":
        monkeypatch.setattr(running.journal, "update", fail)
    elif obstacle == "cancel":
        running.journal.ask_close(1)
    else:
        running.kind.turn._guard.pid = 0
    await running.kind.close()
    assert (await running.contract.job(1)).state is JobState.CLOSING


async def test_a_payment_closes_the_job_only_if_it_must_and_reports_a_slow_refund(world, monkeypatch, caplog):
    monkeypatch.setenv("NORIA_JOBS", str(world.journal.path))
    world.chain.unlocking = partial(unlocking, world.chain, {"close_blocks": 1200})
    await world.spend(NOR)
    assert latest(world).is_lingering
    await world.spend(await world.contract.balance() - NOR // 20)
    assert (await world.contract.job(1)).state is JobState.CLOSING
    assert "refunds within about 20 min" in caplog.text


async def test_a_convicted_or_ineligible_miner_prevents_adoption(world, monkeypatch):
    stored = msgspec.json.decode(world.journal.snapshot(1), type=lingering.LingerState)
    config = replace(world.kind.config, plan=replace(world.kind.config.plan, named=()), cover=object())
    for conviction, price, is_refused in [(None, 1, False), (object(), 1, True), (None, None, True)]:
        monkeypatch.setattr(lingering, "read_conviction", AsyncMock(return_value=conviction))
        monkeypatch.setattr(lingering, "read_eligible_price", AsyncMock(return_value=price))
        assert bool(await lingering.reason_not_to_adopt(stored, config, world.contract, ())) == is_refused


async def test_a_guard_that_wakes_during_a_claim_leaves_the_job_alone(world, monkeypatch):
    stale = latest(world)
    assert await world.kind.adopts()
    order = guard._GuardOrder(b"", stale.session_key, "", client=-1, guard=-2)
    assert guard._own_row(order, world.journal) is None
    monkeypatch.setattr(guard, "_own_row", lambda *_: stale)
    assert await guard._close(order, world.journal, connect=None)
    assert [(row.state, row.is_alive) for row in world.journal.jobs()] == [
        ("running", True),
        ("closed", False),
    ]


@pytest.mark.long
async def test_a_waiting_guard_keeps_its_row_fresh_and_obeys_an_older_releases_cancel(world):
    row = latest(world)
    world.journal._do("update jobs set updated = 0, lingers_until = ?", (time.time() + 90,))
    order = guard._GuardOrder(b"", row.session_key, str(world.journal.path), client=-1, guard=row.pid)
    waiting = asyncio.create_task(asyncio.to_thread(wait_while_lingering, msgspec.json.encode(order)))
    await world.until(lambda: latest(world).updated)
    assert not waiting.done()
    world.journal.ask_close(row.id)
    await world.until(waiting.done)
    assert waiting.result()


async def test_the_receipts_of_all_programs_outlast_their_network(world, monkeypatch):
    monkeypatch.setenv("NORIA_JOBS", str(world.journal.path))
    await world.kind.run(2)
    world.journal.mark_deleted(world.chain.genesis_root)
    assert sum(len(world.journal.receipts(job.id)) for job in logs._jobs(world.journal, 1)[0]) == 3
    assert {job_values(row)["state"] for row in world.journal.jobs()} == {"deleted"}
