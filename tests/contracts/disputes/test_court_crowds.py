"""Gas and juries among many miners. ``benchmarks/compute/court.py`` runs the same code at full size."""

from contextlib import closing

import numpy as np
import pytest

from noria.bindings.court import views
from noria.bindings.court.values import DRAW_GAS, SEAT_GAS
from tests.cases import CASES
from tests.contracts import court_crowds as crowds

pytestmark = pytest.mark.slow


@pytest.mark.long
@pytest.mark.parametrize("miners", [8_192, pytest.param(65_536, marks=pytest.mark.soak)])
def test_the_fees_cover_the_gas_of_127_different_jurors(tmp_path, miners):
    gas = crowds.measure_gas(tmp_path, miners)
    assert gas["ask"][0] < 5_000_000
    assert gas["draw"][0] < DRAW_GAS
    assert sum(max(gas[call]) for call in ("seal", "reveal", "claim")) < SEAT_GAS
    assert sum(map(sum, gas.values())) < 40_000_000


@pytest.mark.long
def test_the_simulated_draw_is_the_contracts(tmp_path):
    # A small total makes seats fall on the borders between miners.
    capacities = crowds.split(np.random.default_rng(0), 5_000, 1_000)
    court, keys = crowds.crowded_court(tmp_path, capacities)
    with closing(court):
        engine, miners = court.network.engine, list(keys)
        for case in range(1, 7):
            unit = court.ask(b"%d" % case)
            court.await_seed(unit)
            randao = engine.header(engine.canonical_hash(court.case(unit).seed_block)).prev_randao
            expected = crowds.holders(capacities, crowds.seat_targets(randao, case, 5_000))
            assert court.read(views.read_next_jury, unit) == [miners[index] for index in expected]


@pytest.mark.long
def test_splitting_capacity_among_accounts_wins_no_juries():
    juries, total = 2_000 * CASES, 10**12
    targets = np.array([crowds.seat_targets(bytes(32), case, total) for case in range(juries)])
    for attackers in 1, 1_000:
        corrupt, undecided = crowds.count_failures(targets, total, 0.4, 0.1, attackers)
        assert crowds.deviations(corrupt, juries, crowds.majority_chance(0.4)) < 4
        assert crowds.deviations(undecided, juries, crowds.majority_chance(0.46)) < 4
