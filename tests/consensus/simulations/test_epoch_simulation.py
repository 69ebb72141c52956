"""The short form of the benchmark ``public_network``: 90 days, of twelve epochs each."""

from dataclasses import replace

import pytest

from tests.consensus.simulations.epoch_simulation import DISASTERS, HOSTILE, IDLE, SHORT, EpochSimulation

pytestmark = pytest.mark.long


def test_finality_returns_after_each_disaster_and_work_earns_most_blocks() -> None:
    outcome = EpochSimulation(DISASTERS, SHORT, seed=1).run()
    assert {15, 35, 50} <= {int(start) for start, _ in outcome.stalls}
    assert not outcome.open_stall_days
    # The longest disaster takes two days, and recovery at most twice LEAK.
    assert outcome.longest_stall_days < 4
    assert outcome.inactivations > 50
    assert 0.6 < outcome.work_blocks / outcome.blocks < 0.8


def test_without_customers_the_grants_earn_every_block() -> None:
    outcome = EpochSimulation(IDLE, SHORT, seed=1).run()
    assert (outcome.blocks > 500, outcome.work_blocks, outcome.open_stall_days) == (True, 0, 0)


def test_hostile_bonds_stop_finality_as_the_grants_fade_until_the_founders_buy_work() -> None:
    """Attack: a stranger takes all of the faucets' bonds, to stop finality or to buy juries.

    They hold 8 % of the seats, and the coins for wallets add a bond every 13 days. Once the grants have
    faded, only the founders' paid work outweighs them.
    """
    [(start, end)] = EpochSimulation(HOSTILE, SHORT, seed=1).run().stalls
    assert 55 < start < end < start + 4
    assert EpochSimulation(replace(HOSTILE, defence_cores=0), SHORT, seed=1).run().open_stall_days > 30
