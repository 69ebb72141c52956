"""How often a healthy machine is blamed, and how soon a broken one is, at seeded rates of failure."""

import random

import pytest

from noria.native.job.failures import CallTally, StreakTable, streak_chance

MACHINES = [bytes([number]) * 20 for number in range(4)]


def is_excluded(table, miner):
    return miner in table.streaks and table.streaks[miner].is_excluded


def test_the_chance_of_a_streak_follows_the_rule_of_succession():
    assert streak_chance(3, CallTally()) == pytest.approx(1 / 2 * 2 / 3 * 3 / 4)
    assert streak_chance(2, CallTally(1, 9)) == pytest.approx(2 / 12 * 3 / 13)


@pytest.mark.parametrize("rate", [0.01, 0.1, 0.5, 0.9, 1])
def test_calls_that_fail_anywhere_exclude_no_machine(rate):
    for seed in range(10):
        chance = random.Random(seed)
        table = StreakTable()
        for now in range(600):
            miner = chance.choice(MACHINES)
            (table.note_failure if chance.random() < rate else table.note_success)(miner, now)
            assert not is_excluded(table, miner)


@pytest.mark.parametrize(("rate", "most"), [(0, 10), (0.1, 12), (0.5, 25)])
def test_two_broken_machines_do_not_excuse_each_other(rate, most):
    broken = MACHINES[:2]
    for seed in range(20):
        chance = random.Random(seed)
        table = StreakTable()
        for now in range(most):
            for miner in MACHINES:
                fails = miner in broken or chance.random() < rate
                (table.note_failure if fails else table.note_success)(miner, now)
        assert [miner for miner in MACHINES if is_excluded(table, miner)] == broken


def test_bad_arguments_in_a_row_prove_nothing_against_the_machine_that_gets_them():
    unlucky, other = MACHINES[:2]
    table = StreakTable()
    for _ in range(50):
        table.note_failure(unlucky, 0)
    for _ in range(1000):
        table.note_success(other, 1)
    table.note_failure(unlucky, 2)
    assert table.streaks[unlucky].is_suspect
    assert not is_excluded(table, unlucky)
