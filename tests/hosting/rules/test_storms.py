"""Random faults. To repeat a failure, run ``Storm(weather, seed).play()``."""

import os
import random
from collections import Counter

import pytest

from tests.cases import CASES
from tests.hosting.linearizability import NotLinearizable
from tests.hosting.rules import broken
from tests.hosting.rules.judge import Unsafe
from tests.hosting.rules.storm import WEATHERS, Storm

FIRST_SEED = random.randrange(10**9) if os.environ.get("NORIA_NEW_SEEDS") else 0


@pytest.mark.long
@pytest.mark.parametrize("weather", WEATHERS)
def test_histories_are_linearizable_and_writes_resume(weather):
    counts, seeds = Counter(), range(FIRST_SEED, FIRST_SEED + 15 * CASES)
    for seed in seeds:
        storm = Storm(weather, seed)
        try:
            storm.play()
        except Exception as error:
            error.add_note(f"Storm({weather!r}, {seed})")
            raise
        counts += storm.world.counts

    assert min(counts["writes"], counts["reads"]) > 5 * len(seeds)
    assert min(counts["terms"], counts["crashes"], 5 * counts["draws"]) > len(seeds) / 2
    assert counts["whole"] == len(seeds) if weather == "crashes" else counts["whole"] > 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rules", "weather", "likely_seed", "failure"),
    [
        (broken.SignsAfterChange, "crashes", 4, Unsafe),
        (broken.EntersRivals, "liar in reorganisations", 16, Unsafe),
        (broken.JoinsUnconfirmed, "liar", 19, Unsafe),
        (broken.ForgetsStamps, "liar", 8, Unsafe),
        (broken.ReadsWithoutPromises, "crashes", 32, NotLinearizable),
        (broken.ReadsWithoutWaiting, "crashes", 0, NotLinearizable),
    ],
)
def test_the_simulation_fails_without_a_rule(rules, weather, likely_seed, failure):
    for seed in range(likely_seed, likely_seed + 300):
        try:
            Storm(weather, seed, rules).play()
        except failure:
            Storm(weather, seed).play()
            return
    pytest.fail("no seed shows that the rule is necessary")


@pytest.mark.slow
def test_a_seed_decides_a_run():
    first, second = (Storm("liar in reorganisations", 1) for _ in range(2))

    assert first.play() == second.play()
    assert first.world.history.operations[-1].start == second.world.history.operations[-1].start
    assert first.world.judge.confirmed == second.world.judge.confirmed
