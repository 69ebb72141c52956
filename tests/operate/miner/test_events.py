"""`noria mine` reports each real event once, with readable amounts."""

import json
from dataclasses import replace
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.cli.mining.events import print_event
from noria.market.miner.payment.earnings import AssignmentEarnings, Totals
from noria.operate.miner.events import EventReporter, MinerSnapshot, changes
from noria.primitives.amounts import parse_amount
from noria.primitives.formatting import count_of, per_core_hour, short_amount
from noria.primitives.types import NOR, Wei

ASSIGNMENT = AssignmentEarnings(
    job=7,
    k=2,
    state="open",
    receipts=0,
    fuel=0,
    weight=0,
    price=10**6,
    earned=Wei(0),
    committed=Wei(0),
    paid=Wei(0),
    credited=0,
    gas=Wei(0),
    opened=0,
)
TOTALS = Totals(jobs=1, fuel=0, earned=Wei(0), paid=Wei(0), credited=0, gas=Wei(0))


def snapshot(*assignments: AssignmentEarnings, blocks: int = 0) -> MinerSnapshot:
    return MinerSnapshot(
        {(assignment.job, assignment.k): assignment for assignment in assignments}, TOTALS, blocks, 0
    )


def names(before: MinerSnapshot, after: MinerSnapshot) -> list[str]:
    return [event for event, _, _ in changes(before, after)]


def test_the_life_of_a_job_is_reported_step_by_step() -> None:
    nothing, drawn = snapshot(), snapshot(ASSIGNMENT)
    worked = replace(
        ASSIGNMENT, receipts=3, fuel=10**9, earned=Wei(NOR), committed=Wei(NOR), paid=Wei(NOR // 2)
    )
    paid = replace(worked, paid=Wei(NOR), credited=5)
    over = replace(paid, state="ended")
    assert names(nothing, drawn) == ["job"]
    assert names(drawn, snapshot(worked)) == ["committed", "paid"]
    assert names(snapshot(worked), snapshot(paid)) == ["paid", "credited"]
    assert names(snapshot(paid), snapshot(over, blocks=2)) == ["ended", "block"]
    assert names(snapshot(over, blocks=2), snapshot(over, blocks=2)) == []
    [(_, text, values)] = changes(snapshot(worked), snapshot(replace(worked, paid=Wei(NOR))))
    assert (text, values) == ("job 7 paid 0.5 NOR", {"job": 7, "k": 2, "wei": str(NOR // 2)})


def test_a_miner_without_a_bond_is_promised_no_blocks() -> None:
    paid = snapshot(replace(ASSIGNMENT, paid=Wei(NOR), credited=5))
    assert [event for event, _, _ in changes(snapshot(ASSIGNMENT), paid, has_bond=False)] == ["paid"]


def test_reorganised_work_is_not_reported_as_earned() -> None:
    before = replace(ASSIGNMENT, committed=Wei(NOR), paid=Wei(NOR))
    after = replace(ASSIGNMENT, committed=Wei(0), paid=Wei(0), state="gone")
    assert names(snapshot(before), snapshot(after)) == ["gone"]
    assert names(snapshot(before), snapshot()) == []


@given(st.integers(0, 2**96))
def test_short_amounts_are_right_in_four_digits(wei: int) -> None:
    text = short_amount(wei)
    assert abs(int(parse_amount(text)) - wei) * 2000 <= wei
    digits = text.split()[0].replace(".", "").strip("0")
    assert len(digits) <= 5 or "." not in text
    assert abs(int(parse_amount(text)) - wei) * 2 <= 10**18


def test_prices_and_counts() -> None:
    assert per_core_hour(10**6) == "36 NOR per core-hour"
    assert (count_of(1, "unit"), count_of(1200, "unit")) == ("1 unit", "1,200 units")


def test_events_for_programs_and_for_people(capsys: pytest.CaptureFixture[str]) -> None:
    EventReporter(partial(print_event, as_json=True)).report("paid", "job 7 paid", wei="5")
    found = json.loads(capsys.readouterr().out)
    assert (found["event"], found["wei"]) == ("paid", "5")
    people = EventReporter(print_event)
    people.wait("sync", "catching\x1b[2J up")
    people.wait("sync", "catching\x1b[2J up")
    people.warn("a\nb")
    out, err = capsys.readouterr()
    assert len(out.splitlines()) == 1
    assert "catching?[2J up" in out
    assert err == "warning: a b\n"
