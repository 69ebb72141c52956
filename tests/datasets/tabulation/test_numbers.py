"""The sample and the rules decide how numbers are read, and the owner hears where the records disagree."""

import io

import msgspec
import openpyxl
import pytest

from noria import DataError, NoisyTable
from noria.datasets.listing import TableOffer
from noria.datasets.samples.invention import invent_sample
from noria.datasets.tabulation.columns import offered_columns
from noria.datasets.tabulation.counting import exact_integers
from noria.datasets.tabulation.fitness import check_records
from noria.datasets.tabulation.number_checks import EndValues
from noria.datasets.tabulation.question import parse_question

NUMBERS = [str(n) for n in range(10, 40)]
THOUSANDS = [f"{n:,}".replace(",", ".") for n in range(500, 2001, 25)]
FRACTIONS = [f"{n / 1000:.3f}" for n in range(1100, 1401, 5)]


class Study:
    """A column x, beside a column with one value, and their invented sample."""

    def __init__(self, folder, cells, beside="7", decimal="", meanings=None):
        self.path = folder / "a.csv"
        self.path.write_text(
            "id;x;y\n" + "".join(f"P{n};{x};{beside}\n" for n, x in enumerate(cells)) + ";;\n"
        )
        sample = invent_sample(self.path, 30, 1, person="id", decimals={"a.csv": decimal}, placeholders=False)
        offer = TableOffer("a.csv", 1, 1, decimal, {"x": meanings or {}})
        self.columns = offered_columns(offer, sample.files["a.csv"])
        self.warnings = check_records(self.path, self.columns, "id").warnings

    def cells(self, **arguments):
        question = parse_question(arguments)
        self.columns.check(question, 4096)
        return NoisyTable(question, exact_integers(question, self.path, self.columns), {"a": 1}, True).cells

    def counts(self, levels):
        return [cell.count for cell in self.cells(by={"x": levels})]


@pytest.mark.parametrize(
    ("cells", "options", "mean"),
    [
        (THOUSANDS, {"decimal": ","}, 1250),
        (THOUSANDS, {"beside": "7,5"}, 1250),
        (FRACTIONS, {"beside": "0.125"}, 1.25),
        (FRACTIONS, {"decimal": "."}, 1.25),
        ([cell.replace(".", ",") for cell in FRACTIONS], {"beside": "7,5"}, 1.25),
        ([*map(str, range(20, 1000, 20)), "1.001"], {"decimal": ","}, 510),
        (["True", "False", "False", "FALSE", ""] * 10, {}, 0.25),
        (["yes", "no", "", ""] * 10, {"meanings": {"yes": 1.0, "no": 0.0, "": 0.0}}, 0.25),
        ([*NUMBERS, "-99", "-99.0"], {"meanings": {"-99": "missing"}}, 24.5),
        ([*NUMBERS, *["<5"] * 90], {"meanings": {"<5": 2.5}}, 8),
    ],
)
def test_a_mean_follows_the_file_and_the_rules(cells, options, mean, tmp_path):
    study = Study(tmp_path, cells, **options)
    assert study.warnings == []
    assert study.cells(mean={"x": [0, 20 * mean]})[0].mean == pytest.approx(mean, rel=0.005)


@pytest.mark.parametrize("typos", [[], ["1.25"]])
def test_neither_an_invented_sample_nor_a_typo_settles_the_mark(typos, tmp_path):
    (warning,) = Study(tmp_path, THOUSANDS + typos).warnings
    assert "'x' in row 22 may be a thousand or a fraction" in warning


def test_one_large_number_among_whole_ones_needs_the_mark(tmp_path):
    with pytest.raises(DataError, match="row 32 may be a thousand or a fraction: write decimal"):
        Study(tmp_path, [*NUMBERS, "1.234"])


def test_a_sample_cannot_overrule_the_declared_mark(tmp_path):
    with pytest.raises(DataError, match="another decimal mark than the rule"):
        Study(tmp_path, [*THOUSANDS, "1.5"], decimal=",")


def test_each_kind_of_unreadable_cell_is_reported_until_it_is_declared(tmp_path):
    cells = [*NUMBERS, "<7", " < 3", "80+", "≥80", "ask Eve", "inf", "NA", "-99"]
    below, above, text, code = Study(tmp_path, cells).warnings
    assert "below a limit, such as <5, in 2 rows from row 32" in below
    assert "in 2 rows from row 34" in above
    assert ("in 2 rows from row 36" in text, "Eve" in text) == (True, False)
    assert "row 39 may have a code" in code
    study = Study(tmp_path, cells, meanings={"<*": "limit", ">*": "limit", "*": "missing", "-99": "missing"})
    assert study.warnings == []
    assert study.counts([-100, 7, 80, 100]) == [2, 30, 2, 4]
    assert study.counts(["80+"]) == [1, 37]


@pytest.mark.parametrize("meaning", ["missing", 0.0])
@pytest.mark.parametrize("cell", ["(5)", "–5"])
def test_the_rule_for_texts_does_not_swallow_a_number_in_another_form(cell, meaning, tmp_path):
    with pytest.raises(DataError, match="row 32 writes 'x' with other marks"):
        Study(tmp_path, [*NUMBERS, cell], meanings={"*": meaning})


@pytest.mark.parametrize("cell", ["<0,5", "<5%", "\uff1c5", "=<5", "<LOD", ">1 000", "1,5+"])
def test_the_rule_for_texts_does_not_swallow_a_limit_in_another_form(cell, tmp_path):
    (warning,) = Study(tmp_path, [*NUMBERS, cell], meanings={"*": 0.0}).warnings
    assert "a limit" in warning
    with pytest.raises(DataError, match="row 32 of 'x' should count as its limit"):
        Study(tmp_path, [*NUMBERS, cell], meanings={"<*": "limit", ">*": "limit", "*": "missing"})


