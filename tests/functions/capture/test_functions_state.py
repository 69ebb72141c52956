"""Captures of state that changes over time or lives outside the function."""

import calendar
from pathlib import Path

import pytest

from noria.functions.capture import aliases
from noria.functions.capture.origins import CannotTravel
from noria.functions.captured import capture
from tests.functions.comparison.case import load
from tests.work.guest_process import Guest

NODES = """
class Node:
    def __init__(self, n): self.n = n
NODES = [Node(1), Node(2)]
WALLS = set(NODES)
def find(node): return node.n, node in NODES
def is_wall(node): return node in WALLS
"""


def test_an_aliased_argument_survives_changes_after_the_capture(guest: Guest, tmp_path: Path) -> None:
    module = load("changing_nodes", NODES, tmp_path)
    captured = capture(module.find)
    first, second = module.NODES
    module.NODES.reverse()
    second.n = 5
    assert guest.outcome(captured.call((first,))) == (1, True)
    assert guest.outcome(captured.call((second,)))[0] == 5


def test_an_aliased_argument_without_a_path_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(aliases, "OWN_STEPS_MAX", 1)
    module = load("pathless_nodes", NODES, tmp_path)
    captured = capture(module.is_wall)
    with pytest.raises(CannotTravel, match="keep such instances in a list"):
        captured.call((module.NODES[0],))


def test_an_edited_set_literal_is_detected(tmp_path: Path) -> None:
    module = load("edited_set", "def f(x): return x in {1, 2}\n", tmp_path)
    (tmp_path / "edited_set.py").write_text("def f(x): return x in {1, 3}\n")
    with pytest.raises(CannotTravel, match="changed after it was loaded"):
        capture(module.f)


def test_the_first_weekday_is_sent(guest: Guest) -> None:
    calendar.setfirstweekday(6)
    try:
        assert guest.call(lambda: calendar.monthcalendar(2024, 1)[0][:2]) == [0, 1]
    finally:
        calendar.setfirstweekday(0)
