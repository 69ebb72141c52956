"""Seats, bonds, draws and the life of a panel."""

from collections import Counter
from dataclasses import replace

import pytest

from noria.bindings.market.calls import call_data
from noria.bindings.views import read_view
from noria.execution.contract import ReporterRegistry
from noria.execution.system_contracts import BURNED, REPORTER_REGISTRY
from noria.oracle.hub import calls, views
from noria.oracle.observation import Observation
from noria.primitives.types import ZERO_HASH
from tests.oracle.chain import MINERS, SIGNERS
from tests.oracle.events import Dropped
from tests.oracle.hub.world import ALICE, BOND, GROSS_FEE, KEY_OF, PARAMETERS, STRANGER, World, refused


def test_a_seat_needs_a_miner_a_bond_and_a_new_key_that_consents(world):
    for arguments, reason in [
        ((5,), "only a bonded miner"),
        ((0, SIGNERS[9]), "already has a seat"),
        ((4, None, BOND - 1), "exactly the bond"),
        ((4, None, BOND + 1), "exactly the bond"),
        ((4, SIGNERS[0]), "new key"),
        ((4, MINERS[4]), "new key"),
    ]:
        with refused(reason):
            world.enlist(*arguments)
    copied = calls.enlist_call(world.root, MINERS[5].address, SIGNERS[5])
    for data, reason in [(copied, "has not agreed"), (copied[:4] + bytes(96), "invalid signature")]:
        with refused(reason):
            world.send(MINERS[4], data, BOND, REPORTER_REGISTRY)
    world.enlist(4)
    assert world.read(views.read_seat_counts) == (4, 5)
    assert world.read(views.read_miner_of, SIGNERS[4].address) == MINERS[4].address


def test_a_bond_is_free_exactly_when_its_last_panel_ends(world):
    world.retire(0)
    for number in (0, 4):
        with refused("no seat"):
            world.retire(number)
    world.at(world.panel.valid_until - 1)
    with refused("two terms"):
        world.withdraw(0)
    world.withdraw(0)
    assert (world.credit(MINERS[0]), world.read(views.read_seat, MINERS[0].address)) == (BOND, None)
    with refused("two terms"):
        world.withdraw(0)
    with refused("new key"):
        world.enlist(0)
    world.enlist(0, SIGNERS[9])
    with refused("no bond"):
        world.accuse(SIGNERS[0])


def test_a_returning_miner_keeps_its_key_and_locks_its_bond_again(world):
    world.retire(0)
    for signer, bond in [(SIGNERS[9], 0), (SIGNERS[0], BOND)]:
        with refused("same signer and no money"):
            world.enlist(0, signer, bond)
    world.enlist(0, bond=0)
    world.at_term(9)
    with refused("two terms"):
        world.withdraw(0)


def test_only_two_values_for_one_question_and_time_cost_the_bond(world):
    def signed(key=SIGNERS[0], **changes):
        return replace(Observation(ZERO_HASH, 1, 2), **changes).sign(world.root, key)

    for other, reason in [
        (signed(value=1, record=b"\1" * 32), "values are equal"),
        (signed(time=2), "signers differ"),
        (signed(question=b"\1" * 32), "signers differ"),
        (signed(SIGNERS[1]), "signers differ"),
        (replace(signed(), signature=bytes(64)), "invalid signature"),
    ]:
        with refused(reason):
            world.send(
                STRANGER, calls.accuse_call(ZERO_HASH, 1, signed(value=1), other), to=REPORTER_REGISTRY
            )
    world.retire(0)
    world.accuse(SIGNERS[0])
    assert world.credit(STRANGER) == world.balance(BURNED) == BOND // 2
    for key in (SIGNERS[0], ALICE):
        with refused("no bond"):
            world.accuse(key)


def test_without_a_panel_the_hub_states_the_number_of_reporters(world):
    world.accuse(SIGNERS[0])
    world.at_term(3, 1)
    for action in (world.draw, world.feed, world.ask):
        with refused("needs 4 reporters, and this term has 3"):
            action()


def test_a_term_has_one_draw_and_none_at_its_edges(world):
    for term, epoch, early in [(2, -1, 0), (2, 0, 0), (2, 1, 1)]:
        world.at_term(term, epoch, early)
        assert not world.calendar.allows_draw(world.next.timestamp)
        with refused("first or last epoch"):
            world.draw()
    assert world.calendar.allows_draw(world.draw().drawn_at)
    world.at_term(2, 9)
    with refused("overdue feed"):
        world.draw()


