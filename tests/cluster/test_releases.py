"""An agent and its miner need the same release."""

import pytest

from noria.cluster.agent import service
from noria.cluster.agent.link import AgentRefused
from tests.cluster.harness import cluster
from tests.cluster.scripted_agent import Scripted
from tests.releases import NEW, OLD, RELEASE


@pytest.mark.parametrize(
    ("version", "remedy"), [(OLD, "update Noria on it"), (NEW, "have the miner updated")]
)
async def test_an_agent_of_another_release_exits_with_the_remedy(tmp_path, monkeypatch, version, remedy):
    async with cluster(tmp_path) as miner:
        monkeypatch.setattr(service, "own_version", lambda: version)
        with pytest.raises(AgentRefused, match=f"the miner runs Noria {RELEASE}, .*{remedy}"):
            await miner.add_agent(runners={"sandbox": Scripted()})
        monkeypatch.setattr(service, "own_version", lambda: f"{RELEASE}.17")
        await miner.add_agent(runners={"sandbox": Scripted()})
