"""Seats that nobody renews, or whose miner has left, lapse. The oracle keeps enough seats for a panel."""

from contextlib import suppress

import pytest

from noria.bindings.access import CallReverted
from noria.bindings.market.calls import call_data
from noria.execution.spec.forks import SAFEGUARDS
from noria.execution.system_contracts import MINER_REGISTRY, REPORTER_REGISTRY
from noria.oracle.hub import calls, views
from noria.primitives.types import NOR
from tests.childchain.parent import BEFORE_SAFEGUARDS, GENESIS_TIME
from tests.oracle.chain import MINERS, SIGNERS
from tests.oracle.events import Dropped
from tests.oracle.hub.world import BOND, STRANGER, World, refused


@pytest.fixture
def world(tmp_path):
    """Six seats, which count from term 1."""
    with World(tmp_path, 6) as started:
        yield started


def renew(world, number):
    return world.send(SIGNERS[number], calls.renew_call(), to=REPORTER_REGISTRY)


def lapse(world, number):
    return world.send(STRANGER, calls.lapse_call(MINERS[number].address), to=REPORTER_REGISTRY)


def stale(world):
    return {[key.address for key in MINERS].index(each) for each in world.read(views.read_stale_miners)}


def pass_term(world, working):
    world.next_panel()
    for number in working:
        renew(world, number)
    for number in stale(world):
        with suppress(CallReverted):
            lapse(world, number)


@pytest.mark.parametrize(("seats", "working", "size"), [(6, 4, 4), (4, 3, 4), (5, 3, 4), (6, 6, 6)])
def test_the_panel_recovers_from_absent_members_and_keeps_four_seats(tmp_path, seats, working, size):
    """Attack: absent reporters stop the oracle.

    Seats lapse unless they are renewed in each term.
    """
    with World(tmp_path, seats) as world:
        for _ in range(3):
            pass_term(world, range(working))
        present = {key.address for key in SIGNERS[:working]} & set(world.panel.signers)
        assert (len(world.panel.signers), len(present)) == (size, working)
        assert working >= world.panel.quorum


def test_without_safeguards_absent_members_keep_their_seats_and_the_others_lack_a_quorum(tmp_path):
    with World(tmp_path, 6, forks=BEFORE_SAFEGUARDS) as world:
        for _ in range(4):
            world.next_panel()
            for absent in 4, 5:
                with pytest.raises(CallReverted):
                    lapse(world, absent)
        assert (set(world.panel.signers), world.panel.quorum) == ({key.address for key in SIGNERS[:6]}, 5)


def test_a_beginning_or_a_renewal_protects_a_seat_in_its_term_and_the_next(world):
    world.at_term(2)
    renew(world, 0)
    assert stale(world) == set()
    world.at_term(3)
    with refused("in use"):
        lapse(world, 0)
    assert stale(world) == {1, 2, 3, 4, 5}
    world.at_term(4)
    assert lapse(world, 0) == [Dropped(MINERS[0].address)]
    with refused("not listed"):
        lapse(world, 0)
    assert world.read(views.read_seat_counts) == (6, 5)
    assert (world.read(views.read_seat, MINERS[0].address).bond, world.balance(REPORTER_REGISTRY)) == (
        BOND,
        6 * BOND,
    )
    lapse(world, 1)
    with refused("four seats must remain"):
        lapse(world, 2)


def test_seats_lapse_only_in_the_first_half_of_a_term(world):
    middle = (world.calendar.term_start(3) + world.calendar.term_start(4)) // 2
    world.at(middle - 1)
    lapse(world, 0)
    with refused("first half"):
        lapse(world, 1)
    assert [world.calendar.allows_lapse(time) for time in (middle - 1, middle)] == [True, False]


@pytest.mark.long
def test_only_the_signer_of_a_seat_renews_it(world):
    world.accuse(SIGNERS[0])
    for key in (MINERS[1], STRANGER, SIGNERS[0]):
        with refused("only a seat's signer"):
            world.send(key, calls.renew_call(), to=REPORTER_REGISTRY)
    with refused("not listed"):
        lapse(world, 6)


def test_a_seat_ends_with_its_miners_bond(world):
    world.send(MINERS[0], call_data("unbond(uint256)", 4_000 * NOR), to=MINER_REGISTRY)
    for _ in range(2):
        pass_term(world, range(6))
    assert set(world.panel.signers) == {key.address for key in SIGNERS[1:6]}


def test_a_seat_that_lapses_in_the_first_block_of_the_fork_returns_before_the_next_list(tmp_path):
    start = GENESIS_TIME + 3 * 3_600
    with World(tmp_path, 6, forks=(*BEFORE_SAFEGUARDS, (SAFEGUARDS, start))) as world:
        world.at(start - 1)
        with pytest.raises(CallReverted):
            lapse(world, 0)
        assert world.read(views.read_renewed_term, SIGNERS[0].address) is None
        assert (lapse(world, 0), world.now) == ([Dropped(MINERS[0].address)], start)
        world.enlist(0, bond=0)
        assert len(world.next_panel().signers) == 6
        assert 0 not in stale(world)
