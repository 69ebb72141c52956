"""Joined calls in this machine's jail."""

from concurrent.futures import wait

import pytest

from noria import NativeExecutor
from noria.client.maps.call_costs import CallCosts
from noria.jail.protocol.joined import JoinedRun
from noria.primitives.errors import InvalidOption
from tests.native.jails import require_jail
from tests.native.joining import cases
from tests.native.joining.cases import WAIT, act, prove_short, submit_all

pytestmark = pytest.mark.long


@pytest.fixture
def executor(tmp_path, monkeypatch):
    require_jail()
    monkeypatch.chdir(tmp_path)
    # On a busy machine a single call fills a local unit, and none would join. So each counts as 1 ms.
    note = CallCosts.note
    monkeypatch.setattr(
        CallCosts, "note", lambda costs, calls, _, *rest: note(costs, calls, calls / 1e3, *rest)
    )
    made = NativeExecutor.local(2, memory="256 MiB", output="out", logs=False, progress=False)
    with made:
        yield made


def test_each_call_has_its_own_outcome_and_the_fuel_adds_up(executor):
    futures, before, after = cases.own_outcomes(executor)
    assert sum(future.fuel for future in futures) == after.fuel - before.fuel


def test_each_call_sees_only_its_own_files_with_their_times(executor):
    cases.own_files(executor)


def test_a_long_call_holds_up_no_other_and_can_be_stopped(executor):
    if executor._backend.workers < 2:
        pytest.skip("needs two cores")
    cases.long_call(executor)


def test_a_time_limit_ends_only_its_own_call(executor):
    cases.time_limit(executor)


def test_a_view_without_joining_gives_each_call_a_unit(executor):
    prove_short(executor)
    before = executor.stats().done
    wait(submit_all(executor.options(join=False), {}), WAIT)
    assert executor.stats().done - before == 60
    with pytest.raises(InvalidOption, match="True or False"):
        executor.options(join="no")


def test_held_calls_count_as_waiting_and_a_shutdown_cancels_them(executor):
    prove_short(executor)
    with executor._backend._joiner.lock:
        futures = [executor.submit(act, number) for number in range(400)]
        assert executor.stats().waiting >= 400 - 4 * 64
        executor.shutdown(wait=False, cancel_futures=True)
    assert not wait(futures, WAIT).not_done
    assert all(future.cancelled() for future in futures[4 * 64 :])


def test_a_machine_that_overlooks_the_further_calls_gets_them_singly(executor, monkeypatch):
    prove_short(executor)
    monkeypatch.setattr(JoinedRun, "of", lambda *_, **__: None)
    futures = submit_all(executor, {})
    assert [(each.result(WAIT), each.log) for each in futures] == [(n, f"call {n}\n") for n in range(60)]
    assert not executor._backend._joiner.is_on