@pytest.mark.parametrize("meanings", [{}, {"<*": "limit", ">*": 95.0, "*": "missing"}])
@pytest.mark.parametrize("cell", ["< 5", "≥90", "5-10", "n.d.", "−5", "inf", "TRUE", "", "NA", "-"])
def test_one_odd_cell_changes_neither_the_sample_nor_other_people(cell, meanings, tmp_path):
    others = [str(n) for n in range(13, 75)]
    before = Study(tmp_path, [*others, "40"], meanings=meanings)
    after = Study(tmp_path, [*others, cell], meanings=meanings)
    assert after.columns == before.columns
    assert after.counts([13, 75]) == [62, 1]


def test_a_rule_for_an_unknown_column_is_refused():
    with pytest.raises(DataError, match="no column 'Age'"):
        offered_columns(TableOffer("a.csv", 1, 1, values={"Age": {"90+": 93.0}}), b"id,age\n1,20\n")


def test_an_offer_without_declarations_keeps_its_released_encoding():
    encoded = msgspec.json.encode(TableOffer("a", 2, 4, "", {}), order="deterministic")
    assert encoded == b'{"file":"a","budget":2.0,"questions":4}'


def test_the_sample_of_a_workbook_keeps_nan_and_whole_floats(tmp_path):
    book = openpyxl.Workbook()
    book.active.append(["id", "x", "y"])
    for n in range(40):
        book.active.append([f"P{n}", n or "NaN", f"{n % 2}.0"])
        book.active.cell(n + 2, 3).data_type = "n"
    book.save(path := tmp_path / "a.xlsx")
    sample = invent_sample(path, 30, 1, person="id").files["a.xlsx"]
    _, x, y = openpyxl.load_workbook(io.BytesIO(sample)).active.iter_cols(min_row=2, values_only=True)
    assert "NaN" in x
    assert set(map(repr, y)) == {"0.0", "1.0"}


def test_a_bare_number_among_percentages_is_reported_until_it_is_declared(tmp_path):
    cells = [*(f"{n}.5%" for n in NUMBERS), "0", "0.25"]
    (warning,) = Study(tmp_path, cells).warnings
    assert ("without %, first in row 33" in warning, "0.25" in warning) == (True, False)
    assert Study(tmp_path, cells, meanings={"0.25": 25.0}).warnings == []


@pytest.mark.parametrize(
    ("ordinary", "codes"),
    [
        *((range(31), codes) for codes in ([99], [77, 99], [98, 99], [777, 999], [96, 97, 98, 99], [999.9])),
        *((range(31), codes) for codes in ([-1], [-999999], [9999999], [-1, -999999, 9999999], range(-9, 0))),
        (range(-40, 40), [-99, 999]),
        (range(150, 200), [0]),
        (range(1, 6), [9]),
        ([1, 2], [7, 9]),
        ([0, 1], [-1]),
        ([1], [98, 99]),
        *((plain, []) for plain in ([], [5], [0, 1], [-1, 1], [0, 1, 3], [0, 10, 20], [-0.2, 0.1, 3])),
        *((plain, []) for plain in (range(-3, 4), range(-20, 50), range(18, 100), range(-5, 0))),
        *((plain, []) for plain in (range(-10, 11, 5), range(-100, 41, 10))),
    ],
)
def test_values_beyond_a_gap_are_found_with_their_first_rows_in_any_block(ordinary, codes):
    values = [None, *map(float, [*ordinary, *codes] * 2)]
    ends = EndValues()
    for start in range(0, len(values), 7):
        ends.add(values[start : start + 7], start)
    assert ends.separated() == {code: values.index(code) for code in codes}


def test_two_codes_are_reported_by_their_rows_until_both_are_declared(tmp_path):
    cells = [*NUMBERS, "777", *["999"] * 69]
    (warning,) = Study(tmp_path, cells).warnings
    assert warning.startswith("row 32 and row 33 may have a code for a missing 'x'")
    assert ("777" in warning, "999" in warning) == (False, False)
    (warning,) = Study(tmp_path, cells, meanings={"999": "missing"}).warnings
    assert warning.startswith("row 32 may")
    assert Study(tmp_path, cells, meanings={"999": "missing", "777": 777.0}).warnings == []


@pytest.mark.parametrize("mark", ["None", "-", "–"])
def test_a_mark_that_may_mean_zero_is_reported_and_never_refused(mark, tmp_path):
    cells = [*NUMBERS, *[mark] * 40]
    for meanings in ({}, {"*": 0.0}):
        study = Study(tmp_path, cells, meanings=meanings)
        (warning,) = study.warnings
        assert f'has "{mark}" in 40 rows from row 32' in warning
        assert study.counts([0, 50]) == [30, 40]
    for meaning, counts in (("missing", [30, 40]), (0.0, [70, 0])):
        study = Study(tmp_path, cells, meanings={mark: meaning})
        assert (study.warnings, study.counts([0, 50])) == ([], counts)


@pytest.mark.parametrize("people", [1, 9, 10])
def test_a_public_rule_is_advised_only_for_a_mark_that_the_sample_shows(people, tmp_path):
    study = Study(tmp_path, [*NUMBERS, *["-"] * people])
    (warning,) = study.warnings
    assert ("[tables.values]" in warning) == ("-" in study.columns.texts["x"]) == (people == 10)
    assert Study(tmp_path, [*NUMBERS, *[""] * people]).warnings == []


@pytest.mark.parametrize("people", [9, 10])
def test_the_sample_shows_a_blank_only_if_ten_people_have_it(people, tmp_path):
    study = Study(tmp_path, [*NUMBERS, *[""] * people])
    assert ("" in study.columns.texts["x"]) == (people == 10)
