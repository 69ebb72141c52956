"""In a group, colluders get tickets by their true speed, however they cheat in the measurement."""

import random
from collections import Counter
from dataclasses import replace
from statistics import fmean

import pytest

from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobPlan
from noria.market.requester.lifecycle.parking import ParkedJob
from noria.market.requester.speed_measurement import ROUNDS
from tests.simulation.collusion.group import Machine, cheated_share, drawn_by, machines_of, measure, measured
from tests.virtual_time import run_virtually

EQUAL = [2] * 8
WEAK_CARTEL = [1, 1, 2, 2, 2, 4, 4, 4]
STRONG_CARTEL = [4, 4, 1, 2, 4, 4, 1, 2]


def test_the_weights_follow_the_speeds():
    cores = [1, 2, 4]
    miners, found = measure(cores, "", random.Random(1))
    shares = [found.weights[miner] / sum(found.weights.values()) for miner in miners]
    assert shares == pytest.approx([each / sum(cores) for each in cores], rel=0.1)
    assert not found.liars


@pytest.mark.long
@pytest.mark.parametrize("cheat", ["pool", "lends", "silent"])
def test_colluders_gain_no_weight_by_announcing_or_sharing_cores(cheat):
    miners, found = measure(WEAK_CARTEL, cheat, random.Random(1))
    cartel = sum(found.weights[miner] for miner in miners[:2])
    assert cartel / sum(found.weights.values()) <= 1.1 * sum(WEAK_CARTEL[:2]) / sum(WEAK_CARTEL)
    assert not found.liars


def test_one_result_does_not_outweigh_machines_that_return_none():
    async def run():
        dice = random.Random(1)
        machines = machines_of([1, 1, 1], dice, "silent")
        machines[2].take = lambda seconds: Machine.take(machines[2], 0.7 * ROUNDS * seconds)
        return await measured(machines, dice)

    assert list(run_virtually(run()).weights.values()) == [1, 1, 1]


def test_invented_results_are_noticed_even_if_only_their_fuel_is_wrong():
    miners, found = measure([1, 1, 1], "invent", random.Random(1))
    assert found.liars
    assert found.liars.keys() <= set(miners[:2])
    assert all(reason.endswith("different fuel") for reason in found.liars.values())


def soak(*arguments):
    return pytest.param(*arguments, marks=[pytest.mark.soak, pytest.mark.timeout(1_200)])


@pytest.mark.long
@pytest.mark.parametrize(
    ("cores", "cheat", "jobs"),
    [
        (EQUAL, "pool", 3),
        *(soak(cores, "pool", 30) for cores in (EQUAL, WEAK_CARTEL, STRONG_CARTEL)),
        *(soak(STRONG_CARTEL, cheat, 30) for cheat in ("lends", "invent", "silent")),
    ],
)
def test_two_colluders_among_eight_stay_within_the_square_of_their_speed(cores, cheat, jobs):
    dice = random.Random(1)
    shares = [cheated_share(cores, cheat, dice) for _ in range(jobs)]
    bound = (sum(cores[:2]) / sum(cores)) ** 2
    print(f"{cores}, {cheat}: {fmean(shares):.4f} of at most {bound:.4f}")
    assert fmean(shares) <= bound
    assert cheat != "pool" or any(shares), "the cartel never lies"


def adopted(tickets):
    plan = JobPlan(
        program=b"", details=b"", budget=0, share=0, max_price=0, miners=4, replicas=2, public=False
    )
    config = JobConfig(plan=plan, sample=0, session_key=None, domain=None, rules=None, protocol="")
    return ParkedJob(bytes([1]) * 32, 1, 1, replace(plan, drawn=tuple(tickets))).configure(config).plan.drawn


def test_an_adopted_job_keeps_its_miners_but_not_its_luck():
    first = drawn_by({bytes([k]) * 20: weight for k, weight in enumerate([1, 1, 6])}, random.Random(1))
    cartel = bytes(20)
    lucky = sorted(first.tickets, key=lambda each: each.miner != cartel)
    again = [adopted(lucky) for _ in range(1_000)]
    assert Counter(each[0].miner for each in again)[cartel] == pytest.approx(1_000 / 8, rel=0.45)


def test_adoptions_do_not_favour_large_miners():
    """The job cannot hire all of these machines, and the large ones are nearly always among its holders."""
    weights = {bytes([k]) * 20: weight for k, weight in enumerate([16, 16] + [2] * 38)}
    dice = random.Random(1)
    shares = []
    for _ in range(100):
        first = drawn_by(weights, dice).tickets
        later = adopted(adopted(first))
        assert {each.miner for each in later} == {each.miner for each in first}
        shares.append(fmean(each.capacity == 16 for each in later))
    assert fmean(shares) == pytest.approx(32 / sum(weights.values()), abs=0.06)
