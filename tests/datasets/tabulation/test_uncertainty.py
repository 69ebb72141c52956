"""The intervals of a table against the exact distribution and OpenDP's draws, and a table's forms."""

import csv
import io
import math
from itertools import product

import numpy as np
import pytest

from noria import DataError, NoisyTable, pool_tables
from noria.datasets.tabulation.estimates import estimate_cells, noise_margins, read_answer
from noria.datasets.tabulation.margins import margin
from noria.datasets.tabulation.noise import make_noise
from noria.datasets.tabulation.question import BadTableAnswer, parse_question

DRAWS = 1000
MISSES_MAX = 90
"""At a coverage of 95 %, more of `DRAWS` miss with a probability below 1e-7."""
LEVELS = {"a": list(range(DRAWS))}
COUNTS = parse_question({"by": LEVELS})
MEANS = parse_question({"by": LEVELS, "mean": {"sbp": [70, 200]}})


def drawn(question, cell, epsilons):
    """Return the pooled cells of owners that each have the exact integers `cell` in every cell."""
    tables = [
        NoisyTable(question, tuple(make_noise(question.sensitivity, each, 1)(cell * DRAWS)), {str(n): each})
        for n, each in enumerate(epsilons)
    ]
    return pool_tables(tables).cells


@pytest.mark.parametrize("scale", [0.1, 0.5, 2, 37.5, 4000, 2e7])
@pytest.mark.parametrize("coverage", [0.95, 0.999])
def test_the_margin_of_one_draw_agrees_with_its_closed_form(scale, coverage):
    def covered(t):
        return 1 - 2 * math.exp(-(t + 1) / scale) / (1 + math.exp(-1 / scale))

    found = margin([scale], coverage)
    assert covered(found) >= coverage
    assert covered(found - 1) < coverage + 1e-4


@pytest.mark.parametrize("scales", [(2, 2), (0.1, 0.1, 0.1), (0.5, 1, 3)])
def test_the_margin_of_a_sum_agrees_with_a_convolution(scales):
    sums = {0: 1.0}
    for scale in scales:
        draw = {x: math.tanh(0.5 / scale) * math.exp(-abs(x) / scale) for x in range(-60, 61)}
        before, sums = sums, {}
        for (a, p), (b, q) in product(before.items(), draw.items()):
            sums[a + b] = sums.get(a + b, 0) + p * q
    exact = next(t for t in range(99) if sum(sums[x] for x in range(-t, t + 1)) >= 0.95)
    assert margin(scales, 0.95) == exact


@pytest.mark.long
@pytest.mark.parametrize("epsilons", [(0.5,), (0.1, 0.5, 2)])
def test_the_interval_of_a_count_covers_real_noise_and_is_not_idle(epsilons):
    truth = 300 * len(epsilons)
    cells = drawn(COUNTS, [300], epsilons)
    assert 5 < sum(not cell.count_low <= truth <= cell.count_high for cell in cells) <= MISSES_MAX


@pytest.mark.long
@pytest.mark.parametrize(
    ("people", "value", "epsilons"),
    [
        (3, 200, (0.5,)),
        (35, 195, (0.5,)),
        (1500, 195, (0.5,)),
        (10**6, 110, (10,)),
        (25, 75, (0.25, 0.5, 2)),
        (1500, 195, (0.1, 0.5, 0.5)),
    ],
)
def test_the_interval_of_a_mean_covers_real_noise(people, value, epsilons):
    cells = drawn(MEANS, [1000 * people, people * round((value - 135) / 65 * 1000)], epsilons)
    shown = [cell for cell in cells if cell.mean is not None]
    assert len(shown) > DRAWS / 2 or people == 3
    assert sum(not cell.mean_low <= value <= cell.mean_high for cell in shown) <= MISSES_MAX
    assert (
        sum(not cell.count_low <= people * len(epsilons) <= cell.count_high for cell in cells) <= MISSES_MAX
    )
    assert all(cell.count_low > 0 for cell in shown)


@pytest.mark.parametrize("people", [1, 15, 25, 30, 40, 60])
def test_the_means_that_are_shown_of_a_small_cell_are_covered(people):
    margins = noise_margins(MEANS, [0.5])
    chance = np.random.default_rng(people)
    counts = np.arange(margins.presence + 1, 150_000)
    weights = np.exp(-abs(counts - 1000 * people) / 4000)
    shown = chance.choice(counts, DRAWS, p=weights / weights.sum())
    sums = chance.laplace(1000 * people, 4000, DRAWS).astype(int)
    cells = estimate_cells(MEANS, np.column_stack([shown, sums]).ravel().tolist(), margins)
    assert sum(cell.mean_high < 200 for cell in cells) <= 70


@pytest.mark.long
def test_an_empty_cell_has_no_mean():
    # Half a cell is expected, and more than 8 have a probability below 1e-8.
    assert sum(cell.mean is not None for cell in drawn(MEANS, [0, 0], [0.5])) <= 8


