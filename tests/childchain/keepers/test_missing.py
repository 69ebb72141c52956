"""Watchers challenge a kept batch that nobody supplies, and an operator that withholds gains little by it."""

import asyncio

import pytest
from structlog.testing import capture_logs

from noria.childchain.follower.missing import RETRY_SHARE
from noria.childchain.hub import calls, views
from noria.childchain.hub.prices import challenge_deposit
from noria.childchain.node import view
from noria.primitives.hexes import format_data
from noria.primitives.times import format_time
from noria.primitives.types import NOR
from tests.childchain.keepers.shop import KEEPERS, proposal_of
from tests.childchain.operator.shop import BOB, CAROL, HUB, OWNER, serving

pytestmark = pytest.mark.long

WINDOW = HUB.window_seconds
RETRIES = WINDOW // RETRY_SHARE
DEPOSIT = challenge_deposit(0)


class Withholder:
    """An operator that has all keys. It serves only the `released` batches, and can prove any."""

    def __init__(self, shop, thief):
        self.shop, self.thief, self.replica = shop, thief, thief.replica
        self.released = 0
        shop.directory.nodes["withholder"] = self._serve
        shop.directory.given = [shop.directory.named("withholder")]

    async def _serve(self, method, n, root, *first, kind):
        return format_data(self.replica.kept.held(n, bytes.fromhex(root[2:]))) if n <= self.released else None

    async def commit(self, blocks=3):
        proposal = proposal_of(*await self.thief.draft(blocks=blocks))
        self.replica.history.store_kept_blocks(proposal.batch, proposal.blocks)
        batch = await self.shop.commit_kept(proposal)
        await self.replica.sync()
        return batch

    async def challenges(self):
        await self.replica.sync()
        history = self.replica.history
        batches = map(history.batch, range(1, history.last_batch.n + 1))
        return [each for batch in batches for each in history.challenges_to(batch)]

    async def answer(self):
        await self.replica.sync()
        for each in self.replica.history.open_challenges():
            proof = await self.replica.prove_call(self.replica.history.batch(each.n), each.index)
            await self.shop.parent.transact(OWNER, proof)


@pytest.fixture
async def withholder(lone):
    return Withholder(lone, await lone.thief())


async def watch(shop, seconds):
    await shop.parent.advance(seconds)
    for node in shop.keepers.values():
        await node.follower.settle()


