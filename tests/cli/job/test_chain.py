"""The wallet's key alone finds, shows and closes its jobs, on the real contracts."""

import json
import time
from dataclasses import replace
from types import SimpleNamespace

import msgspec
import pytest

from noria.account.jobs import chain as job_chain
from noria.account.jobs import search as wallet_jobs
from noria.account.jobs.recovery import close_orphaned_jobs
from noria.account.providers import network_access
from noria.account.wallet import Wallet
from noria.bindings.market.calls import close_call
from noria.bindings.market.job_on_chain import read_job_on_chain
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_job
from noria.cli.job.running import summary
from noria.market.requester.journal import JobJournal
from tests.cli.command import assert_one_line_error, noria_here
from tests.cli.job.job_views import view
from tests.contracts.market import CLOSE, PRICE, REQUESTER, SESSION, STRANGER, Market, key_of, made
from tests.market.chains import EngineAccess

BUDGET = 10**18
WALLET = Wallet(key_of(REQUESTER))


class Access(EngineAccess):
    url = "http://127.0.0.1:1"
    facts = SimpleNamespace(
        chain_id=1,
        is_group=False,
        programs={"python": b""},
        parameters={"close_blocks": CLOSE, "slot_seconds": 1},
    )

    async def finalised_number(self):
        return self.market.block

    async def close(self):
        pass