@pytest.mark.long
def test_1500_pressures_of_110_give_110_within_2():
    # One draw misses with a probability of 1.2e-5, so four of them do with one below 1e-8.
    cells = drawn(MEANS, [1500 * 1000, 1500 * -385], [2 / 4])
    assert sum(abs(cell.mean - 110) > 2 for cell in cells) < 4
    assert all(1.4 < cell.mean_high - cell.mean_low < 1.6 for cell in cells)


@pytest.mark.parametrize(
    "text",
    [
        "[1]",
        "[1,2,3]",
        "[1.0,2]",
        "[true,2]",
        '{"a":1}',
        "[[1],2]",
        "[" * 9999,
        f"[{10**13},0]",
        "[-999999,0]",
        "[1000,999999]",
    ],
    ids=lambda text: text[:12],
)
def test_an_answer_that_no_records_can_give_is_refused(text):
    with pytest.raises(BadTableAnswer):
        read_answer(parse_question({"mean": {"sbp": [70, 200]}}), 0.5, text)


@pytest.mark.parametrize("ends", [[0, 5e-324], [-1e12, 1e12], [1e12 - 0.001, 1e12]])
def test_extreme_ranges_and_answers_are_printed_within_their_range(ends):
    question = parse_question({"by": {"a": ["x"]}, "mean": {"b": ends}})
    table = NoisyTable(question, (10**13 - 1, 10**13 - 1, 30_000, -150_000), {"a": 0.5})
    assert all(ends[0] <= cell.mean_low <= cell.mean <= cell.mean_high <= ends[1] for cell in table.cells)
    assert "10,000,000,000" in str(table)


def test_pooling_weighs_people_and_refuses_what_does_not_add_up():
    question = parse_question({"mean": {"sbp": [0, 200]}})
    north = NoisyTable(question, (900_000, 0), {"north": 1})
    south = NoisyTable(question, (100_000, 100_000), {"south": 0.5})
    [cell] = pool_tables({"north": north, "south": south}).cells
    assert (cell.count, cell.mean) == (1000, pytest.approx(110))
    for tables, words in (
        ([], "at least one"),
        ([pool_tables([north, south]), north], "twice"),
        ([north, NoisyTable(parse_question({"mean": {"sbp": [0, 201]}}), (0, 0), {"a": 1})], "different"),
        ([north, NoisyTable(question, (0, 0), {"a": 1}, is_sample=True)], "samples"),
    ):
        with pytest.raises(DataError, match=words):
            pool_tables(tables)


def test_labels_stay_distinct_texts_in_a_spreadsheet():
    texts = ['"007"', "(other)", "007", "1-2", "=A1", "F", "NA", "TRUE", "a\x1bb", "other", ""]
    table = NoisyTable(parse_question({"by": {"count": texts}}), (5,) * 12, {"a": 0.5})
    header, *rows = csv.reader(io.StringIO(table.to_csv()))
    assert header == ['"count"', "count", "count_low", "count_high"]
    assert [row[0] for row in rows] == [
        *('""', r'"\"007\""', '"(other)"', '"007"', '"1-2"', '"=A1"', "F", '"NA"', '"TRUE"'),
        *(r'"a\u001bb"', '"other"', "(other)"),
    ]
    assert [cell.levels["count"] for cell in table.cells] == [*sorted(texts), None]


def test_rows_have_the_texts_and_headings_of_the_data():
    texts = ['"(other)"', "(other)", "0", "2020-01-01", "True", "type 2"]
    table = NoisyTable(parse_question({"by": {"ICD-10": texts}}), (5,) * 7, {"a": 0.5})
    labels = [row["ICD-10"] for row in table.rows()]
    assert labels[2:] == [*texts[2:], "(other)"]
    assert len(set(labels)) == 7
    table = NoisyTable(parse_question({"by": {"count": ["F"]}}), (5, 6), {"a": 0.5})
    assert [(row['"count"'], row["count"]) for row in table.rows()] == [("F", 5), ("(other)", 6)]


def test_a_tiny_mean_is_printed_in_plain_digits_and_zero_without_a_sign():
    table = NoisyTable(parse_question({"mean": {"a": [-2e-7, 2e-7]}}), (250_000, -1), {"a": 0.5})
    mean, low, _, high = table.describe_cells().split()[-4:]
    assert (mean, low[:10], high[:9]) == ("0.000000000", "-0.0000000", "0.0000000")


@pytest.mark.parametrize("epsilon", [0.5, 10])
def test_an_interval_contains_its_noisy_count(epsilon):
    counts = NoisyTable(COUNTS, tuple(range(-3, DRAWS - 3)), {"a": epsilon})
    means = NoisyTable(
        MEANS, tuple(n for count in range(DRAWS) for n in (37 * count - 3000, 0)), {"a": epsilon}
    )
    assert all(cell.count_low <= cell.count <= cell.count_high for cell in counts.cells + means.cells)
    assert all(cell.count_low >= 0 for cell in counts.cells if cell.count >= 0)
