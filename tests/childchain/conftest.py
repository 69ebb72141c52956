"""A main chain for each test."""

import pytest

from tests.childchain.parent import local_parent


@pytest.fixture
async def parent(tmp_path):
    async with local_parent(tmp_path / "parent") as running:
        yield running
