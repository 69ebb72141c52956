"""Wherever a generated program keeps its state, a change of it changes the identity, and a move does not."""

import pytest

from tests.calls.cases import FIRST_NUMBER, all_cases, write_case
from tests.calls.identity.probe import TIERS
from tests.calls.identity.programs import differences, run, with_comments
from tests.calls.paths import NO_PATH
from tests.calls.refusals import is_allowed

pytestmark = pytest.mark.timeout(1200)

BATCH = 40


def records_of(folder, cases, *, is_moved=False):
    folder.mkdir(parents=True)
    cells = [
        cell for number, case in enumerate(cases, FIRST_NUMBER) for cell in write_case(folder, number, case)
    ]
    if is_moved:
        cells = list(map(with_comments, cells))
        for file in folder.rglob("*.py"):
            file.write_text(with_comments(file.read_text()))
    return run(folder, cells, is_moved=is_moved).values()


def faults_of(folder, cases):
    before = records_of(folder / "project", [case._replace(change="none") for case in cases])
    (folder / "project").rename(folder / "old")
    after = records_of(folder / "project", cases)
    moved = records_of(folder / "moved", cases, is_moved=True)
    assert [one["result"] for one in before] != [one["result"] for one in after]
    for case, old, new, other in zip(cases, before, after, moved, strict=True):
        for tier in TIERS:
            # State that stays behind cannot change a result.
            stays = any(is_allowed(tier, case, outcome) for outcome in ("refused", "warned"))
            if old["result"] != new["result"] and old[tier] == new[tier] and not stays:
                yield f"{tier}, {case.name}: the change is missed"
            if changed := differences(new[tier], other[tier]):
                yield f"{tier}, {case.name}: the move changes {changed}"


@pytest.mark.soak
def test_changed_state_is_seen_and_a_move_is_not(tmp_path):
    count = 10 * BATCH
    unsuitable = {"sibling", "none", "edited", "between_calls", "after_submit", "library_call"}
    cases = [case._replace(path=NO_PATH) for case in all_cases(count) if unsuitable.isdisjoint(case)][:count]
    faults = []
    for start in range(0, count, BATCH):
        faults += faults_of(tmp_path / str(start), cases[start : start + BATCH])
    assert not faults, "\n".join(faults)