async def test_a_lost_batch_is_challenged_after_half_of_its_window_and_removed(lone, withholder):
    batch = await withholder.commit()
    keeper = lone.keepers[0]
    with capture_logs() as logs:
        await keeper.step()
    deadline = format_time(batch.time + WINDOW)
    assert deadline in view.status(keeper)["warning"]
    (alarm,) = (each for each in logs if each["event"] == "child_at_risk")
    assert deadline in alarm["deadline"]
    assert alarm["this_node_challenges"] == format_time(batch.time + WINDOW // 2)
    before = await lone.parent.access.balance(KEEPERS[0].address)
    await watch(lone, WINDOW // 2 - 10)
    assert await withholder.challenges() == []
    await watch(lone, 20)
    assert [each.index for each in await withholder.challenges()] == [batch.count - 1]
    await watch(lone, 2 * HUB.answer_seconds)
    await watch(lone, 1)
    assert (keeper.replica.missing, keeper.replica.history.last_batch) == (None, None)
    assert await lone.parent.access.balance(KEEPERS[0].address) > before + HUB.bond_min_wei // 5


@pytest.mark.parametrize("answers_at_once", [True, False])
async def test_an_operator_that_withholds_batch_after_batch_takes_one_deposit_in_a_window(
    lone, withholder, answers_at_once
):
    """It releases each batch once that is challenged. The watcher restarts, and loses its disk."""
    parent = lone.parent
    before = await parent.access.balance(KEEPERS[0].address)
    for tick in range(30):
        await withholder.commit(blocks=1)
        if not answers_at_once and tick % 2:
            await withholder.answer()
        await watch(lone, WINDOW // 12 if answers_at_once else WINDOW // 24)
        if answers_at_once:
            await withholder.answer()
        history = withholder.replica.history
        # It also releases what can no longer be challenged, so that the watcher always has a target.
        expired = sum(history.batch(n).time + WINDOW * 0.9 < parent.now() for n in range(1, tick + 2))
        withholder.released = max([expired, *(each.n for each in await withholder.challenges())])
        if tick % 10 == 9:
            await lone.stop_keeper(0)
            (lone.folder / "keeper-0").rename(lone.folder / f"lost-{tick}")
            await lone.start_keeper(0)
    await withholder.answer()
    times = [each.time for each in await withholder.challenges()]
    assert len(times) == (2 if answers_at_once else 1)
    assert times[-1] - times[0] >= WINDOW * (len(times) - 1)
    loss = before - await parent.access.balance(KEEPERS[0].address)
    assert loss < len(times) * (DEPOSIT + NOR // 100)


async def test_a_challenge_without_a_block_yet_prevents_a_second_one(lone, withholder, monkeypatch):
    for _ in range(3):
        await withholder.commit()
    await lone.parent.advance(WINDOW * 9 // 10)
    keeper = lone.keepers[0]
    sent = []

    async def pending(*call, **_):
        sent.append(call)
        await asyncio.Event().wait()

    monkeypatch.setattr(keeper.sender, "send_call", pending)
    await keeper.step()
    await lone.parent.advance(RETRIES)
    await keeper.step()
    while not sent:
        await asyncio.sleep(0)
    for withholder.released in (1, 2):
        await keeper.step()
        await lone.parent.advance(RETRIES)
        await keeper.step()
        assert keeper.replica.missing.batch.n == withholder.released + 1
    assert len(keeper.follower._running) == len(sent) == 1


async def test_many_watchers_pay_one_deposit_for_a_batch(shop):
    withholder = Withholder(shop, await shop.thief())
    await withholder.commit()
    await watch(shop, 1)
    await shop.parent.advance(WINDOW // 2)
    await asyncio.gather(*(node.follower.settle() for node in shop.keepers.values()))
    await withholder.answer()
    for _ in range(4):
        await watch(shop, WINDOW // 9)
    assert len(await withholder.challenges()) == 1


@pytest.mark.parametrize(("offline", "outage"), [(0.6 * WINDOW, 0.19 * WINDOW), (0.95 * WINDOW, RETRIES / 2)])
async def test_a_watcher_that_was_offline_first_keeps_asking(lone, withholder, offline, outage):
    await withholder.commit()
    await watch(lone, int(offline))
    await watch(lone, int(outage))
    withholder.released = 1
    await watch(lone, WINDOW // 30)
    assert lone.keepers[0].replica.safe_count == 1
    assert await withholder.challenges() == []


async def test_neither_restarts_nor_a_strangers_early_challenge_make_it_miss_the_window(lone, withholder):
    batch = await withholder.commit()
    await lone.parent.transact(BOB, calls.challenge_call(batch, batch.count - 1), 10 * NOR)
    await withholder.answer()
    for _ in range(9):
        await lone.stop_keeper(0)
        await lone.parent.advance(WINDOW // 10)
        await (await lone.start_keeper(0)).follower.settle()
    await watch(lone, RETRIES)
    challenger_of = {each.index: each.challenger for each in await withholder.challenges()}
    assert challenger_of == {batch.count - 1: BOB.address, batch.count - 2: KEEPERS[0].address}


async def test_a_watcher_that_gets_the_batch_after_all_proves_it_and_removes_nobody(lone, withholder):
    batch = await withholder.commit()
    await watch(lone, WINDOW * 9 // 10)
    await watch(lone, RETRIES)
    withholder.released = 1
    await watch(lone, HUB.answer_seconds * 3 // 4)
    await watch(lone, HUB.answer_seconds)
    history = lone.keepers[0].replica.history
    assert (len(history.challenges_to(batch)), history.open_challenge_count()) == (1, 0)
    assert (await views.read_child(lone.parent.access, 1)).operator == OWNER.address


async def test_a_watcher_warns_beforehand_that_it_keeps_its_last_deposit_for_a_false_block(lone, withholder):
    access = lone.parent.access
    spare = await access.balance(KEEPERS[0].address) - 3 * NOR
    await lone.parent.sender(KEEPERS[0]).send_call(CAROL.address, b"", spare)
    keeper = lone.keepers[0]
    await keeper.step()
    assert "keep at least 3.3" in keeper.shortage
    await withholder.commit()
    await watch(lone, WINDOW * 9 // 10)
    await watch(lone, RETRIES)
    assert await withholder.challenges() == []
    assert "keeps its last money" in keeper.follower.problem


async def test_a_node_without_a_batch_serves_no_old_state_as_the_present(lone, withholder):
    batch = await withholder.commit()
    account = format_data(BOB.address)
    call = {"from": account, "to": account}
    async with lone.node("new disk") as operator, serving(operator) as rpc:
        assert (await rpc("eth_syncing"))["highestBlock"] == hex(batch.last)
        for method, *params in (
            ("eth_getBalance", account),
            ("eth_getBalance", account, "pending"),
            ("eth_getTransactionCount", account, "latest"),
            ("eth_getTransactionCount", account, "pending"),
            ("eth_getCode", account, "latest"),
            ("eth_getStorageAt", account, "0x0", "latest"),
            ("eth_getProof", account, [], "latest"),
            ("eth_call", call, "latest"),
            ("eth_estimateGas", call),
            ("eth_getLogs", {"fromBlock": "0x0"}),
            ("eth_sendRawTransaction", format_data(lone.sign(BOB, 0))),
        ):
            assert "kept batch 1 are missing" in (await rpc.failure(method, *params)).message, method
        assert await rpc("eth_getBalance", account, "0x0") == "0x0"
        withholder.released = 1
        await operator.step()
        assert (await rpc("eth_syncing"), await rpc("eth_getBalance", account)) == (False, "0x0")
