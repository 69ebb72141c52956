"""Live logs through the executors of this machine, in the sandbox and in the jail."""

import logging
import os
import sys
import tempfile
import time
import warnings
from concurrent.futures import wait
from types import SimpleNamespace

import joblib
import pytest

import noria.joblib  # noqa: F401
from noria import EnclaveRule, Executor, LocalExecutor, NativeExecutor
from noria.account.wallet import Wallet
from noria.client.logs.publisher import REDIRECTED, REPEATED
from tests.client.network_world import world
from tests.client.runtime import python_runtime
from tests.market.requester.fakes import key_of
from tests.native.jails import require_jail
from tests.node.networks import wait_for

pytestmark = pytest.mark.slow


def endless():
    print("größe <b>\x1b[2J")
    while True:
        pass


def count(lines):
    for line in range(lines):
        print("line", line)
    print("last", end="")
    return lines


def needs_scratch_space():
    print("before")
    tempfile.mkdtemp()
    print("after")


def aborts():
    count(9_000)
    print()
    os.abort()


def looks_and_waits(seconds):
    print("found", os.path.exists("state.txt"), end="", flush=True)  # noqa: PTH110
    time.sleep(seconds)
    raise KeyError


@pytest.fixture(params=["sandbox", "jail"])
def make(request):
    if request.param == "jail":
        require_jail()
        return NativeExecutor.local
    python_runtime()
    return LocalExecutor


@pytest.mark.long
@pytest.mark.parametrize(
    ("make", "logs"), [("sandbox", False), ("sandbox", True), ("jail", True)], indirect=["make"]
)
def test_a_running_call_shows_its_line_and_keeps_it_when_stopped(make, logs, capsys):
    with make(1, logs=logs) as executor:
        future = executor.submit(endless)
        waiting = executor.submit(abs, future)
        try:
            wait_for("the line", lambda: future.log, 120)
            assert (future.done(), waiting.log) == (False, "")
        finally:
            future.stop()
    assert future.log == "größe <b>\\x1b[2J\n"
    assert capsys.readouterr() == ("", f"[call 0: endless()] {future.log}" * logs)


@pytest.mark.long
def test_the_lines_of_a_map_come_once_whole_and_before_their_results(make, capsys):
    with make(2, logs=True) as executor:
        assert list(executor.map(count, [900] * 3, chunksize=1)) == [900] * 3
        lines = capsys.readouterr().err.splitlines()
    for item in range(3):
        label = f"[item {item}: count(900)] "
        own = [line.removeprefix(label) for line in lines if line.startswith(label)]
        assert own == [*(f"line {number}" for number in range(900)), "last"]
    assert (len(lines), capsys.readouterr().err) == (3 * 901, "")


def reports():
    logging.getLogger("lab").debug("detail")
    logging.getLogger("lab").info("progress")


@pytest.mark.long
def test_a_logger_prints_at_the_level_of_the_script(make, caplog):
    with make(1) as executor:
        for level, log in (logging.INFO, "progress\n"), (logging.WARNING, ""):
            with caplog.at_level(level):
                future = executor.submit(reports)
                assert (future.result(), future.log) == (None, log)


@pytest.mark.long
def test_a_long_log_is_shown_to_its_end(make, capsys):
    with make(1, logs=True) as executor:
        executor.submit(count, 30_000)
    assert capsys.readouterr().err.endswith("] line 29999\n[call 0: count(30000)] last\n")


@pytest.mark.long
def test_logs_change_no_receipt_and_a_repeated_run_prints_nothing_twice(capsys, monkeypatch):
    python_runtime()
    # The time is an input of these units.
    monkeypatch.setattr("noria.functions.preludes.clock.time", SimpleNamespace(time_ns=lambda: 2 * 10**18))
    ended = []
    for logs in (False, True):
        with LocalExecutor(1, logs=logs, seed=1) as executor:
            futures = [executor.submit(needs_scratch_space), executor.submit(aborts)]
        ended.append([(future.receipt, future.log) for future in futures])
    assert ended[0] == ended[1]
    lines = [line.partition("] ")[2] for line in capsys.readouterr().err.splitlines() if "noria:" not in line]
    assert (lines[:2], lines[-2:]) == (["before", "after"], ["line 8999", "last"])
    assert len(set(lines)) == len(lines)


@pytest.mark.long
def test_each_native_attempt_is_shown_without_the_jails_reports(capsys):
    require_jail()
    with NativeExecutor.local(1, logs=True, retries=1) as executor:
        wait([executor.submit(looks_and_waits, 0.1)])
    lines = [line.partition("] ")[2] for line in capsys.readouterr().err.splitlines()]
    assert lines == ["found False", "[noria: another run of the call follows]", "found False"]


def fit(_):
    # A jail's process would otherwise leave out the second warning by itself.
    warnings.simplefilter("always")
    warnings.warn("no convergence\n\nSee https://a.example/fit.html", RuntimeWarning, stacklevel=1)
    print("skipped a record")


def shows_progress():
    print("50 %", file=sys.stderr)
    sys.stderr.write("100 %\n")


def check_default_output(executor, capsys):
    executor.submit(shows_progress).result()
    assert "[noria]" not in capsys.readouterr().err
    list(executor.map(fit, range(2), chunksize=1))
    output, errors = capsys.readouterr()
    once = ["RuntimeWarning: no convergence", "] See https:", REPEATED, REDIRECTED]
    assert [errors.count(text) for text in once] == [1] * len(once)
    assert (output, errors.count("skipped a record")) == ("", 2)
    return errors


def test_by_default_each_print_is_shown_and_equal_warnings_once(make, capsys):
    with make(1) as executor:
        errors = check_default_output(executor, capsys)
    assert make is LocalExecutor or errors.count(f"] {__file__}:") == errors.count("warnings.warn(") == 1


def test_a_job_shows_the_lines_of_one_replica_and_none_of_an_estimate(monkeypatch, tmp_path, capsys):
    with world(monkeypatch, tmp_path), Executor(wallet=Wallet(key_of(4_711))) as executor:
        executor.estimate(fit, [0])
        check_default_output(executor, capsys)


@pytest.mark.parametrize(("logs", "times"), [(None, 1), (False, 0)])
def test_joblib_prints_a_line_once_unless_it_is_silenced(capsys, logs, times):
    python_runtime()
    with joblib.parallel_config(backend="noria", local=True, logs=logs):
        joblib.Parallel()(joblib.delayed(count)(1) for _ in range(1))
    assert capsys.readouterr().err.count("line 0") == times


def test_an_unusable_option_is_refused():
    with pytest.raises(ValueError, match="logs cannot show a confidential job"):
        Executor(node="http://127.0.0.1:1", logs=True, confidential=EnclaveRule(simulated=True))
    with pytest.raises(ValueError, match="logs must be True, False or"):
        LocalExecutor(logs="log.txt")
