"""A group of two to six members lives through nights, weekends, power cuts and partitions.

Meanwhile members join, leave and earn weight, and laptops open jobs. One member is restored from its keys or
from a copy of its folder. At the end all machines meet again, and must recover without anybody's help.
"""

from noria.chain import pruning
from noria.chain.group import idle_pace
from noria.node.sync.checkpoint import start
from tests.simulation.groups.invariants import check_recovery
from tests.simulation.groups.life import draw
from tests.simulation.groups.machines import MEMBERS_MAX, SimulatedGroup
from tests.simulation.groups.steps import Founders, Partition, Start
from tests.simulation.groups.variants import VARIANTS
from tests.simulation.kernel.storms import Scenario
from tests.simulation.kernel.trace import say
from tests.simulation.kernel.world import World

EVERYBODY = tuple(range(MEMBERS_MAX))


async def play(world: World, steps: list) -> None:
    founders = next((step for step in steps if isinstance(step, Founders)), Founders())
    group = await found(world, founders)
    await live(group, *(step for step in steps if step is not founders))
    await meet(group)


async def found(world: World, founders: Founders) -> SimulatedGroup:
    # Each story has a process of its own. A newcomer would otherwise replay so short a chain.
    start.YOUNG_BLOCKS = 1
    idle_pace.QUIET_RATIO = founders.quiet_ratio
    pruning.GROUP_PAUSE_BLOCKS = 0  # The earliest deletion is the most dangerous one.
    group = SimulatedGroup(world, founders.grants, founders.pruning)
    await Start(EVERYBODY).play(group)
    return group


async def live(group: SimulatedGroup, *steps) -> None:
    for step in steps:
        say(step)
        await step.play(group)


async def meet(group: SimulatedGroup) -> None:
    await live(group, Partition(), Start(EVERYBODY))
    await check_recovery(group)


SCENARIO = Scenario(draw, play, VARIANTS)
