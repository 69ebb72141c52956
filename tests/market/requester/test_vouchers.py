"""No order of caps and job numbers makes a channel sign more than the job's budget."""

from unittest.mock import Mock

from hypothesis import given
from hypothesis import strategies as st

from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.budget import AssignmentBudget
from noria.market.requester.vouchers import VoucherLedger

BUDGET = 100
DEMANDS = st.lists(st.tuples(st.integers(1, 3), st.integers(0, 2), st.integers(1, 150)), min_size=1)


def sign(ledger, job, index, total, earlier=0):
    """Return what a new channel signs, if its cap and its workload allow `total`."""
    budget = AssignmentBudget(price=1, cap=total, allowed=total, earlier=earlier)
    terms = Mock(voucher=lambda _, wei: wei)
    channel = MinerChannel(
        Mock(job=job, index=index), terms, budget, on_ban=print, clock=int, vouchers=ledger
    )
    return channel.next_voucher() or 0


@given(DEMANDS)
def test_all_vouchers_together_use_the_budget_but_never_exceed_it(demands):
    ledger = VoucherLedger(BUDGET)
    signed = {}
    wanted = {}
    for job, index, total in demands:
        signed[job, index] = max(signed.get((job, index), 0), sign(ledger, job, index, total))
        wanted[job, index] = max(wanted.get((job, index), 0), total)
    assert sum(signed.values()) == min(BUDGET, sum(wanted.values()))


def test_a_single_opening_has_its_whole_budget_under_each_number():
    ledger = VoucherLedger(BUDGET, has_one_opening=True)
    assert [sign(ledger, job, index, 70) for job in (1, 2) for index in (0, 1)] == [70, 30, 70, 30]


def test_what_earlier_programs_have_spent_does_not_count():
    assert sign(VoucherLedger(BUDGET), 1, 0, 900, earlier=500) == 500 + BUDGET
