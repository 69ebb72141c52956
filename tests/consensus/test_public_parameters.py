"""A public network's parameters fit every rule of the protocol, and give the figures of its reference."""

from itertools import count

import pytest

from noria.bindings.execution_access import TIP_MIN
from noria.bindings.market.job_search import REORGANISED_BLOCKS
from noria.chain.recovery import CLOSED_MAX
from noria.chain.slasher import VOTES_PER_VOTER
from noria.consensus.certificates import sampling
from noria.consensus.fork_choice import KNOWN_EPOCHS, LONG_STALL_EPOCHS
from noria.consensus.slots import last_waiting_slot, vote_slot
from noria.consensus.votes.vote_leader import STALLED_EPOCHS, leader_deadline
from noria.consensus.weight import bond_weight_limit, grant_at, take_snapshot
from noria.execution.spec.court_parameters import check_penalty, court_fuel_max, court_immutables
from noria.execution.spec.parameters import BASIS_POINTS, check_effects, mainnet_parameters
from noria.light.checkpoints import CURRENT_EPOCHS, trust_epochs
from noria.market.miner.payment.batching import COMMIT_GAS, covers
from noria.market.miner.payment.settlement import APPROVE_BLOCKS
from noria.market.requester.lifecycle.unlocking import CLOSE_BLOCKS_MAX
from noria.market.requester.verification.policy import LIARS
from noria.node.config import KEEP_DAYS_MIN, NodeConfig
from noria.node.faucet_ledger import BUCKET_WEI
from noria.node.group.public_genesis import (
    FOUNDER_BOND,
    PUBLIC,
    REHEARSAL,
    founder_stake,
    public_spec,
)
from noria.operate.miner.registry.registration import with_reserve
from noria.primitives.times import DAY_SECONDS
from noria.primitives.types import NOR
from tests.consensus.simulations import late_blocks
from tests.consensus.simulations.epoch_simulation import (
    ALWAYS,
    CORE_FUEL_PER_SECOND,
    EpochChain,
    SimulatedMiner,
)
from tests.node.group.founding import GROUP, founder

MAIN = mainnet_parameters()
EPOCH_SECONDS = PUBLIC.epoch_slots * PUBLIC.slot_seconds
CORE_WEIGHT = CORE_FUEL_PER_SECOND * EPOCH_SECONDS * PUBLIC.window_epochs
"""The credit that a busy core earns in a window, at the floor price."""
FAUCET_BOND = with_reserve(PUBLIC.bond_min_wei)
FREE_BONDS = 4 * NodeConfig().faucet_bonds
FULL, FADED = PUBLIC.grant_epochs, 2 * PUBLIC.grant_epochs
DRAW_BLOCKS = 128
"""``DRAW_WITHIN`` of the court's contract."""


@pytest.fixture(scope="module", params=[PUBLIC, REHEARSAL], ids=["public", "rehearsal"])
def spec(request: pytest.FixtureRequest):
    return public_spec("uni", GROUP.chain_id, 1, [founder(number) for number in range(4)], request.param)


def seconds_of(parameters, epochs: int) -> int:
    return epochs * parameters.epoch_slots * parameters.slot_seconds


def block_seconds(parameters, online: float = 1) -> float:
    """Return the mean time between blocks, if this share of the weight runs on many small miners."""
    return parameters.slot_seconds / late_blocks.rates(parameters, 1 - online)[1]


# ---------------------------------------------------------------- inequalities


def test_a_stall_ends_by_leaders_and_pardons_long_before_honest_miners_are_inactive(spec) -> None:
    leak = spec.parameters.leak_epochs
    leaders_epochs = 7  # Three honest leaders in a row, against a third of the weight.
    assert leak >= 4 * LONG_STALL_EPOCHS
    assert STALLED_EPOCHS + LONG_STALL_EPOCHS + leaders_epochs < leak // 2 + KNOWN_EPOCHS
    assert leak + 2 <= CLOSED_MAX


