"""A reader and a miner are killed in the middle of an answer, on a local network of one node."""

import asyncio
import signal
import subprocess
import sys
from functools import cache

import pytest

from noria.bindings.market.values import JobState
from noria.client.job.setup import connect
from noria.inference.engine.language_model import LanguageModel
from noria.inference.gateway.hiring import open_model_job
from noria.inference.models.store import ModelStore
from noria.market.requester.errors import MinerLost
from noria.node.devnet.processes import kill_node, start_nodes
from noria.primitives.types import NOR
from tests.inference.streaming.world import ask, new_answer
from tests.market.processes import SECONDS, market_of
from tests.node.networks import quick_network, wait_for

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


@pytest.mark.soak
def test_both_sides_survive_being_killed(tmp_path, monkeypatch, tiny_model, patience):
    async def outlive_the_miner():
        connected, answer = await connect(node.rpc_url), new_answer(LanguageModel.open(tiny_model))
        try:
            async with open_model_job(connected, user.wallet, tiny_model, budget=NOR, guided=True) as job:
                assert job.is_guided
                miner = await job.choose(0, wait_seconds=SECONDS)
                whole = new_answer(answer.model)
                first = await ask(job, miner, whole).result()
                # More output may already be on its way when the miner dies.
                kill_once = cache(lambda: kill_node(network, node))
                with pytest.raises(MinerLost):
                    await ask(job, miner, answer, kill_once).result()
                assert 0 < len(answer.tokens) < 100
                await asyncio.to_thread(start_nodes, network, [node])
                rest = await ask(job, await job.choose(0, wait_seconds=SECONDS), answer).result()
                assert answer.tokens == whole.tokens
                assert job.spent == first.cost + rest.cost
                return job
        finally:
            await connected.access.close()

    monkeypatch.setenv("NORIA_MODELS", str(tmp_path / "miner"))
    with quick_network(tmp_path / "net", 1) as network, market_of(network, tmp_path) as market:
        [node], user = network.nodes, market.user()
        for name, value in user.environment.items():
            monkeypatch.setenv(name, value)
        with monkeypatch.context() as patch:
            patch.setenv("NORIA_MODELS", str(tiny_model.folder.parent))
            command = [sys.executable, "-m", "tests.inference.streaming.killed_reader", node.rpc_url]
            reader = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS, check=False)
        assert reader.returncode == -signal.SIGKILL, reader.stderr
        assert ModelStore(tmp_path / "miner").get(tiny_model.program_id) is not None
        orphan, cost = map(int, reader.stdout.split())
        user.close_orphans(node)
        wait_for("the miner charges what was read", lambda: market.earned(orphan) >= cost > 0, SECONDS)

        job = asyncio.run(outlive_the_miner())
        assert market.earned(job.number) == job.spent
        assert market.money().states[orphan] is not JobState.ASSIGNED
