"""A feed without reports, and a child on which Alice has money."""

import pytest

from tests.oracle.mirror.world import mirror_world


@pytest.fixture
async def world(tmp_path):
    async with mirror_world(tmp_path) as world:
        yield world
