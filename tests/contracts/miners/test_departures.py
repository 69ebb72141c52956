"""Under the fork `handover`, the last miner cannot leave, and a slashed bond makes nobody rich."""

import json
from dataclasses import replace

import pytest

from noria.execution.contract import MinerRegistry
from noria.execution.system_contracts import MINER_REGISTRY, artifact
from tests.contracts.network import (
    PROPOSER,
    SMALL,
    Reverted,
    address,
    call_request,
    let_sleep,
    network_spec,
    with_handover,
)

BOND_MIN = SMALL.bond_min_wei
LATER = 10_000


def begin(start, fork_slot=0, bond=2 * BOND_MIN):
    spec = network_spec(2, parameters=replace(SMALL, epoch_slots=32), bond=bond)
    network = start(with_handover(spec, fork_slot))
    network.extend()
    return network


def unbond(network, miner, wei=None):
    network.send(miner, MINER_REGISTRY, "unbond(uint256)", wei or network.miner(miner)["bond"])


def penalise(network, miner, left=BOND_MIN // 2 - 1):
    penalty = address(miner), network.miner(miner)["bond"] - left, address(9), 0, address(9)
    network.as_court(MINER_REGISTRY, "penalise(address,uint256,address,uint256,address)", *penalty)


def withdraw(network, miner):
    unbond(network, miner)
    network.grow_to_epoch(network.miner(miner)["free_epoch"])
    network.send(miner, MINER_REGISTRY, "withdraw(address)", address(miner))


def bond_in_jail(network, miner):
    network.extend(guilty=[address(miner)])
    network.send(miner, MINER_REGISTRY, "add_bond()", value=BOND_MIN)


def sleep(network, miner):
    let_sleep(network, 1 << miner)


@pytest.mark.parametrize("depart", [unbond, withdraw, penalise, bond_in_jail, sleep])
def test_the_last_active_miner_keeps_the_minimum_until_another_joins(start, depart):
    network = begin(start)
    depart(network, 0)
    unbond(network, 1, BOND_MIN)
    with pytest.raises(Reverted, match="no other miner is active"):
        unbond(network, 1)
    network.register(2)
    unbond(network, 1)
    assert network.miner(1)["bond"] == 0


def test_a_miner_with_half_of_the_minimum_lets_the_other_leave(start):
    network = begin(start)
    penalise(network, 1, BOND_MIN // 2)
    unbond(network, 0)
    assert network.miner(0)["bond"] == 0


def test_the_last_miner_can_leave_only_before_the_fork(start):
    network = begin(start, 8)
    unbond(network, 0)
    unbond(network, 1)
    network.send(1, MINER_REGISTRY, "add_bond()", value=BOND_MIN)
    network.extend(slot=8)
    with pytest.raises(Reverted, match="no other miner is active"):
        unbond(network, 1)


@pytest.mark.parametrize(("indices", "status"), [(1_024, "revert"), (1_025, "success"), (65_536, "success")])
def test_a_registry_that_is_too_large_to_search_locks_no_bond(start, indices, status):
    network = begin(start)
    unbond(network, 0)
    state = {f"0x{artifact('MinerRegistry').storage['indices']:064x}": f"0x{indices:064x}"}
    result = network.engine.call(
        network.engine.head.hash,
        call_request(MINER_REGISTRY, MinerRegistry.encode("unbond", 2 * BOND_MIN), address(1)),
        gas_cap=2**22,
        state_overrides=json.dumps({"0x" + MINER_REGISTRY.hex(): {"stateDiff": state}}).encode(),
    )
    assert result.status == status


@pytest.mark.parametrize(
    ("fork_slot", "bond", "reward"),
    [(LATER, 200 * BOND_MIN, 100 * BOND_MIN), (0, 200 * BOND_MIN, BOND_MIN // 2), (0, 301, 150)],
)
def test_a_slash_pays_its_prover_at_most_half_of_the_minimum_bond(start, fork_slot, bond, reward):
    network = begin(start, fork_slot, 200 * BOND_MIN)
    penalise(network, 0, bond)
    burned = network.burned()
    network.extend(guilty=[address(0)])
    assert (network.balance(PROPOSER), network.burned() - burned) == (reward, bond - reward)
