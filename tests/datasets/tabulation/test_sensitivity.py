"""One person changes the exact integers by at most the sensitivity, whatever the files hold."""

import json
import random
import sqlite3
from contextlib import closing

import pandas as pd
import pytest

from noria.datasets.tables.forms import NumberForm
from noria.datasets.tabulation import rows
from noria.datasets.tabulation.columns import SampleColumns, read_columns
from noria.datasets.tabulation.counting import exact_integers
from noria.datasets.tabulation.noise import make_noise
from noria.datasets.tabulation.question import parse_question
from noria.datasets.tabulation.rows import UnfitRecords

TEXTS = ["F", "M", "é", "1", "1.0", "", "other", "sex"]
DAMAGED = [
    *("", " ", "NA", "nan", "inf", "-inf", "1e400", "-1e308", "1e-320", "9" * 400, "-0", "1,5", "1.234,5"),
    *("<5", "−3", "٣", "1_0", "5'11\"", '"', 'a"b', ",", ";", "\t", "|", "\ufeff", "\ufeffF", "\u2028"),
    *("\x85", "\x0b", "\x1a", "\u037e", "e\u0301", "\u0301", "{", "[{", "#", "age", "Total", "𝄞"),
]
BREAKING = [b'"', b'"x', b"\xe9", b"\0", b",", b";;", b'","']
"""Bytes that no program has quoted or encoded."""
BOUNDS = [-1e12, -5, 0, 5e-324, 0.5, 18, 50, 70, 70.000001, 200, 1e12]


def generated_question(chance):
    levels = {
        column: chance.choice([sorted(chance.sample(BOUNDS, chance.randint(2, 5))), chance.sample(TEXTS, 3)])
        for column in chance.sample(["age", "sbp"], chance.randrange(3))
    }
    if chance.random() < 0.6:
        levels["sex"] = chance.sample(TEXTS, chance.randint(1, 4))
    mean = {chance.choice(["age", "sbp"]): sorted(chance.sample(BOUNDS, 2))}
    return parse_question({"by": levels, "mean": chance.choice([mean, {}])})


def generated_file(chance):
    """Return a sample's columns, a header and one line for each person."""
    decimal = chance.choice(".,")
    separator = chance.choice([",", ";", "\t", "|", "JSON"])
    end = chance.choice([b"\n", b"\r\n"])
    columns = chance.sample(["age", "sex", "sbp"], 3)

    def cell(column):
        if chance.random() < 0.25:
            return chance.choice(DAMAGED)
        number = f"{chance.uniform(-10, 250):.1f}".replace(".", decimal)
        return chance.choice(TEXTS) if column == "sex" else number

    def line(cells):
        if separator == "JSON":
            return json.dumps(dict(zip(columns, cells, strict=True))).encode() + end
        quoted = [
            '"' + each.replace('"', '""') + '"' if separator in each or each[:1] == '"' else each
            for each in cells
        ]
        return separator.join(quoted).encode() + end

    lines = [line([cell(column) for column in columns]) for _ in range(chance.randint(2, 12))]
    for index, each in enumerate(lines):
        if chance.random() < 0.03:
            at = chance.choice([0, chance.randrange(len(each) - len(end))])
            lines[index] = each[:at] + chance.choice(BREAKING) + each[at:]
    numbers = (f"1{decimal}5", "20")
    meanings = chance.choice([{}, {"<*": "limit", "*": 1e12, "": 3.0, "0": "missing"}])
    texts = {"age": numbers, "sex": ("F", "M"), "sbp": numbers}
    sample = SampleColumns(texts, chance.choice(["", decimal]), {"age": meanings})
    return sample, b"" if separator == "JSON" else line(columns), lines


