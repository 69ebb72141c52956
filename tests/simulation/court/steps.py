"""What the stranger, the requester and the chain do."""

import asyncio
from dataclasses import dataclass

from noria.bindings.court.values import Stage
from tests.simulation.court.parties import Parties
from tests.simulation.court.stranger import ACTORS, MINERS, Stranger
from tests.simulation.kernel.trace import say


@dataclass(frozen=True)
class Call:
    """A call of the stranger. Calls without a pause between them share a block.

    The stranger waits up to `patience` blocks for the first one that accepts the call.
    """

    name: str
    actor: int = 0
    first: int = 0
    second: int = 0
    patience: int = 0

    async def play(self, parties: Parties, stranger: Stranger) -> None:
        for _ in range(self.patience):
            if await stranger.accepted_actor(self.name, ACTORS[self.actor], self.first, self.second):
                break
            await asyncio.sleep(1)
        say(self)
        await stranger.call(self.name, ACTORS[self.actor], self.first, self.second)


@dataclass(frozen=True)
class Reply:
    refuses: bool

    async def play(self, parties: Parties, stranger: Stranger) -> None:
        say(self)
        await stranger.set_reply(refuses=self.refuses)


@dataclass(frozen=True)
class Offend:
    """A miner of the stranger is slashed. The block's proposer may be the stranger too."""

    actor: int
    prover: int

    async def play(self, parties: Parties, stranger: Stranger) -> None:
        say(self)
        await stranger.offend(ACTORS[self.actor], MINERS[self.prover])


@dataclass(frozen=True)
class FallAsleep:
    """A miner of the stranger has missed the votes of `leak_epochs` epochs."""

    actor: int

    async def play(self, parties: Parties, stranger: Stranger) -> None:
        say(self)
        await stranger.fall_asleep(ACTORS[self.actor])


@dataclass(frozen=True)
class Dispute:
    """The requester starts its command, or kills it and starts it again."""

    async def play(self, parties: Parties, stranger: Stranger) -> None:
        parties.start_dispute()


@dataclass(frozen=True)
class RestartJuror:
    juror: int

    async def play(self, parties: Parties, stranger: Stranger) -> None:
        parties.restart_juror(self.juror)


@dataclass(frozen=True)
class Pause:
    seconds: float

    async def play(self, parties: Parties, stranger: Stranger) -> None:
        await asyncio.sleep(self.seconds)


@dataclass(frozen=True)
class AwaitVerdict:
    """Wait until the first open case is over."""

    async def play(self, parties: Parties, stranger: Stranger) -> None:
        await asyncio.sleep(1)
        waited = [case.number for case in await parties.cases() if case.stage < Stage.OVER][:1]
        while any(case.number in waited and case.stage < Stage.OVER for case in await parties.cases()):
            await asyncio.sleep(2)


@dataclass(frozen=True)
class Reorganise:
    depth: int

    async def play(self, parties: Parties, stranger: Stranger) -> None:
        parties.chain.reorganise(self.depth)


@dataclass(frozen=True)
class BaseFee:
    gwei: int

    async def play(self, parties: Parties, stranger: Stranger) -> None:
        say("the base fee becomes", self.gwei, "gwei")
        parties.dev.choose(base_fee=self.gwei * 10**9)
