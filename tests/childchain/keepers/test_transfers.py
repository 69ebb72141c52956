"""Direct transfers to and from a kept child are refused, because the hub would pay them on the main chain."""

import pytest

from noria.bindings.access import ChainAccessError
from noria.childchain import transfers
from noria.childchain.client.errors import ChildError
from noria.childchain.client.forcing import enqueue, sign_forced
from noria.childchain.hub import calls
from noria.childchain.hub.limits import RATE_MAX
from noria.execution.system_contracts import GATEWAY
from noria.primitives.types import NOR
from tests.childchain.client.conftest import own_data_folder as own_data_folder
from tests.childchain.client.shop import FRIEND
from tests.childchain.keepers.market import market as market
from tests.childchain.keepers.shop import roster_of, url_of
from tests.childchain.operator.shop import ALICE, CAROL, HUB, OWNER, Shop
from tests.childchain.parent import local_parent

pytestmark = pytest.mark.long

CREATE_ORDINARY = calls.create_call(RATE_MAX, portal=True)
CREATE_KEPT = calls.create_kept_call(RATE_MAX, roster_of(range(3), 2))


def transfer(shop, nonce, target, suffix=b""):
    return shop.sign(ALICE, nonce, GATEWAY, NOR, data=calls.send_call(target, FRIEND) + suffix, gas=300_000)


async def kinds(node, *raws):
    return [getattr(each, "kind", "accepted") for each in await node.submit(raws)]


async def test_an_ordinary_operator_refuses_only_the_kept_target(tmp_path, monkeypatch):
    async with local_parent(tmp_path / "parent", HUB) as parent:
        for key in (OWNER, CAROL):
            await parent.transact(key, CREATE_ORDINARY, HUB.bond_min_wei)
        shop = Shop(parent, tmp_path)
        await shop.deposit(ALICE)
        async with shop.node() as node:
            assert await kinds(node, transfer(shop, 0, 3)) == ["accepted"], "it names no child yet"
            await parent.transact(CAROL, CREATE_KEPT, HUB.bond_min_wei)
            await node.step()
            mixed = (transfer(shop, 1, 3), transfer(shop, 1, 2), transfer(shop, 2, 3, b"\x01"))
            assert await kinds(node, *mixed) == ["wrong-chain", "accepted", "wrong-chain"]
            assert await kinds(node, GATEWAY) != ["accepted"]

            async def unreachable(*_):
                raise ChainAccessError("the node at http://secret is down")

            monkeypatch.setattr(transfers, "read_count", unreachable)
            monkeypatch.setattr(transfers, "is_kept", unreachable)
            flood = [transfer(shop, 9 + target, target) for target in range(2, 12)]
            assert "target-unchecked" not in await kinds(node, *flood), "they need no further call"
            await parent.mine()
            await node.step()
            unchecked, withdrawal = await node.submit([transfer(shop, 2, 2), transfer(shop, 2, 0)])
            assert (unchecked.kind, type(withdrawal)) == ("target-unchecked", bytes)
            assert "secret" not in unchecked.message


async def test_a_kept_child_refuses_every_other_child_also_for_a_forced_call(market):
    await market.parent.transact(CAROL, CREATE_ORDINARY, HUB.bond_min_wei)
    shop = market.shop
    shop.directory.given = [shop.directory.named(url_of(0))]
    async with shop.node() as node:
        assert await kinds(node, transfer(shop, 0, 2)) == ["wrong-chain"]
        assert await kinds(node, transfer(shop, 0, market.parent.access.chain_id)) == ["accepted"]
    async with market.customer() as customer:
        session = await customer.rebuilt()
        with pytest.raises(ChildError, match="child 1 has keepers"):
            await enqueue(session, sign_forced(session, GATEWAY, NOR, calls.send_call(2, FRIEND), 300_000))
