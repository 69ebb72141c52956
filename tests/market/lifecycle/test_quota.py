"""The inputs of a job add up to many times its quota, with the real requester and the real miner."""

import asyncio
import gc
import secrets
import weakref

import pytest

from noria.bindings.market.views import read_batch
from noria.jail.protocol.calls import PROGRAM, Call, pack_header
from noria.market.requester.assignment import orders
from noria.market.requester.errors import NoMachine, UnitRefused
from noria.market.requester.units import WorkUnit, make_part
from tests.contracts.market import market_spec
from tests.contracts.network import with_wages
from tests.inference.streaming.conftest import patience  # noqa: F401
from tests.inference.streaming.world import PRICE
from tests.market.lifecycle.world import FUEL_LIMIT, GIB, INPUT, WAIT_SECONDS, Native, Verified, a_world
from tests.market.miner.conftest import modules, pool  # noqa: F401

pytestmark = pytest.mark.slow

SIZE = 64 << 10


@pytest.fixture(params=[Verified, Native])
async def world(request, tmp_path, pool, modules, patience):  # noqa: F811
    async with a_world(tmp_path, pool, modules[1], request.param()) as world:
        await world.open()
        limit_uploads(world, 3 * SIZE)
        yield world


def limit_uploads(world, share_bytes):
    [active] = world.miners[0].service._assignments
    uploads = world.miners[0].service._context.uploads_of(active.assignment)
    uploads.share_bytes = active.assignment.inputs._share_bytes = share_bytes
    uploads._store.quota_bytes = 4 * share_bytes


async def run(world, *blobs):
    program, first, fuel_limit = world.program.id, INPUT, FUEL_LIMIT
    if is_native := isinstance(world.kind, Native):
        call = Call(1, GIB, 1, secrets.token_bytes(8), python="3.12")
        program, first, fuel_limit = PROGRAM, pack_header(call), call.fuel_limit
    parts = make_part(first), *(make_part(data, is_shared=True) for data in blobs)
    future = asyncio.get_running_loop().create_future()
    callbacks = {"on_result": future.set_result, "on_error": future.set_exception}
    world.kind.job.add(WorkUnit(program, parts, fuel_limit, **callbacks))
    result = await asyncio.wait_for(asyncio.shield(future), WAIT_SECONDS)
    if is_native:
        result.release()
    return result.cost


@pytest.mark.long
async def test_all_units_run_once_and_a_dropped_input_is_sent_again(world):
    blobs = [bytes([number]) * SIZE for number in range(16)]
    costs = await asyncio.gather(*(run(world, data) for data in blobs))
    costs.append(await run(world, blobs[0], blobs[1]))
    await world.settle(sum(costs))


@pytest.mark.long
async def test_a_public_map_of_sixteen_quotas_is_paid_and_keeps_what_blocks_may_show(
    tmp_path,
    pool,  # noqa: F811
    modules,  # noqa: F811
    monkeypatch,
):
    monkeypatch.setattr(orders, "REORDER_SECONDS", 0.02)
    monkeypatch.setattr(orders, "ORDER_UPLOAD_BYTES", SIZE)  # It shrinks with the quota.
    spec = with_wages(market_spec(ask_price=PRICE))
    async with a_world(tmp_path, pool, modules[1], Verified(), spec=spec) as world:
        await world.open(public=True)
        limit_uploads(world, 2 * SIZE)
        blobs = [bytes([number]) * SIZE for number in range(16 * 8)]
        costs = await asyncio.gather(*(run(world, data) for data in blobs))
        [miner] = world.miners
        work = miner.service._context.archive._work
        await world.settle(sum(costs))
        batches = [await read_batch(world.chain, miner.address, root) for root in work.roots()]
        shown = [
            work.certificate(batch.root, offset)[1]
            for batch in batches
            for offset in range(0, batch.weight, costs[0] // PRICE)
        ]
        assert shown
        assert set(shown) <= {INPUT + data for data in blobs}


@pytest.mark.long
@pytest.mark.parametrize("sizes", [[4 * SIZE], [2 * SIZE, 2 * SIZE - 1]])
async def test_a_call_that_can_never_fit_fails_alone(world, sizes):
    with pytest.raises(
        (UnitRefused, NoMachine), match=r"needs 262,14\d bytes, and this miner has room for 196,608"
    ):
        await run(world, *map(bytes, sizes))
    assert await run(world, bytes(3 * SIZE)) > 0


@pytest.mark.parametrize("world", [Native], indirect=True)
async def test_a_released_native_result_does_not_hold_its_input(world):
    call = Call(1, GIB, 1, b"nonce", ("true",))
    part = make_part(pack_header(call))
    reference = weakref.ref(part)
    results = []
    world.kind.job.add(WorkUnit(PROGRAM, (part,), call.fuel_limit, on_result=results.append, on_error=print))
    del part
    gc.disable()
    try:
        await world.until(lambda: results)
        results[0].release()
        await world.until(lambda: reference() is None)
    finally:
        gc.enable()
