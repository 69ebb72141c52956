"""Customers pay on a kept child while its nodes die. In the end, only the first keeper is left."""

import random
from contextlib import closing
from functools import partial

from noria.childchain.hub import events
from noria.childchain.operator import collector
from noria.childchain.parent import ParentHistory
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.kept_blocks import SIGNED_FILE
from noria.childchain.replica.signed_batches import SignedBatches
from tests.childchain.operator.shop import CAROL
from tests.simulation.children.kept.stage import MACHINES, OPERATOR, ROSTER, KeptStage
from tests.simulation.children.kept.steps import Challenge, Deposit, Kill, Lose, Pay, Reorganise, Restart
from tests.simulation.children.stranger import Record
from tests.simulation.kernel.storms import Scenario
from tests.simulation.kernel.world import World

SETTLING_BLOCKS_MAX = 60


async def play(world: World, steps: list) -> None:
    stage = await KeptStage.open(world)
    stage.after_block = partial(check_block, stage)
    for step in steps:
        await step.play(stage)
    world.calm()
    await Restart().play(stage)
    await settle(stage)
    # A posted batch shows that the keepers are back, so the one after it is kept.
    for _ in range(2):
        await Pay().play(stage)
        await settle(stage)
    await check_end(stage)


async def settle(stage: KeptStage) -> None:
    for _ in range(SETTLING_BLOCKS_MAX):
        await stage.mine()
        record = Record.of(stage.chain.events)
        node = stage.nodes.get(OPERATOR)
        if node and node.chain.head.hash == node.safe() and not record.open_challenges:
            return
    stage.world.require(False, "the operator commits and proves its blocks")


def check_block(stage: KeptStage) -> None:
    require = stage.world.require
    happened = stage.chain.events
    challengers = {each.challenger for each in happened if isinstance(each, events.Challenged)}
    require(challengers <= {CAROL.address}, "no keeper challenges a true batch")
    copies = {each.batch: 0 for each in happened if isinstance(each, events.Kept)}
    for machine in range(OPERATOR):
        with closing(SignedBatches(stage.processes[machine].computer.folder / SIGNED_FILE)) as disk:
            for batch in copies:
                copies[batch] += disk.blocks(batch.n, batch.blocks_root) is not None
    for batch, count in copies.items():
        require(count >= ROSTER.need, "the signers hold each kept batch", f"batch {batch.n}")


async def check_end(stage: KeptStage) -> None:
    require = stage.world.require
    last = Record.of(stage.chain.events).live[-1]
    await stage.world.until(lambda: stage.nodes[0].safe() == last.last_hash, 5)
    for machine in MACHINES[1:]:
        stage.processes[machine].kill()
    newcomer = await Replica.open(
        stage.chain.access, 1, stage.world.folder / "new", directory=stage.directory
    )
    await newcomer.sync()
    require(newcomer.safe.hash == last.last_hash, "one current keeper suffices", newcomer.missing)
    is_unchanged = stage.confirmed and all(map(newcomer.engine.is_canonical, stage.confirmed))
    require(is_unchanged, "no confirmed payment changes")
    has_quorum = len(ROSTER.keepers) - len(stage.lost) >= ROSTER.need
    require(bool(newcomer.history.summary(last)) == has_quorum, "the operator returns to its keepers")


def draw(dice: random.Random) -> list:
    troubles = [
        lambda: Kill(dice.choice(MACHINES), "write", dice.randrange(40)),
        lambda: Kill(dice.randrange(OPERATOR), "response", dice.randrange(2)),
        lambda: Kill(OPERATOR, "answer", dice.randrange(4)),
        lambda: Lose(dice.randrange(1, OPERATOR)),
        lambda: Reorganise(dice.randint(1, 4)),
        Restart,
        Deposit,
        Challenge,
    ]
    weights = [dice.choice((1, 4)) for _ in troubles]
    steps = []
    for _ in range(dice.randint(3, 7)):
        steps += [each() for each in dice.choices(troubles, weights, k=dice.randint(1, 3))]
        steps.append(Pay(dice.choice((1, 2, 6))))
    return steps


def keepers_store_nothing() -> None:
    SignedBatches.add = lambda *_: None


def fetched_blocks_are_not_stored() -> None:
    ParentHistory.store_kept_blocks = lambda *_: None


def the_operator_never_posts() -> None:
    collector.Collector.is_posting = property(lambda _: False, lambda *_: None)


def the_operator_never_returns() -> None:
    collector.Collector.start_probe = collector.Collector.start_roll_call = lambda *_: None


_VARIANTS = (
    keepers_store_nothing,
    fetched_blocks_are_not_stored,
    the_operator_never_posts,
    the_operator_never_returns,
)
SCENARIO = Scenario(draw, play, {variant.__name__: variant for variant in _VARIANTS})
