"""What a story begins with."""

import asyncio
import random
from collections.abc import Callable
from pathlib import Path

from noria.execution.spec.chain_spec import GROUP_KIND
from tests.hosting.chain import hosting_chain
from tests.simulation.kernel.chain import Chain
from tests.simulation.kernel.network import Network
from tests.simulation.kernel.processes import ABANDONED, PROCESSES, Computer, Process
from tests.simulation.kernel.trace import Broken, fail, now


class World:
    """An empty folder, which is the working directory, a network, and the computers that a story names."""

    def __init__(self, folder: Path, seed: int) -> None:
        self.folder = folder
        self.seed = seed
        self.network = Network(self.dice("network"))
        self.chain: Chain | None = None
        self.is_group = False
        """Whether `create_chain` makes a group's chain."""
        self._computers: dict[str, Computer] = {}

    def dice(self, purpose: str) -> random.Random:
        """Return a generator for one purpose, so that leaving a step out changes few other draws."""
        return random.Random(f"{self.seed} {purpose}")

    def computer(self, name: str) -> Computer:
        if name not in self._computers:
            (self.folder / name).mkdir()
            self._computers[name] = Computer(name, self.folder / name)
        return self._computers[name]

    async def create_chain(self, miners: int = 3, **options) -> Chain:
        """Create a chain with the options of `hosting_chain`. Miner n has the peer id ``peer n``."""
        if self.is_group:
            options["extra_data"] = GROUP_KIND
        opening = hosting_chain(self.folder / "chain", miners, **{"base_fee_per_gas": 7, **options})
        ABANDONED.append(opening)
        process = Process("chain", self.computer("consensus"))
        self.chain = Chain(await opening.__aenter__(), process, self.dice("chain"))
        return self.chain

    def calm(self) -> None:
        """End all faults of the network, the chain, the disks and the clocks. The dead stay dead."""
        self.network.heal()
        if self.chain is not None:
            self.chain.heal()
        for computer in self._computers.values():
            computer.clock_offset = Computer.clock_offset
            computer.free_bytes = Computer.free_bytes
        for process in PROCESSES.values():
            process.disarm()

    def require(self, holds: object, invariant: str, details: object = "") -> None:
        """End the run if an invariant does not hold. This also works inside a callback of Noria's."""
        if not holds:
            fail(Broken(invariant, str(details)))

    async def until(self, condition: Callable[[], object], seconds: float, pause: float = 0.25) -> bool:
        """Wait for a condition, and return whether it has come true in time."""
        end = now() + seconds
        while not condition():
            if now() >= end:
                return False
            await asyncio.sleep(pause)
        return True
