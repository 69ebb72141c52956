"""The table of calls: its rows, their order, the requests to cancel, and the note about stragglers."""

import asyncio
import json
import socket
from concurrent.futures import CancelledError
from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace

import msgspec
import pytest

from noria.account.jobs.closing import cancel_call
from noria.client.job import call_recorder
from noria.client.job.call_recorder import CallRecorder
from noria.client.maps.chunks import ChunkFuture
from noria.client.network_futures import NetworkFuture
from noria.market.messages import ScriptAnswer
from noria.market.requester.call_table import ListedCall, read_calls, write_calls
from noria.market.requester.errors import CallCancelled
from noria.market.requester.journal import JobJournal
from noria.market.requester.status import ADOPTED, JobView
from noria.operate.submitted.calls import fetch_calls
from noria.primitives.errors import BadArgument, OperationError
from tests.cli.command import noria_here, unwrapped
from tests.pages.journals import result_of, writer_for

MINER = b"\x07" * 20


@pytest.fixture
def journal(tmp_path, monkeypatch):
    monkeypatch.setenv("NORIA_JOBS", str(tmp_path / "jobs.sqlite"))
    monkeypatch.delenv("NORIA_NODE", raising=False)
    with closing(JobJournal()) as opened, socket.socket() as absent_node:
        absent_node.bind(("127.0.0.1", 0))
        view = JobView("running", f"0x{MINER.hex()}", "1", "1", 1, 1, job=12, fuel=9 * 10**12, is_group=True)
        writer_for(opened).write(lambda: view, force=True)
        opened._do("update jobs set node = ?", (f"http://127.0.0.1:{absent_node.getsockname()[1]}",))
        yield opened


class Job:
    """A recorder with futures that a test ends by hand."""

    def __init__(self, journal, *, is_secret=False):
        self.journal = journal
        self.recorder = CallRecorder(is_secret=is_secret)
        self.futures = []

    def add(self, label, conclude=lambda _: None):
        future = NetworkFuture("f", conclude)
        future.unit = SimpleNamespace(rows=())
        future.canceller = lambda _: future.on_error(CancelledError())
        self.recorder.add(future.unit, future, label)
        self.futures.append(future)
        return future

    def run(self, *futures):
        """Run these calls as one unit."""
        self.recorder.follow([(MINER, SimpleNamespace(rows=[each.row_id for each in futures]))])

    def table(self, **how):
        self.recorder.write(self.journal.path, 1)
        return read_calls(self.journal, self.journal.find(12), **how)

    def states(self):
        return [(row.name, row.state) for row in self.table().rows]

    async def cancel(self, selector):
        self.table()
        asking = asyncio.create_task(cancel_call(self.journal, self.journal.find(12), selector))
        while not asking.done():
            await asyncio.wait([asking], timeout=0.01)
            for cancel in self.recorder.cancellations(self.journal.path):
                cancel()
            self.table()
        return asking.result()


def fail(_):
    raise ValueError("bad \x1b[2J")


def test_running_and_failed_calls_come_first_and_are_unknown_without_their_program(journal):
    job = Job(journal)
    done, failed, stuck, joined, dropped = (
        job.add(f"line {n}: f()", fail if n == 2 else bool) for n in range(1, 6)
    )
    done.settle(replace(result_of(1), log=b"\x1b[31mhello\n"))
    failed.settle(result_of(2))
    dropped.cancel()
    job.run(done, stuck, joined)
    counts, rows = job.table(with_logs=True)
    assert [(row.first, row.state, row.ending, row.log) for row in rows] == [
        (3, "running", "", ""),
        (2, "failed", "ValueError: bad ?[2J", ""),
        (5, "cancelled", "", ""),
        (4, "queued", "", ""),
        (1, "done", "", "hello\n"),
    ]
    assert [len(row.machines) for row in rows] == [1, 1, 0, 0, 1]
    assert set(counts.values()) == {1}
    assert not failed._is_read
    journal.release(1)
    assert job.table().counts == {"failed": 1, "cancelled": 1, "unknown": 2, "done": 1}


def test_a_confidential_job_stores_no_arguments_messages_or_logs(journal):
    job = Job(journal, is_secret=True)
    job.add("item 1: f('secret')", fail).settle(replace(result_of(1), log=b"secret"))
    [row] = job.table(with_logs=True).rows
    assert (row.name, row.text, row.ending, row.log) == ("item 1", "", "ValueError", "")


async def test_only_the_named_call_is_cancelled_and_an_ambiguous_number_is_refused(journal):
    job = Job(journal)
    first, second, other = map(job.add, ["item 3: f()", "item 3: g()", "item 4: f()"])
    with pytest.raises(BadArgument, match=f"3@{second.row_id} for g"):
        await job.cancel("3")
    assert await job.cancel(f"3@{second.row_id}") == "item 3 of job 12 is cancelled"
    assert isinstance(second.exception(), CallCancelled)
    assert (first.done(), other.done()) == (False, False)
    other.settle(result_of(1))
    with pytest.raises(OperationError, match="item 4 is already done"):
        await job.cancel("4")
    with pytest.raises(BadArgument, match="names no call"):
        await job.cancel("9" * 30)


