"""Conda archives that a miner downloads for its agents, and the agents that may get such a call."""

import hashlib
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import pytest

from noria._core import MachineFailure
from noria.cluster.messages import BadReport
from noria.cluster.native import downloads, offers, runner
from noria.cluster.native.messages import ARCHIVE_QUERY, QUERY
from noria.cluster.native.offers import CONDA, features_of, need_of, place_of
from noria.jail.conda import virtual
from noria.jail.conda.locks import conda_need
from noria.jail.miner.places import unfit_reason
from tests.cluster.harness import result_of, until
from tests.cluster.native.world import FEATURES, a_call, a_world, an_agent, returned
from tests.native.conda.channel import SUBDIR, Channel
from tests.native.conda.pythons import add_python
from tests.native.package_index import publish as publish

ABLE = FEATURES | {CONDA, f"{CONDA}:{SUBDIR}"}
LINE = f"tiny/linux-64/tool-1-0.conda#{'0' * 64}"


@pytest.fixture
def channel(tmp_path):
    with Channel(tmp_path / "channel") as made:
        yield made


@pytest.fixture
async def world(tmp_path, channel, monkeypatch):
    monkeypatch.setattr(runner, "HOLD_SECONDS", 0)
    monkeypatch.setattr(downloads, "WAIT_SECONDS", 0.05)
    async with a_world(tmp_path, channels={channel.name: channel.url}) as made:
        yield made


@pytest.mark.long
async def test_agents_get_a_lock_from_their_miner_which_downloads_it_once(world, channel):
    lock = (channel.add("data", files={"share/large": os.urandom(1_500_000)}), channel.add("hello"))
    released = threading.Event()
    channel.on_request = lambda _: released.wait(60)
    for _ in range(2):
        agent = await world.add_agent(features=ABLE)
        run = world.start(command=("hello",), conda=lock)
        await until(lambda run=run: released.is_set() or run.note == "downloading conda package 1 of 2")
        released.set()
        assert await returned(run) == (b"hello 1.0\n", {})
        await agent.stop()
    assert len(channel.downloads) == len(lock)
    assert not world.cluster.fleet.snapshot().dropped


@pytest.mark.long
async def test_a_call_goes_on_to_the_agent_that_suits_its_lock(world, channel, monkeypatch):
    releases = ["2.6.32", "6.1.0"]
    monkeypatch.setattr(virtual, "_versions", lambda _: {"__linux": releases.pop(0)})
    for _ in releases:
        await world.add_agent(features=ABLE)
    run = world.start(command=("hello",), conda=(channel.add("hello", depends=["__linux >=4"]),))
    assert await returned(run) == (b"hello 1.0\n", {})
    assert not releases


@pytest.mark.long
async def test_agents_get_a_lock_s_wheels_from_their_miner(world, channel, publish, tmp_path):
    publish("tiny", "1.0", files={"tiny.py": "print('from pip')"})
    [wheel] = (tmp_path / "index").iterdir()
    lock = (*add_python(channel), f"pip/{wheel.name}#{hashlib.sha256(wheel.read_bytes()).hexdigest()}")
    for _ in range(2):
        agent = await world.add_agent(features=ABLE)
        run = world.start(command=("python", "-m", "tiny"), conda=lock)
        assert await returned(run) == (b"from pip\n", {})
        await agent.stop()
        wheel.unlink(missing_ok=True)


@pytest.mark.long
async def test_a_missing_or_altered_archive_fails_the_call_with_its_reason(world, channel, monkeypatch):
    await world.add_agent(features=ABLE)
    absent = channel.add("absent").replace("absent-1.0", "absent-2.0")
    with pytest.raises(MachineFailure, match=r"absent-2\.0.*HTTP status 404"):
        await result_of(world.start(conda=(absent,)))

    line = channel.add("hello")
    monkeypatch.setattr(downloads, "_read_and_close", lambda number, _: os.close(number) or bytes(4096))
    with pytest.raises(MachineFailure, match="does not have the SHA-256 hash"):
        await result_of(world.start(conda=(line,)))
    assert not world.cluster.fleet.snapshot().dropped


async def test_a_channel_that_the_miner_does_not_allow_reaches_no_agent(world):
    with pytest.raises(MachineFailure, match=r"channel other.*--native-conda"):
        await result_of(world.start(conda=(LINE.replace("tiny", "other"),)))


@pytest.mark.parametrize("query", ["another archive", "a wheel"])
async def test_an_agent_gets_nothing_but_its_call_s_archives(world, channel, query):
    name = QUERY if query == "a wheel" else ARCHIVE_QUERY + channel.add("other").encode()
    await world.add_agent(SimpleNamespace(run=lambda task: task.get(name, 0)), features=ABLE)
    world.start(conda=(channel.add("hello"),))
    await until(lambda: world.cluster.fleet.snapshot().dropped)
    assert "it has asked for a" in world.cluster.fleet.snapshot().dropped[0].reason
    assert not channel.downloads


async def test_an_attempt_s_archives_are_capped(tmp_path, monkeypatch):
    (tmp_path / "archive").write_bytes(b"12345")
    monkeypatch.setattr(downloads, "WHEEL_BYTES_MAX", 9)
    monkeypatch.setattr(downloads, "PACKAGES_MAX", 0)
    lock = LINE, LINE.replace("tool", "other")
    with ThreadPoolExecutor(1) as threads:
        served = downloads.PackageDownloads(None, threads, lambda *_: (tmp_path / "archive").open("rb"), lock)
        with closing(served):
            assert (await served.ask_archive(lock[0].encode())).size == 5
            with pytest.raises(MachineFailure, match="packages exceed"):
                await served.ask_archive(lock[1].encode())
            with pytest.raises(BadReport, match="more than 2 packages"):
                await served.ask_archive(lock[0].encode())


@pytest.mark.parametrize(
    ("features", "line", "remedy"),
    [
        ({CONDA, "conda:linux-64"}, LINE, ""),
        ({CONDA, "conda:linux-aarch64"}, LINE.replace("linux-64", "noarch"), ""),
        ({CONDA, "conda:linux-aarch64"}, LINE, "no processor for conda's linux-64"),
        ((), LINE, "with the extra conda"),
        ({f"command:{conda_need([LINE])}"}, LINE.replace("linux-64", "noarch"), "with the extra conda"),
    ],
)
def test_the_offer_the_refusal_and_the_fleet_agree_on_an_agent(features, line, remedy):
    offer = an_agent(features=frozenset(features)).offer
    call = a_call(command=("tool",), conda=(line,))
    place = place_of(offer, 1e6, 1, ["tiny"])
    assert len(place.lacks(call)) == bool(remedy)
    assert remedy in unfit_reason([place], call)
    assert place.has_command(conda_need(call.conda)) == need_of(call, [offer]).fits(offer) == (not remedy)


def test_a_miner_offers_only_its_own_channels():
    place = place_of(an_agent(features=ABLE).offer, 1e6, 1, ["a"])
    lock = tuple(LINE.replace("tiny/linux-64", f"{name}/noarch") for name in "ab")
    assert not place.has_command(conda_need(lock))
    assert "channel b (its owner can add it to --native-conda)" in unfit_reason([place], a_call(conda=lock))


def test_only_a_machine_with_py_rattler_offers_conda(monkeypatch):
    assert {CONDA, f"{CONDA}:{SUBDIR}"} <= features_of((), ())
    monkeypatch.setattr(offers, "has_rattler", lambda: False)
    assert CONDA not in features_of((), ())
