"""Months of a public network, one epoch at a time.

The snapshots, grants, inactivity, voting sets, finality and lottery are the product's functions. The
contracts' storage, the market and the miners' hours are models. There is one chain, so no fork or delay
occurs: `simulation.py` covers those.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from math import inf, prod
from random import Random

from noria.consensus import lottery
from noria.consensus.state import MinerRecord
from noria.consensus.votes.finality import Tally, count_vote, enter_epoch, genesis_finality
from noria.consensus.votes.messages import AggregatedVote
from noria.consensus.votes.voting_sets import VotingSet
from noria.consensus.weight import bond_weight_limit, take_snapshot
from noria.execution.consensus_state import ConsensusState, TallyState
from noria.execution.spec.parameters import ChainParameters
from noria.node.group.public_genesis import CAPACITY_BONDS, FOUNDER_BOND, FOUNDERS_MIN, PUBLIC, founder_stake
from noria.operate.miner.registry.registration import with_reserve

CORE_FUEL_PER_SECOND = 2 * 10**10
DAYS = 90
FADED_DAY = 60
ROOT = bytes(32)


@dataclass(frozen=True)
class Pace:
    """The parameters, and how many epochs stand for a day."""

    parameters: ChainParameters
    day_epochs: float
    sampled_slots: int
    """Slots of each epoch in which the lottery runs."""


REAL = Pace(PUBLIC, 86_400 / (PUBLIC.epoch_slots * PUBLIC.slot_seconds), 2)
SHORT = Pace(
    replace(
        PUBLIC,
        leak_epochs=PUBLIC.leak_epochs // 28,
        window_epochs=PUBLIC.window_epochs // 28,
        grant_epochs=PUBLIC.grant_epochs // 28,
        bond_per_weight_wei=PUBLIC.bond_per_weight_wei * 28,
    ),
    PUBLIC.leak_epochs / 28,
    8,
)
"""The same ratios in a 28th of the epochs."""


@dataclass(frozen=True)
class Hours:
    """The mean days for which a machine runs, and then is away. Both are exponentially distributed."""

    on_days: float
    off_days: float


@dataclass(frozen=True)
class Outage:
    """Miners that are away from one day to another. The founders have the numbers 0 to 3."""

    miners: Sequence[int]
    start_day: float
    end_day: float = inf


@dataclass(frozen=True)
class Scenario:
    """Who mines, and who pays for work."""

    name: str
    strangers: int
    busy_cores: float
    """Customers keep so many cores busy at the floor price. The lot spreads them by capacity."""
    founder_hours: Hours = Hours(15, 0.25)
    stranger_hours: Hours = Hours(2, 1)
    arrival_days: float = 10
    """The strangers register at random times before this day."""
    outages: Sequence[Outage] = ()
    are_hostile: bool = False
    """Whether the strangers fill their bonds' weight by hiring themselves, never vote, and call ``wake``."""
    defence_cores: float = 0
    """The work that the founders buy from their own machines, once finality has stalled for a day."""


@dataclass
class Outcome:
    """What a run has measured. The blocks are the sampled ones after `FADED_DAY`."""

    stalls: list[tuple[float, float]] = field(default_factory=list)
    """The first and last day of each ended time in which the final checkpoint was over four epochs old."""
    open_stall_days: float = 0
    blocks: int = 0
    work_blocks: int = 0
    stranger_blocks: int = 0
    inactivations: int = 0

    @property
    def longest_stall_days(self) -> float:
        return max([self.open_stall_days, *(end - start for start, end in self.stalls)])


@dataclass
class SimulatedMiner:
    index: int
    bond: int
    capacity_bonds: float
    hours: Hours
    arrival_day: float
    life_epoch: int = 0
    is_on: bool = True
    switch_day: float = 0
    credit_epochs: list[int] = field(default_factory=list)
    credits: list[int] = field(default_factory=lambda: [0])

    @property
    def address(self) -> bytes:
        return self.index.to_bytes(20)

    def earn(self, epoch: int, fuel: float) -> None:
        self.credit_epochs.append(epoch)
        self.credits.append(self.credits[-1] + int(fuel))


class StoredTallies(ConsensusState):
    """The product's rules for inactivity, on a history in memory instead of the contract's."""

    _set_words = 1

    def __init__(self, leak_epochs: int, miners: dict[int, SimulatedMiner]) -> None:
        self._leak_epochs = leak_epochs
        self.miners = miners
        self.voting_history = deque(maxlen=leak_epochs)
        self.inactive = 0

    def mark_inactive(self) -> int:
        found = ConsensusState.newly_inactive.func(self)
        self.inactive |= found
        return found


