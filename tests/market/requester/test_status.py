"""Explanations of a job's status."""

import msgspec
import pytest

from noria.market.messages import CORES_RESERVED
from noria.market.requester.closing_report import audit_lines
from noria.market.requester.status import AssignmentView, JobView, as_prose, explain
from noria.market.requester.waits import WaitView

WHO = "0x52908400098527886E0F7030069857D2E4169EE7"
VIEW = JobView(
    state="running",
    requester=WHO,
    budget=str(2 * 10**18),
    max_price="1000000",
    miners=4,
    replicas=2,
    job=7,
    free=str(10**18),
    opened_block=10,
    head_block=20,
    units=10,
    done=4,
)
READY = AssignmentView(
    index=0, miner=WHO, price="1000000", cap="1000", state="ready", workers=2, window=9, ordered=2, running=2
)


def names(view: JobView) -> list[str]:
    return [reason.name for reason in explain(view).reasons]


def with_assignments(*assignments: AssignmentView, **changes: object) -> JobView:
    return msgspec.structs.replace(VIEW, assignments=assignments, **changes)


def test_a_waiting_calls_reason_replaces_the_vaguer_lines() -> None:
    holder = msgspec.structs.replace(READY, ordered=1, running=0, queued=1, note=CORES_RESERVED)
    view = with_assignments(holder, holder, done=9)
    assert {"note", "holds-units"} <= set(names(view))
    assert "\n" not in as_prose(explain(view))
    assert f"says: {CORES_RESERVED}. Miner" in as_prose(explain(view))
    explained = names(msgspec.structs.replace(view, waits=(WaitView("cores", 1, ("ws1",)),)))
    assert "waiting" in explained
    assert {"note", "holds-units"}.isdisjoint(explained)


def test_the_miner_that_holds_the_last_unit_is_named() -> None:
    idle = [msgspec.structs.replace(READY, index=k, ordered=0, running=0) for k in range(3)]
    view = with_assignments(*idle, msgspec.structs.replace(READY, index=3, ordered=1, running=1), done=9)
    assert names(view) == ["holds-units"]
    assert f"{WHO} (assignment 3) has 1 of the last units: 1 running" in str(explain(view))


def test_nothing_holds_a_job_up_that_works() -> None:
    view = with_assignments(*[msgspec.structs.replace(READY, index=k) for k in range(4)])
    assert names(view) == []
    assert "4 of 10 units done" in str(explain(view))


@pytest.mark.parametrize(
    ("changes", "name", "words"),
    [
        ({"state": "new", "balance": "5"}, "not-funded", "send it money"),
        ({"state": "new"}, "no-units", "first call"),
        ({"state": "opening", "balance": str(10**19)}, "waiting-for-block", "waits for a block"),
        ({"state": "assigning", "head_block": 11}, "not-assigned", "1 to go"),
        ({"state": "assigning", "head_block": 12}, "waiting-for-block", "being drawn"),
        ({"state": "assigning", "head_block": 12, "problem": "reverted"}, "no-miner", "raise max_price"),
        ({"state": "assigning", "head_block": 80}, "expired", "paid back"),
        ({"state": "running"}, "reading-miners", "yet to read its miners"),
        ({"state": "closing"}, "closing", "paid back"),
        ({"problem": "the node is away"}, "problem", "the node is away"),
    ],
)
def test_before_and_after_work(changes: dict[str, object], name: str, words: str) -> None:
    explanation = explain(msgspec.structs.replace(VIEW, **changes))
    found = {reason.name: reason.message for reason in explanation.reasons}
    assert words in found[name]


@pytest.mark.parametrize(
    ("assignment", "name", "words"),
    [
        ({"state": "finding"}, "no-contact", "no known address"),
        ({"state": "unreachable", "reason": "refused"}, "unreachable", "refused"),
        ({"state": "greeting", "reason": "unknown-job"}, "greeting", "unknown-job"),
        ({"state": "silent"}, "silent", "go to others"),
        ({"state": "banned", "reason": "a lie"}, "banned", "a lie"),
        ({"state": "closed", "reason": "program"}, "place-closed", "program"),
        ({"held": 3, "allowed": "1000"}, "cap-reached", "used up"),
        ({"held": 3, "allowed": "10"}, "held", "until its next payment voucher"),
        ({"note": "compiling python, 40 %"}, "note", "compiling python, 40 %"),
        ({"sits_out": True}, "sits-out", "has been late"),
        ({"silent_seconds": 9.0}, "slow", "9 seconds"),
    ],
)
def test_each_assignment_has_its_reason(assignment: dict[str, object], name: str, words: str) -> None:
    view = with_assignments(msgspec.structs.replace(READY, **assignment))
    found = {reason.name: reason.message for reason in explain(view).reasons}
    assert words in found[name]
    assert WHO in found[name]


def test_all_busy_too_few_spent_and_idle() -> None:
    busy = msgspec.structs.replace(READY, running=0, queued=2)
    assert "all-busy" in names(with_assignments(busy, busy))
    cold = msgspec.structs.replace(busy, note="waiting for the cluster")
    assert "all-busy" not in names(with_assignments(cold, cold))
    assert "note" in names(with_assignments(cold, cold))
    assert "too-few-miners" in names(with_assignments(READY))
    assert "fewer-miners" in names(with_assignments(READY, READY))
    held = msgspec.structs.replace(READY, held=1, allowed="1000")
    assert "budget-spent" in names(with_assignments(held, held, free="0"))
    assert "idle" in names(with_assignments(READY, READY, done=10))


def test_miners_that_wait_for_a_dead_one_are_not_called_busy() -> None:
    committed = msgspec.structs.replace(READY, running=0, queued=0)
    dead = msgspec.structs.replace(READY, state="unreachable")
    assert names(with_assignments(committed, committed, committed, dead)) == ["unreachable"]


def test_a_failed_job_is_said_to_have_failed() -> None:
    assert str(explain(msgspec.structs.replace(VIEW, state="failed"))).startswith("Job 7 has failed: 4 of 10")


def test_a_snapshot_survives_json() -> None:
    view = with_assignments(READY)
    assert msgspec.json.decode(msgspec.json.encode(view), type=JobView) == view


@pytest.mark.parametrize(("units", "audited", "is_explained"), [(10, 10, True), (4_000, 260, False)])
def test_more_audits_than_requested_are_explained(units: int, audited: int, is_explained: bool) -> None:
    lines = audit_lines(msgspec.structs.replace(VIEW, audit=0.05, units=units, audited=audited))
    assert any("more than 5%" in line and "first 10 results" in line for line in lines) is is_explained
