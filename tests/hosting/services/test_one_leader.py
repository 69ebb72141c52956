"""In the rules' simulation, no two hosts may ever serve at once."""

import pytest

from noria.hosting.host.rules import Member
from tests.cases import CASES
from tests.hosting.rules.storm import NETWORK, Storm
from tests.hosting.rules.world import TIMING, A, B, World


class TwoServers(AssertionError):
    pass


def serving(world):
    return [host.address for host in world.hosts if host.member and host.now < host.member.leads_until]


class Watched(Storm):
    """Looks at the leases after each event of any host. A suspended host's clock goes on."""

    def __init__(self, seed, rules=Member):
        super().__init__("crashes", seed, rules)
        self.faults = [*NETWORK, "suspend", "suspend", "reorganise", "blind"]
        self.servers = set()
        self.asleep = {}
        for host in self.world.hosts:
            host.handle = self.watching(host, host.handle)

    def watching(self, host, handle):
        def watched(*event):
            if (left := self.asleep.get(host.address, 0) - self.world.now) > 0:
                self.world.after(left, watched, *event)
                return
            handle(*event)
            now = serving(self.world)
            self.servers.update(now)
            if len(now) > 1:
                raise TwoServers(f"at {self.world.now:.1f} s")

        return watched

    def suspend(self, victim, seconds):
        self.asleep[victim.address] = self.world.now + seconds

    def rage(self, seconds):
        while self.world.now < seconds:
            self.world.run(self.rng.expovariate(1 / 4))
            leader = self.world.ledger.seats.term.members[0]
            victim = self.world.host(self.rng.choice([leader, *self.world.ledger.seats.hosts]))
            getattr(self, self.rng.choice(self.faults))(victim, self.rng.choice([1, 3.5, 4, 6, 12]))
        return self.servers


class NeedsNoPromise(Member):
    @property
    def leads_until(self):
        return super().leads_until and float("inf")


@pytest.mark.long
def test_partitions_suspends_crashes_and_reorganisations_never_leave_two_servers():
    """Attack: two hosts run one service at once.

    The leader moves bytes only while another member has promised not to replace it.
    """
    takeovers = sum(len(Watched(seed).rage(60)) - 1 for seed in range(12 * CASES))
    assert takeovers >= 4 * CASES


@pytest.mark.long
def test_without_the_promise_two_hosts_serve():
    with pytest.raises(TwoServers):  # noqa: PT012
        for seed in range(20):
            Watched(seed, NeedsNoPromise).rage(60)


def test_the_next_host_serves_after_the_timeout_and_one_follower_is_enough():
    world = World(1)
    assert world.run(5, lambda: serving(world) == [A])
    world.kill(A)
    assert not world.run(0.8 * TIMING.silence, lambda: bool(serving(world)))
    assert world.run(10, lambda: serving(world) == [B])
    world.isolate(B, 60)
    assert world.run(TIMING.silence, lambda: not serving(world))