def test_every_vote_of_a_full_registry_falls_into_its_epoch_even_after_an_absent_leader(spec) -> None:
    parameters = spec.parameters
    last_turn = max(vote_slot(parameters, 0, row) for row in range(0, parameters.miners_max, 256))
    patience = last_waiting_slot(parameters, 0) - vote_slot(parameters, 0)
    delay = leader_deadline(parameters, 0) - vote_slot(parameters, 0)
    assert last_turn + delay + patience < parameters.epoch_slots
    # The merged view looks two slots back, and must still lie in the epoch.
    assert vote_slot(parameters, 0) > 2
    assert sampling.hold_end(parameters, -1) <= vote_slot(parameters, 0)


def test_bonds_outlast_votes_and_checkpoints_and_blocks_outlast_bonds(spec) -> None:
    parameters = spec.parameters
    assert parameters.leak_epochs <= parameters.window_epochs <= parameters.jail_epochs
    # Even the longest recovery, of twice LEAK, leaves a light client's checkpoint valid.
    assert (
        2 * parameters.leak_epochs + CURRENT_EPOCHS < trust_epochs(parameters) < parameters.unbonding_epochs
    )
    assert seconds_of(parameters, parameters.unbonding_epochs) < KEEP_DAYS_MIN * DAY_SECONDS


def test_the_court_deters_and_decides_before_a_bond_can_leave(spec) -> None:
    parameters = spec.parameters
    court = court_immutables(parameters)
    check_effects(parameters)
    check_penalty(parameters)
    assert court_fuel_max(parameters) == 16 * parameters.unit_fuel_max
    assert 2 * (parameters.bond_min_wei - 2 * court["LIMIT"]) >= parameters.bond_min_wei
    # Each epoch restarts the wait. It must fit, and fit twice before the draw's deadline.
    assert 2 * court["WAIT_BLOCKS"] * block_seconds(parameters) < seconds_of(parameters, 1)
    assert 2 * court["WAIT_BLOCKS"] < DRAW_BLOCKS
    case_seconds = (DRAW_BLOCKS + 2 * court["PHASE_BLOCKS"]) * block_seconds(parameters, 2 / 3)
    assert 4 * case_seconds < seconds_of(parameters, parameters.unbonding_epochs)


def test_a_juror_has_time_for_the_longest_unit() -> None:
    court = court_immutables(PUBLIC)
    assert court["COURT_FUEL_MAX"] // court["FUEL_PER_BLOCK"] + 2 <= court["PHASE_BLOCKS"]


def test_the_hubs_disputes_outlast_a_partition_and_a_panels_term_is_not_short(spec) -> None:
    parameters, hub = spec.parameters, spec.hub
    assert min(hub.window_seconds, hub.answer_seconds) > seconds_of(parameters, parameters.leak_epochs + 2)
    assert block_seconds(parameters, 2 / 3) < hub.block_seconds
    assert hub.window_seconds + hub.answer_seconds <= KEEP_DAYS_MIN * DAY_SECONDS
    assert spec.oracle.term_epochs == parameters.leak_epochs
    assert spec.oracle.ask_blocks * block_seconds(parameters) < seconds_of(
        parameters, spec.oracle.term_epochs
    )


def test_clients_choose_by_lot_and_a_closing_job_leaves_time_for_its_commits(spec) -> None:
    parameters = spec.parameters
    assert parameters.close_blocks > max(CLOSE_BLOCKS_MAX, APPROVE_BLOCKS, REORGANISED_BLOCKS)
    assert late_blocks.reversal(parameters, 1 / 3, parameters.close_blocks) < 1e-3
    one_call_wei = 10**6 * parameters.floor_min_wei
    assert covers(one_call_wei, COMMIT_GAS, spec.base_fee_per_gas + TIP_MIN)


def test_the_checker_samples_as_on_the_main_network_and_a_quick_run_ends_before_the_vote() -> None:
    def least(parameters) -> float:
        return round(sampling.least_check_chance(parameters, parameters.unit_fuel_max) / sampling.CERTAIN, 2)

    assert (least(PUBLIC), least(MAIN)) == (0.29, 0.3)
    patience_seconds = (last_waiting_slot(PUBLIC, 0) - vote_slot(PUBLIC, 0)) * PUBLIC.slot_seconds
    assert 2 * sampling.quick_run_milliseconds(PUBLIC) < 1000 * patience_seconds