@pytest.mark.parametrize(
    "count", [pytest.param(300, marks=pytest.mark.long), pytest.param(10_000, marks=pytest.mark.soak)]
)
def test_removing_a_person_changes_at_most_the_sensitivity(count, tmp_path, monkeypatch):
    """Attack: one person's row changes how others are read, or a question's extreme bounds magnify it.

    Each row is read by itself, or `publish` refuses the file. A sum's term is clipped as an integer.
    """
    monkeypatch.setattr(rows, "PIECE", 40)  # A removal then moves the edges of the pieces.
    chance = random.Random(count)
    path = tmp_path / "records"
    counted = changed = 0

    def integers(question, content, sample):
        path.write_bytes(content)
        try:
            return exact_integers(question, path, sample)
        except UnfitRecords:
            return None

    while counted < count:
        sample, header, lines = generated_file(chance)
        question = generated_question(chance)
        sample.check(question, 1 << 16)
        whole = integers(question, header + b"".join(lines), sample)
        if whole is None:
            # `publish` refuses such a file, because the refusal comes with any question.
            assert integers(parse_question({"by": {}}), header + b"".join(lines), sample) is None
            continue
        del lines[chance.randrange(len(lines))]
        fewer = integers(question, header + b"".join(lines), sample)
        assert fewer is not None, lines
        assert len(whole) == question.length
        distance = sum(abs(one - other) for one, other in zip(whole, fewer, strict=True))
        assert distance <= question.sensitivity, (question, lines)
        counted += 1
        changed += distance > 0
    assert changed > count / 2


def write_database(frame, path):
    with closing(sqlite3.connect(path)) as connection:
        frame.to_sql("people", connection, index=False, dtype="BLOB")  # This type converts no value.


@pytest.mark.parametrize(
    "write",
    [
        write_database,
        lambda frame, path: frame.to_excel(path, index=False),
        lambda frame, path: frame.to_json(path, orient="records"),
    ],
    ids=["SQLite", "xlsx", "JSON array"],
)
def test_a_typed_table_is_the_sum_of_its_people(write, tmp_path):
    values = [70, 1e308, -1e308, 5e-324, 2**62, float("inf"), None, True, "9" * 400, "age", 'a\n"b', 0.5]
    frame = pd.DataFrame({"age": values, "sbp": values[::-1]}, dtype=object)
    paths = [tmp_path / f"{n}.xlsx" for n in range(len(values) + 1)]
    for path, part in zip(paths, [frame, *(frame.iloc[[n]] for n in frame.index)], strict=True):
        write(part, path)
    sample = SampleColumns({"age": ("1.5", "20"), "sbp": ("1.5", "20")})
    for ends in ([0, 1e-300], [0, 5e-324], [-1e12, 1e12]):
        question = parse_question({"by": {"age": [0, 50, 1e12]}, "mean": {"sbp": ends}})
        whole, *people = (exact_integers(question, path, sample) for path in paths)
        assert whole == list(map(sum, zip(*people, strict=True)))
        assert max(sum(map(abs, person)) for person in people) == question.sensitivity


def test_numbers_are_read_as_the_sample_reads_them():
    chance = random.Random(1)
    for decimal, thousands in [(".", ""), (".", ","), (",", ""), (",", "."), (",", "\u202f"), (".", "'")]:
        form = NumberForm("number", decimal, thousands)
        texts = [
            "".join(chance.choices(f"0123456789.,-− {thousands}", k=chance.randint(1, 8)))
            for _ in range(2000)
        ]
        texts += [
            NumberForm("number", decimal, thousands, 0, 2).write(chance.uniform(-1e7, 1e7)) for _ in range(50)
        ]
        for text, number in zip(texts, rows.Cells([texts]).numbers(0, form), strict=True):
            if form.parse(text) is not None:
                assert number == form.parse(text), text


def test_missing_values_do_not_pull_a_mean(tmp_path):
    path = tmp_path / "patients.csv"
    path.write_text("id,sbp\n" + "".join(f"{n},{'' if n % 2 else 110}\n" for n in range(3000)))
    question = parse_question({"by": {}, "mean": {"sbp": [70, 200]}})
    exact = exact_integers(question, path, read_columns(path.name, b"id,sbp\n1,120\n2,95\n"))
    assert exact == [1500 * 1000, 1500 * -385]
    # The noise's scale is 0.17 mmHg, so one draw in 100,000 misses, and the median of three never does.
    draws = [make_noise(question.sensitivity, 2, 4)(exact) for _ in range(3)]
    assert sorted(135 + 65 * total / count for count, total in draws)[1] == pytest.approx(110, abs=2)
