"""A submitted script with a conda environment, on its host."""

import sys
import threading

import pytest

from tests.market.miner.conftest import modules, pinned, pool  # noqa: F401
from tests.native.conda.channel import Channel
from tests.native.driver.host_world import world as world

pytestmark = [pytest.mark.long, pytest.mark.skipif(sys.platform != "linux", reason="jails need Linux")]

SCRIPT = """
import os, subprocess, time, noria, msgspec
subprocess.run(["python3"])
print(os.environ["GREETING"])
print("ready")
while not os.path.exists("go"):
    time.sleep(0.05)
"""


@pytest.fixture
def channel(tmp_path):
    with Channel(tmp_path / "channel") as made:
        yield made


async def test_a_script_keeps_its_python_and_its_environment_across_restarts(world, channel):
    activate = "export GREETING=he$GREETING PYTHONHOME=/nowhere"
    lock = (channel.add("python3", activate=activate),)
    released = threading.Event()
    channel.on_request = lambda _: released.wait(60)
    world.channels[channel.name] = channel.url
    variables = {"further_env": (("GREETING", "llo"),), "conda_variables": ("GREETING",)}
    assert not (await world.order(SCRIPT, start=("python3", "-c"), conda=lock, **variables))[1]
    waiting = await world.eventually(world.state, lambda state: "conda package 1 of 1" in state.reason)
    assert waiting.phase == "stored"

    await world.miner.restart()
    released.set()
    assert "\npython3 1.0\nhello\nready\n" in await world.printed("ready")

    channel.close()
    await world.miner.restart()
    await world.printed("python3 1.0", 2)
    (world.folder / "kept/project/go").touch()
    assert (await world.ended()).exit_code == 0


async def test_a_refused_channel_takes_no_place_and_a_failed_installation_is_free(world, channel):
    lock = (channel.add("broken", post_link="exit 1"),)
    assert "--native-conda" in (await world.order("true", conda=lock))[1]
    assert not channel.requests

    world.channels[channel.name] = channel.url
    boss, _ = await world.order("true", job=2, conda=lock)
    assert "broken" in (await world.ended()).reason
    await world.eventually(boss.collect, lambda _: boss.failures)
    assert not boss.results
