"""The rules for applications whose hosts are strangers, one story at a time."""

import pytest
from msgspec.structs import replace

from noria.hosting.heads import Change, Term
from noria.hosting.host import events as e
from noria.hosting.host.rules import Member
from noria.hosting.host.third_seat import ThirdSeat
from tests.hosting.linearizability import check_appends
from tests.hosting.rules import broken
from tests.hosting.rules.ledger import FINALITY_BLOCKS, MAIN_FINALITY_BLOCKS, RESET
from tests.hosting.rules.liar import Liar, ListsNobody
from tests.hosting.rules.storm import RESUME_SECONDS, WHOLE_SECONDS
from tests.hosting.rules.usurper import Greedy, Usurper
from tests.hosting.rules.wary_hosts import LONG_VACANCY, serving
from tests.hosting.rules.world import FOREVER, KEYS, TIMING, A, B, C, D, E, World

pytestmark = pytest.mark.slow
PAUSE_SECONDS = TIMING.silence + 3


def idle(rules=Member, **options):
    world = serving(rules, **options)
    world.quieten()
    return world


def has_changed(world, number=1):
    return lambda: world.ledger.seats.term.number >= number


def mine_instead(world, transaction):
    """Replace all blocks that are not final."""
    world.ledger.blocks[world.ledger.final + 1 :] = []
    world.ledger.pool = [transaction]
    world.ledger.mine(finalises=False)


# ---------------------------------------------------------------- entering a term


@pytest.mark.long
@pytest.mark.parametrize("finality", [FINALITY_BLOCKS, MAIN_FINALITY_BLOCKS])
def test_after_a_death_writes_are_turned_away_and_reads_are_stale_until_the_change_is_final(finality):
    world = serving(finality=finality)
    world.kill(A)
    assert world.run(PAUSE_SECONDS, has_changed(world))
    world.counts.clear()
    replies = [world.submit(host, world.new_write(b"early")) for host in (B, C)]

    assert [reply.is_turned_away for [reply] in replies] == [True, True]
    assert not world.writes_within(finality - 1)
    assert set(world.counts) == {"turned away", "stale reads"}
    assert world.writes_within(5)
    assert b"early" not in world.logs[world.judge.newest.roots.state]
    assert world.is_whole_within(TIMING.vacancy + finality + 5)
    check_appends(world.history.operations)


def test_a_write_that_may_still_happen_is_not_called_turned_away():
    world = idle()
    world.kill(C)
    write = world.new_write(b"under way")
    world.submit(B, write)
    assert world.run(PAUSE_SECONDS, has_changed(world))

    assert world.submit(A, write) == [e.Reply(write.stamp)]
    assert world.run(FINALITY_BLOCKS + 2, lambda: world.members == (A, B))
    assert b"under way" in world.logs[world.judge.newest.roots.state]


@pytest.mark.parametrize("victim", [A, C], ids=["leader", "follower"])
def test_a_dropped_host_that_returns_ends_the_wait_and_joins_again(victim):
    world = serving()
    world.cut("chain", "finality", FOREVER)
    world.host(victim).member = None
    assert world.run(PAUSE_SECONDS, has_changed(world))
    world.host(victim).start()

    assert world.writes_within(3)
    assert world.is_whole_within(3)
    assert world.members[2] == victim
    check_appends(world.history.operations)


@pytest.mark.parametrize("victim", [A, C], ids=["leader", "follower"])
def test_a_dropped_host_ends_the_wait_although_it_hears_the_members_before_the_chain(victim):
    """After a partition it suspects both, and each of them suspects the other for its signed change."""
    world = serving()
    world.cut("chain", "finality", FOREVER)
    world.isolate(victim, 3 * TIMING.silence)
    world.cut(victim, "chain", 5 * TIMING.silence)
    world.run(5 * TIMING.silence - 1)
    assert (world.ledger.seats.term.number, world.members) == (1, (A, B, C))

    assert world.writes_within(4)
    check_appends(world.history.operations)


def test_only_the_dropped_host_can_end_the_wait():
    world = idle()
    world.kill(C)
    assert world.run(PAUSE_SECONDS, has_changed(world))
    world.ledger.blocks[-1] = replace_hosts(world.ledger.blocks[-1], (A, B, D))
    world.host(B).see(world.ledger.view)
    for sender in (A, D, E):
        world.host(B).handle(e.Received(sender, e.Note(world.ledger.seats.term.hash, 0)))

    assert world.host(B).disk.term.number == 0


def replace_hosts(block, hosts):
    return type(block)(e.Seats(block.seats.term, hosts, is_wary=True))


