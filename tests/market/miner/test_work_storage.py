"""A stranger's job fills a miner's work archive."""

import pytest

from noria.chain.certificates.work_quota import FILE_OVERHEAD_BYTES
from tests.market.miner.input_runs import SIZE, approve_next, run
from tests.market.miner.working_units import working
from tests.market.miner.world import a_miner

pytestmark = [pytest.mark.slow, pytest.mark.long]

BATCH_BYTES = SIZE + 3 * FILE_OVERHEAD_BYTES


async def test_cheap_inputs_take_half_of_the_archive_until_they_leave_the_window(
    tmp_path, pool, pinned, spin
):
    """Attack: cheap jobs with large inputs fill a miner's work archive.

    A quota refuses new batches and deletes none. A refused batch is paid and credited without its approval.
    Half of the quota needs a million fuel per byte. Other batches below that rate can be crowded out for one
    window, and lose a fifth of their block rewards.
    """
    window = set()
    limits = {"work_bytes": 4 * BATCH_BYTES, "roots_in_window": lambda: window}
    async with a_miner(tmp_path, pool, pinned, **limits) as miner:
        stranger = await working(miner, spin)

        async def commit(number):
            assert await run(stranger, [number]) == [True]
            miner.chain.mine()
            await approve_next(stranger)

        for number in range(4):
            await commit(number)
        archived = miner.work.roots()
        assert len(archived) == 2
        assert miner.work.used_bytes <= 2 * BATCH_BYTES
        assert miner.chain.calls == ["settle_approved"] * 2 + ["settle"] * 2
        batches = miner.chain.state.batches.values()
        assert all(batch.paid and batch.credited for batch in batches)
        assert sorted(batch.root for batch in batches if batch.weight) == archived, "no slot can be lost"

        window.update(archived)
        miner.chain.mine(final=True)
        [active] = miner.service._assignments
        await miner.wait_until(lambda: not active.settler.has_pending_batches)
        await miner.service._prune_archive()
        assert miner.work.roots() == archived
        window.clear()
        await miner.service._prune_archive()
        await commit(4)
        assert miner.chain.calls[4:] == ["settle_approved"]
