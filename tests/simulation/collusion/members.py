"""The cartel's members. They share what they are sent, and know nothing else of the client."""

import asyncio
import random
from dataclasses import dataclass, field

from msgspec.structs import replace

from noria.market.messages import Hello, Order, Ordered, Refused
from noria.work.workers import Outcome
from tests.market.requester.fakes import PRICE, Entry
from tests.simulation.collusion.habits import Habit, Lie, Move, Refuse, SendTogether
from tests.simulation.collusion.machines import TimedAssignment, TimedMiner
from tests.simulation.kernel.trace import say


def _future() -> asyncio.Future:
    return asyncio.get_running_loop().create_future()


@dataclass
class Secret:
    """What the cartel knows of a unit with one fuel limit. `joined` ends when a further member is sent it."""

    holders: list["Colluder"] = field(default_factory=list)
    joined: asyncio.Future = field(default_factory=_future)
    lie: Outcome | None = None


class Conspiracy:
    """The members and their strategy. The job's number of replicas is on the chain, so they know it."""

    def __init__(self, seed: int, replicas: int) -> None:
        self.seed = seed
        self.replicas = replicas
        self.members: list[Colluder] = []
        self.habits: list[Habit] = []
        self.secrets: dict[tuple[bytes, int], Secret] = {}
        self.calm = _future()

    def chosen(self, rank: int | None) -> list["Colluder"]:
        return [member for member in self.members if rank in (None, member.rank)]

    def note(self, member: "Colluder", entry: Entry) -> "Errand":
        secret = self.secrets.setdefault((entry.data, entry.unit.fuel_limit), Secret())
        if member not in secret.holders:
            secret.holders.append(member)
            secret.joined.set_result(None)
            secret.joined = _future()
        return Errand(self, member, entry, secret, self.replicas)

    def give_up(self) -> None:
        if not self.calm.done():
            say("the cartel gives up its habits")
            self.habits.clear()
            self.calm.set_result(None)


@dataclass
class Errand:
    """One order to one member."""

    cartel: Conspiracy
    member: "Colluder"
    entry: Entry
    secret: Secret
    replicas: int

    def lot(self, habit: Habit) -> float:
        """Return a number below 1 on which all members agree for this unit and habit."""
        return random.Random(f"{self.cartel.seed} {habit} {self.entry.data}").random()

    def habits(self, kind: type) -> list:
        return [habit for habit in self.cartel.habits if isinstance(habit, kind) and habit.applies(self)]

    async def move(self, at: str) -> None:
        for habit in self.habits(Move):
            if habit.at == at:
                await habit.make(self)

    def lie(self) -> Outcome | None:
        habits = [each for each in self.habits(Lie) if each.after < len(self.member.assignment.entries)]
        if habits and self.secret.lie is None:
            say(self.member.name, f"lies about the {habits[0].about} of", self.entry.data.decode())
            self.secret.lie = habits[0].tell(self.entry.data, self.entry.unit.fuel_limit)
        return self.secret.lie


class ColludingAssignment(TimedAssignment):
    def __init__(self, member: "Colluder", job: int, k: int) -> None:
        super().__init__(member, job, k)
        self.demands: dict[int, int] = {}
        """Fuel by the unit's number."""

    def order(self, order: Order) -> Ordered:
        refused = {}
        for unit in order.units:
            errand = self.miner.cartel.note(self.miner, Entry(unit, unit.parts[0].data))
            if unit.number not in self.entries and (habits := errand.habits(Refuse)):
                refused[unit.number] = Refused(unit.number, habits[0].reason)
        super().order(replace(order, units=[unit for unit in order.units if unit.number not in refused]))
        return Ordered(list(refused.values()))

    async def run(self, entry: Entry) -> None:
        self.entries[entry.unit.number] = entry
        errand = self.miner.cartel.note(self.miner, entry)
        work = asyncio.create_task(self.miner.processor.run(entry.data, entry.unit.fuel_limit))
        try:
            await errand.move("order")
            while errand.lie() is None and not work.done():
                await asyncio.wait([work, errand.secret.joined], return_when=asyncio.FIRST_COMPLETED)
            outcome = errand.lie() or work.result()
        finally:
            work.cancel()
        if entry.sealed:
            self.commit(entry, outcome)
            if not errand.habits(SendTogether):
                await errand.move("commitment")
                await self.asked_to_reveal(entry)
        await errand.move("reveal")
        self.deliver(entry, outcome)

    def running(self) -> int:
        """A member always claims to be at work, so that the job does not give up on it."""
        return len(self.units)

    def needed(self) -> int:
        return self.earned + PRICE * max(self.demands.values()) if self.demands else super().needed()


class Colluder(TimedMiner):
    """A member. `rank` is its number in the cartel."""

    def __init__(
        self, cartel: Conspiracy, number: int, workers: int, slowness: float, latency: float
    ) -> None:
        super().__init__(number, workers, slowness, latency)
        self.name = f"cheat{number}"
        self.cartel = cartel
        self.rank = len(cartel.members)
        cartel.members.append(self)

    def open_assignment(self, hello: Hello) -> ColludingAssignment:
        return ColludingAssignment(self, hello.job, hello.k)
