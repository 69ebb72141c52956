"""In any order of events, each unit ends once and no miner votes twice."""

import asyncio
from collections.abc import Callable, Coroutine
from concurrent.futures import CancelledError
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.market.requester.errors import JobError
from noria.market.requester.scheduling.placement import SHORT_SECONDS
from noria.market.requester.scheduling.scheduler import Scheduler
from noria.market.requester.scheduling.timeouts import STUCK_SECONDS
from noria.market.requester.units import Claim, Replica
from noria.market.requester.verification.local_execution import LocalExecution
from noria.market.requester.verification.verified_result import SignedReceipt, VerifiedResult
from noria.primitives.hashes import blake3
from noria.primitives.types import ZERO_HASH, Signature, Wei
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Receipt
from tests.market.requester.fakes import ROOT, TrackedUnit, TruthfulRuns, key_of, truth


@dataclass
class FakeAssignment:
    """An assignment that the test drives step by step."""

    index: int
    scheduler: Scheduler
    rooms: int = 4
    is_up: bool = True
    is_banned: bool = False
    replicas: dict[int, Replica] = field(default_factory=dict)
    asked: dict[int, Replica] = field(default_factory=dict)
    accepted: int = 0
    miner: bytes | None = None

    @property
    def is_usable(self) -> bool:
        return self.is_up and not self.is_banned

    price = 1
    is_at_cover = is_over = False

    def has_answered_since(self, moment: float) -> bool:
        return False

    def slack(self) -> int:
        return 10**18

    def room(self) -> int:
        return self.rooms - len(self.replicas)

    def spare_capacity(self) -> float:
        return float(self.room())

    def order(self, replica: Replica) -> None:
        assert replica.index == self.index
        assert self.room() > 0
        self.replicas[replica.number] = replica

    def reveal(self, replica: Replica) -> None:
        assert replica.commitment is not None
        self.asked[replica.number] = replica

    def cancel(self, replica: Replica) -> None:
        self.replicas.pop(replica.number, None)

    def verified(self, replica: Replica) -> None:
        self.accepted += 1

    def ban(self, reason: str) -> None:
        self.is_banned = True

    # ------------------------------------------------------------ the miner's actions

    def commit(self) -> None:
        for replica in list(self.replicas.values()):
            if replica.needs_commitment and replica.commitment is None:
                self.scheduler.on_commitment(replica, ZERO_HASH)
                return

    def release(self, lie: bool = False) -> None:
        ready = [
            replica
            for replica in self.replicas.values()
            if not replica.needs_commitment or replica.number in self.asked
        ]
        if ready:
            replica = ready[0]
            del self.replicas[replica.number]
            self.scheduler.on_claim(replica, self.claim(replica, lie))
            self.scheduler.fill()

    def claim(self, replica: Replica, lie: bool) -> Claim:
        data = DATA[replica.state.unit_id]
        outcome = truth(data, replica.state.fuel_limit)
        output = blake3(b"a lie" + data) if lie else outcome.output
        receipt = Receipt(
            genesis_root=ROOT,
            job=1,
            k=self.index,
            miner=self.miner or key_of(self.index).address,
            index=replica.number,
            unit_id=replica.state.unit_id,
            output_id=blob_id(output),
            status=outcome.status,
            fuel=outcome.fuel,
            weight=0,
        )
        return Claim(SignedReceipt(receipt, Signature(bytes(65)), ZERO_HASH, None, 1, Wei(1)), output, b"")

    def fail(self) -> None:
        if self.replicas:
            replica = self.replicas.pop(next(iter(self.replicas)))
            self.scheduler.on_failed(replica, "machine", "no memory")
            self.scheduler.fill()

    def lose(self) -> None:
        self.is_up = False
        self.scheduler.assignment_lost(self.index)
        self.scheduler.fill()

    def come_back(self) -> None:
        self.is_up = True
        self.scheduler.assignment_back(list(self.replicas.values()))
        self.scheduler.fill()


DATA: dict[bytes, bytes] = {}


class Harness:
    """A scheduler with fake assignments and a manual clock."""

    def __init__(
        self,
        assignments: int,
        replicas: int,
        local_runs: LocalExecution | None,
        sample: float = 0.0,
        **options: Any,
    ) -> None:
        self.now = 0.0
        self.tasks: list[asyncio.Task[Any]] = []
        self.scheduler = Scheduler(
            replicas, sample, local_runs=local_runs, spawn=self.spawn, clock=lambda: self.now, **options
        )
        self.assignments = [FakeAssignment(k, self.scheduler) for k in range(assignments)]
        for assignment in self.assignments:
            self.scheduler.assignments[assignment.index] = assignment
        self.wanted: list[TrackedUnit] = []

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        self.tasks.append(asyncio.get_running_loop().create_task(work))

    def add(self, **options: Any) -> None:
        wanted = TrackedUnit(b"unit %d" % len(self.wanted), **options)
        DATA[wanted.unit.unit_id] = b"unit %d" % len(self.wanted)
        self.wanted.append(wanted)
        self.scheduler.add(wanted.unit)
        self.scheduler.fill()

    async def finish_local_runs(self) -> None:
        while self.tasks:
            with suppress(asyncio.CancelledError):
                await self.tasks.pop()

    async def run_to_end(self) -> None:
        """Run all miners honestly until every unit has ended."""
        for _ in range(400):
            for assignment in self.assignments:
                if not assignment.is_up:
                    assignment.come_back()
                assignment.commit()
                assignment.release()
            self.now += 1.0
            self.scheduler.tick()
            await self.finish_local_runs()
            if all(wanted.completions for wanted in self.wanted):
                return


