"""A miner's offer, price and turns for GPUs."""

import time

import pytest

from noria.jail.gpus.devices import Gpu
from noria.jail.machine import Ended
from noria.jail.miner import runs
from noria.jail.protocol.calls import Call
from noria.jail.protocol.shapes import shape_lack
from noria.market.messages import Shape
from noria.work.units.receipts import Status
from tests.market.miner.conftest import echo, modules, pinned, pool, spin  # noqa: F401
from tests.market.miner.fake_chain import PRICE
from tests.market.miner.world import a_miner
from tests.native.miner_world import GIB, RICH, SECOND, World, call

pytestmark = pytest.mark.slow
GPUS = tuple(Gpu("NVIDIA", "", "", size * GIB, "", "") for size in (80, 8))
ONE = {"gpus": 1, "gpu_cores": 16}


@pytest.fixture
async def world(tmp_path, pool, pinned):  # noqa: F811
    made = World(cores=4, gpus=GPUS)
    async with a_miner(tmp_path, pool, pinned, workers=4, start_native=made.host) as made.miner:
        yield made


async def test_an_offer_describes_the_gpus(world):
    offer = await world.offer()
    assert (offer.shapes, offer.gpus, offer.gpu_cores) == ((Shape(4, 4 * GIB, (80 * GIB, 8 * GIB)),), 2, 16)


def test_one_machine_must_have_everything():
    shapes = Shape(64, GIB), Shape(4, GIB, (GIB,), 60)
    assert not shape_lack(shapes, Call(64, GIB, 61, b""))
    assert shape_lack(shapes, Call(8, GIB, 1, b"", gpus=1)) == "has 4 cores (needed: 8)"
    assert "60 s, not 61 s" in shape_lack(shapes, Call(1, GIB, 61, b"", gpus=1))


async def test_too_many_too_large_and_too_cheap_gpus_are_refused(world):
    boss = await world.hire()
    changes = {"gpus": 3}, {"gpus": 2, "gpu_memory_bytes": 9 * GIB}, {"gpu_cores": 15}
    units = [call(boss, number, **ONE | change) for number, change in enumerate(changes)]
    assert await boss.order(*units) == [(number, "machine") for number in range(3)]


async def test_a_call_costs_the_agreed_price_also_at_its_time_limit(world):
    boss = await world.hire()
    await boss.order(call(boss, 0, **ONE), call(boss, 1, **ONE), voucher=RICH)
    (await world.run(1)).settle(Ended(Status.OUT_OF_FUEL, b"", b"", 60_000))
    world.runs[0].end(milliseconds=2_000)
    await world.until(lambda: world.status("kept") == 2)
    while len(boss.results) < 2:
        await boss.collect()
    assert int(boss.last.earned) == 17 * 62 * SECOND * PRICE


async def test_a_call_that_waits_for_gpus_holds_back_only_calls_with_gpus(world):
    first, both, later, plain = [await world.hire(job) for job in range(1, 5)]
    await first.order(call(first, 0, **ONE), voucher=RICH)
    assert (await world.run(0)).gpus == (1,)
    await both.order(call(both, 1, gpus=2, gpu_cores=16), voucher=RICH)
    await later.order(call(later, 2, **ONE))
    await plain.order(call(plain, 3))
    assert (await world.run(1)).gpus == ()
    assert world.status("reservedGpus") == 1
    world.runs[0].end()
    assert (await world.run(2)).gpus == (0, 1)
    world.runs[2].end()
    assert (await world.run(3)).gpus == (1,)


async def test_a_wait_for_gpus_ends_only_orphans_with_gpus(world, monkeypatch):
    monkeypatch.setattr(runs, "ORPHAN_SECONDS", 0)
    gone, boss = [await world.hire(job) for job in (1, 2)]
    await gone.order(call(gone, 0, is_resumable=True, **ONE), call(gone, 1, is_resumable=True))
    await world.run(1)
    world.miner.chain.close(1)
    await world.until(lambda: world.status("orphans") == 2)
    await boss.order(call(boss, 2, gpus=2, gpu_cores=16))
    await world.run(2)
    assert [run.call.nonce for run in world.runs if run.cancelled()] == [b"0"]


async def test_a_call_that_ends_in_time_uses_a_gpu_for_which_an_earlier_one_waits(world):
    first, both, later = [await world.hire(job) for job in range(1, 4)]
    await first.order(call(first, 0, seconds=600, **ONE), voucher=RICH)
    (await world.run(0)).limit_ends_at = time.monotonic() + 600
    await both.order(call(both, 1, gpus=2, gpu_cores=16), voucher=RICH)
    await later.order(call(later, 2, seconds=700, **ONE), call(later, 3, **ONE), voucher=RICH)
    assert (await world.run(1)).call.nonce == b"3"
    world.runs[1].end()
    world.runs[0].end()
    assert (await world.run(2)).gpus == (0, 1)


async def test_a_reservation_keeps_the_cores_while_a_call_in_the_gap_has_its_gpu(world):
    first, large, later = [await world.hire(job) for job in range(1, 4)]
    await first.order(call(first, 0, seconds=600), voucher=RICH)
    (await world.run(0)).limit_ends_at = time.monotonic() + 600
    await large.order(call(large, 1, cores=4, gpus=2, gpu_cores=16), voucher=RICH)
    await later.order(call(later, 2, **ONE), call(later, 3, seconds=700), voucher=RICH)
    (await world.run(1)).end()
    world.runs[0].end()
    assert (await world.run(2)).call.nonce == b"1"
