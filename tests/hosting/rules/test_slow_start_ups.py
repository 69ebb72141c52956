"""An update triples the patience, and a host that only claims one gains no more."""

import pytest
from msgspec.structs import replace

from noria.hosting.heads import WRITE_BYTES_MAX, Certificate, Roots, Write
from noria.hosting.host import events as e
from noria.hosting.start_ups import START_PATIENCES, START_SECONDS, UPDATE_SECONDS
from noria.primitives.hashes import blake3
from tests.hosting.rules.failing_hosts import idle, ignores_forwarded_writes
from tests.hosting.rules.world import BLOCK_SECONDS, TIMING, A, B, C

pytestmark = pytest.mark.slow
CHANGE_SECONDS = TIMING.silence + 3 * BLOCK_SECONDS
LONGEST = TIMING.patience * START_SECONDS / e.Timing().patience
"""The leader's limit for a start-up, in the world's shorter times."""


def start_slowly(world, **seconds):
    """Let an update run for a time on each of the hosts A, B and C."""
    for name, address in zip("ABC", (A, B, C), strict=True):
        host = world.host(address)

        def perform(action, host=host, usual=host.perform, delay=seconds[name]):
            if isinstance(action, e.Run) and action.write and action.write.update:
                started = Roots(blake3(action.write.update), action.roots.state)
                world.after(delay, host.finish, action, e.Finished(started))
            else:
                usual(action)

        host.perform = perform


def new_update(world):
    return Write(world.new_write(b"").time, world.rng.randbytes(16), update=b"version")


def test_the_members_wait_as_long_as_the_leader_and_the_followers_may_run():
    assert (1 + START_PATIENCES) * e.Timing().patience == UPDATE_SECONDS


@pytest.mark.parametrize("host", [A, B], ids=["at the leader", "at a follower"])
def test_the_longest_start_up_makes_no_member_a_suspect_although_writes_wait(host):
    world = idle()
    world.run(TIMING.patience - 3)
    start_slowly(world, A=0.95 * LONGEST, B=0.95 * LONGEST, C=0.5 * LONGEST)
    update = world.submit(host, new_update(world))
    world.run(0.5)
    waiting = world.submit(C, world.new_write(b"waiting"))

    assert not world.run(4 * TIMING.patience, lambda: any(each.member.suspects for each in world.hosts))
    assert [each[0].certificate.head.refusal for each in (update, waiting)] == [0, 503]


def test_a_follower_may_start_slowly_but_is_dropped_if_it_never_finishes():
    world = idle()
    start_slowly(world, A=0.1, B=0.1, C=1_000)
    world.submit(A, new_update(world))

    assert not world.run(2.9 * TIMING.patience, lambda: world.host(A).member.suspects)
    assert world.run(0.1 * TIMING.patience + CHANGE_SECONDS + 1, lambda: world.members == (A, B))
    assert world.judge.newest.roots.version == blake3(b"version")


def test_a_follower_gains_no_time_from_a_refused_update():
    world = idle()
    leader = world.host(A)
    leader.run = lambda task: leader.finish(task, e.Finished(None, refusal=400))
    world.host(C).member._check = lambda *_: None
    world.submit(C, new_update(world))

    assert world.run(TIMING.patience + CHANGE_SECONDS + 1, lambda: world.ledger.seats.term.members == (A, B))


@pytest.mark.parametrize("claims_from", [0, 1.2])
@pytest.mark.parametrize("names_write_from", [0, 3.2, 1_000])
def test_a_leader_cannot_ignore_a_write_for_long_by_claiming_start_ups(claims_from, names_write_from):
    world = idle()
    leader = world.host(A)
    ignores_forwarded_writes(world, leader)
    perform = leader.perform
    began = world.now
    name = e.WriteName(bytes(32), WRITE_BYTES_MAX, 0, bytes(16), b"")

    def pretend(action):
        if isinstance(action, e.Send) and action.note.head and action.note.head.is_confirmed:
            patiences = (world.now - began) / TIMING.patience
            note = replace(action.note, is_starting=patiences >= claims_from)
            if patiences >= names_write_from:
                head = note.head.head
                child = Certificate(replace(head, parent=head.hash))
                perform(e.Send(action.to, replace(note, head=child, write_name=name)))
            action = e.Send(action.to, note)
        perform(action)

    leader.perform = pretend
    world.submit(B, world.new_write(b"small"))

    assert world.run(3 * TIMING.patience + CHANGE_SECONDS + 2, lambda: world.members == (B, C))
