"""The log reports a problem but stays short, however often the problem recurs."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.primitives.diagnostics.line_budget import AT_ONCE, KINDS_MAX, SECONDS_EACH, LineBudget


def test_lines_after_a_burst_are_limited_and_report_the_suppressed_count() -> None:
    budget = LineBudget()
    assert [budget.take("vote", 5.0) for _ in range(AT_ONCE + 3)] == [0] * AT_ONCE + [None] * 3
    assert budget.take("vote", 5.0 + SECONDS_EACH) == 3
    assert budget.take("vote", 5.0 + SECONDS_EACH) is None
    assert budget.take("alarm", 5.0) == 0


@pytest.mark.long
@given(st.lists(st.floats(0, 5), max_size=300))
def test_no_kind_has_more_lines_than_its_time_allows_and_all_are_counted(pauses: list[float]) -> None:
    budget, now = LineBudget(), 0.0
    found = []
    for pause in pauses:
        now += pause
        found.append(budget.take("x", now))
    written = [left_out for left_out in found if left_out is not None]
    assert len(written) <= AT_ONCE + now / SECONDS_EACH + 1e-6
    last = max((at for at, left_out in enumerate(found) if left_out is not None), default=-1)
    assert len(written) + sum(written) == last + 1


def test_the_number_of_kinds_is_bounded() -> None:
    budget = LineBudget()
    for _ in range(AT_ONCE + 1):
        budget.take("first", 0.0)
    for number in range(KINDS_MAX):
        budget.take(str(number), 0.0)
    assert budget.take("first", 0.0) == 0
