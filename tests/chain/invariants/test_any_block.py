"""After any valid block, honest nodes still build, vote, sync and answer RPC."""

import pytest

from noria.chain.validator import duties as validator_duties
from tests.cases import CASES
from tests.chain.invariants.extreme_blocks import Choices, history

pytestmark = pytest.mark.long


def search(seeds):
    for seed in range(seeds):
        with history(seed, gas_max=500_000) as machine:
            machine.round()


def test_honest_nodes_go_on_after_extreme_blocks():
    search(CASES)


@pytest.mark.parametrize("gas", [4_100_000, pytest.param(2**64, marks=pytest.mark.soak)])
def test_a_block_with_more_logs_than_a_range_may_have_is_readable(gas):
    with history(0, gas) as machine:
        machine.do(machine.extreme_block(Choices(filling="most logs")))


@pytest.mark.soak
def test_the_search_finds_the_halt_of_miners_that_insist_on_their_gas_limit(monkeypatch):
    monkeypatch.setattr(validator_duties, "next_gas_limit", lambda parent, target: target)
    monkeypatch.setattr("tests.chain.invariants.extreme_blocks.HANDOVER_SLOTS", [10**6])
    with pytest.raises(AssertionError, match="finality has halted"):
        search(20)
