"""A capture's fork and its roll-back follow from the declarations of its fields."""

import pytest

from noria.functions.capture.graph import LIFETIMES, FunctionCapture, WalkHints


@pytest.fixture
def capture():
    return FunctionCapture(None, WalkHints())


def test_a_fork_continues_its_parent_and_shares_no_container_with_it(capture):
    capture.steps.append("step")
    capture.numbers[7] = 0
    fork = capture.fork(None, WalkHints())
    assert (fork.first, fork.steps, fork.numbers) == (1, [], {7: 0})
    shared = [getattr(fork, name) for name in LIFETIMES if getattr(fork, name) is getattr(capture, name)]
    assert [value for value in shared if not isinstance(value, int | str | frozenset)] == [capture.aliases]


def test_a_roll_back_removes_later_steps_but_keeps_their_refusals(capture):
    capture.steps.append("early")
    mark = capture.mark()
    capture.steps.append("late")
    capture.numbers[7] = 1
    capture.refusals["name"] = "reason"
    capture.roll_back(mark)
    assert (capture.steps, capture.numbers, capture.refusals) == (["early"], {}, {"name": "reason"})


def test_state_without_a_declaration_is_refused(capture):
    with pytest.raises(AttributeError):
        capture.undeclared = []
