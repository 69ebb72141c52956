"""A real miner of release 0.4.0 beside one of today, under jobs with and without a list of destinations."""

import os
import subprocess
from concurrent.futures import Future
from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from noria.client.job.settings import settings_of
from noria.market.requester.errors import NoMachine
from noria.market.requester.units import WorkUnit, make_part
from noria.native.calls import PROGRAM, Call, pack_header
from noria.native.client.thread import NativeJobThread
from noria.native.outputs import split_output
from noria.node.devnet.layout import load_network
from noria.node.devnet.processes import stop_nodes
from noria.primitives.addresses import parse_address
from tests.cli.command import NORIA, noria
from tests.client.runtime import python_runtime
from tests.compatibility.released_code import unpack_release
from tests.hosting.rules.released import COMMIT_4
from tests.native.jails import require_jail

pytestmark = [pytest.mark.conformance, pytest.mark.timeout(1200)]

WAIT_SECONDS = 400
HUB = ("eu.hub.noria.test:443",)
CALL = Call(1, 256 << 20, 60, b"", ("echo", "served"))


@pytest.fixture(scope="module")
def miners(tmp_path_factory):
    """Let the release start two miners, and upgrade the second with a list. Yield their addresses."""
    require_jail()
    python_runtime()
    home = tmp_path_factory.mktemp("fourth")
    folder = home / "NORIA_NODE"
    with pytest.MonkeyPatch.context() as patch:
        for name in ("NORIA_WALLET", "NORIA_JOBS", "XDG_STATE_HOME", "XDG_DATA_HOME", "NORIA_NODE"):
            patch.setenv(name, str(home / name))
        released = {**os.environ, "PYTHONPATH": str(unpack_release(COMMIT_4, home))}
        command = [*NORIA, "network", "up", "--native", "--nodes", "2", "--units", "1", "--dir", folder]
        try:
            up = subprocess.run(command, env=released, capture_output=True, text=True, timeout=WAIT_SECONDS)
            assert up.returncode == 0, up
            network = load_network(folder)
            old, new = network.nodes
            stop_nodes(network, [new])
            config = network.config(new)
            config.write_text(f'native_connect = ["*.hub.noria.test"]\n{config.read_text()}')
            up = noria("network", "up", "--dir", folder)
            assert up.returncode == 0, up
            yield parse_address(old.address), parse_address(new.address)
        finally:
            noria("network", "down", "--dir", folder)


@contextmanager
def job_thread(connect=(), **options):
    settings = settings_of("10 NOR", {"replicas": 1, **options}, warns_of_waits=False)
    thread = NativeJobThread(settings, connect=connect)
    try:
        yield thread
    finally:
        thread.close(wait=True, cancel_queued=False, stop_running=False)


def miner_of(thread, connect=()):
    """Run a call, and return the miner that has served it."""
    future = Future()
    future.live_log = None
    parts = (make_part(pack_header(replace(CALL, nonce=os.urandom(8), connect=connect))),)
    unit = WorkUnit(
        PROGRAM, parts, CALL.fuel_limit, on_result=future.set_result, on_error=future.set_exception
    )
    thread.add(unit, future)
    result = future.result(WAIT_SECONDS)
    assert split_output(result.output)[0] == b"served\n"
    return result.replicas[0].receipt.miner


def test_the_old_miner_serves_work_without_a_list_and_gets_no_call_with_one(miners):
    old, _ = miners
    with job_thread(miners=[old]) as thread:
        assert miner_of(thread) == old
        with pytest.raises(NoMachine, match=f"has not agreed to {HUB[0]}"):
            miner_of(thread, HUB)


def test_a_job_with_a_list_hires_only_the_miner_that_allows_it(miners):
    _, new = miners
    with job_thread(HUB) as thread:
        assert miner_of(thread) == miner_of(thread, HUB) == new
        assert len(thread.view().assignments) == 1


def test_a_list_that_nobody_allows_locks_no_money(miners):
    with job_thread((*HUB, "mail.noria.test:25")) as thread, pytest.raises(NoMachine) as caught:
        miner_of(thread)
    assert f"has not agreed to {HUB[0]}, mail.noria.test:25" in str(caught.value)
    assert "does not allow mail.noria.test:25 (" in str(caught.value)
    assert (thread.view().job, thread.row) == (None, None)
