"""A funded child for each test."""

import pytest

from tests.childchain.follower.world import funded_child


@pytest.fixture
async def world(tmp_path):
    async with funded_child(tmp_path) as running:
        yield running
