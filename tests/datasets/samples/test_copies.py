"""Real records are refused however they are disguised, and invented ones pass."""

import random
from datetime import date

import pytest

from noria.datasets.errors import BadSample
from tests.datasets.samples.wards import DISGUISES, KINDS, TELLING, narrow, patients, table, to_csv

COPY = "Everybody can read the sample"
TOO_LITTLE_IS_LEFT = {
    ("measurements", "new first three columns and noise"),
    ("measurements", "mixed columns"),
    ("visits", "mixed columns"),
    ("survey", "mixed columns"),
}


@pytest.mark.long
@pytest.mark.parametrize("kind", TELLING)
@pytest.mark.parametrize("size", [40, 400])
def test_disguised_records_are_refused(check, kind, size):
    header, *rows = data = table(kind, size, size)
    chance = random.Random(size)
    for name, disguise in DISGUISES.items():
        if (kind.__name__, name) not in TOO_LITTLE_IS_LEFT:
            sample = disguise(chance.sample(rows, 20), table(kind, name, 20)[1:], chance)
            with pytest.raises(BadSample, match=COPY):
                check(to_csv(data), to_csv([header, *sample]))


@pytest.mark.long
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("size", [40, 1_000])
def test_records_from_the_same_source_pass(check, kind, size):
    data = to_csv(table(kind, size, size))
    for rows in (3, 20, 150):
        sample = to_csv(table(kind, f"other {rows}", rows))
        assert check(data, sample)[0] == {"patients.csv": sample.encode()}


def test_matches_pass_where_every_plausible_row_is_somebodys(check):
    data = table(narrow, 1, 5_000)
    sample = table(narrow, 2, 20)
    assert all(row in data for row in sample)
    assert check(to_csv(data), to_csv(sample))[1] == []


def respelled(column, change):
    return lambda rows: [
        rows[0],
        *([*row[:column], change(row[column]), *row[column + 1 :]] for row in rows[1:]),
    ]


EXPORTS = {
    "reordered columns": lambda rows: [row[::-1] for row in rows],
    "no names": lambda rows: [row[:2] + row[3:] for row in rows],
    "only ids": lambda rows: [row[1:2] for row in rows],
    "other headers": lambda rows: [[f"v{number}" for number in range(8)], *rows[1:]],
    "no header": lambda rows: rows[1:],
    "NA": respelled(7, lambda cell: cell or "NA"),
    "short years": respelled(3, lambda cell: f"{date.fromisoformat(cell):%m/%d/%y}"),
    "month names": respelled(3, lambda cell: f"{date.fromisoformat(cell):%d %b %Y}"),
    "lost zeros": respelled(4, lambda cell: str(int(cell))),
    "exponents": respelled(7, lambda cell: cell and f"{float(cell):E}"),
}


@pytest.mark.long
@pytest.mark.parametrize("export", EXPORTS)
def test_records_are_refused_as_copies_whatever_an_export_does(check, export):
    data = table(patients, 1, 300)
    sample = [data[0], *([str(number), *row[1:]] for number, row in enumerate(data[50:56], 1))]
    with pytest.raises(BadSample, match=COPY) as caught:
        check(to_csv(data), to_csv(EXPORTS[export](sample)))
    assert not any(cell in str(caught.value) for row in sample[1:] for cell in row[1:4])


@pytest.mark.long
def test_one_renamed_record_is_found_at_the_end_of_a_long_table(check):
    data = table(patients, 1, 60_000)
    sample = table(patients, 2, 50)
    sample[30][3:] = data[-1][3:]
    sample[30][1] = data[-1][1]
    with pytest.raises(BadSample, match=r"line 31 of \S+ repeats line 60001 of \S+ in 'patient', 'birth'"):
        check(to_csv(data), to_csv(sample))


@pytest.mark.parametrize("columns", [(2, 3), (4, 6, 7)])
def test_one_row_with_a_records_unique_values_is_refused(check, columns):
    data = table(patients, 1, 400)
    data[100][6:] = "Q87.4", "187.3"
    sample = table(patients, 2, 30)
    for column in columns:
        sample[7][column] = data[100][column]
    with pytest.raises(BadSample, match=r"line 8 of \S+ repeats line 101"):
        check(to_csv(data), to_csv(sample))


def test_real_names_in_another_order_are_refused(check):
    data = table(patients, 1, 300)
    sample = table(patients, 2, 30)
    for invented, real in zip(sample[1:], data[1:], strict=False):
        invented[2] = ", ".join(real[2].split()[::-1])
    with pytest.raises(BadSample, match=f"the column 'name' .*{COPY}"):
        check(to_csv(data), to_csv(sample))


@pytest.mark.long
def test_a_very_wide_table_tells_copies_from_chance(check):
    chance = random.Random(1)
    header = [f"gene{number}" for number in range(1_500)]
    rows = [[chance.randrange(4) for _ in header] for _ in range(40)]
    assert check(to_csv([header, *rows[:30]]), to_csv([header, *rows[30:]]))[1] == []
    with pytest.raises(BadSample, match=COPY):
        check(to_csv([header, *rows[:30]]), to_csv([header, *rows[29:]]))


def test_one_real_id_gets_a_warning(check):
    data = table(patients, 1, 300)
    sample = table(patients, 2, 30)
    sample[7][1] = data[100][1]
    (note,) = check(to_csv(data), to_csv(sample))[1]
    assert note.startswith("in line 8, the column 'patient'")
