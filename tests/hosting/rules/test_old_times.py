"""Rent runs up to a head's time, so no single host may keep that time in the past."""

import math

import pytest

from noria.hosting.heads import Write
from noria.hosting.host import events as e
from noria.hosting.host import rules
from tests.hosting.rules.failing_hosts import idle, ignores_forwarded_writes
from tests.hosting.rules.world import EPOCH, TIMING, A, B, C

pytestmark = pytest.mark.slow
HOURS = 2 * 3_600
SPAN = 6 * TIMING.patience


def skip_hours(world, *addresses) -> None:
    for address in addresses:
        world.host(address).clock_error = HOURS


def old_write(world) -> Write:
    nonce = world.rng.randbytes(16)
    return Write(EPOCH, nonce, nonce.hex().encode())


def forward(world, sender, receiver, write) -> None:
    world.host(receiver).handle(e.Received(sender, e.Note(bytes(32), 0, forward=write)))


@pytest.mark.parametrize("has_rule", [True, False])
def test_a_leader_whose_heads_stay_old_is_dropped(monkeypatch, has_rule):
    """Attack: a host denies the others their rent with old times.

    When the head is an hour old, a follower submits a write, and a leader that ignores it is dropped.
    """
    if not has_rule:
        monkeypatch.setattr(rules, "LAG_SECONDS_MAX", math.inf)
    world = idle()
    skip_hours(world, B, C)
    world.run(SPAN)
    assert (world.judge.newest.members[0] != A) == has_rule
    assert (world.judge.newest.time > EPOCH + HOURS) == has_rule


def test_a_leader_cannot_hide_behind_old_writes_of_its_own():
    world = idle()
    skip_hours(world, B, C)
    ignores_forwarded_writes(world, world.host(A))
    waiting = []
    for _ in range(SPAN // 6):
        # Each is the oldest for less than the followers' patience, and all three outlast any later write.
        while len(waiting) < 3:
            waiting.append(old_write(world))
            for follower in (B, C):
                forward(world, A, follower, waiting[-1])
        world.run(6)
        world.submit(A, waiting.pop(0))
    assert world.judge.newest.members[0] != A


def test_a_follower_that_keeps_the_leader_busy_with_old_writes_cannot_have_it_blamed():
    world = idle()
    skip_hours(world, A, B, C)
    world.host(C).member._submit = lambda _: None
    for _ in range(SPAN // 2):
        forward(world, C, A, old_write(world))
        world.run(2)
    assert world.ledger.seats.term.number == 0
    assert world.judge.newest.time > EPOCH + HOURS


def test_a_follower_whose_own_clock_is_ahead_blames_nobody():
    world = idle()
    skip_hours(world, B)
    assert not world.run(SPAN, lambda: world.host(B).member.suspects)


def test_one_old_head_that_has_waited_for_the_followers_is_no_fault():
    world = idle()
    replies = world.submit(A, world.new_write(b"waits"))
    skip_hours(world, A, B, C)
    world.run(SPAN)
    assert replies[0].certificate.head.time < EPOCH + HOURS < world.judge.newest.time
    assert world.ledger.seats.term.number == 0
