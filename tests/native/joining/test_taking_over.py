"""A later job gets a shared unit's run or result only for the very call that has ended it."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from noria.jail.miner.kept import KeptResults
from noria.jail.miner.runs import CallOrder, Runs
from noria.jail.protocol.calls import Call
from noria.jail.protocol.joined import EarlierOutcome, FurtherCall, pack_earlier, pack_further
from noria.jail.protocol.outputs import pack_output
from noria.jail.run import Ended, Run
from noria.market.messages import BytesPart
from noria.work.files.manifest import EMPTY_FOLDER
from noria.work.units.receipts import Status

CALL = Call(cores=2, memory_bytes=1 << 28, seconds=60, nonce=b"", command=("sleep",), is_resumable=True)
OWN_UNITS = [bytes([number]) * 32 for number in range(3)]
OUTPUT = pack_output(b"", EMPTY_FOLDER)


def line_before(position):
    return pack_earlier([EarlierOutcome(1, OUTPUT, b"")] * position)


class Miner:
    """Has a shared unit, whose second call the machine announces as long."""

    def __init__(self, folder):
        self.run = Run()
        self.announced = asyncio.Event()
        kept = KeptResults(folder, SimpleNamespace(write_soon=lambda _: None), 1 << 20, float)
        self.runs = Runs(self, SimpleNamespace(memory_bytes=1 << 30), None, kept, lambda: None)
        self.shared = self.order(b"shared")
        section = pack_further([FurtherCall(0, b"", frozenset(), {})] * 2, OWN_UNITS)
        job = SimpleNamespace(replicas=1, requester=b"ann")
        record = SimpleNamespace(id=1, job=1)
        assignment = SimpleNamespace(record=record, job=job, logs={}, owner_of=bytes, jail_owner=1)
        parts = [None, BytesPart(section)]
        self.unit = SimpleNamespace(
            assignment=assignment, number=1, start_written=None, starts=0, parts=parts, files=None
        )
        self.shared.start(self.unit)

    def start(self, _owner, _call, _payload, _folder, _spool, on_log, *_, **__):
        on_log(0, line_before(1))
        asyncio.get_running_loop().call_soon(self.announced.set)
        return self.run

    def order(self, unit, call=CALL, requester=b"ann"):
        order = CallOrder(self.runs, requester, unit, call, b"", 0)
        self.runs.adopt(order)
        return order

    async def end(self, position, order):
        self.run.set_result(Ended(Status.OK, OUTPUT, line_before(position), 1000))
        await asyncio.wait([asyncio.wrap_future(order.future)])


@pytest.fixture
async def miner(tmp_path):
    miner = Miner(tmp_path)
    await asyncio.wait_for(miner.announced.wait(), 30)
    yield miner
    await miner.runs.close()


# A cluster that loses an agent runs the whole unit again, and another call may then be the last.
@pytest.mark.parametrize("last", range(3))
async def test_a_call_that_has_taken_over_a_run_gets_no_other_calls_outcome(miner, last):
    own = miner.order(OWN_UNITS[1])
    own.start(miner.unit)
    await miner.end(last, own)
    assert own.future.cancelled() == (last != 1)


@pytest.mark.parametrize("last", range(3))
async def test_a_kept_result_goes_to_no_other_call(miner, last):
    await miner.end(last, miner.shared)
    assert miner.order(OWN_UNITS[1]).is_known == (last == 1)


async def test_neither_another_account_nor_a_cheaper_order_takes_over_a_run(miner):
    assert not miner.order(OWN_UNITS[1], requester=b"bob").is_known
    assert not miner.order(OWN_UNITS[1], replace(CALL, cores=1, seconds=1)).is_known
    assert miner.order(OWN_UNITS[1], replace(CALL, command=("sleep", "9"), nonce=b"own")).is_known
