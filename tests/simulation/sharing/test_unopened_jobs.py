"""Other processes see the calls that wait for a sleeping machine before their job opens."""

import asyncio
import calendar
import re
import subprocess
import sys
import time
from contextlib import asynccontextmanager, closing
from types import SimpleNamespace

import pytest

from noria.account.jobs.closing import await_end, cancel_job
from noria.cli import status
from noria.market.requester import machine_names
from noria.market.requester.errors import JobClosed, NoMachine
from noria.market.requester.journal import JobJournal, JournalError
from noria.operate.overview import UserOverview
from noria.operate.web import jobs as page
from noria.primitives.errors import OperationError
from tests.cli.command import noria, unwrapped
from tests.native.virtual_jobs import virtual
from tests.simulation.sharing.lab import BRISK, DAY, HOUR, shared_lab
from tests.simulation.sharing.machines import key_of

WAIT = "2 calls wait for ws2, which is asleep or unreachable, since "
WAITING_SCRIPT = """
import sys
from noria.market.requester.journal import JobJournal
JobJournal().create(bytes(32), bytes(20), bytes(32), title="killed", node="", budget=1, wait=b"{}")
print(flush=True)
sys.stdin.read()
"""


@pytest.fixture
def journal(monkeypatch, tmp_path):
    monkeypatch.setattr(machine_names, "_shown", {key_of("ws2").address: "ws2"})
    monkeypatch.setenv("NORIA_JOBS", str(tmp_path / "jobs.sqlite"))
    with closing(JobJournal()) as opened:
        yield opened


@asynccontextmanager
async def waiting_job(journal, **options):
    """Yield a lab and its job, whose two calls may fit only ws2."""
    async with shared_lab(BRISK, 600) as lab:
        await lab.machine(1)
        await (await lab.machine(2)).suspend()
        job = lab.job("ada", **options)
        job.journal = journal
        job.sweep(2, 1, cores=2)
        await asyncio.sleep(30)
        yield lab, job


def printed(*arguments):
    ended = noria(*arguments)
    assert ended.returncode == 0, ended.stderr
    assert max(map(len, ended.stdout.splitlines())) <= 80
    return unwrapped(ended.stdout)


def add_later_job(journal):
    row = journal.create(bytes(32), bytes(20), b"\1" * 32, title="later", node="", budget=1)
    journal.set_state(row, "closed")


@virtual
async def test_explain_list_status_and_the_page_show_the_wait_until_the_job_opens(journal):
    async with waiting_job(journal) as (lab, job):
        (stored,) = journal.jobs()
        explained = printed("job", "explain")
        assert explained.startswith("The job is waiting: 0 of 2 units done")
        assert WAIT in explained
        assert WAIT in printed("job", "list")
        assert WAIT in page._explanation(stored, None, "")["reasons"][0]["message"]
        for chain, is_shown in ((stored.chain, True), (b"\7" * 32, False)):
            found = UserOverview(stored.requester)
            await found._read_waiting(SimpleNamespace(genesis_root=chain))
            assert (WAIT in unwrapped(status._text("lab", found))) == is_shown
        add_later_job(journal)
        assert WAIT in printed("job", "explain")
        assert not lab.ledger.jobs

        await lab.machines["ws2"].resume()
        await job.finish()
        assert not journal.waits()
        assert [each.number is None for each in journal.jobs()] == [False, True]


@pytest.mark.parametrize(
    ("options", "seconds"), [({}, DAY), ({"patience": HOUR}, HOUR), ({"deadline": 2 * HOUR}, 2 * HOUR)]
)
@virtual
async def test_the_wait_names_its_beginning_and_its_nearest_limit(journal, options, seconds):
    async with waiting_job(journal, **options):
        times = re.findall(r"[\d-]{10} [\d:]{8}", journal.jobs()[0].view.decode())
        since, until = (calendar.timegm(time.strptime(each, "%Y-%m-%d %H:%M:%S")) for each in times)
        # Only the loop's time is virtual, so the two clocks differ by the story's length.
        assert abs(since - time.time()) < 120
        assert abs(until - since - seconds) < 120


@virtual
async def test_the_wait_vanishes_when_its_calls_fail(journal):
    async with waiting_job(journal, patience=100) as (_, job):
        assert journal.jobs()
        await job.finish()
        assert isinstance(job.calls[0].error, NoMachine)
        assert not journal.jobs()


@virtual
async def test_a_call_that_the_script_cancels_no_longer_counts(journal):
    async with waiting_job(journal) as (_, job):
        (stored,) = journal.jobs()
        job._thread._stop(job._thread._early[0])
        await asyncio.sleep(0.1)
        assert b"1 call waits for ws2" in journal.jobs()[0].view
        job._thread._stop(job._thread._early[0])
        await asyncio.sleep(0.1)
        assert not journal.jobs()
        with pytest.raises(OperationError, match="has stopped waiting"):
            await await_end(journal, stored)


@virtual
async def test_another_process_cancels_the_waiting_calls_and_later_ones(journal):
    async with waiting_job(journal) as (lab, job):
        assert await cancel_job(None, journal, journal.jobs()[0], None) == "the job has ended"
        job.submit(1)
        await job.finish()
        assert [type(call.error) for call in job.calls] == [JobClosed] * 3
        assert [each.state for each in journal.jobs()] == ["closed"]
        assert not lab.ledger.jobs


@virtual
async def test_a_journal_that_cannot_be_written_ends_no_wait(journal, monkeypatch, caplog):
    def fail(*_):
        raise JournalError("the disk is full")

    monkeypatch.setattr(journal, "update_wait", fail)
    async with waiting_job(journal) as (lab, job):
        await lab.machines["ws2"].resume()
        await job.finish()
        assert [call.error for call in job.calls] == [None, None]
        assert "cannot show the waiting calls: the disk is full" in caplog.text


def test_a_killed_script_leaves_no_entry(journal):
    add_later_job(journal)
    command = [sys.executable, "-c", WAITING_SCRIPT]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as script:
        script.stdout.readline()
        assert journal.jobs(limit=1)[0].title == "killed"
        script.kill()

    assert journal.jobs(limit=1)[0].title == "later"
    assert "wait" not in printed("job", "explain") + printed("job", "list")
    journal.remove_dead_waits()
    assert not journal.waits()
