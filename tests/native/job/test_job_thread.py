"""`NativeJobThread` on a local network: whom it hires, and what the job commands say afterwards."""

import json
import os
import re
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from noria import NativeExecutor
from noria.account.wallet import open_wallet
from noria.client.job.settings import settings_of
from noria.client.receipt_files import JobReceipt
from noria.jail.protocol.calls import PROGRAM, Call, pack_header
from noria.jail.protocol.outputs import split_output
from noria.market.requester.errors import BudgetSpent, NoMachine
from noria.market.requester.units import WorkUnit, make_part
from noria.native.project.choice import NO_CONSENT, NO_GROUP
from noria.native.thread import NOT_OPEN, NativeJobThread
from noria.primitives.addresses import parse_address
from tests.cli.command import noria, unwrapped
from tests.cli.terminal import on_a_terminal
from tests.client.runtime import python_runtime
from tests.client.state_script import SCRIPT, SECONDS, run_script
from tests.market.requester.fakes import content_of
from tests.native.thread_network import _network as _network
from tests.work.modules import ECHO

pytestmark = pytest.mark.long

CALL = Call(1, 256 << 20, 60, b"", ("sh", "-c", "echo out; echo a log >&2; seq 500000 > numbers"))


@contextmanager
def job_thread(budget="10 NOR", spool=None, **options) -> Iterator[NativeJobThread]:
    settings = settings_of(budget, {"replicas": 1, **options}, warns_of_waits=False)
    thread = NativeJobThread(settings)
    thread.spool_folder = spool
    # The plain futures of these tests cannot have rows in the table of calls.
    thread._recorder.add = lambda *_, **__: None
    try:
        yield thread
    finally:
        thread.close(wait=True, cancel_queued=False, stop_running=False)


def run(thread, call):
    future = Future()
    future.live_log = future.conclude = None
    parts = (make_part(pack_header(call)),)
    unit = WorkUnit(
        PROGRAM, parts, call.fuel_limit, on_result=future.set_result, on_error=future.set_exception
    )
    thread.add(unit, future)
    return future.result(120)


@pytest.mark.parametrize(
    ("call", "options", "error", "words"),
    [
        (replace(CALL, command=("no-such-program",)), {}, NoMachine, "lacks the command 'no-such-program'"),
        (replace(CALL, command=(), python="3.2"), {}, NoMachine, r"lacks Python 3\.2 \(it has 3\."),
        (replace(CALL, cores=999, memory_bytes=1 << 50), {}, NoMachine, "needed: 999., has .* MiB of memory"),
        (CALL, {"max_price": 1}, NoMachine, "is above the maximum price"),
        (CALL, {"replicas": 2}, NoMachine, "fewer than 2 miners"),
        (CALL, {"miners": [bytes(20)]}, NoMachine, "is without a bond"),
        (CALL, {"budget": "0.5 NOR"}, BudgetSpent, r"reserves 0\.6 NOR"),
    ],
)
def test_a_call_that_cannot_run_locks_no_money(call, options, error, words):
    with job_thread(**options) as thread, pytest.raises(error, match=words):
        run(thread, call)
    assert (thread.view().job, thread.row) == (None, None)


def test_a_slow_opening_says_what_it_waits_for(monkeypatch):
    told = []
    monkeypatch.setattr("noria.native.thread.WARN_SECONDS", 0)
    with job_thread(replicas=2) as thread:
        monkeypatch.setattr(thread, "_warn_waiting", told.append)
        with pytest.raises(NoMachine):
            run(thread, CALL)
    assert told == [NOT_OPEN]


@pytest.mark.usefixtures("project_view")
def test_a_job_that_is_refused_the_view_still_downloads_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with NativeExecutor("10 NOR", progress=False) as executor:
        assert executor._project_problem in (NO_GROUP, NO_CONSENT)
        assert executor._job.spool_folder is not None


def test_a_member_gets_its_files_and_every_summary_says_not_verified(tmp_path):
    with job_thread(spool=tmp_path) as thread:
        result = run(thread, CALL)
        assert split_output(result.output)[0] == b"out\n"
        assert content_of(result.files) == b"".join(b"%d\n" % n for n in range(1, 500_001))
        result.release()
        with pytest.raises(NoMachine, match="no-such-program"):
            run(thread, replace(CALL, command=("no-such-program",)))
    assert int(thread.view().spent) == result.cost > 0
    JobReceipt("sh", result).save(tmp_path / "receipt.json")
    for command in (
        "job list",
        "job show",
        "job explain",
        "job logs",
        f"receipt verify {tmp_path}/receipt.json",
    ):
        outcome = noria(*command.split())
        assert outcome.returncode == 0, outcome
        assert "not verified" in unwrapped(outcome.stdout + outcome.stderr)
        assert ("a log" in outcome.stdout) == (command == "job logs")

    miner = parse_address(json.loads(noria("job", "show", "--json").stdout)["places"][0]["miner"])
    stranger = open_wallet(tmp_path / "wallet")
    for options in ({}, {"miners": [miner]}):
        thread = job_thread("1 NOR", wallet=stranger, **options)
        with thread as opened, pytest.raises(NoMachine, match="noria network admit"):
            run(opened, CALL)
        assert opened.view().job is None


@pytest.fixture
def guards(monkeypatch):
    """Let jobs linger, and close them afterwards, which ends their guards."""
    monkeypatch.delenv("NORIA_JOB_GUARD")
    monkeypatch.delenv("NORIA_LINGER", raising=False)
    yield
    for job in json.loads(noria("job", "list", "--json").stdout)["jobs"]:
        if job["state"] == "lingering":
            assert noria("job", "cancel", str(job["job"])).returncode == 0


def count_calls():
    """Return how many calls this process has had."""
    os.calls = getattr(os, "calls", 0) + 1
    return os.calls


def lingering_run():
    with NativeExecutor("10 NOR", time_limit=60, linger=600, progress=False) as executor:
        future = executor.submit(count_calls)
        assert future.result() == 1
    view = executor.stats()
    assert (view.state, int(view.spent)) == ("lingering", future.cost)
    return view


@pytest.mark.usefixtures("guards")
def test_a_second_script_adopts_the_job_with_new_processes_unless_a_miner_has_ended_it():
    first, second = lingering_run(), lingering_run()
    assert (second.job, second.spent_earlier) == (first.job, first.spent)
    config = os.environ["NORIA_NODE"] + "/node-1.toml"
    assert noria("miner", "end-job", str(first.job), "--config", config).returncode == 0
    assert lingering_run().job == first.job + 1


@pytest.mark.usefixtures("guards")
@pytest.mark.parametrize("words", ["--native --time-limit 1min -- echo done", "echo.wasm --input input"])
def test_job_run_lingers_at_a_terminal(words, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "echo.wasm").write_bytes(ECHO)
    (tmp_path / "input").write_text("done")
    arguments = ["run", "--budget", "10 NOR", "--miners", "1", "--replicas", "1", *words.split()]
    texts = [on_a_terminal(*arguments, environment={}, command="job")[1] for _ in range(2)]
    first, second = (re.findall(r"job (\d+) is lingering: 1 unit", unwrapped(text)) for text in texts)
    assert first == second != [], texts


@pytest.mark.soak
@pytest.mark.timeout(SECONDS + 10)
def test_no_executor_on_a_network_changes_the_scripts_state(tmp_path):
    python_runtime()
    (tmp_path / "echo.wasm").write_bytes(ECHO)
    run_script(tmp_path, "-P", SCRIPT, "Executor", "NativeExecutor", "ProgramExecutor", "joblib")
