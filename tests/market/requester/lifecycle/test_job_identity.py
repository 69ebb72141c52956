"""On the real contracts, a client takes no other job for its own, whatever number and key that job has."""

import asyncio
from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from noria.account.jobs import search as wallet_jobs
from noria.account.jobs.chain import read_on_chain
from noria.account.jobs.charges import with_chain
from noria.account.jobs.recovery import close_orphaned_jobs
from noria.bindings.access import ChainAccessError, MinerContact
from noria.bindings.market import calls, job_search
from noria.bindings.market.values import JobState
from noria.bindings.market.views import has_keyed_endings, read_job
from noria.client.job import guard
from noria.execution.spec.forks import DEFENCES, FORKS_AT_GENESIS
from noria.market.requester.job import JobRunner
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import OpenedJob
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle.parking import ParkedJob
from noria.market.requester.lifecycle.tracker import JobTracker
from noria.native.detached.finality import CapFinality
from noria.native.detached.hiring import DetachedOpener
from noria.primitives.types import NOR
from tests.childchain.parent import BEFORE_DEFENCES
from tests.contracts.market import CLOSE, REQUESTER, SESSION, STRANGER, Market, key_of, market_spec
from tests.contracts.network import GENESIS_SECONDS, Reverted, _with_forks
from tests.market.requester import fakes
from tests.market.requester.fakes import PRICE, Behaviour, FakeMiner, FakeNetwork, TrackedUnit
from tests.market.requester.identity_chain import PLAN, WALLET, Chain

OTHER_KEY = key_of(5).address
LIARS = (4, 5)
with_and_without_the_fork = pytest.mark.parametrize(
    "chain", [FORKS_AT_GENESIS, BEFORE_DEFENCES], ids=["defences", "before"], indirect=True
)


@pytest.fixture
def chain(tmp_path, monkeypatch, request):
    forks = getattr(request, "param", FORKS_AT_GENESIS)
    market = Market.start(tmp_path / "chain", _with_forks(market_spec(ask_price=PRICE), forks))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with closing(market.network.engine):
        yield Chain(market)


@pytest.fixture
def journal(tmp_path):
    with closing(JobJournal(tmp_path / "jobs.sqlite")) as journal:
        yield journal


def left_job(chain, journal, number=1):
    """Return the row of a job whose process has died."""
    row = journal.create(chain.genesis_root, WALLET.address, SESSION.secret, title="", node="", budget=1)
    journal.note_opening(row, nonce=0, block=1)
    journal.set_state(row, "running", number)
    journal.release(row)
    return journal.jobs()[0]


def runner_among_liars(chain, monkeypatch):
    for liar in LIARS:
        chain.market.network.register(liar, capacity=0, ask_price=PRICE)
    monkeypatch.setattr(fakes, "DOMAIN", chain.market.domain)
    monkeypatch.setattr(fakes, "ROOT", chain.genesis_root)
    lying = Behaviour(lie=lambda outcome, _: replace(outcome, output=b"forged"))
    miners = [FakeMiner(number, lying if number in LIARS else None) for number in range(6)]
    for number, miner in enumerate(miners):
        miner.key = key_of(number)
        chain.contacts[miner.address] = MinerContact(miner.peer, (f"/dns/{miner.peer}/tcp/30400",))
    config = JobConfig(
        plan=replace(PLAN, program=fakes.PROGRAM),
        sample=0.0,
        session_key=SESSION,
        domain=chain.market.domain,
        rules=fakes.RULES,
        protocol=fakes.PROTOCOL,
    )
    return JobRunner(chain.contract, FakeNetwork(miners, SESSION.address), config)


async def until(chain, condition):
    async with asyncio.timeout(60):
        while not condition():
            chain.mine()
            await asyncio.sleep(0.01)


