"""`noria job run --halt` ends at the first failure, says what has become of each input, and resumes."""

import asyncio
import json
from pathlib import Path

import pytest

from noria.account.wallet import Wallet
from noria.batch.folder import UnitFolder
from noria.batch.job.batch_job import BatchJob
from noria.batch.job.program import ProgramMap, run_inputs
from noria.batch.tasks import ProgramTask
from noria.client.program_executor import ProgramExecutor
from noria.market.requester.errors import CallCancelled
from noria.primitives.errors import OperationError
from noria.primitives.system.limits import total_cores
from noria.work.units.receipts import Status
from noria.work.workers import Outcome
from tests.cli.command import assert_one_line_error, noria
from tests.client.network_world import world
from tests.market.requester.fakes import Behaviour, key_of
from tests.native.jails import require_jail
from tests.work.modules import TRAP, place

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("no_node")]

RUN = ("job", "run", "--local")
NATIVE = (*RUN, "--native", "--memory", "128MiB", "--map", "lines.txt")
SCRIPT = 'case "$1" in bad) exit 3;; long) sleep 100;; late) sleep 1;; esac; echo "$1"'
COMMAND = ("--", "sh", "-c", SCRIPT, "sh", "{}")


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_no_command_begins_after_the_failure_and_the_run_resumes():
    require_jail()
    Path("lines.txt").write_text("one\nbad\ntwo\nthree\n")
    command = (*NATIVE, "--output-dir", "out", "--jobs", "1", "--halt", "soon", *COMMAND)
    first = noria(*command)
    assert_one_line_error(first, 1, "line 2 (bad) failed: 1 succeeded, 1 failed, 2 never began; the same")
    assert first.stdout == "one\n"
    Path("lines.txt").write_text("one\ntwo\nthree\n")
    second = noria(*command)
    assert (second.returncode, second.stdout) == (0, "one\ntwo\nthree\n")
    assert "2 lines done, 0 failed, 1 done before" in second.stderr


@pytest.mark.skipif(total_cores() < 2, reason="two calls must run at once")
@pytest.mark.parametrize(
    ("when", "first", "counts"),
    [("now", "long", "0 succeeded, 1 failed, 1 stopped"), ("soon", "late", "1 succeeded, 1 failed")],
)
def test_a_running_command_is_stopped_now_or_may_finish(when, first, counts):
    require_jail()
    Path("lines.txt").write_text(f"{first}\nbad\nlast\n")
    done = noria(*NATIVE, "--jobs", "2", "--halt", when, *COMMAND)
    assert_one_line_error(done, 1, f"{counts}, 1 never began")
    assert done.stdout == ("late\n" if when == "soon" else "")


@pytest.mark.usefixtures("runtime")
def test_a_script_resumes_after_its_failed_line():
    Path("invert.py").write_text("def main(n):\n    return 1 / n\n")
    Path("lines.jsonl").write_text("1\n0\n2\n0\n4\n")
    command = (*RUN, "invert.py", "--map", "lines.jsonl", "--output", "out", "--jobs", "1", "--halt", "now")
    assert_one_line_error(noria(*command), 1, "line 2 failed: 1 succeeded, 1 failed, 3 never began")
    assert_one_line_error(noria(*command), 1, "line 4 failed: 2 succeeded, 2 failed, 1 never began")
    assert [json.loads(each)["line"] for each in Path("out").read_text().splitlines()] == [1, 2, 3, 4]


def test_a_local_program_leaves_out_its_later_inputs():
    Path("trap.wasm").write_bytes(TRAP)
    Path("a").touch()
    Path("b").touch()
    done = noria(*RUN, "trap.wasm", "--input", "a", "--input", "b", "--output-dir", "out", "--halt", "soon")
    assert_one_line_error(done, 1, "because a failed: 0 succeeded, 1 failed, 1 never began")


def test_a_program_on_miners_halts_behind_an_input_that_still_runs(monkeypatch, tmp_path):
    begun = set()

    async def run(data, *_, **__):
        begun.add(data)
        if data == b"long":
            await asyncio.Event().wait()
        return Outcome(Status.FAILED if data == b"bad" else Status.OK, b"", b"", 1, 0.0)

    tasks = []
    for name in ("long", "good", "bad", "last"):
        Path(name).write_text(name)
        tasks.append(ProgramTask(name, None))
    program = place(tmp_path, TRAP)
    options = {"wallet": Wallet(key_of(4_711)), "max_running": 2, "fuel_limit": 1000}
    request = ProgramMap(program.path, tasks, lambda _: None, halt="now")
    with (
        world(monkeypatch, tmp_path, [Behaviour(workers=2, run=run) for _ in range(3)], program=program),
        pytest.raises(OperationError, match="bad failed: 1 succeeded, 1 failed, 1 stopped, 1 never began"),
    ):
        run_inputs(BatchJob(10**18, options), request, UnitFolder())
    assert begun == {b"long", b"good", b"bad"}


def test_a_cancelled_input_halts_no_other(monkeypatch, tmp_path):
    submit = ProgramExecutor.submit_input

    def cancelling(executor, data, label):
        future = submit(executor, data, label=label)
        if label == "stuck":
            future._abort(CallCancelled("cancelled"))
        return future

    async def run(data, *_, **__):
        if data == b"stuck":
            await asyncio.Event().wait()
        return Outcome(Status.OK, data, b"", 1, 0.0)

    monkeypatch.setattr(ProgramExecutor, "submit_input", cancelling)
    for name in ("stuck", "good"):
        Path(name).write_text(name)
    program = place(tmp_path, TRAP)
    options = {"wallet": Wallet(key_of(4_711)), "max_running": 1, "fuel_limit": 1000}
    outputs = []
    tasks = [ProgramTask("stuck", None), ProgramTask("good", None)]
    request = ProgramMap(program.path, tasks, outputs.append, halt="now")
    with (
        world(monkeypatch, tmp_path, [Behaviour(run=run) for _ in range(3)], program=program),
        pytest.raises(OperationError, match="1 of 2 inputs failed"),
    ):
        run_inputs(BatchJob(10**18, options), request, UnitFolder())
    assert [each.output for each in outputs] == [b"good"]


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("x.py", "--halt", "now", "--audit", "5%"), "an audit may correct"),
        (("--native", "--jobs", "1", "--replicas", "2", "--", "true"), "at least 2"),
        (("x.py", "--jobs", "0"), "--jobs"),
    ],
)
def test_contradictions_are_refused(words, message):
    assert_one_line_error(noria("job", "run", *words), 2, message)
