"""Vouchers never exceed the cap or the budget, regardless of a miner's claims."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from noria.market.requester.budget import (
    START_UNITS,
    AssignmentBudget,
    BudgetViolation,
    JobBudget,
    first_share,
)

FUEL = st.integers(0, 10**10)
LIMIT = 10**9


def test_before_anything_is_known_a_part_of_the_cap_is_allowed() -> None:
    assignment = AssignmentBudget(price=10, cap=1_000_000)
    wanted = assignment.target_total(outstanding=4, window=100, fuel_limit=10**12, expected_fuel=None)
    assert wanted == 1_000_000 // 8
    small = assignment.target_total(outstanding=4, window=100, fuel_limit=1_000, expected_fuel=None)
    assert small == 10_000


def test_the_voucher_grows_with_verified_work() -> None:
    assignment = AssignmentBudget(price=1, cap=10**12)
    wants = []
    for _ in range(8):
        total = assignment.target_total(outstanding=60, window=60, fuel_limit=LIMIT, expected_fuel=1_000.0)
        wants.append(total - assignment.verified)
        assignment.allow(total)
        assignment.receive(1_000)
        assignment.verify(1_000)
    assert wants[0] == 4 * 1_500
    assert wants == sorted(wants)
    assert wants[-1] == 14 * 1_500


def test_a_large_miner_gets_no_larger_advance() -> None:
    assignment = AssignmentBudget(price=1, cap=10**12)
    for _ in range(500):
        assignment.receive(1_000)
        assignment.verify(1_000)
    total = assignment.target_total(outstanding=2_048, window=2_048, fuel_limit=LIMIT, expected_fuel=1_000.0)
    assert total - assignment.verified == 60 * 1_500


def test_a_miner_s_demand_is_met_up_to_one_unit() -> None:
    assignment = AssignmentBudget(price=1, cap=10**12)
    assignment.verify(100)
    assignment.receive(100)
    total = assignment.target_total(
        outstanding=1, window=9, fuel_limit=5_000, expected_fuel=100.0, needed=10**11
    )
    assert total == 100 + 5_000


def test_unverified_claims_are_believed_for_a_few_units() -> None:
    assignment = AssignmentBudget(price=2, cap=10**6)
    most = 5_000 * assignment.price

    def claim_all(awaited_fuel: int = 0) -> int:
        """Claim as much as possible, each unit at its limit."""
        while True:
            assignment.allow(
                assignment.target_total(
                    outstanding=60,
                    window=60,
                    fuel_limit=5_000,
                    expected_fuel=100.0,
                    needed=assignment.received + most,
                    awaited_fuel=awaited_fuel,
                )
            )
            if assignment.received + most > assignment.allowed:
                return assignment.received - assignment.verified
            assignment.receive(5_000)

    assert claim_all() == (START_UNITS + 1) * most
    # A verified claim makes room for another.
    assignment.verify(5_000)
    assert claim_all() == (START_UNITS + 1) * most
    # Other miners wait for this one, which may release their units only after its current claims.
    assert claim_all(awaited_fuel=10_000) == (START_UNITS + 3) * most


def test_a_banned_assignment_gets_nothing_more() -> None:
    assignment = AssignmentBudget(price=1, cap=10**6, is_banned=True)
    assert assignment.target_total(outstanding=4, window=9, fuel_limit=LIMIT, expected_fuel=10.0) == 0
    assert assignment.allow(500) is None


@pytest.mark.long
@given(
    cap=st.integers(0, 10**15),
    totals=st.lists(st.integers(0, 10**16), max_size=30),
)
def test_a_voucher_never_falls_and_never_passes_the_cap(cap: int, totals: list[int]) -> None:
    assignment = AssignmentBudget(price=1, cap=cap)
    last = 0
    for total in totals:
        signed = assignment.allow(total)
        if signed is not None:
            assert last < signed <= cap
            last = signed
        assert assignment.allowed == last


def test_a_budget_warns_once_when_most_is_spent() -> None:
    job_budget = JobBudget(total=100)
    job_budget.assignments[0] = AssignmentBudget(1, 50)
    job_budget.assignments[0].receive(79)
    assert not job_budget.should_warn()
    job_budget.assignments[0].receive(1)
    assert job_budget.should_warn()
    assert not job_budget.should_warn()
    job_budget.set_total(200)
    job_budget.assignments[0].receive(100)
    assert job_budget.should_warn()


def test_first_shares_leave_nearly_all_free() -> None:
    assert first_share(12_800, 4, 400) == 100
    # A cap too small for one unit would only strand money.
    assert first_share(12_800, 4, 500) == 0


@pytest.mark.parametrize("amount", [0, -1, 101])
def test_a_cap_is_raised_by_what_is_free(amount: int) -> None:
    job_budget = JobBudget(total=200)
    job_budget.assignments[0] = AssignmentBudget(1, 100)
    with pytest.raises(BudgetViolation):
        job_budget.begin_raise(0, amount)


class Jobs(RuleBasedStateMachine):
    """Random work of some miners within a budget."""

    def __init__(self) -> None:
        super().__init__()
        self.budget = 10**9
        share = first_share(self.budget, 3, 0)
        self.job_budget = JobBudget(total=self.budget)
        for k in range(3):
            self.job_budget.assignments[k] = AssignmentBudget(price=k + 1, cap=share)
        self.signed = {0: 0, 1: 0, 2: 0}

    @rule(
        k=st.integers(0, 2),
        outstanding=st.integers(0, 64),
        needed=st.integers(0, 10**10),
        known=st.booleans(),
    )
    def allow(self, k: int, outstanding: int, needed: int, known: bool) -> None:
        assignment = self.job_budget.assignments[k]
        expected = 50_000.0 if known else None
        total = assignment.target_total(
            outstanding=outstanding, window=60, fuel_limit=10**7, expected_fuel=expected, needed=needed
        )
        signed = assignment.allow(total)
        if signed is not None:
            assert signed > self.signed[k]
            self.signed[k] = signed

    @rule(k=st.integers(0, 2), fuel=st.integers(0, 10**7), right=st.booleans())
    def receive(self, k: int, fuel: int, right: bool) -> None:
        """A miner releases only results that its voucher covers."""
        assignment = self.job_budget.assignments[k]
        if assignment.received + fuel * assignment.price > assignment.allowed:
            return
        assignment.receive(fuel)
        if right:
            assignment.verify(fuel)

    @rule(k=st.integers(0, 2), wanted=st.integers(0, 10**10))
    def begin_raise(self, k: int, wanted: int) -> None:
        amount = self.job_budget.plan_raise(k, wanted, others=2)
        assert 0 <= amount <= self.job_budget.free
        if amount:
            self.job_budget.begin_raise(k, amount)

    @rule(k=st.integers(0, 2), ok=st.booleans())
    def end_raise(self, k: int, ok: bool) -> None:
        assignment = self.job_budget.assignments[k]
        assignment.cap += ok * assignment.raising
        assignment.raising = 0

    @rule(amount=st.integers(1, 10**8))
    def top_up(self, amount: int) -> None:
        self.job_budget.set_total(self.budget + amount)
        self.budget += amount

    @rule(k=st.integers(0, 2))
    def ban(self, k: int) -> None:
        self.job_budget.assignments[k].is_banned = True

    @invariant()
    def nothing_beyond(self) -> None:
        job_budget = self.job_budget
        assert (
            job_budget.free + sum(assignment.cap for assignment in job_budget.assignments.values())
            == job_budget.total
            == self.budget
        )
        assert sum(each.raising for each in job_budget.assignments.values()) <= job_budget.free
        for assignment in job_budget.assignments.values():
            assert assignment.verified <= assignment.received <= assignment.allowed <= assignment.cap


TestJobs = pytest.mark.slow(Jobs.TestCase)