@pytest.mark.long
@pytest.mark.parametrize("inserted", [1, 20])
async def test_a_stranger_who_copies_the_key_captures_no_job(chain, monkeypatch, inserted):
    """Attack: a stranger copies a session key, and takes the job's number in a reorganisation.

    A client identifies its job by requester and key, and searches the wallet's own openings. It checks each
    new miner together with both. `close` and `refund` name the key.
    """
    runner = runner_among_liars(chain, monkeypatch)
    before = chain.mark()
    running = asyncio.create_task(runner.run())
    while runner.view().job is None:
        await asyncio.sleep(0)
    chain.return_to(before)
    for _ in range(inserted):
        chain.open(STRANGER, LIARS, program_id=fakes.PROGRAM, share=NOR, value=2 * NOR)
    await chain.send(chain.transactions[0])
    unit = TrackedUnit(b"question")
    runner.add(unit.unit)
    await until(chain, unit.future.done)
    await runner.close(hurry=True)
    await running
    assert unit.future.result().output == unit.expected.output
    assert await chain.states(1, inserted + 1) == [JobState.ASSIGNED, JobState.CLOSING]


@pytest.mark.long
async def test_a_branch_that_answers_only_one_request_adds_no_miners(chain, monkeypatch):
    runner = runner_among_liars(chain, monkeypatch)
    before = chain.mark()
    chain.open(STRANGER, LIARS, program_id=fakes.PROGRAM, share=NOR, value=PLAN.budget)
    strangers = chain.mark()
    chain.return_to(before)
    running = asyncio.create_task(runner.run())
    await until(chain, lambda: runner.assignments)
    drawn = list(runner.assignments)
    read = chain.contract.assignments
    readings = []

    async def on_the_strangers_branch(number):
        own = chain.mark()
        chain.return_to(strangers)
        readings.append(await read(number))
        chain.return_to(own)
        return readings[-1]

    chain.contract.assignments = on_the_strangers_branch
    await until(chain, lambda: len(readings) > 2)
    assert runner.lifecycle.roster.everyone == drawn
    await runner.close(hurry=True)
    await running


@pytest.mark.parametrize("number", [1, None], ids=["numbered", "killed early"])
@pytest.mark.parametrize("is_ended", [False, True], ids=["open copy", "ended copy"])
async def test_recovery_closes_the_job_behind_a_copy(chain, journal, number, is_ended):
    chain.open(STRANGER, None)
    if is_ended:
        chain.market.request(calls.close_call(1), sender=STRANGER)
    chain.open()
    left_job(chain, journal, number)
    [done] = await close_orphaned_jobs(chain, WALLET, journal)
    assert (done.number, done.state, await chain.states(2)) == (2, "closing", [JobState.CLOSING])


async def test_a_stored_or_detached_job_is_read_under_its_new_number(chain, journal):
    chain.open(STRANGER)
    chain.open(session_key=OTHER_KEY)
    chain.open()
    hiring = DetachedOpener(
        context=SimpleNamespace(chain=chain.contract),
        config=None,
        seconds=0,
        ask=None,
        choose=None,
        fund=None,
        renew=None,
    )
    for number in (1, 2):
        stored = left_job(chain, journal, number)
        assert with_chain(stored, await read_on_chain(chain, stored)).number == 3
        record = SimpleNamespace(parked=ParkedJob(SESSION.secret, number, 2, PLAN))
        assert (await hiring.read(record)).job.number == 3


async def test_the_caps_of_a_copy_never_count_as_final(chain):
    chain.open(STRANGER, share=5)
    chain.open(share=5)
    chain.final = chain.market.block
    finality = CapFinality(chain.contract, SESSION.address)
    assert [await finality.is_final(number, (5, 5)) for number in (1, 1, 2)] == [False, False, True]


async def test_a_raised_cap_that_the_chain_lacks_never_counts_as_final(chain):
    chain.open(share=5)
    chain.final = chain.market.block
    finality = CapFinality(chain.contract, SESSION.address)
    assert [await finality.is_final(1, caps) for caps in ((5, 6), (5, 6), (5, 5))] == [False, False, True]


async def test_a_reorganisation_during_a_search_does_not_hide_the_job(chain):
    before = chain.mark()
    for requester in (STRANGER, REQUESTER):
        chain.open(requester)
    logs = chain.logs

    async def then_reorganise(*query):
        del chain.logs
        found = await logs(*query)
        chain.return_to(before)
        for requester in (STRANGER, STRANGER, REQUESTER):
            chain.open(requester)
        return found

    chain.logs = then_reorganise
    assert (await chain.contract.find(OpenedJob(1, 2), SESSION.address)).number == 3