def test_the_amounts_fit_the_contracts_and_genesis_work_decides_nothing(spec) -> None:
    parameters = spec.parameters
    assert spec.supply < 2**96
    assert spec.supply // parameters.bond_per_capacity_wei < 2**96
    faded = grant_at(parameters, spec.miners[0].grant, 2 * parameters.grant_epochs)
    assert 4 * parameters.unit_fuel_max < faded


# ---------------------------------------------------------------- the reference's figures


def test_the_periods() -> None:
    days = [
        seconds_of(PUBLIC, epochs) / DAY_SECONDS
        for epochs in (PUBLIC.leak_epochs, PUBLIC.window_epochs, FULL, FADED)
    ]
    assert (EPOCH_SECONDS, [round(each) for each in days]) == (256, [1, 3, 30, 60])
    assert round(PUBLIC.close_blocks * block_seconds(PUBLIC) / 60) == 12
    assert round(seconds_of(PUBLIC, trust_epochs(PUBLIC)) / 3600) == 54
    assert round(seconds_of(PUBLIC, PUBLIC.leak_epochs // 2 + KNOWN_EPOCHS) / 3600) == 12
    assert round(seconds_of(PUBLIC, LONG_STALL_EPOCHS) / 60) == 68
    assert round(seconds_of(PUBLIC, VOTES_PER_VOTER) / 3600) == 9
    assert [round(seconds_of(REHEARSAL, epochs) / 60) for epochs in (64, 192, 16, 32)] == [17, 51, 4, 9]


def test_what_a_minimum_bond_covers_and_a_core_costs() -> None:
    covered = bond_weight_limit(PUBLIC, PUBLIC.bond_min_wei)
    assert round(covered / CORE_WEIGHT, 2) == 0.97
    capacity = PUBLIC.bond_min_wei / PUBLIC.bond_per_capacity_wei
    assert round(capacity / (EPOCH_SECONDS * CORE_FUEL_PER_SECOND), 1) == 8.1
    assert founder_stake(PUBLIC).grant == 40 * covered == 2 * 10**17
    assert round(CORE_FUEL_PER_SECOND * DAY_SECONDS * PUBLIC.floor_min_wei / NOR) == 173
    assert covered * PUBLIC.floor_min_wei * PUBLIC.fee_basis_points // BASIS_POINTS == 25 * NOR


def capacity_share(strangers: float) -> float:
    """Return the share of strangers that each declare all that a faucet's bond covers."""
    theirs = strangers * (FAUCET_BOND // PUBLIC.bond_per_capacity_wei)
    return theirs / (theirs + 4 * founder_stake(PUBLIC).capacity)


def snapshot_at(epoch: int, strangers: int, founder_cores: float, stranger_cores: float):
    """Return the real snapshot, after the founders and the strangers have kept so many cores busy in all."""
    chain = EpochChain(PUBLIC)
    chain.head_epoch = epoch - 2
    for index in range(4 + strangers):
        bond, cores = (
            (FOUNDER_BOND, founder_cores / 4) if index < 4 else (FAUCET_BOND, stranger_cores / strangers)
        )
        chain.registered[index] = SimulatedMiner(index, bond, 0, ALWAYS, 0)
        chain.registered[index].earn(epoch - 2, cores * CORE_WEIGHT)
    grants = {chain.registered[index].address: founder_stake(PUBLIC).grant for index in range(4)}
    return take_snapshot(PUBLIC, chain, grants, epoch)


@pytest.mark.parametrize(
    ("epoch", "strangers", "cores", "work_percent", "strangers_percent"),
    [
        (FULL, 12, 20, 11, 2),
        (FADED, 12, 20, 51, 10),
        (FADED, 12, 40, 67, 14),
        (FADED, 12, 200, 90, 6),
        (FADED, 100, 100, 84, 57),
    ],
)
def test_the_shares_of_work_and_of_strangers(
    epoch, strangers, cores, work_percent, strangers_percent
) -> None:
    theirs = cores * capacity_share(strangers)
    snapshot = snapshot_at(epoch, strangers, cores - theirs, theirs)
    work = sum(row.weight - row.grant for row in snapshot.rows)
    assert round(100 * work / snapshot.total_weight) == work_percent
    assert (
        round(100 * sum(row.weight for row in snapshot.rows[4:]) / snapshot.total_weight) == strangers_percent
    )


def can_finalise(epoch: int, founders: int, hostile_bonds: int, founder_cores: int = 0) -> bool:
    snapshot = snapshot_at(epoch, hostile_bonds, founder_cores, 10**6)
    return 3 * snapshot.weight_of(2**founders - 1) > 2 * snapshot.total_weight


def test_how_many_hostile_bonds_stop_finality_and_how_much_work_outweighs_them() -> None:
    def least_bonds(epoch: int, founders: int) -> int:
        return next(bonds for bonds in count(1) if not can_finalise(epoch, founders, bonds))

    assert [least_bonds(epoch, founders) for epoch in (FULL, FADED) for founders in (4, 3)] == [79, 20, 10, 3]
    cores = [next(cores for cores in count() if can_finalise(FADED, each, 12, cores)) for each in (4, 3)]
    assert cores == [5, 76]


def test_the_faucets_bonds_alone_keep_the_assumptions_of_clients() -> None:
    assert capacity_share(FREE_BONDS) < LIARS
    assert can_finalise(FADED, 4, FREE_BONDS)


def test_the_faucets_coins_for_wallets_break_those_assumptions_in_weeks() -> None:
    def first_day(bonds: float) -> int:
        # The buckets are full at genesis, and a miner can add any amount to its bond.
        return round((bonds - FREE_BONDS) * FAUCET_BOND / (4 * BUCKET_WEI)) - 1

    bonds = (5.25, 9.8, 15)
    assert [round(100 * capacity_share(each)) for each in (FREE_BONDS, *bonds)] == [8, 10, 17, 24]
    assert [first_day(each) for each in bonds] == [15, 73, 139]
    faded_grants = 4 * grant_at(PUBLIC, founder_stake(PUBLIC).grant, FADED)
    weight = bond_weight_limit(PUBLIC, int(bonds[1] * FAUCET_BOND))
    assert round(weight / (weight + faded_grants), 3) == 0.333


@pytest.mark.long
def test_with_a_third_of_the_weight_framing_pays_from_fifteen_bonds_on() -> None:
    """The attacker chooses among its forks' seeds, convicts four miners, and earns its own seats' fees."""
    court = court_immutables(PUBLIC)
    seeds = late_blocks.seed_choices(1 / 3)

    def pays(share: float) -> bool:
        gain = late_blocks.corrupt_jury(share, seeds) * 4 * (court["FIXED"] // 2 + court["COVER"])
        return gain > (1 - share) * late_blocks.SEATS * 4 * PUBLIC.unit_fuel_max * PUBLIC.floor_min_wei

    assert [pays(capacity_share(bonds)) for bonds in (12, 14, 15)] == [False, False, True]


def test_bought_juries_take_a_strangers_vote_in_three_periods_and_a_founders_in_years() -> None:
    limit = court_immutables(PUBLIC)["LIMIT"]

    def periods(bond: int) -> int:
        return next(number for number in count() if 2 * (bond - number * limit) < PUBLIC.bond_min_wei)

    assert periods(FAUCET_BOND) == 3
    assert periods(FOUNDER_BOND) * seconds_of(PUBLIC, PUBLIC.window_epochs) // (365 * DAY_SECONDS) == 6


def test_what_short_epochs_cost_against_a_cartel_with_a_third() -> None:
    wait = court_immutables(PUBLIC)["WAIT_BLOCKS"]
    assert round(100 * late_blocks.race_to_the_vote(PUBLIC, 1 / 3)) == 22
    assert (wait, round(100 * late_blocks.reversal(PUBLIC, 1 / 3, wait + 1))) == (10, 23)
