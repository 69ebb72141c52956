"""A chain with a panel of four."""

import pytest

from tests.oracle.hub.world import World


@pytest.fixture
def world(tmp_path):
    with World(tmp_path) as started:
        yield started
