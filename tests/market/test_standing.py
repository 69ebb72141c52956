"""A miner's standing follows its life in the real registry."""

from contextlib import closing
from dataclasses import asdict, replace

import pytest

from noria.execution.system_contracts import MINER_REGISTRY
from noria.market.standing import read_standing
from noria.primitives.times import format_time
from noria.primitives.types import NOR
from tests.contracts.enclaves import attest, with_enclaves
from tests.contracts.market import Market, market_spec
from tests.contracts.network import GENESIS_SECONDS, SMALL, Reverted, address
from tests.market.chains import EngineAccess


@pytest.fixture
def market(tmp_path):
    market = Market.start(tmp_path, with_enclaves(market_spec(2, bond=4321 * NOR)))
    with closing(market.network.engine):
        yield market


async def standing_of(market, number=0, **options):
    return await read_standing(EngineAccess(market), asdict(SMALL), address(number), **options)


def penalise(network, wei):
    call = "penalise(address,uint256,address,uint256,address)"
    network.as_court(MINER_REGISTRY, call, address(0), wei, address(5), 0, address(5))


async def test_a_leaving_miner_learns_the_amount_and_the_moment_of_its_withdrawal(market):
    network = market.network
    assert (await standing_of(market)).line == "this miner is active with a bond of 4321 NOR"
    network.send(0, MINER_REGISTRY, "unbond(uint256)", 21 * NOR)
    assert "active with a bond of 4300 NOR; 21 NOR can be withdrawn from" in (await standing_of(market)).line
    network.send(0, MINER_REGISTRY, "unbond(uint256)", 4300 * NOR)
    leaving = await standing_of(market)
    free_at = leaving.to_json()["freeAt"]
    assert (leaving.state, leaving.is_fault) == ("leaving", False)
    assert f"4321 NOR can be withdrawn from {format_time(free_at)}" in leaving.summary

    network.extend(slot=(free_at - GENESIS_SECONDS) // SMALL.slot_seconds - 2)
    with pytest.raises(Reverted, match="still bound"):
        network.send(0, MINER_REGISTRY, "withdraw(address)", address(0))
    assert (await standing_of(market)).line == leaving.line
    network.extend()
    assert (await standing_of(market)).line.endswith("can be withdrawn now: run `noria miner exit`")
    network.as_court(MINER_REGISTRY, "hold(address)", address(0))
    held = await standing_of(market)
    assert not held.can_withdraw
    assert "court" in held.summary
    network.as_court(MINER_REGISTRY, "unhold(address)", address(0))
    network.send(0, MINER_REGISTRY, "withdraw(address)", address(0))
    assert (await standing_of(market)).state == "left"


async def test_a_slashed_miner_that_bonds_again_serves_its_term(market):
    network = market.network
    network.extend(guilty=[address(0)])
    slashed = await standing_of(market)
    assert (slashed.state, slashed.is_fault, slashed.slashed_epoch) == ("slashed", True, 0)
    assert (await standing_of(market, is_syncing=True)).state == "syncing"
    network.send(0, MINER_REGISTRY, "add_bond()", value=NOR)
    assert (await standing_of(market)).state == "jailed"
    network.grow_to_epoch(SMALL.jail_epochs)
    assert (await standing_of(market)).state == "active"
    network.grow_to_epoch(3 * SMALL.leak_epochs)
    assert (await standing_of(market)).state == "inactive"


async def test_penalties_are_not_mistaken_for_leaving(market):
    penalise(market.network, 4321 * NOR - SMALL.bond_min_wei + 1)
    assert (await standing_of(market)).state == "underbonded"
    penalise(market.network, NOR)
    assert "slashed by the court" in (await standing_of(market)).summary


async def test_only_a_miner_that_offers_work_needs_gas(market, monkeypatch):
    monkeypatch.setattr(market.network, "balance", lambda account: 1)
    empty = await standing_of(market)
    assert (empty.state, empty.is_fault) == ("without gas", True)
    assert address(0).hex() in empty.next_step.lower()
    assert replace(empty, capacity=0).state == "active"


async def test_an_enclave_needs_no_bond(market):
    assert (await standing_of(market, 5)).state == "unregistered"
    attest(market.network, 5)
    assert (await standing_of(market, 5)).line == "this miner is active with an enclave and no bond"
