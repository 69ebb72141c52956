"""A burst whose first result is late, as it is while a job opens or a miner installs packages."""

import threading
from concurrent.futures import wait
from types import SimpleNamespace

import pytest

from noria import NativeExecutor
from noria.client.maps.call_costs import CallCosts
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND
from noria.jail.protocol.outputs import pack_output
from noria.native.grouping import NETWORK_SECONDS, NativeGrouping
from noria.native.joining import joiner
from noria.native.joining.joiner import SHOWN_PER_CORE
from noria.native.local import LocalJob
from noria.work.files.manifest import EMPTY_FOLDER
from noria.work.units.receipts import Status
from tests.native.joining.programs import WAIT_SECONDS, until
from tests.native.joining.settings import calls_seem_short as calls_seem_short

pytestmark = pytest.mark.long

CALLS = 40
OUTPUT = pack_output(b"value", EMPTY_FOLDER)
NOTE_COSTS = CallCosts.note


class SlowStart:
    """An executor with one core, whose units wait until the test lets them run or fail."""

    def __init__(self, monkeypatch):
        self.turns = threading.Semaphore(0)
        self.error = None
        run = LocalJob._run

        def run_in_turn(job, *arguments):
            assert self.turns.acquire(timeout=WAIT_SECONDS)
            if error := self.error:
                self.error = None
                raise error
            return run(job, *arguments)

        monkeypatch.setattr(LocalJob, "_run", run_in_turn)
        self.executor = NativeExecutor.local(1, memory="256 MiB", logs=False)
        self.joiner = self.executor._backend._joiner

    def submit_burst(self):
        return [self.executor.submit(abs, -number) for number in range(CALLS)]

    def until_job_has(self, calls):
        until(lambda: len(self.joiner._line) <= CALLS - calls)
        with self.joiner.lock:
            self.joiner._check_progress()
            assert len(self.joiner._line) == CALLS - calls


@pytest.fixture
def start(monkeypatch):
    monkeypatch.setattr(joiner, "FIRST_STALL_SECONDS", 0.0)
    made = SlowStart(monkeypatch)
    yield made
    made.turns.release(10 * CALLS)
    made.executor.shutdown(cancel_futures=True, stop_running=True)


def test_the_job_gets_some_waiting_calls_and_the_others_still_join(start, monkeypatch):
    monkeypatch.setattr(joiner, "STALL_SECONDS", 2.0)
    futures = start.submit_burst()
    start.until_job_has(SHOWN_PER_CORE)
    assert start.joiner.job.view().units == CALLS
    start.turns.release(10 * CALLS)
    assert [future.result(WAIT_SECONDS) for future in futures] == list(range(CALLS))
    assert start.executor.stats().done < CALLS


def test_the_job_gets_all_calls_if_no_result_comes_for_long(start, monkeypatch):
    monkeypatch.setattr(joiner, "FIRST_RESULT_SECONDS", 0.0)
    start.submit_burst()
    start.until_job_has(CALLS)


def test_the_job_gets_all_calls_once_a_unit_has_failed(start):
    futures = start.submit_burst()
    start.until_job_has(SHOWN_PER_CORE)
    start.error = OSError("no jail")
    start.turns.release()
    assert wait(futures[:1], WAIT_SECONDS).done
    start.until_job_has(CALLS)


def test_a_unit_that_ends_early_makes_the_next_ones_smaller_for_a_while(monkeypatch):
    monkeypatch.undo()
    rules = NativeGrouping(NETWORK_SECONDS)
    costs = CallCosts()
    sizes = []
    for is_full in [False, True] + [False] * 9:
        rules.note(costs, 4, FUEL_PER_CORE_SECOND // 1000, 1, 0, is_full=is_full)
        sizes.append(rules.joined(costs))
    assert sizes[:2] == [64, 4]
    assert sizes[-1] == 64 < rules.chunks(costs, 0, lambda: 1, 60).size()


@pytest.mark.parametrize(("seconds", "may_hold"), [([0.5, 0.001, 0.001] * 5, True), ([0.5] * 15, False)])
def test_only_results_that_are_long_themselves_end_the_joining(start, monkeypatch, seconds, may_hold):
    monkeypatch.setattr(CallCosts, "note", NOTE_COSTS)
    function = start.joiner._functions["kind"] = joiner._FunctionState(CallCosts())
    for each in seconds:
        result = SimpleNamespace(fuel=each * FUEL_PER_CORE_SECOND, status=Status.OK, output=OUTPUT)
        start.joiner.note("kind", result, 1, b"")
    assert start.joiner._size(function) == 1
    assert function.may_hold(2) == may_hold