@pytest.fixture
def market(tmp_path, monkeypatch):
    market = Market.start(tmp_path / "chain")

    async def opened(node, warn):
        return Access(market)

    async def no_problem(*_):
        return ""

    for name in ("XDG_STATE_HOME", "XDG_DATA_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.setenv("NORIA_JOBS", str(tmp_path / "jobs.sqlite"))
    for module in (network_access, job_chain):
        monkeypatch.setattr(module, "open_requester_access", opened)
    monkeypatch.setattr(network_access, "finality_problem", no_problem)
    monkeypatch.setattr(job_chain, "wallet_address", lambda: WALLET.address)
    for module in ("noria.account.jobs.store", "noria.cli.wallet.commands"):
        monkeypatch.setattr(f"{module}.open_wallet", lambda **_: WALLET)
    return market


@pytest.fixture
def run(capsys):
    return lambda *words: noria_here(capsys, *words)


def worked(market, **fields):
    """Open a job that a miner charges for 1,000 fuel."""
    job = market.open(value=BUDGET, named=[0, 1], **fields)
    market.commit_approved(job, 0, 0, made(job))
    return job


def test_jobs_without_a_journal_are_listed_shown_and_closed_by_number(market, run):
    job = worked(market)
    foreign = market.open(requester=STRANGER, named=[0, 1])
    [row] = json.loads(run("job", "list", "--json").stdout)["jobs"]
    assert (row["job"], row["state"]) == (job, "elsewhere")
    assert (row["budget_wei"], row["spent_wei"]) == (str(BUDGET), str(1_000 * PRICE))
    assert "noria job cancel 1" in run("job", "explain").stdout
    assert_one_line_error(run("job", "cancel"), 2, "another machine may be running it")
    assert_one_line_error(run("job", "cancel", str(foreign)), 2, "run `noria miner end-job 2`")
    assert_one_line_error(run("job", "show", "9" * 30), 2, "you have no job 99")

    before = json.loads(run("wallet", "balance", "--json").stdout)
    assert before["locked_wei"] == str(BUDGET - 1_000 * PRICE)
    assert "more is locked in job 1, which is open" in run("wallet", "balance").stderr
    assert "paid back" in run("job", "cancel", str(job)).stdout
    after = json.loads(run("wallet", "balance", "--json").stdout)
    assert after["locked_wei"] == "0"
    assert int(after["wei"]) - int(before["wei"]) == pytest.approx(BUDGET, rel=1e-3)
    shown = json.loads(run("job", "show", "1", "--json").stdout)
    assert (shown["state"], shown["budget_wei"]) == ("closed", str(BUDGET))


def test_a_job_that_awaits_its_draw_locks_its_whole_budget(market, run):
    market.open(value=BUDGET)
    assert json.loads(run("wallet", "balance", "--json").stdout)["locked_wei"] == str(BUDGET)


def test_a_killed_job_shows_its_locked_budget_and_what_the_chain_charged(market, run):
    job, journal = worked(market), JobJournal()
    row = journal.create(
        Access(market).genesis_root, WALLET.address, SESSION.secret, title="", node="", budget=1
    )
    journal.update(row, number=job, state="running", view=msgspec.json.encode(view(spent="5")))
    journal.release(row)
    shown = run("wallet", "balance").stderr
    assert "NOR more is locked in job 1" in shown
    assert "`noria job cancel 1` closes it and returns this amount" in shown
    assert run("job", "cancel").returncode == 0
    assert run("wallet", "balance").stderr == ""
    assert msgspec.json.decode(journal.find(job).view)["spent"] == str(1_000 * PRICE)
    assert "at least 3 of 10 done" in run("job", "show").stdout
    assert len(json.loads(run("job", "list", "--json").stdout)["jobs"]) == 1


async def test_the_next_job_refunds_unknown_jobs_but_leaves_running_ones(market):
    running, closed = worked(market), worked(market)
    market.request(close_call(closed))
    market.pass_blocks(CLOSE + 1)
    access = Access(market)
    await close_orphaned_jobs(access, WALLET, JobJournal(), search_chain=True)
    states = [(await read_job(access, job)).state for job in (running, closed)]
    assert states == [JobState.ASSIGNED, JobState.ENDED]


async def test_a_deadline_must_have_passed_on_the_chain_and_on_this_machine(market):
    class Ahead(Access):
        async def head(self):
            return replace(await super().head(), timestamp=2**39)

    async def states(access):
        await close_orphaned_jobs(access, WALLET, JobJournal(), search_chain=True)
        return [(await read_job(access, job)).state for job in jobs]

    # This chain's time is far behind the clock.
    jobs = [worked(market, deadline=int(time.time()) + seconds) for seconds in (-60, 3_600)]
    assert await states(Access(market)) == [JobState.ASSIGNED, JobState.ASSIGNED]
    assert await states(Ahead(market)) == [JobState.CLOSING, JobState.ASSIGNED]


async def test_a_false_deadline_closes_a_job_that_runs_elsewhere(market, monkeypatch):
    async def expired(*arguments):
        found = await read_job_on_chain(*arguments)
        return replace(found, job=replace(found.job, deadline=1))

    monkeypatch.setattr(wallet_jobs, "read_job_on_chain", expired)
    job, access = worked(market), Access(market)
    await close_orphaned_jobs(access, WALLET, JobJournal(), search_chain=True)
    assert (await read_job(access, job)).state is JobState.CLOSING


async def test_a_false_block_number_does_not_close_a_job_that_awaits_its_draw(market, monkeypatch):
    async def ahead(*arguments):
        return replace(await read_job_on_chain(*arguments), block=10**6)

    monkeypatch.setattr(wallet_jobs, "read_job_on_chain", ahead)
    job, access = market.open(), Access(market)
    await close_orphaned_jobs(access, WALLET, JobJournal(), search_chain=True)
    assert (await read_job(access, job)).state is JobState.OPEN


async def test_a_search_that_runs_out_of_time_continues_later(market, monkeypatch):
    monkeypatch.setattr(wallet_jobs, "SEARCH_SECONDS", -1)
    monkeypatch.setattr(wallet_jobs, "READS", 2)
    for requester in (REQUESTER, STRANGER, STRANGER, REQUESTER):
        market.open(requester=requester)
    seen = []
    for opens in (False, True, False):
        if opens:
            market.open()
        found = await wallet_jobs.find_jobs(Access(market), WALLET.address, ended=0)
        seen.append(([each.job.number for each in found.jobs], found.unread))
    assert seen == [([4], 2), ([5, 4], 2), ([5, 4, 1], 0)]


def test_the_summary_says_when_the_rest_returns():
    assert "1.9 NOR returns by itself in about 14 s" in summary(
        view(state="closing", job=7, refund_seconds=13.5)
    )
    assert "stays locked until your next job or `noria job cancel 7`" in summary(view(state="closing", job=7))
