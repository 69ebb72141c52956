"""A miner is lost while a long call runs, whose earlier neighbours have returned."""

import asyncio
import time
from concurrent.futures import CancelledError, wait
from pathlib import Path

import pytest

from noria import NativeExecutor
from noria.native.assignment import attempts
from tests.cli.command import noria
from tests.native.fake_miners import Miner, call_of, ended, native_job
from tests.native.joining.programs import WAIT_SECONDS, until
from tests.native.joining.settings import calls_seem_short as calls_seem_short
from tests.native.joining.settings import one_miner
from tests.native.virtual_jobs import virtual

CALLS = 8
LONG = 4


def act(number):
    """The long call hangs if, and only if, an earlier call has run in the same jail."""
    mark = Path.home() / ".mark"
    if number < LONG:
        mark.touch()
    if number == LONG and mark.exists():
        print("hanging", flush=True)
        time.sleep(3600)
    return number


@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_restarted_miner_repeats_only_the_call_that_had_not_returned(tmp_path, monkeypatch):
    # The job must wait for the miner, however long its restart takes.
    monkeypatch.setattr(attempts, "AWAY_SECONDS", (600.0, 600.0))
    place = "--dir", tmp_path / "NORIA_NODE"
    with one_miner(tmp_path):
        executor = NativeExecutor("500 NOR", memory="256 MiB", time_limit="5m", logs=False)
        try:
            for _ in range(2):
                assert not wait([executor.submit(act, CALLS) for _ in range(8)], WAIT_SECONDS).not_done
            with executor._backend._joiner.lock:
                futures = [executor.submit(act, number) for number in range(CALLS)]
            until(lambda: futures[LONG].log == "hanging\n")
            assert not wait(futures[:LONG], WAIT_SECONDS).not_done
            # Only a call that has shared the long one's unit is free.
            assert futures[LONG - 1].fuel == 0
            assert noria("network", "kill-node", "node-1", *place).returncode == 0
            assert noria("network", "up", *place).returncode == 0
            assert [future.result(WAIT_SECONDS) for future in futures] == list(range(CALLS))
            assert futures[LONG].cost > 0
        finally:
            executor.shutdown(cancel_futures=True, stop_running=True)


@pytest.mark.parametrize("may_repeat", [True, False])
@pytest.mark.parametrize("loss", ["gone", "restarted"])
@virtual
async def test_a_unit_that_must_not_be_repeated_is_cancelled_instead(loss, may_repeat):
    miners = Miner(1), Miner(2)
    async with native_job(*miners) as world:
        (long,) = world.submit(call_of(100))
        await asyncio.sleep(5)
        long.unit.may_repeat = lambda: may_repeat
        (lost,) = (miner for miner in miners if miner.running)
        lost.is_up = False
        if loss == "restarted":
            await asyncio.sleep(5)
            lost.forget()
            lost.is_up = True
        await ended([long])
        assert sum(len(miner.begun) for miner in miners) == 1 + may_repeat
        assert long.result() if may_repeat else isinstance(long.error, CancelledError)
        lost.is_up = True
        assert (await world.run(call_of()))[0].result()