def rival_changes(rules, *, is_wary=True):
    """The liar A has signed one change with B and one with C. Return the world and both changes."""
    world = World(0, rules, is_wary=is_wary)
    world.judge.stored = lambda *_: None
    liar = Liar(world, KEYS[0])
    liar.slanders, liar.withholds, liar.lures, liar.forgery = True, False, False, 0
    assert world.writes_within(5)
    for link in ("chain", "room"), ("chain", "finality"), (B, C), (C, B):
        world.cut(*link, FOREVER)
    world.run(TIMING.silence + 2)
    return world, *(next(c for term, c in liar.changes.items() if host in term.members) for host in (B, C))


@pytest.mark.long
@pytest.mark.parametrize(
    ("rules", "is_third_blind", "fails"),
    [
        (Member, True, False),
        (Member, False, False),
        (broken.EntersUnaccepted, True, True),
        (broken.AcceptsAfterSigning, False, True),
    ],
)
def test_rival_changes_and_a_reorganisation_lose_no_confirmed_write(rules, is_third_blind, fails):
    """Attack: a lying host of a wary application splits the history with rival changes.

    Members wait until the change is final, or until the dropped host has accepted it.
    """
    world, first, second = rival_changes(rules)
    world.cut(C, "chain", FOREVER if is_third_blind else 0)
    world.cut(C, B, FOREVER if is_third_blind else 0)
    mine_instead(world, first)
    world.run(5)
    mine_instead(world, second)
    released = {call.argument for call in world.history.operations if call.argument and call.result}
    world.cuts.clear()
    world.run(1)
    resumes = world.writes_within(WHOLE_SECONDS)

    kept = set(world.logs[world.host(C).disk.entry.head.roots.state])
    assert (resumes and released <= kept) != fails


@pytest.mark.parametrize("rules", [Member, broken.StaysInLostTerm])
def test_a_host_that_has_accepted_a_change_joins_the_final_rival(rules):
    """Two members can sign the same change from two heads, if a write crosses the first signature."""
    world = idle(rules)
    world.ledger.miners = [A, B, C]
    world.cut("chain", "room", FOREVER)
    world.isolate(C, FOREVER)
    world.run(PAUSE_SECONDS)
    [true] = world.host(A).disk.changes
    term = Term(true.term.lease, (A, B), 1, true.term.previous, bytes(32))
    other = Change(term, {key.address: key.sign(term.hash) for key in KEYS[:2]})
    mine_instead(world, other)
    world.host(C).see(world.ledger.view)
    assert world.host(C).disk.term == other.term
    mine_instead(world, true)
    world.cuts.clear()

    assert world.is_whole_within(WHOLE_SECONDS) == (rules is Member)


def test_a_member_that_has_signed_a_rival_waits_for_finality_although_the_dropped_host_accepts():
    """The liar C accepts the change of A and B, and also has one that B has signed with it."""
    world = idle()
    world.cut("chain", "finality", FOREVER)
    world.isolate(C, FOREVER)
    assert world.run(PAUSE_SECONDS, has_changed(world))
    own = world.host(B).member._own
    term = replace(world.ledger.seats.term, members=(B, C))
    rival = Change(term, {key.address: key.sign(term.hash) for key in KEYS[1:3]})
    own.store(changes=(Change(term, {B: rival.signatures[B]}), *own.record.changes))
    for host in (A, B):
        world.cut(C, host, 0)
    world.run(3)

    assert [world.host(host).disk.term.number for host in (A, B, C)] == [1, 0, 1]
    assert world.judge.newest.members == (A, B, C)


# ---------------------------------------------------------------- becoming wary


def test_the_fork_changes_nothing_for_three_members_and_delays_their_next_change():
    world = serving(is_wary=False)
    world.ledger.is_wary = True
    assert world.writes_within(3)
    world.kill(C)

    assert not world.writes_within(TIMING.silence + FINALITY_BLOCKS - 1)
    assert world.writes_within(7)


@pytest.mark.parametrize("early", [A, B], ids=["leader", "follower"])
def test_a_change_that_one_member_has_entered_before_the_fork_is_completed(early):
    world = serving(is_wary=False)
    world.cut(B if early == A else A, "chain", TIMING.silence + 4)
    world.kill(C)
    assert world.run(PAUSE_SECONDS, lambda: world.host(early).disk.term.number)
    world.ledger.is_wary = True

    assert world.writes_within(FINALITY_BLOCKS + 5)
    assert world.is_whole_within(WHOLE_SECONDS)
    check_appends(world.history.operations)


