"""The census's shortcuts give the counts of a plain reading."""

import random

import pytest

from noria.datasets.disclosure.column_counts import count_columns
from noria.datasets.disclosure.groups import LabelGroupCounter
from noria.datasets.disclosure.phrases import number_key
from noria.datasets.disclosure.scanning import ScanPlan


@pytest.mark.long
@pytest.mark.parametrize("decimals", [0, 3])
@pytest.mark.parametrize("mark", ".,")
def test_small_counts_and_tails_are_exact_over_many_blocks(tmp_path, decimals, mark):
    chance = random.Random(decimals)
    rows = [
        (chance.randrange(9000), f"c{int(chance.expovariate(0.3))}", round(chance.gauss(0, 20), decimals))
        for _ in range(40_000)
    ]
    lines = [f"{person};{code};{value}".replace(".", mark) for person, code, value in rows]
    lines[::997] = [f"{line}\n1;;NA" for line in lines[::997]]
    (tmp_path / "visits.csv").write_text("\n".join(["patient_id;code;value", *lines]))
    values = sorted(value for _, _, value in rows)
    numbers = {*values[:30], *values[::2000]}
    codes = {code for _, code, _ in rows}
    search = ScanPlan(
        10, bool, LabelGroupCounter(10), phrases=codes, numbers={"": numbers}, needs_numbers=True
    )

    columns = count_columns(tmp_path, search).columns

    def people(is_chosen):
        return min(10, len({person for person, code, value in rows if is_chosen(code, value)}))

    for wanted in codes:
        assert min(10, columns["code"].count(wanted)) == people(lambda code, _, key=wanted: code == key)
    for number in numbers:
        assert columns["value"].count(number_key(number)) == people(lambda _, value, key=number: value == key)
    for number in values[:15]:
        assert columns["value"].lowest.count(number) == people(lambda _, value, end=number: value <= end)
    for number in values[-15:]:
        assert columns["value"].highest.count(number) == people(lambda _, value, end=number: value >= end)
