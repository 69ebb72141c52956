"""Under the fork `defences`, a place in the registry needs a bond that gives a vote."""

from dataclasses import asdict, replace
from types import SimpleNamespace

import pytest

from noria.execution.contract import MinerRegistry
from noria.execution.system_contracts import MINER_REGISTRY
from noria.market.registry_changes import send_change
from noria.operate.miner.registry.leaving import pay_out
from noria.operate.miner.registry.resume import NOT_REGISTERED, restore_bond
from tests.contracts.court import BOND, court_spec
from tests.contracts.market import STRANGER, key_of
from tests.contracts.network import SMALL, Reverted, address, bls_key, network_spec, possession, with_defences

BOND_MIN, WAIT = SMALL.bond_min_wei, SMALL.unbonding_epochs
PENALISE = "penalise(address,uint256,address,uint256,address)"


def begin(start, fork_epoch=0):
    network = start(with_defences(network_spec(), fork_epoch * SMALL.epoch_slots))
    network.extend()
    return network


def penalise(network, miner, wei):
    network.as_court(MINER_REGISTRY, PENALISE, address(miner), wei, address(9), 0, address(9))


def withdraw(network, miner):
    """Let a stranger withdraw for a miner, and return what the miner gets."""
    before = network.balance(address(miner))
    network.send(STRANGER, MINER_REGISTRY, "withdraw(address)", address(miner))
    return network.balance(address(miner)) - before


def assert_free_from(network, miner, epoch, wei):
    network.grow_to_epoch(epoch - 1)
    with pytest.raises(Reverted, match="still bound"):
        withdraw(network, miner)
    network.grow_to_epoch(epoch)
    assert (withdraw(network, miner), network.miner(miner)["place"]) == (wei, 0)


def leave_one_wei(network, miner):
    network.send(miner, MINER_REGISTRY, "unbond(uint256)", network.miner(miner)["bond"])
    network.send(miner, MINER_REGISTRY, "add_bond()", value=1)


def test_an_added_bond_must_reach_the_minimum(start):
    """Attack: one recycled bond fills the registry.

    An added bond must reach the minimum, and a bond below half of it lapses. An offence without a bond renews
    no place.
    """
    network = begin(start)
    network.send(0, MINER_REGISTRY, "unbond(uint256)", BOND_MIN)
    with pytest.raises(Reverted, match="below the least one"):
        network.send(0, MINER_REGISTRY, "add_bond()", value=BOND_MIN - 1)
    network.send(0, MINER_REGISTRY, "add_bond()", value=BOND_MIN)
    network.send(0, MINER_REGISTRY, "add_bond()", value=1)
    assert network.miner(0)["bond"] == BOND_MIN + 1


def test_a_bond_from_before_the_fork_lapses_one_waiting_time_after_it(start):
    network = begin(start, WAIT + 1)
    leave_one_wei(network, 0)
    network.grow_to_epoch(WAIT)
    assert withdraw(network, 0) == BOND_MIN
    # This miner is still in a voting set at the fork.
    penalise(network, 1, BOND_MIN - 1)
    network.grow_to_epoch(WAIT + 1)
    with pytest.raises(Reverted, match="still bound"):
        withdraw(network, 1)
    assert_free_from(network, 0, 2 * WAIT + 1, 1)
    assert withdraw(network, 1) == 1
    assert network.balance(MINER_REGISTRY) == 2 * BOND_MIN


def test_after_penalties_half_a_bond_keeps_its_place_and_less_must_be_restored_in_time(start):
    network = begin(start)
    network.grow_to_epoch(WAIT)
    penalise(network, 0, BOND_MIN // 2)
    for miner in 1, 2:
        penalise(network, miner, BOND_MIN // 2 + 1)
    network.send(2, MINER_REGISTRY, "add_bond()", value=BOND_MIN // 2 + 1)
    network.grow_to_epoch(WAIT + 2)
    penalise(network, 1, 1)
    assert_free_from(network, 1, 2 * WAIT, BOND_MIN // 2 - 2)
    assert (withdraw(network, 2), network.miner(2)["bond"]) == (0, BOND_MIN)
    with pytest.raises(Reverted, match="still bound"):
        withdraw(network, 0)


def test_an_offence_without_a_bond_does_not_renew_a_place(start):
    network = begin(start)
    network.extend(guilty=[address(0)])
    network.grow_to_epoch(WAIT - 2)
    network.extend(guilty=[address(0)])
    assert_free_from(network, 0, WAIT, 0)


def full_registry():
    spec = court_spec()
    return with_defences(replace(spec, parameters=replace(spec.parameters, miners_max=4)), 16)


@pytest.mark.parametrize("court", [full_registry], indirect=True)
async def test_a_newcomer_frees_a_lapsed_place_and_a_lapsed_miner_is_told_what_has_happened(court):
    network, access = court.network, court.access
    for miner in 2, 3:
        leave_one_wei(network, miner)
    network.extend(slot=(network.spec.parameters.unbonding_epochs + 1) * 16)
    proof = possession(network.genesis_root(), address(5), 5)
    call = MinerRegistry.encode("register", bls_key(5).public_key, proof, b"peer", 0, 0)
    await send_change(access, key_of(5), call, value=BOND, epoch_seconds=16, say=print)
    assert [network.miner(number)["place"] for number in (2, 3, 5)] == [0, 4, 3]

    reports = []
    assert await restore_bond(access, key_of(2), BOND, 0, 16, lambda *each: reports.append(each)) == 0
    assert reports == [("warning", NOT_REGISTERED)]

    access.facts = SimpleNamespace(epoch_seconds=16, parameters=asdict(network.spec.parameters))
    assert await pay_out(access, key_of(3), print) == BOND + 1