class EpochChain:
    """The state after the newest block, as the `SnapshotSource` of `take_snapshot`."""

    def __init__(self, parameters: ChainParameters) -> None:
        self.parameters = parameters
        self.registered: dict[int, SimulatedMiner] = {}
        self.tallies = StoredTallies(parameters.leak_epochs, self.registered)
        self.finality = genesis_finality(ROOT)
        self.head_epoch = 0

    def miners(self) -> list[MinerRecord]:
        return [
            MinerRecord(each.address, bytes(48), each.bond, self.tallies.last_active_epoch(each))
            for each in self.registered.values()
        ]

    def voting_epochs_since(self, miner: bytes, epoch: int) -> int:
        return self.tallies.voting_epochs_since(self.registered[int.from_bytes(miner)], epoch)

    def credits_until(self, miners: Sequence[bytes], epochs: Sequence[int]) -> list[int]:
        found = (self.registered[int.from_bytes(miner)] for miner in miners)
        return [
            each.credits[bisect_right(each.credit_epochs, at)] for each, at in zip(found, epochs, strict=True)
        ]

    def epoch(self) -> int:
        return self.head_epoch

    def final_epoch(self) -> int:
        return self.finality.finalised.epoch

    def has_wages(self) -> bool:
        return True

    # Only certificates need these.
    miner = credits = commitment = NotImplemented


def _index_bits(snapshot: VotingSet, selects: Callable[[int], bool] = lambda _: True) -> tuple[int, int]:
    """Return the selected rows as a bitfield of registry indices, and as one of rows."""
    indices = rows = 0
    for position, row in enumerate(snapshot.rows):
        if selects(index := int.from_bytes(row.miner)):
            indices |= 1 << index
            rows |= 1 << position
    return indices, rows


