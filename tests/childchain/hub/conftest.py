"""A main chain with one child, whose inbox holds a deposit of 10 NOR for Alice."""

import pytest

from tests.childchain.hub.world import World


@pytest.fixture
def world(tmp_path):
    with World(tmp_path) as started:
        yield started


@pytest.fixture
def child(world):
    created = world.create()
    created.deposit()
    return created
