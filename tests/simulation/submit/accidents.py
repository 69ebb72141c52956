"""A weekend whose script has four parallel steps, and whose host restarts ten times and stalls five times.

The models are those of `weekend`. A stall stops the host's node for a minute. The script goes on, but reaches
nothing, because the relay is part of that node. Its view of the chain waits as a light client does.
"""

import asyncio
import math
from functools import partial
from pathlib import Path

from noria import NativeExecutor
from noria.market.requester.job_contract import JobContract
from noria.native.matchmaking.search import NativeSearch
from tests.simulation.kernel.processes import current
from tests.simulation.kernel.trace import now
from tests.simulation.kernel.world import World
from tests.simulation.submit.weekend import RELEASE_SECONDS, WALLET_WEI, Story, Weekend

RESTARTS = 10
STALL_SECONDS = 60
STEPS = 4
MOMENTS = (
    (NativeExecutor, "__init__"),
    (NativeSearch, "offer_of"),
    (JobContract, "open"),
    (Story, "_note_run"),
    (JobContract, "close"),
)
"""A stall begins with each of these: the first connection, the hiring, an opening, a call and a closing."""


class Accidents(Story):
    def __init__(self, world: World, terms: Weekend) -> None:
        self.stalls = 0
        self._armed: set[str] = set()
        self._stalled_until = 0.0
        self._results: dict[int, bytes] = {}
        for owner, name in MOMENTS:
            self._stall_at(owner, name)
        super().__init__(world, terms)
        self.group.steps = [partial(self._one_step, number) for number in range(STEPS)]

    def _stall_at(self, owner: type, name: str) -> None:
        method = getattr(owner, name)

        def stall_first(*arguments, **options):
            host = self.group.members[0]
            is_due = name in self._armed and now() >= self._stalled_until
            if is_due and not (current().is_dead or current().name.startswith("wrapper")):
                self._armed.remove(name)
                self.stalls += 1
                self._stalled_until = now() + STALL_SECONDS
                self.world.network.cut(host.computer, STALL_SECONDS)
                host.process.stall(STALL_SECONDS)
            return method(*arguments, **options)

        setattr(owner, name, stall_first)

    def _one_step(self, number: int, project: Path) -> None:
        self.starts += not number
        numbers = range(len(self.seconds))
        own = numbers[number::STEPS]
        self._results.update(zip(own, self._step(project, f"step{number}", own), strict=True))
        if len(self._results) == len(numbers):
            (project / "summary").write_bytes(b"\n".join(self._results[each] for each in numbers))
            self.ended_at = now()

    async def _restart_ten_times(self) -> None:
        """Restart at any moment of a start. Far more than three restarts fall into ten minutes."""
        dice = self.world.dice("host")
        for restart in range(1, RESTARTS + 1):
            await self.world.until(lambda restart=restart: self.starts == restart, math.inf)
            await asyncio.sleep(dice.uniform(0, 6))
            await self._leave(self.group.members[0], "down", dice.uniform(1, 3))
            self._results.clear()

    async def play(self) -> None:
        require = self.world.require
        await self.group.start(WALLET_WEI)
        friday = now()
        self.record = await self.group.submit(self.weekend.budget, "3d")
        await asyncio.wait([self.group.chain.process.serve(self._restart_ten_times())], timeout=1200)
        self._armed = {name for _, name in MOMENTS}
        await self.world.until(lambda: self.ended_at, 3600, 1)
        require(self.ended_at, "all calls finish", f"{len(self.saved)} are saved after {self.starts} starts")
        require(
            (self.starts, self.stalls) == (RESTARTS + 1, len(MOMENTS)), "all accidents happen", self._armed
        )
        await asyncio.sleep(RELEASE_SECONDS)
        await self._collect()
        await self._audit(self.ended_at - friday)


async def play(world: World, terms: Weekend) -> None:
    await Accidents(world, terms).play()
