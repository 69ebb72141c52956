"""A submitted script gets its standard input, and its background work is awaited."""

import sys

import pytest

from tests.market.miner.conftest import modules, pinned, pool  # noqa: F401
from tests.native.driver.host_world import world as world

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="jails need Linux")

WAITS = "its background processes work"
IMPATIENT = """
from noria.native.driver import background
background.IDLE_SECONDS = background.SLEEP_SECONDS = 0.3
background.BUSY_SHARE = 0.2
"""


async def test_each_start_gets_the_input_and_waits_for_work_that_has_left_its_session(world):
    script = "cat; (setsid sh -c 'until [ -e go ]; do sleep 0.05; done; echo late > out; exit 4' &)"
    await world.order(script, data=b"piped\n")
    await world.printed("piped")
    await world.miner.restart()
    await world.printed("piped", 2)
    await world.eventually(world.log, lambda log: WAITS in log.rpartition("\npiped\n")[2])
    (world.folder / "kept/project/go").touch()
    assert (await world.ended()).exit_code == 4
    assert (await world.script("read", "out")).data == b"late\n"


async def test_an_idle_helper_is_named_and_ended_but_only_after_a_long_sleep(world, tmp_path):
    with (tmp_path / "sitecustomize.py").open("a") as stub:
        stub.write(IMPATIENT)
    await world.order("mkfifo /tmp/never; cat /tmp/never & (sleep 3; echo late > out) &")
    state = await world.ended()
    assert (state.exit_code, state.reason) == (0, "")
    assert "are ended: 'cat /tmp/never'\n" in await world.log()
    assert (await world.script("read", "out")).data == b"late\n"


async def test_killed_background_work_is_a_failure(world):
    await world.order("sh -c 'until [ -e go ]; do sleep 0.05; done; kill -9 $$' &")
    await world.eventually(world.log, lambda log: WAITS in log)
    (world.folder / "kept/project/go").touch()
    assert (await world.ended()).exit_code == 137


async def test_cancelling_lets_background_work_clean_up(world):
    await world.order("""sh -c 'trap "echo saved > out; exit" TERM; sleep 1000 & wait' &""")
    await world.eventually(world.log, lambda log: WAITS in log)
    await world.script("stop")
    assert (await world.ended()).reason == "it was cancelled"
    assert (await world.script("read", "out")).data == b"saved\n"
