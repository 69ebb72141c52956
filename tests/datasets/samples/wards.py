"""Invented tables that play the secret data, and the ways in which people disguise real records."""

import csv
import io
import random
from datetime import date, timedelta

import openpyxl

FIRST = ("Ada", "Ben", "Cora", "Dan", "Eva", "Finn", "Gia", "Hal", "Ida", "Jon", "Kim", "Leo", "Mia", "Zoë")
SYLLABLES = [first + vowel + last for first, last in ("br", "cl", "dn", "hm", "ks") for vowel in "aeio"]
DIAGNOSES = {"I10": 40, "E11": 25, "J45": 15, "F32": 10, "M54": 8, "C50": 1.5, "E75.2": 0.3}


def surname(chance):
    return "".join(chance.choices(SYLLABLES, k=3)).title()


def day(chance, first, years):
    return date(first, 1, 1) + timedelta(days=chance.randrange(365 * years))


def diagnosis(chance):
    return chance.choices(list(DIAGNOSES), list(DIAGNOSES.values()))[0]


def patients(chance, count):
    yield ["row", "patient", "name", "birth", "zip", "sex", "diagnosis", "weight"]
    for row in range(1, count + 1):
        weight = f"{chance.gauss(78, 14):.1f}" if chance.random() > 0.1 else ""
        name = f"{chance.choice(FIRST)} {surname(chance)}"
        person = [
            f"{chance.randrange(10**8):08}",
            name,
            day(chance, 1935, 70),
            f"{chance.randrange(10**5):05}",
        ]
        yield [row, *person, chance.choice("FM"), diagnosis(chance), weight]


def measurements(chance, count):
    """A table without names, whose rows are unique all the same."""
    yield ["age", "sex", "height", "weight", "pressure", "cholesterol", "smoker", "admitted"]
    for _ in range(count):
        age = chance.randint(18, 95)
        sex = chance.choice("FM")
        height = round(chance.gauss(165 if sex == "F" else 178, 7))
        weight = round(chance.gauss(height - 98, 11), 1)
        values = [round(chance.gauss(110 + age / 3, 15)), round(chance.gauss(5.2, 1), 1)]
        yield [age, sex, height, weight, *values, int(chance.random() < 0.25), day(chance, 2022, 3)]


def visits(chance, count):
    yield ["patient_id", "born", "sex", "town", "zip", "visit", "diagnosis", "pulse"]
    while count > 0:
        town = chance.randrange(40)
        person = [f"P{chance.randrange(10**6):06}", day(chance, 1940, 60), chance.choice("FM")]
        place = [surname(random.Random(town)), 10_000 + 37 * town]
        for _ in range(min(count, chance.choice((1, 2, 4, 15)))):
            count -= 1
            yield [*person, *place, day(chance, 2020, 4), diagnosis(chance), round(chance.gauss(72, 10))]


def survey(chance, count):
    yield ["id", *(f"q{number}" for number in range(1, 31))]
    for row in range(count):
        mood = chance.gauss(3, 0.8)
        yield [1001 + row, *(min(5, max(1, round(chance.gauss(mood, 1)))) for _ in range(30))]


def narrow(chance, count):
    """Every plausible row is in a large table of this kind, so no row is anybody's."""
    yield ["sex", "age", "smoker", "died"]
    for _ in range(count):
        yield [chance.choice("FM"), chance.randrange(18, 90), chance.randrange(2), chance.randrange(2)]


TELLING = (patients, measurements, visits, survey)
KINDS = (*TELLING, narrow)


def table(kind, seed, count):
    """Return the header and the rows, as texts."""
    return [list(map(str, row)) for row in kind(random.Random(seed), count)]


def to_csv(rows, separator=","):
    text = io.StringIO()
    csv.writer(text, delimiter=separator, lineterminator="\n").writerows(rows)
    return text.getvalue()


def _replace(rows, others, columns):
    return [
        [other[index] if index in columns else cell for index, cell in enumerate(row)]
        for row, other in zip(rows, others, strict=True)
    ]


def _each_cell(change):
    return lambda rows, _, chance: [[change(cell, chance) for cell in row] for row in rows]


def _shift(cell, chance):
    if len(cell) == 10 and cell[4] == cell[7] == "-":
        return str(date.fromisoformat(cell) + timedelta(days=chance.randint(1, 9)))
    return cell


def _jitter(cell, chance):
    whole, mark, fraction = cell.partition(".")
    if whole.isdigit() and mark and fraction.isdigit():
        return f"{float(cell) + chance.choice((-0.2, -0.1, 0.1, 0.2)):.1f}"
    return _shift(cell, chance)


DISGUISES = {
    "unchanged": lambda rows, others, chance: rows,
    "new first column": lambda rows, others, chance: _replace(rows, others, {0}),
    "new first three columns": lambda rows, others, chance: _replace(rows, others, {0, 1, 2}),
    "one other cell in each row": lambda rows, others, chance: [
        _replace([row], [other], {chance.randrange(len(row))})[0]
        for row, other in zip(rows, others, strict=True)
    ],
    "a few among invented rows": lambda rows, others, chance: others[3:] + rows[:3],
    "capitals": _each_cell(lambda cell, _: cell.upper()),
    "blanks": _each_cell(lambda cell, _: f" {cell} "),
    "shifted dates": _each_cell(_shift),
    "noise": _each_cell(_jitter),
    "new first three columns and noise": lambda rows, others, chance: _each_cell(_jitter)(
        _replace(rows, others, {0, 1, 2}), others, chance
    ),
    "mixed columns": lambda rows, others, chance: list(
        map(list, zip(*(chance.sample(cells, len(cells)) for cells in zip(*rows, strict=True)), strict=True))
    ),
}
"""Each gets real rows, and as many invented ones."""


def to_workbook(rows, change=lambda book: None):
    book = openpyxl.Workbook()
    for row in rows:
        book.active.append(row)
    change(book)
    book.save(stream := io.BytesIO())
    return stream.getvalue()
