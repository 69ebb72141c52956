from __future__ import annotations

import pytest

from noria.execution.dev.clock import TIMESTAMP_MAX, DevClock
from noria.execution.errors import InvalidTimestamp


class Wall:
    def __init__(self, seconds: float) -> None:
        self.seconds = seconds

    def __call__(self) -> float:
        return self.seconds


def test_blocks_follow_the_wall_clock_and_are_never_at_the_same_second() -> None:
    wall = Wall(1_000.9)
    clock = DevClock(wall)
    assert clock.next_timestamp(990) == 1_000
    assert clock.next_timestamp(1_000) == 1_001
    assert clock.next_timestamp(5_000) == 5_001


def test_increases_add_up() -> None:
    wall = Wall(1_000.0)
    clock = DevClock(wall)
    assert clock.increase(60) == 60
    assert clock.increase(0) == 60
    assert clock.increase(40) == 100
    wall.seconds += 5
    assert clock.now() == 1_105
    assert clock.next_timestamp(10) == 1_105


def test_a_fixed_time_holds_for_one_block_and_the_clock_goes_on_from_there() -> None:
    wall = Wall(1_000.0)
    clock = DevClock(wall)
    clock.set_next(9_000, parent=1_000)
    assert clock.next_timestamp(1_000) == 9_000
    assert clock.next_timestamp(1_000) == 9_000, "asking changes nothing"
    clock.record_block(9_000, requested=False)
    wall.seconds += 7
    assert clock.next_timestamp(9_000) == 9_007


def test_a_requested_time_moves_the_clock_too() -> None:
    wall = Wall(1_000.0)
    clock = DevClock(wall)
    assert clock.next_timestamp(1_000, 8_000) == 8_000
    clock.record_block(8_000, requested=True)
    assert clock.now() == 8_000
    clock.record_block(8_001, requested=False)
    assert clock.now() == 8_000


def test_the_past_and_the_far_future_are_refused_by_name() -> None:
    clock = DevClock(Wall(1_000.0))
    with pytest.raises(
        InvalidTimestamp, match="timestamp 999 is lower than previous block's timestamp, 1000"
    ):
        clock.next_timestamp(1_000, 999)
    with pytest.raises(InvalidTimestamp, match="too far: give seconds"):
        clock.set_next(TIMESTAMP_MAX + 1, parent=1)
    with pytest.raises(InvalidTimestamp, match="cannot go back by 5 s"):
        clock.increase(-5)
    with pytest.raises(InvalidTimestamp, match="too far"):
        clock.increase(TIMESTAMP_MAX)
    assert clock._offset == 0


def test_a_jump_starts_at_the_head_if_that_is_ahead_of_the_clock() -> None:
    clock = DevClock(Wall(1_000.0))
    assert clock.increase(0, parent=1_100) == 0, "asking for the offset changes nothing"
    clock.increase(60, parent=1_100)
    assert clock.next_timestamp(1_100) == 1_160


def test_a_set_clock_may_go_back_once() -> None:
    clock = DevClock(Wall(1_000.0))
    clock.set(500)
    clock.increase(10, parent=1_000)
    assert clock.next_timestamp(1_000) == 510
    clock.record_block(510, requested=False)
    assert clock.next_timestamp(510) == 511


def test_a_time_that_was_set_during_a_build_applies_to_the_next_block() -> None:
    clock = DevClock(Wall(1_000.0))
    building = clock.next_timestamp(900)
    clock.set_next(5_000, parent=900)
    clock.record_block(building, requested=False)
    assert clock.next_timestamp(building) == 5_000


def test_a_saved_clock_has_not_aged() -> None:
    wall = Wall(1_000.0)
    clock = DevClock(wall)
    clock.increase(50)
    restore = clock.save()
    clock.increase(9_000)
    clock.interval = 12
    wall.seconds += 300
    assert restore().next_timestamp(0) == 1_050
