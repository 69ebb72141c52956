"""Whole jobs on the real draw and the real `Scheduler`, without sessions or signatures.

A unit costs a small part of what it costs in a story, so that a test can measure a risk of one in a hundred.
"""

import asyncio
import random
from collections import Counter
from dataclasses import dataclass
from functools import partial

from noria.bindings.access import MinerContact
from noria.bindings.market.values import DrawnMiner
from noria.market.requester.assignment.pace import Pace
from noria.market.requester.job_contract import DrawTicket
from noria.market.requester.lifecycle.tickets import DrawRules, draw_tickets
from noria.market.requester.scheduling.scheduler import Scheduler
from noria.market.requester.units import Claim, Replica, WorkUnit, make_part
from noria.market.requester.verification.verified_result import Reviser, SignedReceipt
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Receipt, Status
from noria.work.workers import Outcome

RIGHT = b"right"
WRONG = b"wrong"
HIRED = 4
FLOOR = 10
POPULATION = 1_000


@dataclass(frozen=True)
class Contest:
    """A kind of job and of cartel.

    Attributes
    ----------
    tactic
        Members answer at once, and lie if they hold all replicas. Otherwise they ``rush`` to the true result,
        ``stall``, ``fail`` the unit or ``leave`` for 13 s. Against audits, each tells `lies` lies, either in
        a ``rush``, or only in a ``relay``: about a unit that the member which had it first has failed.
    """

    replicas: int = 2
    sample: float = 0.0
    audit: float = 0.0
    choose: str = "lot"
    units: int = 4
    seconds: float = 1.0
    tactic: str = "rush"
    lies: int = 0


class Population:
    """A `MinerMarket` of equal miners that all answer. If the cartel `undercuts`, only it asks the floor."""

    def __init__(self, share: float, *, undercuts: bool = False) -> None:
        self._colluders = round(share * POPULATION)
        self._undercuts = undercuts

    def colludes(self, miner: bytes) -> bool:
        return int.from_bytes(miner) <= self._colluders

    async def count(self) -> int:
        return POPULATION

    async def draw(self, seed: bytes) -> DrawnMiner:
        miner = (1 + int.from_bytes(seed) % POPULATION).to_bytes(20)
        return DrawnMiner(miner, FLOOR + (self._undercuts and not self.colludes(miner)), True)

    async def capacity(self, miner: bytes) -> int:
        return 1

    async def contact(self, miner: bytes) -> MinerContact:
        return MinerContact("", ())

    async def ask(self, miner: bytes, contact: MinerContact) -> int:
        return 1


class HonestLink:
    """An `AssignmentLink` to a miner with four workers."""

    is_usable = True
    is_over = is_at_cover = is_relayed = False
    price = 1
    workers = 4

    def __init__(self, job: "LightJob", index: int) -> None:
        self.job = job
        self.index = index
        self.held: dict[Replica, None] = {}
        self.pace = Pace()
        self.pace.workers = self.workers
        self.pace.window = 512
        self._limit = self.pace.limit()

    def has_answered_since(self, moment: float) -> bool:
        return True

    def slack(self) -> int:
        return 10**18

    def room(self) -> int:
        return max(0, self._limit - len(self.held))

    def spare_capacity(self) -> float:
        return self.room() / self._limit

    def order(self, replica: Replica) -> None:
        self.held[replica] = None

    def reveal(self, replica: Replica) -> None:
        pass

    def cancel(self, replica: Replica) -> None:
        self.held.pop(replica, None)

    def verified(self, replica: Replica) -> None:
        pass

    def ban(self, reason: str) -> None:
        assert isinstance(self, ColludingLink), reason
        self.is_usable = False
        self.is_over = True

    def output(self, replica: Replica) -> bytes | None:
        """Return the miner's result, once it has one."""
        return RIGHT if self.job.now >= replica.ordered_at + self.job.contest.seconds else None

    def step(self) -> None:
        scheduler = self.job.scheduler
        for replica in list(self.held):
            if not self.is_usable or replica not in self.held or not (output := self.output(replica)):
                continue
            if replica.needs_commitment and replica.commitment is None:
                scheduler.on_commitment(replica, blob_id(output))
            if replica.reveal_requested or not replica.needs_commitment:
                del self.held[replica]
                scheduler.on_claim(replica, self._claim(replica, output))

    def _claim(self, replica: Replica, output: bytes) -> Claim:
        receipt = Receipt(
            genesis_root=bytes(32),
            job=1,
            k=self.index,
            miner=(self.index + 1).to_bytes(20),
            index=replica.number,
            unit_id=replica.state.unit_id,
            output_id=blob_id(output),
            status=Status.OK,
            fuel=1_000,
            weight=0,
        )
        return Claim(SignedReceipt(receipt, bytes(65), bytes(32), None, 1, 1), output, b"")