def test_a_change_from_before_the_fork_keeps_the_old_protection():
    world, first, second = rival_changes(Member, is_wary=False)
    mine_instead(world, first)
    world.run(5)
    world.ledger.is_wary = True
    mine_instead(world, second)
    world.cuts.clear()
    world.run(2 * FINALITY_BLOCKS)

    assert world.ledger.view.final.term == second.term
    assert world.host(B).disk.term == world.host(C).disk.term == first.term


@pytest.mark.parametrize("are_named", [False, True])
def test_a_reset_decides_anew_whether_the_application_is_wary(are_named):
    world = idle()
    for named in (not are_named, are_named):
        world.ledger.pool.append((RESET, (A, B, C), named))
        world.run(FINALITY_BLOCKS + 3)
    world.kill(C)

    assert world.run(PAUSE_SECONDS, lambda: world.members == (A, B)) == are_named


def test_a_reset_that_names_the_hosts_ends_no_wait_before_it_is_final():
    world = idle(finality=MAIN_FINALITY_BLOCKS)
    world.kill(C)
    assert world.run(PAUSE_SECONDS, has_changed(world))
    world.run(5)
    world.ledger.pool.append((RESET, (A, B, D), True))

    assert not world.run(MAIN_FINALITY_BLOCKS - 7, lambda: world.members != (A, B, C))
    assert world.run(12, lambda: world.members == (A, B, D))


# ---------------------------------------------------------------- the third seat


@pytest.mark.long
@pytest.mark.parametrize(
    ("rules", "away", "stays", "rounds"),
    [
        (Member, 9, 0, 2),
        (Member, 35, 0, 1),
        (Member, 80, 0, 1),
        (Member, 35, 3 * TIMING.vacancy, 1),
        (Member, 9, 3 * TIMING.vacancy, None),
        (broken.ForgetsTheWait, 35, 3 * TIMING.vacancy, None),
    ],
)
def test_a_host_that_leaves_again_and_again_is_dismissed(rules, away, stays, rounds):
    """It may do so only if it is back within the vacancy, and stays for twice as long."""
    world = idle(rules, finality=MAIN_FINALITY_BLOCKS)
    for number in (1, 2, 3):
        world.isolate(C, away)
        assert world.run(MAIN_FINALITY_BLOCKS + PAUSE_SECONDS, has_changed(world, number))
        world.run(away)
        world.run(2 * TIMING.vacancy, lambda: len(world.members) == 3)
        if world.ledger.seats.draws:
            assert number == rounds
            return
        assert world.members == (A, B, C)
        world.run(stays)
    assert rounds is None


def asked_as_c_returns(*, is_wary=True):
    """The leader has signed the draw of C. B hears of it only when it has seen C ready.

    C has kept the members waiting, but only the leader knows that, because B has restarted.
    """
    world = idle(is_wary=is_wary)
    world.isolate(C, FOREVER)
    assert world.run(WHOLE_SECONDS, lambda: world.members == (A, B))
    world.host(B).restart()
    world.run(TIMING.vacancy - 1)
    world.cut(A, B, FOREVER)
    assert world.run(2, lambda: world.host(A).disk.draws)
    for link in (C, B), (B, C):
        world.cut(*link, 0)
    assert world.run(2 * TIMING.silence, lambda: world.host(B).member._own.watch(C).has_copy)
    return world


def test_a_leader_withdraws_the_draw_of_a_host_that_the_follower_sees_ready():
    world = asked_as_c_returns()
    world.cuts.clear()

    assert world.is_whole_within(3)
    assert (world.members, world.ledger.seats.draws) == ((A, B, C), 0)


def test_other_applications_dismiss_that_host():
    world = asked_as_c_returns(is_wary=False)
    world.cuts.clear()

    assert world.run(3, lambda: world.ledger.seats.draws)


def test_a_promise_outlives_a_restart_and_the_candidate():
    world = idle()
    broken.refit(world.host(A).member, Greedy)
    world.kill(C)
    assert world.run(2 * WHOLE_SECONDS, lambda: world.host(B).disk.promise)
    world.kill(world.ledger.seats.hosts[2])
    world.host(B).restart()

    assert not world.run(4 * TIMING.vacancy, lambda: world.ledger.seats.draws > 1)
    world.host(A).restart()
    assert world.is_whole_within(2 * WHOLE_SECONDS)


