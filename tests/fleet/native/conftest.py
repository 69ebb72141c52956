import pytest

from noria.fleet.native import machine, runner
from tests.fleet.native.world import a_world


@pytest.fixture
async def world(tmp_path, monkeypatch):
    monkeypatch.setattr(runner, "HOLD_SECONDS", 0)
    monkeypatch.setattr(machine, "REVIEW_SECONDS", 0.02)
    async with a_world(tmp_path) as made:
        yield made
