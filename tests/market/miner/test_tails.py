"""Who can read the logs of running units, and how much."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from noria.market.messages import TAILED_BYTES_MAX, LogPiece, Position, TailLogs
from noria.market.miner import tails
from noria.market.miner.confidential import AdmittedKeys
from noria.node.services import market
from noria.primitives.addresses import checksum_address
from tests.market.miner.fake_chain import BOSS, PRICE
from tests.market.miner.world import STRANGER, Requester, a_miner, declined
from tests.native.miner_world import call, world  # noqa: F401
from tests.work.clipped_logs import check_clipped, rows
from tests.work.modules import READ, command, place, write

ENDLESS = command(READ + write(2) + b"\x03\x40\x0c\0\x0b")
CHATTY = command(READ + write(2) * 3)


async def tail(boss, positions, peer="boss"):
    request = TailLogs(boss.job, boss.k, [Position(*each) for each in positions.items()])
    return (await boss.miner.ask(request, peer)).pieces


@pytest.fixture
async def boss(tmp_path, pool, module):
    program = place(tmp_path, module)
    gets_logs = AsyncMock(return_value=True)
    async with a_miner(tmp_path, pool, {program.id: program.path}, gets_logs=gets_logs) as miner:
        miner.chain.open(1, program=program.id)
        made = Requester(miner, program.id)
        await made.hello()
        yield made
        await made.collect(0, cancel=[1])


@pytest.mark.long
@pytest.mark.parametrize("module", [ENDLESS], ids=["endless"])
async def test_only_a_members_own_session_reads_a_running_unit(boss, monkeypatch):
    monkeypatch.setattr(tails, "MEMBER_SECONDS", 0)
    assert await boss.order(boss.unit(1, b"hello", limit=10**12)) == []
    async with asyncio.timeout(60):
        while not await tail(boss, {1: 0}):
            await asyncio.sleep(0.02)
    assert await tail(boss, {1: 2, 7: 0}) == [LogPiece(1, 2, b"llo")]
    assert await tail(boss, {1: 5}) == await tail(boss, {1: 2**53}) == []
    assert await declined(tail(boss, {1: 0}, "other")) == "no-session"
    boss.miner.gets_logs.assert_awaited_with(BOSS.address)
    boss.miner.gets_logs.return_value = False
    assert await declined(tail(boss, {1: 0})) == "not-member"
    boss.miner.gets_logs.return_value = True
    await boss.collect(0, cancel=[1])
    assert await tail(boss, {1: 0}) == []


@pytest.mark.slow
@pytest.mark.parametrize("module", [CHATTY], ids=["chatty"])
async def test_a_result_has_the_start_and_the_end_of_a_long_log(boss):
    data = rows(5000)
    await boss.order(boss.unit(1, data), voucher=10**7 * PRICE)
    await boss.collect_all(1)
    check_clipped(boss.results[1].log, 3 * data)
    assert await tail(boss, {1: 0}) == []


async def test_a_confidential_job_is_refused_even_for_a_member():
    served = tails.LogTailServer(SimpleNamespace(gets_logs=AsyncMock(return_value=True)))
    assert (
        await declined(served.answer(TailLogs(1, 0, []), SimpleNamespace(keys=AdmittedKeys()))) == "malformed"
    )


async def test_a_native_log_is_bounded_and_ends_with_the_membership(world):  # noqa: F811
    boss = await world.hire()
    await boss.order(call(boss, 1))
    (await world.run(0)).on_log(0, bytes(99_999) + b"end")
    answer = await world.miner.ask(TailLogs(1, 0, [Position(1, 0)] * 256))
    assert sum(len(piece.data) for piece in answer.pieces) == TAILED_BYTES_MAX
    assert answer.pieces[0].data.endswith(b"end")
    world.members.clear()
    await world.next_head()
    await world.until(world.runs[0].done)
    assert await declined(tail(boss, {1: 0})) == "not-member"


@pytest.mark.parametrize(
    ("kind", "listed", "served"),
    [
        (b"noria-devnet", [], [BOSS, STRANGER]),
        (b"noria-group", [], [BOSS]),
        (b"noria-public", [], []),
        (b"noria-public", [checksum_address(STRANGER.address)], [STRANGER]),
        (b"noria-group", [checksum_address(STRANGER.address)], [STRANGER]),
    ],
)
async def test_a_node_serves_its_list_or_the_members_or_a_local_network(monkeypatch, kind, listed, served):
    monkeypatch.setattr(market, "is_member", AsyncMock(side_effect=lambda _, who: who == BOSS.address))
    config = SimpleNamespace(native_for=listed)
    spec = SimpleNamespace(extra_data=kind, is_public=kind == b"noria-public")
    node = SimpleNamespace(spec=spec, config=config, access=None)
    assert [key for key in (BOSS, STRANGER) if await market.gets_logs(node, key.address)] == served
