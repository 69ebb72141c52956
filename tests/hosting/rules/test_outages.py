"""An outage that separates all hosts drops none of them, and shields none that has failed."""

from itertools import combinations, permutations

import pytest

from noria.hosting.host import events as e
from noria.hosting.host.absences import FAREWELL_SILENCES, REUNION_SILENCES
from tests.hosting.rules.failing_hosts import idle
from tests.hosting.rules.storm import REUNION_SECONDS
from tests.hosting.rules.world import BLOCK_SECONDS, FOREVER, TIMING, A, B, C

LINKS = list(combinations((A, B, C), 2))
FAILOVER_SECONDS = TIMING.silence + 2 * BLOCK_SECONDS
LEAVE_SECONDS = FAREWELL_SILENCES * TIMING.silence + TIMING.vacancy

pytestmark = pytest.mark.slow


def separate(world, *seconds):
    """Cut the links A-B, A-C and B-C, each for its time."""
    for (one, other), each in zip(LINKS, seconds, strict=True):
        world.cut(one, other, each)
        world.cut(other, one, each)


def signs_within(world, seconds):
    return world.run(seconds, lambda: any(world.host(each).disk.changes for each in (A, B, C)))


def drops_leader_within(world, seconds):
    return world.run(seconds, lambda: world.members == (B, C))


def tell_followers(world, event):
    for follower in (B, C):
        world.host(follower).handle(event)


@pytest.mark.parametrize("seconds", [*permutations((25, 45, 55)), (5, 5, 1.5), (25, 25, 4)], ids=str)
def test_links_return_in_any_order_while_the_chain_stands_still(seconds):
    world = idle()
    separate(world, *seconds)
    world.cut("chain", "blocks", max(seconds))
    world.submit(B, world.new_write(b"meanwhile"))

    assert not signs_within(world, max(seconds) + TIMING.patience)
    assert world.is_whole_within(TIMING.patience + 1)


def test_the_leader_boots_last_after_a_power_cut():
    world = idle()
    for address, seconds in ((A, 20), (B, 5), (C, 5)):
        world.host(address).member = None
        world.after(seconds, world.host(address).start)

    assert not signs_within(world, 25)


def test_a_liar_cannot_prolong_its_excuse_with_notes():
    world = idle()
    separate(world, 5, 5, 5)
    tell_followers(world, e.Caught(A))

    assert drops_leader_within(world, 5 + REUNION_SECONDS + FAILOVER_SECONDS)


def test_a_death_right_after_an_outage_has_no_excuse():
    world = idle()
    separate(world, 5, 5, 5)
    world.run(6)
    world.kill(A)

    assert drops_leader_within(world, FAILOVER_SECONDS)


def test_a_lossy_line_between_the_followers_keeps_no_dead_leader():
    world = idle()
    world.kill(A)
    for second in range(2, 20, 3):
        world.after(second, separate, world, FOREVER, FOREVER, 1.5)

    assert drops_leader_within(world, FAILOVER_SECONDS + 2)


@pytest.mark.parametrize("is_lying", [False, True], ids=["dead", "lying"])
def test_a_relay_that_fails_again_and_again_keeps_a_leader_for_twelve_timeouts(is_lying):
    world = idle()
    if is_lying:
        tell_followers(world, e.Caught(A))
    else:
        world.kill(A)
    for second in range(1, 60):
        world.after(second, tell_followers, world, e.RelayLost(A))

    assert not signs_within(world, (REUNION_SILENCES - 1) * TIMING.silence)
    assert drops_leader_within(world, FAILOVER_SECONDS)


def test_a_death_after_the_return_of_a_relay_has_no_excuse():
    world = idle()
    tell_followers(world, e.RelayLost(A))
    world.run(1)
    world.kill(A)

    assert drops_leader_within(world, FAILOVER_SECONDS)


def test_a_leader_that_asks_again_and_again_is_awaited_for_one_vacancy():
    world = idle()
    world.kill(A)
    for second in range(60):
        world.after(second, tell_followers, world, e.Leaving(A, is_awaited=True))

    assert not signs_within(world, LEAVE_SECONDS)
    assert drops_leader_within(world, FAILOVER_SECONDS + 1)


def test_a_leader_that_has_returned_is_no_longer_awaited():
    world = idle()
    tell_followers(world, e.Leaving(A, is_awaited=True))
    world.run(FAREWELL_SILENCES * TIMING.silence + 1)
    world.kill(A)

    assert drops_leader_within(world, FAILOVER_SECONDS)
