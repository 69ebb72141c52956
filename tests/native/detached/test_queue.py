"""What a miner holds for requesters that are away."""

import pytest

from noria.jail.miner import kept
from noria.market.messages import NATIVE_DETAILS, NATIVE_WINDOW, UNITS_MAX
from noria.market.miner import assignment, assignment_table
from tests.market.miner.conftest import echo, modules, pinned, pool, spin  # noqa: F401
from tests.market.miner.world import STRANGER, declined
from tests.native import miner_world
from tests.native.miner_world import RICH, call

pytestmark = pytest.mark.slow
world = miner_world.world


@pytest.mark.long
async def test_a_native_queue_takes_2048_calls(world):
    boss = await world.hire()
    for first in range(0, NATIVE_WINDOW, UNITS_MAX):
        assert await boss.order(*[call(boss, first + each) for each in range(UNITS_MAX)]) == []
    assert await boss.order(call(boss, NATIVE_WINDOW)) == [(NATIVE_WINDOW, "full")]
    welcome = await boss.hello(details=NATIVE_DETAILS)
    assert welcome.window == len(welcome.known) == 2_048


async def test_a_welcome_can_list_all_that_the_miner_knows(world, monkeypatch):
    monkeypatch.setattr(assignment, "UNIT_NUMBERS_MAX", 3)
    boss = await world.hire()
    await boss.order(call(boss, 0), call(boss, 1), call(boss, 2), voucher=RICH)
    (await world.run(0)).end()
    await boss.collect_all(1, cancel=[2], taken=[])
    assert await boss.order(call(boss, 3)) == [(3, "full")]


async def test_an_absent_account_leaves_storage_for_others(world, monkeypatch):
    monkeypatch.setattr(kept, "KEPT_MAX", 4)
    world.members.add(STRANGER.address)
    absent = await world.hire(1)
    await absent.order(*[call(absent, number, cores=2) for number in range(5)], voucher=RICH)
    for index in range(3):
        (await world.run(index)).end()
    await world.until(lambda: world.status("kept") == 3)
    other = await world.hire(2, requester=STRANGER.address)
    await other.order(call(other, 77))
    assert (await world.run(3)).call.nonce == b"77"


async def test_an_assignment_with_uncollected_results_is_not_evicted(world, monkeypatch):
    monkeypatch.setattr(assignment_table, "ASSIGNMENTS_MAX", 1)
    world.miner.chain.gas_price_wei = 10**18
    boss = await world.hire(1)
    await boss.order(call(boss, 0), voucher=RICH)
    (await world.run(0)).end(milliseconds=1)
    await boss.collect_all(1)
    assert await declined(world.hire(2)) == "busy"
    await boss.collect(0)
    assert (await world.hire(2)).job == 2
