"""A detached job on machines with unequal software."""

import pytest

from tests.market.miner.conftest import echo, modules, pinned, pool, spin  # noqa: F401
from tests.native.detached.detached_group import group as group

pytestmark = pytest.mark.long


async def test_a_machine_without_the_command_is_hired_but_gets_no_prepayment(group):
    await group.start(4, 1)
    group.machines[0].commands = ()
    async with group.client(range(4)) as client:
        await client.can_leave()
        lacking, equipped = client.runner.job.view().assignments

    assert (lacking.cap, lacking.ordered, equipped.ordered) == ("0", 0, 4)
