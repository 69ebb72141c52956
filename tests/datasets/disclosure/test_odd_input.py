"""The check gives printable reasons or none, whatever the result, the script and the data are."""

import json
import os
import random

import pytest

from noria.datasets.disclosure.check import find_risks

NUMBERS = ["0", "-0.0", "1", "3", "0.5", "50", "1e308", "1e999", "-1e999", "1e-400", "9" * 400, "2020", "1e0"]
TEXTS = [
    *NUMBERS,
    *(
        "",
        " ",
        "nan",
        "inf",
        "NA",
        "\0",
        "\0x",
        "\1a",
        "\ud800",
        "ß",
        "İ",
        "٣",
        "²",
        "\x1b[2J",
        "\u202e",
        "F",
    ),
    *(
        "max",
        "n",
        "mean",
        "share",
        "total",
        "id",
        "age",
        "1,234.5",
        "1.234,5",
        "5%",
        "40-97",
        "90+",
        "(1, inf]",
    ),
    *(
        "2020-02-30",
        "9999-12-31",
        "0000-00-00",
        "31.12.9999 99:99",
        "2020-01-01",
        "a,b\n1,2",
        "[1,",
        '"',
        "\n",
    ),
]
SCRIPTS = [
    "",
    "(",
    "t.describe()",
    "round(t.age.mean() / 100)",
    "t.groupby(t.age // 10).id.max()",
    "t[t.age > 1e999].id.str[:2].isin(['', 1, None])",
    "t.age.map({1: [], '\\0': 'F'}), t.age.between(0, x), t.id.str.startswith('')",
    f"t[t.age > {'9' * 400}].id.str[-{'9' * 30}:]",
    "t" + ".age.f()" * 400,
]


def odd_value(chance, depth):
    kind = chance.randrange(5 if depth else 3)
    if kind == 0:
        return chance.choice([*NUMBERS, "true", "null", "NaN", "[]", "{}"])
    if kind < 3:
        return json.dumps(" ".join(chance.choices(TEXTS, k=kind)))
    items = [odd_value(chance, depth - 1) for _ in range(chance.randrange(5))]
    if kind == 3:
        return f"[{','.join(items)}]"
    return "{" + ",".join(f"{json.dumps(chance.choice(TEXTS))}:{item}" for item in items) + "}"


def odd_file(chance):
    if chance.random() < 0.1:
        return chance.randbytes(chance.randrange(50))
    header = chance.choices(["id", "age", "", "max", "F"], k=chance.randint(1, 4))
    columns = [chance.sample(chance.choice([NUMBERS, TEXTS]), chance.randint(1, 8)) for _ in range(5)]
    widths = chance.choices([len(header)] * 20 + [0, 1, 5], k=chance.choice([0, 1, 30]))
    rows = [header, *([chance.choice(cells) for cells in columns[:width]] for width in widths)]
    return "\n".join(map(";".join, rows)).encode(errors="surrogatepass")


@pytest.mark.long
def test_odd_input_never_raises(tmp_path):
    path = tmp_path / "data.csv"
    for seed in range(300 * int(os.environ.get("NORIA_CASES", "1"))):
        chance = random.Random(seed)
        path.write_bytes(odd_file(chance))
        result = odd_value(chance, 3).encode()
        arguments = {"x": chance.choice([*TEXTS, 1, 10**400, None, True])}
        script = chance.choice(SCRIPTS).encode()
        reasons = find_risks(result, path, chance.choice([2, 10]), arguments=arguments, script=script)
        assert all(map(str.isprintable, reasons)), seed


@pytest.mark.parametrize("result", [b"", b"{", b"\xff\xfe\xfd"])
def test_a_result_that_is_no_json_is_held(tmp_path, result):
    [reason] = find_risks(result, tmp_path, 10, arguments={}, script=b"")
    assert "cannot be checked" in reason