def test_an_overdue_served_feed_allows_one_more_draw_in_each_epoch(world):
    others, feed = [world.named(), world.feed(0, b"waits"), world.feed(9 * GROSS_FEE, b"dry")], world.feed()
    world.at(world.post(feed, 5).time + 100 + 600 - 1)
    with refused("overdue feed"):
        world.draw(feed.address)
    assert world.draw(feed.address).drawn_at == world.state(feed).overdue_at
    world.at_term(1, 99)
    for other in others:
        with refused("overdue feed"):
            world.draw(other.address)
    assert world.draw(feed.address).number == 3
    with refused("later epoch"):
        world.draw(feed.address)
    assert world.read(views.read_panel, 1).counts == (1, 1, 1, 0)


@pytest.mark.parametrize("draw_epoch", [None, 1, 223])
def test_a_panel_ends_a_minute_after_the_next_draw_or_with_its_bonds(world, draw_epoch):
    feed, old, end = world.feed(), world.panel, world.calendar.term_start(3)
    if draw_epoch:
        world.at_term(2, draw_epoch)
        end = min(end, world.draw().drawn_at + 61)
    world.panel = old
    first, second = (world.sign(feed.question, end // 10 * 10 - age, 5) for age in (20, 10))
    world.at(end - 2)
    with refused("still valid"):
        world.send(STRANGER, calls.collect_call(1))
    assert world.submit(feed, first)
    with refused("panel is not valid"):
        world.submit(feed, second)
    world.send(STRANGER, calls.collect_call(1))
    for number in (0, 1, 3):
        with refused("nothing to collect"):
            world.send(STRANGER, calls.collect_call(number))


def test_draws_are_even_and_nothing_in_a_term_changes_them(tmp_path):
    with World(tmp_path, 39) as world:

        def select(seed):
            return world.read(read_view, ReporterRegistry, "select", seed)

        seeds = [number.to_bytes(32) for number in range(78)]
        panels = [select(seed) for seed in seeds]
        assert {len(set(panel)) for panel in panels} == {31}
        seen = Counter(signer for panel in panels for signer in panel)
        assert all(50 <= seen[key.address] <= 74 for key in SIGNERS[:39])
        world.at_term(2, 1)
        seed = world.mine().prev_randao
        expected = select(seed)
        world.retire(3)
        world.accuse(SIGNERS[7])
        world.enlist(39)
        world.enlist(3, bond=0)
        world.retire(38)
        assert list(world.draw().signers) == expected
        assert [select(seed) for seed in seeds[:5]] == panels[:5]
        assert not {SIGNERS[7].address, SIGNERS[38].address} & set(world.next_panel().signers)
        positions = [position for position in range(31) if position % 3 != 1]
        world.post(world.feed(), 5, 2, positions)
        assert world.read(views.read_panel).counts == tuple(2 * (at in positions) for at in range(31))


@pytest.mark.long
@pytest.mark.parametrize("reports", [299, 300])
def test_a_member_in_none_of_300_paid_reports_must_enlist_again(tmp_path, reports):
    with World(tmp_path, 7, replace(PARAMETERS, every_min_seconds=1, paid_gap_seconds=1)) as world:
        feed = world.feed(every=1, heartbeat=1)
        idle, returned = (SIGNERS.index(KEY_OF[signer]) for signer in world.panel.signers[5:])
        for _ in range(reports):
            world.post(feed, 5)
        world.retire(returned)
        world.enlist(returned, bond=0)
        with refused("only the hub"):
            world.send(
                ALICE, call_data("drop(address,uint256)", SIGNERS[idle].address, 9), to=REPORTER_REGISTRY
            )
        world.at_term(3)
        dropped = world.send(STRANGER, calls.collect_call(1))[:-1]
        assert dropped == [Dropped(MINERS[idle].address)] * (reports - 299)
        assert world.read(views.read_seat, MINERS[idle].address).is_idle == bool(dropped)
        if dropped:
            assert world.read(views.read_seat_counts) == (7, 6)
            world.enlist(idle, bond=0)
        assert len(world.next_panel().signers) == 7
