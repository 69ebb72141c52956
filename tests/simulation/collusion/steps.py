"""What the user does, and what happens to honest miners. The cartel's steps are its `habits`."""

import asyncio
from dataclasses import dataclass

from tests.simulation.collusion.stage import JobStage
from tests.simulation.kernel.trace import say


@dataclass(frozen=True)
class Submit:
    """Submit units, which take the given `seconds` in turn, `pace` seconds apart.

    A heavy unit truly needs more than the first fuel limit.
    """

    count: int
    seconds: tuple[float, ...] = (1,)
    pace: float = 0
    is_heavy: bool = False

    async def play(self, stage: JobStage) -> None:
        for number in range(self.count):
            stage.submit(self.seconds[number % len(self.seconds)], is_heavy=self.is_heavy)
            if self.pace:
                await asyncio.sleep(self.pace)


@dataclass(frozen=True)
class SlowDown:
    """Let the units that an honest miner starts in the next `seconds` take `factor` times as long."""

    honest: int
    factor: float
    seconds: float

    async def play(self, stage: JobStage) -> None:
        def scale(factor: float) -> None:
            miner.processor.slowness *= factor

        miner = stage.honest[self.honest % len(stage.honest)]
        say(miner.name, "slows down")
        stage.troubled.add(miner.name)
        scale(self.factor)
        asyncio.get_running_loop().call_later(self.seconds, scale, 1 / self.factor)


@dataclass(frozen=True)
class Outage:
    """Take an honest miner off the network, `after` so many seconds. The story goes on meanwhile."""

    honest: int
    seconds: float
    after: float = 0

    async def play(self, stage: JobStage) -> None:
        miner = stage.honest[self.honest % len(stage.honest)]
        stage.troubled.add(miner.name)
        asyncio.get_running_loop().call_later(self.after, miner.leave, self.seconds)