async def test_without_events_a_search_finds_the_job_or_fails(chain, monkeypatch):
    async def removed(*_):
        error = ChainAccessError("these blocks are removed")
        error.oldest_block = 10**6
        raise error

    for requester in (STRANGER, STRANGER, STRANGER, REQUESTER):
        chain.open(requester)
    chain.logs = removed
    assert await chain.contract.find(OpenedJob(1, 2), OTHER_KEY) is None
    monkeypatch.setattr(job_search, "SCANNED_MAX", 2)
    assert (await chain.contract.find(OpenedJob(5, 2), SESSION.address)).number == 4
    with pytest.raises(job_search.IncompleteSearch, match="too many jobs"):
        await chain.contract.find(OpenedJob(1, 2), SESSION.address)


async def test_searches_for_a_missing_job_read_each_other_job_once_on_a_branch(chain, monkeypatch):
    async def read_and_note(access, number):
        read.append(number)
        return await read_job(access, number)

    async def find():
        read.clear()
        return await chain.contract.find(OpenedJob(99, chain.market.block + 1_000), SESSION.address)

    read = []
    monkeypatch.setattr(job_search, "read_job", read_and_note)
    chain.is_group = True
    chain.open(session_key=OTHER_KEY)
    before = chain.mark()
    for _ in range(9):
        chain.open(session_key=OTHER_KEY)
    assert (await find(), sorted(read)) == (None, [*range(1, 11), 99])
    chain.open(session_key=OTHER_KEY)
    assert (await find(), sorted(read)) == (None, [11, 99])
    chain.return_to(before)
    chain.open()
    assert (await find()).number == 2


async def test_a_search_reaches_64_blocks_below_the_opening(chain):
    chain.open(STRANGER)
    chain.open()
    block = chain.market.block
    found = [await chain.contract.find(OpenedJob(1, block + depth), SESSION.address) for depth in (64, 65)]
    assert [job and job.number for job in found] == [2, None]


# ------------------------------------------------------------ transactions that return under another number


async def returning(chain, transact):
    """Act on job 2. Then drop the stranger's job 1, so that the wallet's waiting job 3 gets that number."""
    before = chain.mark()
    chain.open(STRANGER)
    chain.open()
    chain.open(named=None, session_key=OTHER_KEY)
    await transact()
    chain.return_to(before)
    chain.open()
    chain.open(named=None, session_key=OTHER_KEY)
    for raw in list(chain.transactions):
        await chain.send(raw)
    return await read_job(chain, 2)


@with_and_without_the_fork
async def test_a_returning_closing_ends_the_wallets_other_job_only_without_the_fork(chain):
    async def close_and_refund():
        await chain.contract.close(2, SESSION.address)
        chain.market.pass_blocks(CLOSE + 1)
        await chain.contract.refund(2, SESSION.address)

    other = await returning(chain, close_and_refund)
    assert other.state is (JobState.OPEN if await has_keyed_endings(chain) else JobState.ENDED)


async def test_a_returning_closing_of_a_strangers_job_ends_the_wallets_own(chain):
    before = chain.mark()
    chain.open(STRANGER, deadline=GENESIS_SECONDS + 50)
    chain.open(named=None)
    chain.market.network.extend(slot=100)
    await chain.contract.close(1)
    chain.return_to(before)
    balance = await chain.balance(WALLET.address)
    chain.open(named=None)
    await chain.send(chain.transactions[0])
    assert await chain.states(1) == [JobState.ENDED]
    assert balance - await chain.balance(WALLET.address) < NOR // 100


async def test_a_job_closes_although_its_former_number_is_vacant(chain):
    before = chain.mark()
    chain.open(STRANGER)
    chain.open()
    tracker = JobTracker(chain.contract, SimpleNamespace(session_key=SESSION), Mock())
    tracker.adopt(OpenedJob(2, chain.market.block))
    close = chain.contract.close

    async def after_a_reorganisation(*job):
        del chain.contract.close
        chain.return_to(before)
        chain.open()
        await close(*job)

    chain.contract.close = after_a_reorganisation
    await tracker.send_closing()
    assert await chain.states(1) == [JobState.CLOSING]


