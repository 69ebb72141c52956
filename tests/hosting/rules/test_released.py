"""Hosts of release 0.3.0 among today's. They exist only where no application is wary."""

import random

import msgspec
import pytest
from msgspec.structs import asdict

from noria.hosting.host import events as e
from noria.hosting.host.rules import Member
from noria.hosting.messages import decode, encode
from tests.cases import CASES
from tests.hosting.rules.released import released
from tests.hosting.rules.storm import WEATHERS, WHOLE_SECONDS, Storm
from tests.hosting.rules.world import FOREVER, A, B, C, World

pytestmark = pytest.mark.slow


def mixed(old_hosts):
    old = released("rules").Member
    return lambda key, *rest: (old if key.address in old_hosts else Member)(key, *rest)


def test_each_release_reads_the_others_notes_and_records():
    world = World(0)
    notes, send = [], world.send
    world.send = lambda sender, to, note: (notes.append(note), send(sender, to, note))
    assert world.writes_within(5)
    old = released("events")

    for kind, value in ("Note", notes[-1]), ("Record", world.host(A).disk):
        new = msgspec.structs.replace(value, promise=bytes(32))
        theirs = decode(encode(new), getattr(old, kind))
        back = decode(encode(theirs), getattr(e, kind))
        assert back == type(new)(**{name: asdict(new)[name] for name in asdict(theirs)})
        assert back.promise is None
    assert notes[-1].time


@pytest.mark.parametrize("old_host", [A, B], ids=["leader", "follower"])
def test_an_old_member_and_a_new_one_regain_a_third(old_host):
    """C returns just as the leader has signed the draw."""
    world = World(0, mixed({old_host}))
    assert world.writes_within(5)
    world.quieten()
    world.isolate(C, FOREVER)
    assert world.run(WHOLE_SECONDS, lambda: world.host(A).disk.draws)
    world.cuts.clear()

    assert world.is_whole_within(WHOLE_SECONDS)


@pytest.mark.parametrize("new_host", [A, C], ids=["leader", "follower"])
def test_old_hosts_keep_a_new_one_while_their_lease_is_not_final(new_host):
    world = World(0, mixed({A, B, C} - {new_host}))
    for host in world.hosts:
        host.see = lambda view, see=host.see: see(e.View(view.latest, None))
    world.run(12)

    assert world.writes_within(3)
    assert world.ledger.seats.term.number == 0


@pytest.mark.long
@pytest.mark.parametrize("weather", WEATHERS)
def test_hosts_survive_storms_while_they_are_upgraded(weather):
    """Each host that starts is of either release. The old one must keep every state, or it may serve none."""

    class Old(released("rules").Member):
        kept = frozenset()

        @property
        def held(self):
            self.kept |= super().held
            return self.kept

    for seed in range(3 * CASES):
        chance = random.Random(seed)
        storm = Storm(
            weather, seed, lambda *arguments, chance=chance: chance.choice([Old, Member])(*arguments)
        )
        assert storm.play()
