"""What a story says: who the cartel is, and what it does when.

A step names its own time, in slots since genesis, so leaving one out moves no other. It repeats `times`
times, `every` so many slots. `to` lists the honest nodes that get a message; the others get it by gossip.
"""

from dataclasses import dataclass

EVERYBODY = (0, 1, 2)


@dataclass(frozen=True)
class Founders:
    """The genesis. Three honest miners share the weight that remains."""

    percent: int = 30
    """The cartel's weight."""
    keys: int = 1
    """The number of miners among which the cartel splits it."""
    false_units: int = 0
    """How many of each member's 24 units have false receipts."""
    absent_percent: int = 0
    """The weight of a further miner that never comes online."""
    key_tries: int = 1
    """The cartel registers last, and picks the luckiest of so many keys."""
    delay: float = 0.1
    """The seconds that a message takes between honest nodes."""


@dataclass(frozen=True)
class Build:
    """Make blocks for the wins that the cartel has not used yet, however old they are."""

    at: float
    every: int = 1
    times: int = 1
    on: str = "head"
    """The parent: the honest `head`, the `private` branch, the latest `target` of honest votes that is not on
    the head's chain, the deepest fork point that wins a `race`, or the one that gives the best `seed`."""
    back: int = 0
    """Goes back by so many blocks from the head, or by so many targets."""
    blocks: int = 99
    honest_votes: bool = True
    own_votes: bool = False
    lie_seconds: float | None = None
    """How long a false unit runs on the first engine. Without it, wins that select one are forfeited."""
    true_seconds: float = 0.001
    to: tuple[int, ...] = EVERYBODY
    """Without a recipient, the blocks become the private branch."""

    async def play(self, cartel) -> None:
        await cartel.build(self)


@dataclass(frozen=True)
class Ambush:
    """Put one slow lie below the next target, if a key that has not lied yet wins this slot."""

    at: float
    every: int = 1
    times: int = 1
    aim: float = 0
    """The point of the next epoch at which the first engine finds the mismatch."""
    to: tuple[int, ...] = EVERYBODY

    async def play(self, cartel) -> None:
        await cartel.ambush(self.aim, self.to)


@dataclass(frozen=True)
class Publish:
    """Send the private branch, except for its last `keep` blocks."""

    at: float
    every: int = 1
    times: int = 1
    keep: int = 0
    to: tuple[int, ...] = EVERYBODY

    async def play(self, cartel) -> None:
        cartel.publish_private(self.keep, self.to)


@dataclass(frozen=True)
class Vote:
    """Vote on the head of an honest node, in public. Without this step, the cartel withholds its votes."""

    at: float
    every: int = 1
    times: int = 1
    like: int = 0
    to: tuple[int, ...] = EVERYBODY

    async def play(self, cartel) -> None:
        cartel.vote(self.like, self.to)
