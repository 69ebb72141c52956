"""An agent and its miner work together if they are at most one release apart."""

import os
import subprocess
import sys
from contextlib import ExitStack

import pytest

from noria.cluster import versions
from noria.cluster.agent import service as agent_service
from noria.cluster.agent.link import AgentRefused
from noria.cluster.miner import server
from noria.primitives.releases import PEER_TOO_OLD
from tests.cluster import fleet_side
from tests.cluster.harness import cluster
from tests.cluster.scripted_agent import Scripted
from tests.compatibility.released_code import COMMIT_7, unpack_release
from tests.work.modules import ECHO, place


@pytest.fixture
async def join(tmp_path):
    async with cluster(tmp_path) as miner:
        yield lambda: miner.add_agent(runners={"sandbox": Scripted()})


@pytest.mark.parametrize("version", ["0.7.0.dev0", "0.7.0", "0.8.0", "0.8.3"])
def test_a_miner_admits_its_own_release_and_the_previous_one(version):
    assert versions.objection_to(version) == ""


@pytest.mark.parametrize("version", ["0.9.0", "1.0", "", "test"])
def test_a_miner_tells_any_other_agent_its_version(version):
    assert versions.miner_version_in(versions.objection_to(version)) == versions.own_version()


async def test_an_older_agent_exits_with_the_remedy(join, monkeypatch):
    monkeypatch.setattr(agent_service, "own_version", lambda: "0.6.0.dev0")
    with pytest.raises(AgentRefused, match=f"this agent's machine {PEER_TOO_OLD}"):
        await join()


@pytest.mark.parametrize(
    ("version", "error"),
    [("0.6.0.dev0", f"the miner's machine {PEER_TOO_OLD}"), ("9.0.0", "runs Noria 9.0.0")],
)
async def test_an_agent_does_not_take_the_version_of_an_older_or_a_newer_miner(
    join, monkeypatch, version, error
):
    def compare_exactly(claimed):
        return (
            "" if claimed == version else f"the miner runs Noria {version}, and this agent {claimed}: update"
        )

    monkeypatch.setattr(server, "objection_to", compare_exactly)
    with pytest.raises(AgentRefused, match=error):
        await join()


@pytest.fixture(scope="module")
def previous_code(tmp_path_factory):
    return unpack_release(COMMIT_7, tmp_path_factory.mktemp("release"))


@pytest.mark.long
@pytest.mark.parametrize("previous", ["miner", "agent"])
def test_a_unit_runs_if_one_side_has_the_code_of_the_previous_release(tmp_path, previous_code, previous):
    def start(role, file):
        command = [sys.executable, "-P", fleet_side.__file__, role, tmp_path, file]
        environment = os.environ | ({"PYTHONPATH": str(previous_code)} if role == previous else {})
        process = subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True)
        stack.enter_context(process)
        stack.callback(process.kill)
        return process

    with ExitStack() as stack:
        miner = start("miner", place(tmp_path, ECHO).path)
        start("agent", miner.stdout.readline().strip())
        assert miner.communicate(timeout=60)[0].endswith("hello\n")