STEPS = st.lists(
    st.tuples(
        st.sampled_from(["add", "seal", "tell", "lie", "fail", "lose", "back", "stop", "tick", "wait"]),
        st.integers(0, 3),
    ),
    max_size=80,
)


@pytest.mark.long
@pytest.mark.parametrize("has_own_runs", [True, False])
@given(
    steps=STEPS,
    replicas=st.integers(1, 3),
    assignments=st.integers(3, 4),
    choose=st.sampled_from(["best", "lot"]),
)
@settings(max_examples=120)
def test_each_unit_ends_once_whatever_happens(
    has_own_runs: bool, steps: list[tuple[str, int]], replicas: int, assignments: int, choose: str
) -> None:
    async def play() -> None:
        harness = Harness(assignments, replicas, TruthfulRuns() if has_own_runs else None, choose=choose)
        for name, number in steps:
            assignment = harness.assignments[number % assignments]
            act: dict[str, Callable[[], None]] = {
                "add": harness.add,
                "seal": assignment.commit,
                "tell": assignment.release,
                "lie": lambda assignment=assignment: assignment.release(lie=True),  # type: ignore[misc]
                "fail": assignment.fail,
                "lose": assignment.lose,
                "back": assignment.come_back,
                "tick": harness.scheduler.tick,
            }
            if name == "stop":
                if harness.wanted:
                    harness.scheduler.stop(harness.wanted[number % len(harness.wanted)].unit)
            elif name == "wait":
                harness.now += STUCK_SECONDS + SHORT_SECONDS + 1
            else:
                act[name]()
            await harness.finish_local_runs()
        await harness.run_to_end()
        if assignments - len(harness.scheduler.benched) >= replicas:
            assert all(wanted.completions == 1 for wanted in harness.wanted)
        harness.scheduler.fail_all(JobError("over"))
        for wanted in harness.wanted:
            assert wanted.completions == 1
            assert wanted.started <= 1
            if wanted.future.exception() is None:
                settled: VerifiedResult = wanted.future.result()
                miners = [signed.receipt.miner for signed in settled.replicas]
                assert len(set(miners)) == len(miners)
                assert settled.own_run or len(miners) >= replicas
                if has_own_runs and replicas > 1 and settled.own_run:
                    assert settled.output == wanted.expected.output
        assert harness.scheduler.live == 0

    asyncio.run(play())


async def test_an_assignment_that_returns_has_one_vote_though_it_was_forgotten_as_tried() -> None:
    harness = Harness(3, 3, TruthfulRuns())
    harness.add()
    harness.assignments[0].lose()
    harness.assignments[1].lose()
    harness.assignments[1].fail()
    await harness.run_to_end()
    (wanted,) = harness.wanted
    assert sorted(signed.receipt.k for signed in wanted.future.result().replicas) == [0, 1, 2]


async def test_too_few_miners_are_made_up_for_by_local_runs() -> None:
    runs = TruthfulRuns()
    harness = Harness(1, 2, runs)
    harness.add()
    assignment = harness.assignments[0]
    assert not assignment.replicas
    harness.now = SHORT_SECONDS + 1
    harness.scheduler.tick()
    assert len(assignment.replicas) == 1
    assignment.release()
    await harness.finish_local_runs()
    settled: VerifiedResult = harness.wanted[0].future.result()
    assert settled.own_run
    assert runs.runs == 1


async def test_disputing_miners_are_paused_until_the_local_run_ends() -> None:
    harness = Harness(3, 2, TruthfulRuns())
    harness.add()
    first, second = [assignment for assignment in harness.assignments if assignment.replicas]
    [third] = [assignment for assignment in harness.assignments if not assignment.replicas]
    for assignment in (first, second):
        assignment.commit()
    first.release(lie=True)
    assert not harness.scheduler.is_in_dispute(first.index)
    second.release()
    assert harness.scheduler.is_in_dispute(first.index)
    assert harness.scheduler.is_in_dispute(second.index)
    assert not harness.scheduler.is_in_dispute(third.index)
    harness.add()
    harness.now = STUCK_SECONDS + 1
    harness.scheduler.tick()
    assert not any(assignment.replicas for assignment in harness.assignments)
    await harness.finish_local_runs()
    assert first.is_banned
    assert second.replicas
    assert third.replicas
    assert not any(harness.scheduler.is_in_dispute(assignment.index) for assignment in harness.assignments)