@pytest.mark.parametrize("chain", [BEFORE_DEFENCES], indirect=True)
async def test_a_failed_search_does_not_hide_that_a_closing_hit_another_job(chain):
    before = chain.mark()
    chain.open(STRANGER)
    chain.open()
    tracker = JobTracker(chain.contract, SimpleNamespace(session_key=SESSION), Mock())
    tracker.adopt(OpenedJob(2, chain.market.block))
    close = chain.contract.close

    async def fail_once(*_):
        del chain.contract.find
        raise ChainAccessError("the node has no events now")

    async def after_a_reorganisation(*job):
        del chain.contract.close
        chain.return_to(before)
        chain.open()
        chain.open(session_key=OTHER_KEY)
        await close(*job)
        chain.contract.find = fail_once

    chain.contract.close = after_a_reorganisation
    await tracker.send_closing()
    assert await chain.states(1) == [JobState.CLOSING]


async def test_a_returning_top_up_stays_in_the_wallets_own_jobs(chain):
    before = chain.mark()
    other = await returning(chain, lambda: chain.contract.top_up(2, NOR))
    assert other.free > NOR
    chain.return_to(before)
    for requester in (REQUESTER, STRANGER, REQUESTER):
        chain.open(requester)
    await chain.send(chain.transactions[0])
    assert [each.ok for each in chain.results.values()] == [False]


@pytest.mark.parametrize("chain", [(*BEFORE_DEFENCES, (DEFENCES, GENESIS_SECONDS + 100))], indirect=True)
async def test_the_fork_protects_older_jobs_and_keeps_the_older_calls(chain):
    market = chain.market
    copy = chain.open(STRANGER, deadline=GENESIS_SECONDS + 50)
    keyed, plain = chain.open(), chain.open()
    assert not await has_keyed_endings(chain)
    market.network.extend(slot=100)
    assert await has_keyed_endings(chain)
    for job, key in ((copy, SESSION.address), (keyed, OTHER_KEY), (9, SESSION.address)):
        for call in (calls.close_call, calls.refund_call):
            with pytest.raises(Reverted, match="another job has this number"):
                market.request(call(job, key))
    for job, key in ((copy, None), (keyed, SESSION.address), (plain, None)):
        market.request(calls.close_call(job, key))
        market.pass_blocks(CLOSE)
        market.request(calls.refund_call(job, key))
    assert await chain.states(copy, keyed, plain) == [JobState.ENDED] * 3


# ------------------------------------------------------------ endings that move to a later block


@pytest.mark.long
async def test_a_guard_stays_until_its_closing_is_final(chain, journal, monkeypatch):
    chain.open()
    before = chain.mark()
    left_job(chain, journal)
    client = journal.jobs()[0].pid
    order = guard._GuardOrder(WALLET.key.secret, SESSION.secret, str(journal.path), client)
    pauses = []

    async def connect(*_):
        return chain

    async def pause(seconds):
        pauses.append(seconds)
        if len(pauses) == 2:
            # The closing moves to a later block, and its old number becomes final.
            chain.return_to(before)
            chain.mine()
            chain.final = chain.market.block
            pauses.append(chain.mark())
            await chain.send(chain.transactions[0])
        elif len(pauses) == 4:
            chain.return_to(pauses[2])
        elif len(pauses) > 4:
            chain.mine()
            chain.final = chain.market.block

    monkeypatch.setattr(guard, "asyncio", SimpleNamespace(sleep=pause, timeout=asyncio.timeout))
    await guard.close_guarded_job(msgspec.json.encode(order), True, connect)
    assert len(pauses) > 4
    assert await chain.states(1) != [JobState.ASSIGNED]


@pytest.mark.parametrize("has_old_blocks", [True, False])
async def test_the_wallet_sees_a_job_whose_moved_ending_is_dropped(chain, has_old_blocks):
    async def unfinished():
        found = await wallet_jobs.find_jobs(chain, WALLET.address, ended=0)
        return [each.job.number for each in found.jobs]

    chain.open(named=None)
    before = chain.mark()
    await chain.contract.close(1)
    assert await unfinished() == []
    chain.return_to(before)
    chain.mine()
    chain.final = chain.market.block
    if not has_old_blocks:
        chain.mine()
        chain.block = AsyncMock(side_effect=ChainAccessError("no node of the light client has this block"))
    assert await unfinished() == [1]