async def test_a_chunk_keeps_the_results_before_its_cancelled_item_and_each_item_has_one_row(journal):
    job = Job(journal)
    firsts = []

    def start(calls, **_):
        return job.add(
            f"items {firsts[-1]} to {firsts[-1] + len(calls) - 1}, first f(0)", lambda _: ([0, 0], False)
        )

    chunk = ChunkFuture([()] * 9, start, on_position=firsts.append)
    job.futures[0].settle(result_of(1))
    assert job.states() == [("items 2 to 8", "queued"), ("items 0 to 1", "done")]
    await job.cancel("4")
    job.futures[2].settle(result_of(2))
    assert job.states() == [("item 4", "cancelled"), ("items 0 to 1", "done"), ("items 2 to 3", "done")]
    assert (len(chunk.result()[0]), type(chunk.result()[1])) == (4, CallCancelled)


def test_a_straggler_is_named_once_with_its_command(journal, monkeypatch):
    clock = SimpleNamespace(time=lambda: 100.0, time_ns=lambda: 1)
    monkeypatch.setattr(call_recorder, "time", clock)
    job = Job(journal)
    stuck, *others = (job.add(f"line {number}: sleep") for number in range(7, 11))
    job.run(stuck)
    clock.time = lambda: 200.0
    assert job.recorder.stragglers(12) == ""
    for future in others:
        future.settle(result_of(1))
    note = job.recorder.stragglers(12)
    assert "line 7, for 1 min 40 s on " in note
    assert "`noria job cancel 12 --line 7`" in note
    assert job.recorder.stragglers(12) == ""


def test_job_show_lists_a_few_of_many_calls_after_the_core_hours(journal, capsys):
    rows = [
        ListedCall(n, "line", n, n, f"{'long ' * 30}{n}", "done", MINER, None, 0.5, 1 << 20)
        for n in range(500)
    ]
    rows[400] = msgspec.structs.replace(
        rows[400], state="failed", ending="\x1b[2Jexit code 3", log="\x1b[2Jwhy"
    )
    write_calls(journal.path, 1, rows)
    done = noria_here(capsys, "job", "show")
    assert done.returncode == 0, done.stderr
    shown = done.stdout
    assert shown.index("0.25 core hours") < shown.index("budget:")
    lines = [line for line in shown.splitlines() if line.startswith("line ")]
    assert (len(lines), lines[0].split()[:3], lines[0][-4:]) == (20, ["line", "400", "failed"], " 400")
    assert "1 failed, 499 done; `noria job show 12 --all` lists all" in unwrapped(shown)
    log = noria_here(capsys, "job", "logs", "--line", "400").stdout
    assert (log[:11], log[-4:], "\x1b" in shown + log) == ("[line 400: ", "why\n", False)
    values = json.loads(noria_here(capsys, "job", "show", "--all", "--json").stdout)
    assert (len(values["call_table"]), values["call_states"]) == (500, {"failed": 1, "done": 499})


def test_the_log_of_a_line_is_that_of_the_last_run_of_a_shared_job(journal, capsys):
    view = JobView(ADOPTED, f"0x{MINER.hex()}", "1", "1", 1, 1, job=12)
    journal._do("update jobs set state = 'closed', view = ?", (msgspec.json.encode(view),))
    writer_for(journal).write(lambda: msgspec.structs.replace(view, state="running"), force=True)
    for row, log in enumerate(("old", "new"), 1):
        write_calls(journal.path, row, [ListedCall(row, "line", 3, 3, "", "done", log=log)])
    assert noria_here(capsys, "job", "logs", "12", "--line", "3").stdout == "[line 3] new\n"
    assert noria_here(capsys, "job", "logs", "12").stdout == "[line 3] old\n[line 3] new\n"


async def test_a_scripts_rows_arrive_in_pieces_and_a_new_start_drops_the_unfinished_ones(journal):
    def line(number, state, **others):
        return msgspec.json.encode(ListedCall(number, "item", number, number, "", state, **others)) + b"\n"

    async def ask(_action, _path, offset):
        return ScriptAnswer(data=file[offset : offset + 50], next_offset=offset + 50)

    async def state():
        return SimpleNamespace(phase=phase)

    async def fetched():
        await fetch_calls(SimpleNamespace(ask=ask, state=state), journal, journal.find(12))
        return [(row.first, row.state) for row in read_calls(journal, journal.find(12)).rows]

    write_calls(journal.path, 1, [ListedCall(9, "call", 0, 0, "the script itself")])
    journal.release(1)
    phase = "running"
    invalid = (
        line(2**63, "done") + line(5, "gone") + line(6, "done", seconds=-1) + b"\xff\n" + b"[" * 9999 + b"\n"
    )
    file = line(1, "queued") + line(2, "running") + invalid + line(1, "done") + line(3, "done")[:9]
    assert await fetched() == [(2, "running"), (1, "done")]
    file += b"\n\n" + line(4, "running")
    assert await fetched() == [(4, "running"), (1, "done")]
    phase = "ended"
    assert await fetched() == [(4, "unknown"), (1, "done")]
