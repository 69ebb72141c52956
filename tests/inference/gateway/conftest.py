from contextlib import AsyncExitStack

import pytest

from noria.inference.models.store import ModelStore
from noria.inference.streaming.assignment import StreamingAssignment
from tests.inference.gateway.miners import load
from tests.inference.gateway.serving import Served
from tests.inference.streaming.conftest import patience  # noqa: F401
from tests.inference.streaming.world import a_world
from tests.inference.tiny_model import install_tiny


@pytest.fixture(scope="session")
def honest(tiny_model):
    return load(tiny_model)


@pytest.fixture(scope="session")
def smaller(tmp_path_factory):
    return load(install_tiny(ModelStore(tmp_path_factory.mktemp("smaller")), num_hidden_layers=1))


@pytest.fixture
def roomy(tmp_path, monkeypatch, tiny_model):
    """A tiny model whose context holds descriptions of tools."""
    monkeypatch.setenv("NORIA_MODELS", str(tmp_path / "models"))
    return install_tiny(ModelStore(), "roomy", max_position_embeddings=2_048)


@pytest.fixture
async def serve(request, tmp_path, tiny_model, honest, monkeypatch):
    """Start a gateway and a miner for each behaviour. Of equally busy miners, the first one is chosen."""
    request.getfixturevalue("patience")
    rank = StreamingAssignment.rank.fget
    monkeypatch.setattr(
        StreamingAssignment, "rank", property(lambda self: (*rank(self), self.claimant.index))
    )
    async with AsyncExitStack() as stack:

        async def start(*behaviours, model=tiny_model, **options):
            world = await stack.enter_async_context(a_world(tmp_path, None, model))
            served = Served(world, honest if model is tiny_model else load(model))
            for behaviour in behaviours:
                await served.add_miner(behaviour)
            await served.start(stack, **options)
            return served

        yield start
