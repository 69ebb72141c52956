"""Approvals decide which questions run, and the file keeps outcomes and the log."""

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from noria.datasets.owner.database import ANYBODY, Approval, Database, Entry, NotAllowed
from noria.datasets.running import Outcome

ANN, BOB, SCRIPT, OTHER = b"a" * 20, b"b" * 20, b"s" * 32, b"o" * 32
APPROVAL = Approval(SCRIPT, "risk.py", b"source", {"age": [1, 40]}, 1000, None, (ANN,))


@pytest.fixture
def database(tmp_path: Path) -> Iterator[Database]:
    with closing(Database(tmp_path / "owner.sqlite")) as opened:
        opened.approve(APPROVAL)
        yield opened


@pytest.mark.parametrize(
    "arguments", [{"age": 41}, {"age": 40.0}, {"age": "40"}, {"age": True}, {}, {"age": 40, "more": 1}]
)
def test_only_listed_values_of_the_same_type_are_admitted(database: Database, arguments: dict) -> None:
    assert database.admit(ANN, SCRIPT, {"age": 40}).script == b"source"
    with pytest.raises(NotAllowed, match="only age=1,40"):
        database.admit(ANN, SCRIPT, arguments)


def test_an_approval_without_arguments_says_so(database: Database) -> None:
    database.approve(replace(APPROVAL, choices={}))
    with pytest.raises(NotAllowed, match="these arguments, only a run without any"):
        database.admit(ANN, SCRIPT, {"age": 40})


def test_a_revocation_ends_only_the_matching_grants(database: Database) -> None:
    database.approve(replace(APPROVAL, script=OTHER, accounts=(ANN, BOB)))
    assert database.revoke(ANN, OTHER) == 1
    assert [(each.script, each.accounts) for each in database.approvals()] == [
        (OTHER, (BOB,)),
        (SCRIPT, (ANN,)),
    ]
    for account, script in (ANN, OTHER), (BOB, SCRIPT):
        with pytest.raises(NotAllowed, match="your account"):
            database.admit(account, script, {"age": 40})
    assert database.revoke(None, None) == 2
    assert database.approvals() == []
    assert database.names(ANN)


def test_a_new_approval_replaces_the_earlier_values(database: Database) -> None:
    database.approve(replace(APPROVAL, choices={"age": [65]}))
    with pytest.raises(NotAllowed, match="only age=65"):
        database.admit(ANN, SCRIPT, {"age": 40})


def test_all_accounts_share_the_runs_and_a_repetition_uses_none(database: Database) -> None:
    database.approve(replace(APPROVAL, runs=1, accounts=(ANYBODY,)))
    assert database.admit(BOB, SCRIPT, {"age": 40}) == database.admit(b"c" * 20, SCRIPT, {"age": 40})
    with pytest.raises(NotAllowed, match="used up"):
        database.admit(b"c" * 20, SCRIPT, {"age": 1})
    assert database.admit(ANN, SCRIPT, {"age": 1}).arguments == {"age": 1}
    assert not database.names(BOB)


def test_three_machine_failures_refuse_a_question_until_the_next_approval(database: Database) -> None:
    permit = database.admit(ANN, SCRIPT, {"age": 40})
    assert [database.note_failure(permit.key) for _ in range(3)] == [1, 2, 3]
    with pytest.raises(NotAllowed, match="approve it again"):
        database.admit(ANN, SCRIPT, {"age": 40})
    database.approve(APPROVAL)
    assert database.admit(ANN, SCRIPT, {"age": 40}) == permit


def test_the_first_outcome_stays_and_only_more_fuel_repeats_a_failure(database: Database) -> None:
    good, bad = (database.admit(ANN, SCRIPT, {"age": age}) for age in (1, 40))
    database.store(good, Outcome(b"7", "", 5, (), ("0x11",), 10**30), False)
    database.store(bad, Outcome(None, "Traceback \ud800", 5), True)
    answer, failure = database.outcome(good.key), database.outcome(bad.key)
    assert (answer.cost, answer.review, failure.review) == (10**30, "released", "waiting")
    database.store(good, Outcome(b"8", "", 5), False)
    for fuel, expected in (1000, [answer, failure]), (1001, [answer, None]):
        database.approve(replace(APPROVAL, fuel=fuel))
        permits = [database.admit(ANN, SCRIPT, {"age": age}) for age in (1, 40)]
        assert [database.outcome(each.key) for each in permits] == expected
    assert database.stored(failure.id) == failure


def test_another_process_sees_the_log_at_once(database: Database, tmp_path: Path) -> None:
    entry = Entry(2**200, b"q", ANN, 10**30, 9, 8, SCRIPT, {"age": 40}, enclaves=("0x11",), sent=True)
    with closing(Database(tmp_path / "owner.sqlite")) as other:
        database.save(entry)
        database.save(done := replace(entry, state="answered", paid=10**29))
        assert other.entries() == other.entries("answered") == [other.entry(2**200, b"q")] == [done]
        assert other.entries("seen") == []
    assert {path.stat().st_mode & 0o777 for path in tmp_path.glob("owner.sqlite*")} == {0o600}
