"""A machine installs locks from a channel on loopback, and runs calls with them."""

from contextlib import closing

import pytest

from noria.native.packages import Packages
from tests.native.conda.channel import PLACEHOLDER, Channel
from tests.native.jails import Bench

pytest.importorskip("rattler")
pytestmark = pytest.mark.long


@pytest.fixture
def channel(tmp_path):
    with Channel(tmp_path / "channels") as channel:
        yield channel


def bench_of(folder, channel, bytes_max=1 << 30, **settings):
    packages = Packages(folder / "packages", bytes_max, reserve_bytes=1)
    settings.setdefault("conda_channels", {channel.name: channel.url})
    return Bench(folder / "machine", installer=packages, reserve_bytes=1, **settings)


@pytest.fixture
def bench(tmp_path, channel):
    bench = bench_of(tmp_path, channel)
    with closing(bench.machine):
        yield bench


def test_a_command_runs_from_a_lock_that_is_installed_once(tmp_path, channel, bench):
    record = 'echo "$PKG_NAME $PKG_VERSION $PKG_BUILDNUM $GREETING" >> "$PREFIX/order"'
    lock = (
        channel.add(
            "a", files={"bin/cat": f"#!/bin/sh\necho {PLACEHOLDER}"}, depends=["b"], post_link=record
        ),
        channel.add("b", "2.5", subdir="noarch", post_link=record, activate="export GREETING=hi OWN=conda"),
    )
    script = "cat; /bin/cat $CONDA_PREFIX/order; echo $GREETING $OWN; touch $CONDA_PREFIX/new || echo fixed"
    runs = [bench.start(script, conda=lock, owner=owner, env=(("OWN", "call"),)) for owner in range(3)]
    for run in runs:
        assert b"/packages/conda\nb 2.5 0 hi\na 1.0 0 hi\nhi call\nfixed\n" in run.result(150).output
    bench.machine.close()
    again = bench_of(tmp_path, channel)
    with closing(again.machine):
        assert again.stdout("", command=("b",), conda=lock) == "b 2.5\n"
        assert again.stdout("command -v b || echo none") == "none\n"
    assert sorted(channel.downloads) == ["a-1.0-0.tar.bz2", "b-2.5-0.tar.bz2"]