async def test_where_miners_decide_each_of_them_can_be_asked() -> None:
    harness = Harness(4, 2, None)
    harness.add()
    harness.add()
    for assignment in harness.assignments:
        assignment.commit()
    # Two simultaneous disputes, each of which needs the vote of a miner from the other.
    liars = [
        next(assignment for assignment in harness.assignments if wanted_by(assignment, number))
        for number in (0, 1)
    ]
    for assignment in harness.assignments:
        assignment.release(lie=assignment in liars)
    assert not any(harness.scheduler.is_in_dispute(assignment.index) for assignment in harness.assignments)
    await harness.run_to_end()
    for wanted in harness.wanted:
        settled: VerifiedResult = wanted.future.result()
        assert settled.output == wanted.expected.output
    # Two colluders are a majority too, so an outvoted miner only sits out.
    assert harness.scheduler.benched == {assignment.index for assignment in liars}
    assert not any(assignment.is_banned for assignment in liars)


def wanted_by(assignment: FakeAssignment, number: int) -> bool:
    return any(DATA[replica.state.unit_id] == b"unit %d" % number for replica in assignment.replicas.values())


async def test_without_local_runs_too_few_miners_are_waited_for() -> None:
    harness = Harness(1, 2, None)
    harness.add()
    harness.now = 10 * SHORT_SECONDS
    harness.scheduler.tick()
    assert not harness.assignments[0].replicas
    assert harness.scheduler.waiting == 1


async def test_a_result_that_is_withheld_after_its_commitment_is_ordered_elsewhere() -> None:
    harness = Harness(3, 2, None)
    harness.add()
    first, second = [assignment for assignment in harness.assignments if assignment.replicas]
    [third] = [assignment for assignment in harness.assignments if not assignment.replicas]
    first.commit()
    second.commit()
    first.release()
    harness.now = STUCK_SECONDS + 1
    harness.scheduler.tick()
    assert third.replicas
    third.commit()
    third.release()
    settled: VerifiedResult = harness.wanted[0].future.result()
    assert {signed.receipt.k for signed in settled.replicas} == {first.index, third.index}
    assert not second.replicas


async def test_a_cancelled_unit_ends_without_being_ordered() -> None:
    harness = Harness(2, 2, None)
    for assignment in harness.assignments:
        assignment.is_up = False
    harness.add()
    [wanted] = harness.wanted
    wanted.is_wanted = False
    for assignment in harness.assignments:
        assignment.come_back()
    assert (wanted.completions, wanted.started, harness.scheduler.live) == (1, 1, 0)
    with pytest.raises(CancelledError):
        wanted.future.result()
    assert not any(assignment.replicas for assignment in harness.assignments)


@pytest.mark.parametrize(
    ("rooms", "expected"), [([0], False), ([1, 0], True), ([1, 1], False), ([1, 0, 1], False)]
)
def test_only_a_lack_of_room_saturates(rooms: list[int], expected: bool) -> None:
    scheduler = Scheduler(2, 0, local_runs=None, spawn=asyncio.ensure_future)
    scheduler.assignments.update({k: FakeAssignment(k, scheduler, room) for k, room in enumerate(rooms)})
    assert scheduler.is_saturated is expected


async def test_each_miner_gets_consecutive_numbers_and_a_later_assignment_reuses_none() -> None:
    harness = Harness(3, 2, None)
    first, second, later = harness.assignments
    later.is_up = False
    for _ in range(4):
        harness.add()
    await harness.finish_local_runs()
    for numbers in (list(first.replicas), list(second.replicas)):
        assert numbers == list(range(numbers[0], numbers[0] + 4))
    highest = max(*first.replicas, *second.replicas)
    first.lose()
    later.come_back()
    assert min(later.replicas) > highest


async def test_a_miner_cannot_confirm_its_own_result_after_a_reorganisation() -> None:
    harness = Harness(4, 2, None)
    liar, honest, liar_again, honest_again = harness.assignments
    liar_again.miner = key_of(liar.index).address
    liar_again.is_up = False
    honest_again.is_up = False
    harness.add()
    await harness.finish_local_runs()
    liar.commit()
    honest.commit()
    liar.release(lie=True)
    liar.lose()
    honest.lose()
    liar_again.come_back()
    liar_again.commit()
    liar_again.release(lie=True)
    assert liar_again.asked
    assert (harness.scheduler.counts.done, harness.scheduler.live) == (0, 1)
    honest_again.come_back()
    assert len(honest_again.replicas) == 1
