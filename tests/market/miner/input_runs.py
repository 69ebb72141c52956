"""What `test_inputs.py` shares with other tests."""

import asyncio

from noria.market.messages import BlobPart
from noria.work.units.ids import blob_id
from tests.market.miner.folder_uploads import pinned_bytes
from tests.market.miner.working_units import ENOUGH
from tests.work.files.folders import SMALL_CHUNK
from tests.work.modules import turns

SIZE = 4 * SMALL_CHUNK
SHARE = 8 * SIZE


async def put(requester, seed, size=SIZE):
    data = seed.to_bytes(4) * (size // 4)
    assert (await requester.put(blob_id(data), data)).complete
    return BlobPart(blob_id(data), size)


async def run(requester, numbers):
    """Run units with different inputs, one after the other, and return whether each has weight."""
    for number in numbers:
        unit = requester.unit(number, turns(1_000), await put(requester, number))
        assert await requester.order(unit, voucher=ENOUGH) == []
        await requester.collect_all(len(requester.results) + 1)
        assert pinned_bytes(requester.miner) <= SHARE
    return [requester.results[number].weight > 0 for number in numbers]


async def approve_next(requester):
    """Wait for an offer without asking for one, and then for its commit."""
    async with asyncio.timeout(20):
        while not (offers := (await requester.collect(1_000)).offers):
            pass
    await requester.collect(0, approvals=requester.approvals(offers))
    # An offer can come between the last unit's end and its receipt. That input waits for the next commit.
    later = len(requester.results) - offers[-1].first_index - offers[-1].count
    await requester.miner.wait_until(lambda: requester.miner.uploads.inputs(1).weighted_bytes <= later * SIZE)