class ColludingLink(HonestLink):
    workers = 30
    back_at = 0.0
    lies = 0

    def order(self, replica: Replica) -> None:
        super().order(replica)
        self.job.holders[replica.state.unit_id] += 1

    def step(self) -> None:
        if not self.is_usable and not self.is_over and self.job.now >= self.back_at:
            self.is_usable = True
            self.job.scheduler.assignment_back(list(self.held))
        super().step()

    def output(self, replica: Replica) -> bytes | None:
        if replica.commitment is not None:
            return WRONG if replica.commitment == blob_id(WRONG) else RIGHT
        return self._against_audits(replica) if self.job.contest.audit else self._against_replicas(replica)

    def _against_replicas(self, replica: Replica) -> bytes | None:
        job = self.job
        tactic = job.contest.tactic
        if job.holders[replica.state.unit_id] >= job.contest.replicas:
            return WRONG
        if tactic == "fail":
            job.holders[replica.state.unit_id] -= 1
            self._fail(replica)
        elif tactic == "leave" and replica.ordered_at >= self.back_at:
            self.is_usable = False
            self.back_at = job.now + 13
            job.scheduler.assignment_lost(self.index)
        elif tactic != "stall":
            return RIGHT
        return None

    def _against_audits(self, replica: Replica) -> bytes | None:
        """The member recognises audits and reruns, as it could by arguments that ascend."""
        job = self.job
        state = replica.state
        if state.unit.is_rerun:
            return RIGHT
        if state.is_audited:
            return WRONG if state.unit_id in job.lied else RIGHT
        if self.lies >= job.contest.lies:
            return RIGHT
        if job.contest.tactic == "relay" and job.holders[state.unit_id] == 1:
            self._fail(replica)
            return None
        self.lies += 1
        job.lied.add(state.unit_id)
        return WRONG

    def _fail(self, replica: Replica) -> None:
        del self.held[replica]
        self.job.scheduler.on_failed(replica, "machine", "")


class LightJob:
    """One job. `colluders` says of each hired miner whether it is one, and `tickets` lists their places."""

    def __init__(
        self, contest: Contest, colluders: list[bool], tickets: list[int], dice: random.Random
    ) -> None:
        self.contest = contest
        self.now = 0.0
        self.holders: Counter[bytes] = Counter()
        self.lied: set[bytes] = set()
        self._local_runs: dict[asyncio.Future, float] = {}
        self._tasks: set[asyncio.Task] = set()
        self.scheduler = Scheduler(
            contest.replicas,
            contest.sample,
            local_runs=self,
            spawn=lambda work: self._tasks.add(asyncio.create_task(work)),
            audit=contest.audit,
            choose=contest.choose,
            may_grow=True,
            clock=lambda: self.now,
            source=dice,
        )
        for index, colludes in enumerate(colluders):
            self.scheduler.assignments[index] = (ColludingLink if colludes else HonestLink)(self, index)
            ticket = DrawTicket((index + 1).to_bytes(20), FLOOR, capacity=1)
            held = {place: ticket for place, each in enumerate(tickets) if each == index}
            self.scheduler.seating.grant(index, held)

    async def run(self, data: bytes, fuel_limit: int) -> Outcome:
        """Run a unit locally."""
        end = asyncio.get_running_loop().create_future()
        self._local_runs[end] = self.now + self.contest.seconds
        await end
        return Outcome(Status.OK, RIGHT, b"", 1_000, self.contest.seconds)

    async def wrong_results(self) -> int:
        """Run the job, and return how many results are wrong after all corrections."""
        results = {}
        for number in range(self.contest.units):
            keep = partial(results.__setitem__, number)
            unit = WorkUnit(bytes(32), (make_part(b"%d" % number),), 10**6, on_result=keep, on_error=keep)
            unit.reviser = Reviser(lambda rerun, keep=keep: keep(rerun.result))
            self.scheduler.add(unit)
        while self.scheduler.live:
            assert self.now < 1_000 * self.contest.units, "the job has stalled"
            await self._step()
        self.scheduler.reruns.close()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        return sum(getattr(each, "output", None) == WRONG for each in results.values())

    async def _step(self) -> None:
        self.scheduler.tick()
        for link in self.scheduler.assignments.values():
            link.step()
        if any(not task.done() for task in self._tasks):
            for end in [end for end, at in self._local_runs.items() if at <= self.now]:
                del self._local_runs[end]
                if not end.done():
                    end.set_result(None)
            await asyncio.sleep(0)
        self.now += min(self.contest.seconds, 10)


async def wrong_share(contest: Contest, population: Population, dice: random.Random) -> float:
    """Draw a job's miners as the client does, run the job, and return its share of wrong results."""
    is_lot = contest.choose == "lot"
    rules = DrawRules(
        is_lot=is_lot, miners=HIRED, replicas=contest.replicas, max_price=2 * FLOOR, floor=FLOOR
    )
    drawn = await draw_tickets(population, rules, dice=dice)
    miners = drawn.miners
    colluders = [population.colludes(miner) for miner in miners]
    if sum(colluders) < contest.replicas:
        # These members would never lie.
        return 0.0
    tickets = [miners.index(ticket.miner) for ticket in drawn.tickets]
    return await LightJob(contest, colluders, tickets, dice).wrong_results() / contest.units
