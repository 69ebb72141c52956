"""A job warns whenever it orders a call with destinations that a miner may have begun. Time is virtual."""

import asyncio
import warnings

import pytest
from msgspec.structs import replace

from noria import CallRetried
from noria.native.connections.repeats import NAMED_MAX
from noria.primitives.addresses import checksum_address
from tests.native.fake_miners import Miner, call_of, ended, native_job
from tests.native.virtual_jobs import miner_of, restart, virtual

LIST = ("db.noria.test:443",)


@pytest.fixture
def repeats(recwarn):
    warnings.simplefilter("always")
    return lambda: [str(each.message) for each in recwarn if each.category is CallRetried]


def consenting(number, **attributes):
    miner = Miner(number, **attributes)
    miner.machine = replace(miner.machine, connect=LIST)
    return miner


@pytest.mark.parametrize("connect", [LIST, ()])
@virtual
async def test_a_restart_warns_only_if_the_call_has_destinations(repeats, connect):
    miner = consenting(1)
    async with native_job(miner) as world:
        (unit,) = world.submit(call_of(2, connect=connect))
        unit.unit.label = "charge(7)"
        await asyncio.sleep(1)
        assert not repeats()
        await restart(miner)
        await unit
    assert len(miner.begun) == 2
    assert len(repeats()) == len(connect)
    assert all(f"{checksum_address(miner.address)} may have begun charge(7)" in each for each in repeats())


@virtual
async def test_a_call_that_leaves_an_absent_miner_warns(repeats):
    lost, other = consenting(1, cores=2), consenting(2)
    async with native_job(lost, other) as world:
        (unit,) = world.submit(call_of(2, connect=LIST))
        await asyncio.sleep(1)
        lost.is_up = False
        await unit
        assert lost.begun == other.begun == [unit.call.nonce]
        assert len(repeats()) == 1
        lost.is_up = True


@virtual
async def test_a_failed_machine_warns_and_a_filter_that_raises_loses_no_call(repeats):
    broken, sound = consenting(1, cores=4, failure="the jail has stopped answering"), consenting(2)
    warnings.simplefilter("error", CallRetried)
    async with native_job(broken, sound) as world:
        (unit,) = await world.run(call_of(connect=LIST))
    assert miner_of(unit) == sound.address
    assert len(repeats()) == 1


@virtual
async def test_neither_a_recalled_call_nor_a_stopped_one_is_a_repeat(repeats):
    busy, idle = consenting(1, cores=2), consenting(2)
    async with native_job(busy, idle) as world:
        busy.busy_until = 30  # Its last report still shows room.
        (unit,) = await world.run(call_of(connect=LIST))
        (stopped,) = world.submit(call_of(5, connect=LIST))
        await asyncio.sleep(1)
        world.job.stop(stopped.unit)
    assert miner_of(unit) == idle.address
    assert busy.orders
    assert unit.call.nonce not in busy.begun
    assert not repeats()


@virtual
async def test_a_miner_that_loses_many_calls_causes_few_warnings_and_hides_no_later_loss(repeats):
    miner = consenting(1, cores=2 * NAMED_MAX)
    async with native_job(miner) as world:
        units = world.submit(*(call_of(2, limit=10, connect=LIST) for _ in range(2 * NAMED_MAX)))
        await asyncio.sleep(1)
        await restart(miner)
        await ended(units)
        assert len(repeats()) == NAMED_MAX + 1
        assert "further calls" in repeats()[-1]
        (later,) = world.submit(call_of(2, connect=LIST))
        later.unit.label = "later()"
        await asyncio.sleep(1)
        await restart(miner)
        await later
    assert "may have begun later()" in repeats()[-1]
