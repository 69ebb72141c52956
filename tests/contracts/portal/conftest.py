"""A main chain with a panel of four, and one child with `Portal`."""

import pytest

from tests.contracts.portal.world import World


@pytest.fixture
def world(tmp_path):
    with World(tmp_path) as started:
        yield started


@pytest.fixture
def child(world):
    return world.start()
