"""A joined call runs once, and never if it was cancelled."""

import asyncio
import threading
from concurrent.futures import CancelledError, wait
from pathlib import Path

import pytest

from noria import NativeExecutor
from noria.jail.lanes import OpenJail
from noria.jail.process import JailInterrupted
from noria.jail.protocol.joined import JoinedRun
from noria.work.errors import NodeFault
from tests.native.fake_miners import Miner, Submitted, call_of, ended, native_job
from tests.native.joining.pauses import CALLS, FOREVER, submit_together, warm_executor
from tests.native.joining.programs import WAIT_SECONDS, until
from tests.native.joining.settings import calls_seem_short as calls_seem_short
from tests.native.virtual_jobs import calls, virtual


class Runs:
    """Counts the calls that this machine's jails run. The first shared unit waits until `gate` is set."""

    def __init__(self, monkeypatch):
        self.count = 0
        self.is_held = False
        self.gate = threading.Event()
        run_call = OpenJail._run_call

        def counted(jail, order):
            self.count += 1
            if order.joined is not None:
                self.is_held = True
                assert self.gate.wait(WAIT_SECONDS)
            return run_call(jail, order)

        monkeypatch.setattr(OpenJail, "_run_call", counted)


@pytest.mark.long
def test_exactly_the_calls_that_were_not_cancelled_run(monkeypatch):
    with warm_executor(1) as executor:
        runs = Runs(monkeypatch)
        monkeypatch.setattr("noria.jail.protocol.joined.START_SECONDS", WAIT_SECONDS)
        futures = submit_together(executor, {})
        until(lambda: runs.is_held)
        cancelled = [future for future in futures[::2] if future.cancel()]
        runs.gate.set()
        assert not wait(futures, WAIT_SECONDS).not_done
        assert 0 < len(cancelled) < CALLS // 2
        assert runs.count == CALLS - len(cancelled)
        assert all(future in cancelled or future.result()[0] == at for at, future in enumerate(futures))


@pytest.mark.long
def test_the_calls_behind_an_endless_one_can_be_cancelled_again():
    with warm_executor(1) as executor:
        futures = submit_together(executor, {5: FOREVER})
        until(lambda: futures[5].log == "waiting\n" and not any(each.running() for each in futures[6:]))
        assert all(future.cancel() and future.cancelled() for future in futures[6:])


@pytest.mark.long
@pytest.mark.parametrize("seconds", [0, pytest.param(12, marks=pytest.mark.soak)])
def test_a_stop_in_a_silent_unit_repeats_no_neighbour(monkeypatch, seconds):
    with warm_executor(1) as executor:
        runs = Runs(monkeypatch)
        monkeypatch.setattr("noria.jail.protocol.joined.START_SECONDS", WAIT_SECONDS)
        futures = submit_together(executor, {6: seconds})
        until(lambda: runs.is_held)
        stopped = futures.pop(5)
        assert stopped.stop()
        runs.gate.set()
        assert all(future.result(WAIT_SECONDS) for future in futures)
        assert stopped.cancelled()
        assert runs.count <= CALLS


@pytest.mark.long
def test_a_miners_fault_in_a_later_call_repeats_no_neighbour(monkeypatch):
    with warm_executor(1) as executor:
        monkeypatch.setattr("noria.jail.protocol.joined.START_SECONDS", WAIT_SECONDS)
        of = JoinedRun.of
        monkeypatch.setattr(JoinedRun, "of", lambda *given, is_local: of(*given, is_local=False))
        runs = Runs(monkeypatch)
        runs.gate.set()
        run_call = OpenJail._run_call
        faults = [NodeFault("the disk is full")]

        def failing(jail, order):
            if faults and order.joined is not None and len(order.joined._earlier) == 2:
                raise faults.pop()
            return run_call(jail, order)

        monkeypatch.setattr(OpenJail, "_run_call", failing)
        futures = submit_together(executor, {})
        assert [future.result(WAIT_SECONDS)[0] for future in futures] == list(range(CALLS))
        assert (faults, runs.count) == ([], CALLS)


@pytest.mark.long
def test_an_interrupted_call_starts_again_with_its_own_file(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("noria.jail.restarts.PAUSES_SECONDS", (0, 0))
    monkeypatch.setattr("noria.jail.protocol.joined.START_SECONDS", WAIT_SECONDS)
    paths = [Path(f"{number}.txt") for number in range(CALLS)]
    for path in paths:
        path.write_text(path.stem)
    run_call = OpenJail._run_call
    faults = [JailInterrupted("a signal")]

    def interrupted(jail, order):
        if faults and order.joined is not None and len(order.joined._earlier) == 2:
            raise faults.pop()
        return run_call(jail, order)

    monkeypatch.setattr(OpenJail, "_run_call", interrupted)
    with NativeExecutor.local(1, memory="256 MiB") as executor:
        for _ in range(3):
            with executor._backend._joiner.lock:
                futures = [executor.submit(read, path) for path in paths]
            assert [future.result(WAIT_SECONDS) for future in futures] == [path.stem for path in paths]
    assert not faults


def read(path):
    return path.read_text()


def write(number):
    Path(f"{number}.txt").touch()
    with Path.home().joinpath(".ledger").open("a+") as ledger:
        ledger.write(f"{number}\n")
        ledger.seek(0)
        return len(ledger.readlines())


@pytest.mark.long
def test_a_first_map_runs_each_call_that_writes_a_file_once():
    with NativeExecutor.local(1, memory="256 MiB") as executor:
        assert max(executor.map(write, range(20), timeout=WAIT_SECONDS)) == 20


def joined_unit(world, *, is_whole=True):
    shared = Submitted(call_of(0.02))
    shared.unit.calls = 2
    shared.unit.may_repeat = lambda: is_whole
    world.job.add(shared.unit)
    return shared


@pytest.mark.parametrize("is_whole", [True, False])
@virtual
async def test_only_a_whole_unit_leaves(is_whole):
    miner = Miner(1)
    async with native_job(miner) as world:
        (shared,) = await ended([joined_unit(world, is_whole=is_whole)])
        assert len(miner.begun) == is_whole
        assert is_whole or isinstance(shared.error, CancelledError)


@virtual
async def test_joined_calls_begin_when_they_are_ordered_ahead():
    miner = Miner(1)
    async with native_job(miner) as world:
        await world.run(*calls(8, 0.02))
        _, single = world.submit(call_of(0.9), call_of(0.02))
        shared = joined_unit(world)
        await asyncio.sleep(0.2)
        assert (miner.queued, single.is_running, shared.is_running) == (2, False, True)
        await ended([single, shared])