def test_a_leader_that_has_withdrawn_a_draw_enters_the_next_term_only_when_it_is_final():
    """A lying follower could put that draw in the change's place, and so unseat a member of the new term."""
    world = asked_as_c_returns()
    world.cuts.clear()
    assert world.is_whole_within(3)
    world.run(1)
    world.cut("chain", "finality", FOREVER)
    world.isolate(B, PAUSE_SECONDS)

    assert not world.run(RESUME_SECONDS, lambda: world.host(A).disk.term.number == 2)
    assert world.host(C).disk.term.members == (A, C)
    world.cuts.clear()
    assert world.run(3, lambda: world.members == (A, C))


def test_a_follower_cannot_have_a_host_listed_before_its_time():
    world = idle()
    world.kill(C)
    assert world.run(WHOLE_SECONDS, lambda: world.members == (A, B))
    member = world.host(B).member
    member._own.store(promise=member._seat._digest)

    assert not world.run(TIMING.vacancy - 1, lambda: len(world.host(A).disk.entry.head.members) == 3)


@pytest.mark.parametrize("is_wary", [False, True])
def test_rival_listings_do_not_stop_the_two_honest_hosts(is_wary):
    """The liar A gives B and C different heads that list C. It then shows C its first one, and leaves."""
    usurper = Usurper(0, plot=("vetoes", A), is_wary=is_wary)
    world = usurper.world
    assert world.writes_within(5)
    world.quieten()
    world.judge.liars.add(A)
    broken.refit(world.host(A).member, ListsNobody)
    world.host(C).lose_disk()
    assert world.run(WHOLE_SECONDS, lambda: world.host(C).member and world.host(C).member._copy)
    world.kill(A)
    base = world.host(B).member.record.entry
    for link in (B, C), (C, B):
        world.cut(*link, 1)
    for host in (C, B):
        listing = usurper.proposal(base, (A, B, C), world.new_write(b""), base.head.roots)
        note = replace(listing, confirmed=base.certificate, recent=base.recent)
        world.host(host).handle(e.Received(A, note))
    assert world.run(0.9, lambda: world.host(C).disk.is_active)
    first = world.host(C).disk.entry.certificate
    assert first.head != world.host(B).disk.entry.head

    assert world.run(TIMING.silence, lambda: world.members == (A, B, C))
    world.host(C).handle(e.Received(A, replace(note, head=first)))
    assert world.run(WHOLE_SECONDS, lambda: world.members == (B, C))


@pytest.mark.parametrize("is_wary", [False, True])
def test_a_dropped_leader_cannot_keep_the_next_term_busy(is_wary):
    """Its last proposal is an update whose chunks it sends one at a time."""
    usurper = Usurper(0, plot=("sends_one_long_decoy", A), is_wary=is_wary)
    world = usurper.world
    assert world.writes_within(5)
    world.quieten()
    usurper.delay_runs(world.host(C), lambda run: run.write.request == b"decoy" and FOREVER)
    usurper.send_decoy()
    world.kill(A)

    assert world.run(PAUSE_SECONDS + FINALITY_BLOCKS + 2, lambda: world.members == (B, C))


def test_a_member_gains_no_draw_by_sending_a_state_slowly_that_only_it_has_kept():
    """The state was the newest when C began to copy it."""
    usurper = Usurper(0, plot=("vetoes", A))
    world = usurper.world
    world.timing = LONG_VACANCY
    for host in world.hosts:
        host.restart()
    assert world.writes_within(5)
    delays = iter([FOREVER])
    usurper.delay_runs(world.host(C), lambda run: not run.write and next(delays, None))
    world.host(C).lose_disk()
    assert world.run(WHOLE_SECONDS, lambda: world.members == (A, B))

    assert world.is_whole_within(LONG_VACANCY.vacancy - 1)
    assert world.ledger.seats.draws == 0


@pytest.mark.long
@pytest.mark.parametrize("rules", [Member, broken.BlamesRushedHosts])
def test_a_leader_gains_no_draw_by_listing_a_host_that_still_copies(rules):
    class Hasty(ThirdSeat):
        joiner = property(lambda self: self._own.confirmed_in_term and self.candidate)

    timing = LONG_VACANCY
    usurper = Usurper(0, rules, plot=("vetoes", A))
    world = usurper.world
    world.timing = timing
    for host in world.hosts:
        host.restart()
    assert world.writes_within(5)
    world.quieten()
    broken.refit(world.host(A).member, Hasty)
    copied = world.now + 3 * timing.patience
    usurper.delay_runs(world.host(C), lambda _: max(copied - world.now, 0))
    world.host(C).lose_disk()
    world.host(C).start()
    assert world.run(WHOLE_SECONDS, has_changed(world, 2))
    usurper.vetoes()

    assert world.run(2 * timing.vacancy, lambda: world.ledger.seats.draws) != (rules is Member)
