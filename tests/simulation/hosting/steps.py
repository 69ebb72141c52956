"""What the stranger, the honest owner and the chain do. Small numbers select roles and arguments."""

import asyncio
import time
from dataclasses import dataclass, replace
from functools import partial

from noria.hosting import messages as wire
from noria.work.units.ids import blob_id
from tests.simulation.hosting.stage import SECRET, Stage
from tests.simulation.hosting.stranger import STATES, Stranger, pick
from tests.simulation.kernel.trace import say


@dataclass(frozen=True)
class HostileHosts:
    """How many of the shop's first hosts are the stranger's, and whether the shop is wary."""

    count: int = 0
    is_wary: bool = False

    async def play(self, stage: Stage, stranger: Stranger) -> None:
        """The stage has read this before it was built."""


@dataclass(frozen=True)
class Pause:
    """The calls between two pauses share a block."""

    seconds: float = 1

    async def play(self, stage: Stage, stranger: Stranger) -> None:
        await asyncio.sleep(self.seconds)


@dataclass(frozen=True)
class Call:
    """The stranger sends the first of these functions that the contract would accept, or else the last."""

    functions: tuple[str, ...]
    name: str
    role: int = 0
    arguments: int = 0

    async def play(self, stage: Stage, stranger: Stranger) -> None:
        await stranger.process.spawn(stranger.call(self.functions, self.name, self.role, self.arguments))


@dataclass(frozen=True)
class Show:
    """The stranger's miners sign a head, which may be malformed, and invite an honest host to it."""

    name: str
    state: int = 0
    update: int = 0

    async def play(self, stage: Stage, stranger: Stranger) -> None:
        await stranger.process.spawn(stranger.show(self.name, self.state, self.update))


@dataclass(frozen=True)
class Ask:
    """The stranger asks an honest host for the owner's code, and then sends one other request."""

    name: str
    host: int = 0
    request: int = 0

    async def play(self, stage: Stage, stranger: Stranger) -> None:
        ask = partial(stranger.ask, self.name, self.host)
        answer = await stranger.process.spawn(ask(wire.GetChunks((blob_id(SECRET),))))
        stage.world.require(SECRET not in answer, "only its owner gets an application's data")
        bodies = [
            wire.GetStatus(),
            wire.GetLogs(),
            *(wire.Offer(each.manifest) for each in STATES),
            *(wire.Install(bytes(size)) for size in (9, 999)),
            wire.Visit(b"POST /row HTTP/1.1\r\n\r\n", int(time.time()), bytes([self.host]) * 16),
            wire.Visit(b"GET /row HTTP/1.1\r\n\r\n", int(time.time()), bytes(16), is_read=True),
            wire.Install(await stranger.native_update(self.name)),
        ]
        stranger.process.serve(ask(pick(bodies, self.request)))


@dataclass(frozen=True)
class Command:
    """The honest owner begins to ``deploy``, ``reset`` or ``top_up``."""

    command: str
    name: str

    async def play(self, stage: Stage, stranger: Stranger) -> None:
        stage.command(getattr(stage, self.command), self.name)


@dataclass(frozen=True)
class Reorganise:
    """Replace the last blocks. A call of the stranger overtakes their transactions."""

    depth: int
    first: Call

    async def play(self, stage: Stage, stranger: Stranger) -> None:
        stage.world.chain.reorganise(self.depth, partial(self.first.play, stage, stranger))
        await asyncio.sleep(1)


@dataclass(frozen=True)
class StallFinality:
    """A real chain needs hundreds of blocks, so this allows deeper reorganisations."""

    seconds: float

    async def play(self, stage: Stage, stranger: Stranger) -> None:
        stage.world.chain.stall_finality(self.seconds)


@dataclass(frozen=True)
class BaseFee:
    """Set the next block's base fee. It then falls by an eighth in each block."""

    wei: int

    async def play(self, stage: Stage, stranger: Stranger) -> None:
        say("the base fee becomes", self.wei)
        dev = stage.chain.chain
        dev._settings = replace(dev._settings, base_fee=self.wei)