class EpochSimulation:
    """One seeded run of a scenario."""

    def __init__(self, scenario: Scenario, pace: Pace, seed: int) -> None:
        self.scenario = scenario
        self.pace = pace
        self.parameters = parameters = pace.parameters
        self.random = Random(seed)
        self.chain = EpochChain(parameters)
        self.outcome = Outcome()
        founders = [
            SimulatedMiner(index, FOUNDER_BOND, CAPACITY_BONDS, scenario.founder_hours, 0)
            for index in range(FOUNDERS_MIN)
        ]
        bond = with_reserve(parameters.bond_min_wei)
        self.everyone = founders + [
            SimulatedMiner(
                FOUNDERS_MIN + number,
                bond,
                bond / parameters.bond_min_wei,
                scenario.stranger_hours,
                self.random.uniform(0, scenario.arrival_days),
            )
            for number in range(scenario.strangers)
        ]
        for each in self.everyone:
            each.switch_day = each.arrival_day + self.random.expovariate(1 / each.hours.on_days)
        self.chain.registered.update({each.index: each for each in founders})
        self.grants = {each.address: founder_stake(parameters).grant for each in founders}
        self.snapshots = {1: take_snapshot(parameters, self.chain, self.grants, 1)}
        self.snapshots[0] = self.snapshots[1]
        self.pooled: dict[int, tuple[Tally, int, int]] = {}
        """By target epoch: the tally that the miners have voted for, and their two bitfields."""
        self.is_defending = False

    def run(self) -> Outcome:
        """Simulate `DAYS`, and up to three more if finality is stalled at their end."""
        outcome = self.outcome
        stalled_since = None
        for epoch in range(1, round((DAYS + 3) * self.pace.day_epochs)):
            day = epoch / self.pace.day_epochs
            if day > DAYS and stalled_since is None:
                break
            self._step(epoch, day)
            if epoch - self.chain.final_epoch() > 4:
                stalled_since = stalled_since or day
                outcome.open_stall_days = day - stalled_since
                self.is_defending |= outcome.open_stall_days > 1
            elif stalled_since is not None:
                outcome.stalls.append((stalled_since, day))
                stalled_since = None
                outcome.open_stall_days = 0
        return outcome

    def _step(self, epoch: int, day: float) -> None:
        chain = self.chain
        parameters = self.parameters
        online = self._online(day)
        # The state is now the one after the last block before this epoch.
        self.snapshots[epoch + 1] = take_snapshot(parameters, chain, self.grants, epoch + 1)
        self.snapshots.pop(epoch - parameters.leak_epochs - 3, None)
        entered = enter_epoch(parameters, chain.finality, ROOT, chain.head_epoch, epoch, handover_epoch=0)
        tally = entered.tallies[-1]
        voters = online & set(range(FOUNDERS_MIN)) if self.scenario.are_hostile else online
        self.pooled[epoch] = (tally, *_index_bits(self._voting_set(tally), voters.__contains__))
        self.pooled.pop(epoch - 2, None)

        snapshot = self.snapshots[epoch]
        proposers = [row for row in snapshot.rows if int.from_bytes(row.miner) in online]
        if FADED_DAY < day <= DAYS:
            self._sample_blocks(proposers, snapshot.total_weight)
        rate = parameters.win_numerator / parameters.win_denominator / snapshot.total_weight
        empty_slot = prod(1 - rate * row.weight for row in proposers)
        before_votes = parameters.epoch_slots // 4 + 1
        has_early_block = self.random.random() >= empty_slot**before_votes
        has_late_block = self.random.random() >= empty_slot ** (parameters.epoch_slots - before_votes)
        if not (has_early_block or has_late_block):
            return

        self.outcome.inactivations += chain.tallies.mark_inactive().bit_count()
        for opened in entered.tallies:
            if opened.target.epoch > chain.head_epoch:
                members, _ = _index_bits(self._voting_set(opened))
                stored = TallyState(opened.target, opened.source, opened.voting_epoch, members, 0)
                chain.tallies.voting_history.append(stored)
        chain.finality = entered
        chain.head_epoch = epoch
        self._include_votes(epoch - 1, -2)
        if has_late_block:
            self._include_votes(epoch, -1)
        self._transact(epoch, online)

    def _voting_set(self, tally: Tally) -> VotingSet:
        return VotingSet(self.snapshots[epoch] for epoch in tally.voting_epochs)

    def _online(self, day: float) -> set[int]:
        for each in self.everyone:
            while day >= each.switch_day:
                each.is_on = not each.is_on
                mean_days = each.hours.on_days if each.is_on else each.hours.off_days
                each.switch_day += self.random.expovariate(1 / mean_days)
        online = {each.index for each in self.everyone if each.is_on and day >= each.arrival_day}
        for outage in self.scenario.outages:
            if outage.start_day <= day < outage.end_day:
                online -= set(outage.miners)
        return online

    def _include_votes(self, epoch: int, position: int) -> None:
        chain = self.chain
        tally, indices, rows = self.pooled.pop(epoch, (None, 0, 0))
        if not rows or all(tally.vote != each.vote for each in chain.finality.tallies):
            return
        aggregate = AggregatedVote(tally.vote, rows, bytes(96))
        chain.finality = count_vote(chain.finality, aggregate, self._voting_set(tally))
        history = chain.tallies.voting_history
        history[position] = replace(history[position], voted=indices)
        chain.tallies.inactive &= ~indices

    def _transact(self, epoch: int, online: set[int]) -> None:
        """Register and wake the miners that run, and pay them for this epoch's work."""
        chain = self.chain
        scenario = self.scenario
        parameters = self.parameters
        running = [self.everyone[index] for index in sorted(online)]
        core_fuel = CORE_FUEL_PER_SECOND * parameters.epoch_slots * parameters.slot_seconds
        capacity = sum(each.capacity_bonds for each in running)
        for each in running:
            is_founder = each.index < FOUNDERS_MIN
            is_hostile = scenario.are_hostile and not is_founder
            if is_hostile or each.index not in chain.registered or chain.tallies.inactive >> each.index & 1:
                chain.registered[each.index] = each
                each.life_epoch = epoch
                chain.tallies.inactive &= ~(1 << each.index)
            fuel = scenario.busy_cores * core_fuel * each.capacity_bonds / capacity
            if is_hostile:
                fuel += 2 * bond_weight_limit(parameters, each.bond) / parameters.window_epochs
            if is_founder and self.is_defending:
                fuel += scenario.defence_cores * core_fuel / FOUNDERS_MIN
            each.earn(epoch, fuel)

    def _sample_blocks(self, proposers: Sequence, total_weight: int) -> None:
        """Run the lottery with random proofs. As in a certificate, the draw tells what has earned a block."""
        for _ in range(self.pace.sampled_slots):
            tickets = ((self.random.randbytes(96), row) for row in proposers)
            winners = [
                each
                for each in tickets
                if lottery.wins(self.parameters, each[0], each[1].weight, total_weight)
            ]
            if winners:
                proof, row = min(winners, key=lambda each: lottery.tie_break(each[0]))
                self.outcome.blocks += 1
                self.outcome.work_blocks += lottery.draw(proof, row.weight) >= row.grant
                self.outcome.stranger_blocks += int.from_bytes(row.miner) >= FOUNDERS_MIN


ALWAYS = Hours(10**9, 1)
STEADY = Scenario("12 strangers, 40 busy cores", 12, 40)
CROWD = Scenario("100 strangers, 100 busy cores", 100, 100, arrival_days=60)
DISASTERS = replace(
    STEADY,
    name="12 strangers, 40 busy cores, disasters",
    outages=(
        Outage((0, 1), 15, 18),
        Outage(range(4), 35, 37),
        Outage(range(16), 50, 52),
        Outage((3,), 65),
        Outage(range(4, 16), 75, 80),
    ),
)
IDLE = replace(STEADY, name="12 strangers, no customers", busy_cores=0)
HOSTILE = Scenario(
    "15 hostile bonds, no customers", 15, 0, ALWAYS, ALWAYS, are_hostile=True, defence_cores=20
)
