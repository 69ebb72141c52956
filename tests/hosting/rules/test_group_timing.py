"""A group's timeouts, and the promises between hosts whose timeouts differ."""

import pytest
from msgspec.structs import replace

from noria.hosting.heads import Certificate, Head
from noria.hosting.host.events import Note, Timing
from noria.hosting.host.standing import CLOCK_RATE_MIN, Watch
from noria.hosting.messages import decode, encode
from tests.hosting.rules.world import BLOCK_SECONDS, A, B, C, World


@pytest.mark.parametrize(("stated", "seconds"), [(0, 0), (3, 3), (60, 10)])
def test_a_promise_lasts_for_the_shorter_of_the_two_timeouts(stated, seconds):
    note = Note(bytes(32), clock=0, echo=0, head=Certificate(Head(bytes(32), (A, B))))
    note = replace(note, silence=stated) if stated else note
    watch = Watch(heard=0, probed=0)
    watch.observe(decode(encode(note), Note), born=0, now=0, timing=Timing(silence=10))

    assert watch.promised == seconds * CLOCK_RATE_MIN


@pytest.mark.slow
def test_a_reboot_of_five_minutes_costs_no_seat():
    world = World(0, timing=Timing())
    assert world.writes_within(8)
    world.quieten()
    world.host(A).member = None
    assert not world.run(7, lambda: world.ledger.seats.term.number)
    assert world.run(3 + 2 * BLOCK_SECONDS, lambda: world.members == (B, C))
    world.run(290)
    world.host(A).start()

    assert world.is_whole_within(10)
    assert (world.members, world.ledger.seats.draws) == ((B, C, A), 0)
