"""Creating a child once, taking one over, and retiring."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccessError
from noria.childchain.follower.service import Follower
from noria.childchain.hub import calls, views
from noria.childchain.operator.creation import create_child
from noria.childchain.operator.errors import OperatorError
from noria.childchain.operator.succession import recover_bond, take_over
from noria.childchain.replica.chain import Replica
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from noria.rpc import Backend, RpcConfig, RpcServer
from tests.childchain.operator.shop import ALICE, BOB, CAROL, HUB, OWNER, balance

pytestmark = pytest.mark.slow

BOND = HUB.bond_min_wei


class Killed(Exception):
    pass


@pytest.fixture
async def access(parent):
    async with (
        RpcServer(Backend(parent.chain, "noria/test"), RpcConfig(port=0)) as server,
        RpcAccess(server.http_url) as access,
    ):
        yield access


def create(access, file, key=OWNER, report=lambda *_: None):
    return create_child(access, key, BOND, file, report, epoch_seconds=8)


async def create_until_killed(access, file, *, sends):
    async def send(raw):
        if sends:
            await RpcAccess.send(access, raw)
        raise Killed

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(access, "send", send)
        with pytest.raises(Killed):
            await create(access, file)


@pytest.mark.long
@pytest.mark.parametrize("sends", [False, True])
@pytest.mark.parametrize("pays_meanwhile", [False, True])
async def test_an_interrupted_creation_pays_one_bond(parent, access, tmp_path, sends, pays_meanwhile):
    file = tmp_path / "shop.json"
    await create_until_killed(access, file, sends=sends)
    if pays_meanwhile:
        await parent.transact(OWNER, b"", 1, BOB.address)
    assert [await create(access, file), await create(access, file)] == [1, 1]
    assert await views.read_count(access) == 1


@pytest.mark.long
async def test_a_displaced_creation_says_why_it_waits(parent, access, tmp_path, monkeypatch):
    file, reasons = tmp_path / "shop.json", []
    await create_until_killed(access, file, sends=False)
    await parent.transact(OWNER, b"", 1, BOB.address)
    monkeypatch.setattr(access, "final_nonce", AsyncMock(side_effect=[0, 1, 1]))
    assert await create(access, file, report=lambda wait, _: reasons.append(wait.reason)) == 1
    assert ["took its place" in each for each in reasons[:2]] == [True, False]


async def test_only_a_final_number_is_returned(parent, access, tmp_path, monkeypatch):
    genesis, waits, resume = parent.chain.head.hash, asyncio.Queue(), asyncio.Event()
    parent.finality_lag = 100
    monkeypatch.setattr(access, "finalised_number", parent.access.finalised_number)
    await create_until_killed(access, tmp_path / "shop.json", sends=True)
    await parent.mine()
    monkeypatch.setattr(access, "wait_head", lambda *_: resume.wait())
    task = asyncio.create_task(
        create(access, tmp_path / "shop.json", report=lambda w, _: waits.put_nowait(w))
    )
    assert "finality" in (await waits.get()).step
    with pytest.raises(OperatorError, match="another process"):
        await create(access, tmp_path / "shop.json")
    await parent.revert_to(genesis)
    await parent.transact(BOB, calls.create_call(), BOND)
    parent.finality_lag = 0
    resume.set()
    assert await task == await views.read_count(access) == 2


async def test_a_creation_waits_a_while_for_money_that_was_undone(parent, access, tmp_path, monkeypatch):
    file, key = tmp_path / "shop.json", PrivateKey(b"\x77" * 32)
    with pytest.raises(ChainAccessError, match="funds"):
        await create_child(access, key, BOND, file, print, epoch_seconds=0)
    monkeypatch.setattr(access, "wait_head", lambda *_: parent.transact(BOB, b"", BOND + NOR, key.address))
    assert await create(access, file, key) == await views.read_count(access) == 1


async def test_two_names_get_two_children(access, tmp_path):
    numbers = await asyncio.gather(*(create(access, tmp_path / f"{name}.json") for name in ("shop", "till")))
    assert sorted(numbers) == [1, 2]


async def test_a_foreign_or_damaged_record_pays_nothing(access, tmp_path):
    file = tmp_path / "shop.json"
    await create_until_killed(access, file, sends=False)
    with pytest.raises(OperatorError, match="use that account"):
        await create(access, file, BOB)
    file.write_bytes(file.read_bytes()[:20])
    with pytest.raises(OperatorError, match="damaged"):
        await create(access, file)
    assert await views.read_count(access) == 0


async def through_the_window(parent, work):
    waiting = asyncio.Event()
    async with asyncio.TaskGroup() as group:
        group.create_task(work(lambda wait, _: wait.ends and waiting.set()))
        await waiting.wait()
        await parent.advance(HUB.window_seconds)


@pytest.mark.long
async def test_retiring_keeps_the_last_blocks_and_returns_the_bond(shop):
    parent = shop.parent
    async with shop.node() as node:
        paid, before = await shop.pay(node, ALICE, 0), await parent.access.balance(OWNER.address)
        await node.flush()
        await through_the_window(parent, lambda report: recover_bond(node.follower, node.sender, report))
    state = await views.read_child(parent.access, 1)
    assert (state.operator, state.last_hash, state.final) == (None, paid.block_hash, 2)
    assert await parent.access.balance(OWNER.address) > before + BOND - NOR


async def test_only_an_absent_operator_is_replaced(shop):
    parent, sender = shop.parent, shop.parent.sender(CAROL)
    async with shop.node():
        await shop.deposit(BOB)
    async with await Replica.open(parent.access, 1, shop.folder / "heir") as replica:
        follower = Follower(replica, sender)
        with pytest.raises(OperatorError, match="operates child 1"):
            await take_over(follower, sender, BOND, print)
        await parent.advance(2 * HUB.force_seconds)
        await through_the_window(parent, lambda report: take_over(follower, sender, BOND, report))
        await follower.close()
    async with shop.node("heir", key=CAROL) as node:
        await shop.pay(node, BOB, 0, ALICE.address, NOR)
        await shop.commit(node)
        assert balance(node, ALICE) == 101 * NOR
