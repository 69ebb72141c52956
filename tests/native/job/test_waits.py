"""Machines say why calls wait."""

from msgspec.structs import replace

from noria.market.messages import (
    AskActivity,
    NativeUse,
    WaitGroup,
    activity_digest,
)
from tests.market.miner.conftest import modules, pinned, pool  # noqa: F401
from tests.market.miner.fake_chain import BOSS, ROOT
from tests.native import miner_world
from tests.native.miner_world import GIB, call

world = miner_world.world
MEMBER = BOSS.sign(activity_digest(ROOT, "boss"))


async def test_a_member_learns_the_memory_in_use_and_why_calls_wait(world):
    boss = await world.hire()
    await boss.order(call(boss, 0, cores=2, memory_bytes=GIB), call(boss, 1))
    detailed = await world.miner.ask(AskActivity(MEMBER))
    assert (detailed.labels, detailed.native) == ((), NativeUse(2 * GIB, GIB, 0, 0))
    waits = [replace(each, latest=None, bound=None) for each in detailed.jobs[0].waits]
    assert waits == [WaitGroup("cores", 1, None)]
