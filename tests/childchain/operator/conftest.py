"""A child in which Alice has deposited."""

import pytest

from noria.childchain.hub import calls
from noria.childchain.operator import sequencer
from tests.childchain.operator.shop import ALICE, HUB, OWNER, Shop
from tests.childchain.parent import local_parent


@pytest.fixture
async def shop(tmp_path, monkeypatch):
    monkeypatch.setattr(sequencer, "ANSWER_SECONDS", 120)
    async with local_parent(tmp_path / "parent", HUB) as parent:
        await parent.transact(OWNER, calls.create_call(), HUB.bond_min_wei)
        shop = Shop(parent, tmp_path)
        await shop.deposit(ALICE)
        yield shop
