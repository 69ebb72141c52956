"""Map inputs: JSON, and tables exported by spreadsheets and databases."""

import io
import json
import math
import os
import sys
import threading
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.batch.inputs.reading import InputFormat, open_inputs
from noria.primitives.errors import OperationError
from tests.batch.input_rows import ANY, FUNCTION, calls, parameters_of, rows, values

TABLE = "x,power,name\n3,2,Zoë\n4,5,Bob\n"
ROWS = [(2, {"x": 3, "power": 2, "name": "Zoë"}), (3, {"x": 4, "power": 5, "name": "Bob"})]
LINES = '3\n[3, 3]\n{"x": 2, "name": "Zoë"}\n\n"text"\n'
CALLS = [(1, [3], {}), (2, [3, 3], {}), (3, [], {"x": 2, "name": "Zoë"}), (5, ["text"], {})]


# ---------------------------------------------------------------- JSON


@pytest.mark.parametrize("name", ["a.jsonl", "a.json", "a.txt", "a", "a.csv"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_json_lines_are_the_same_calls_however_they_are_saved(
    tmp_path: Path, name: str, encoding: str, end: str
) -> None:
    assert calls(tmp_path, LINES.replace("\n", end).encode(encoding), name) == CALLS


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a.json", '[{"x": 1}, [2, 3], "é", 4]'),
        ("a.json", '[{"x":1},[2,3],"é",4]\n'),
        ("a.json", '[\n  {"x": 1},\n  [2, 3],\n  "é",\n  4\n]\n'),
        ("a", '[\n {\n  "x": 1\n },\n [\n2, 3], "é", 4 ] \n\n'),
        ("a.jsonl", '{\n "x": 1\n}\n[\n 2,\n 3\n]\n"é"\n4'),
    ],
)
def test_a_json_document_is_a_call_for_each_element(tmp_path: Path, name: str, text: str) -> None:
    wanted = [(1, [], {"x": 1}), (2, [2, 3], {}), (3, ["é"], {}), (4, [4], {})]
    assert calls(tmp_path, text, name) == wanted
    assert calls(tmp_path, text.encode("utf-16"), name) == wanted


def test_one_line_with_an_array_is_one_call_unless_it_cannot_be(tmp_path: Path) -> None:
    assert calls(tmp_path, "[3, 2]\n", "a.jsonl") == [(1, [3, 2], {})]
    assert calls(tmp_path, "[3, 2]\n", "a") == [(1, [3, 2], {})]
    assert calls(tmp_path, '[{"x": 1}, {"x": 2}]', "a") == [(1, [{"x": 1}, {"x": 2}], {})]
    assert calls(tmp_path, '[{"x": 1}, {"x": 2}, {"x": 3}]', "a") == [(n, [], {"x": n}) for n in (1, 2, 3)]


def test_an_array_that_may_be_one_call_or_several_is_refused(tmp_path: Path) -> None:
    with pytest.raises(OperationError, match=r"one call or one call per element: rename it to \.jsonl"):
        calls(tmp_path, "[3, 2]", "a.json")
    assert calls(tmp_path, "[3, 2]", "a.json", "def main(x): ...") == [(1, [3], {}), (2, [2], {})]
    assert calls(tmp_path, "[\n3,\n2\n]", "a.json") == [(1, [3], {}), (2, [2], {})]
    assert calls(tmp_path, '[{"x": 1}, {"x": 2}]', "a.json") == [(1, [], {"x": 1}), (2, [], {"x": 2})]
    assert calls(tmp_path, "[3, 2]\n[4]\n", "a.json") == [(1, [3, 2], {}), (2, [4], {})]


def test_elements_longer_than_a_read_are_whole(tmp_path: Path) -> None:
    elements = ["é" * 70_000, list(range(40_000)), 12345678901234567890, -1.5e300]
    found = calls(tmp_path, json.dumps(elements), "a.json")
    assert [positional for _, positional, _ in found] == [
        elements[:1],
        elements[1],
        *([e] for e in elements[2:]),
    ]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("[1, 2 3]", "a comma or ] is missing after element 2"),
        ("[1, 2,]", "element 3 is not JSON"),
        ('[1, {"x": 1, "x": 2}]', "element 2 is not JSON: 'x' is a duplicate key"),
        ("[1, 2", "missing after element 2"),
        ("[\n1\n]\n[\n2\n]\n", "has extra data after its array"),
        ("[" + "[" * 100_000, "nested too deeply"),
    ],
)
def test_a_document_with_a_fault_says_where(tmp_path: Path, text: str, words: str) -> None:
    with pytest.raises(OperationError) as caught:
        calls(tmp_path, text, "a.json")
    assert words in str(caught.value)


def test_a_damaged_line_harms_no_other(tmp_path: Path) -> None:
    found = calls(tmp_path, '"é"\nnot json\n{x: 1}\n3\n', "a.jsonl")
    assert [found[0], found[-1]] == [(1, ["é"], {}), (4, [3], {})]
    assert [error.partition(":")[0] for _, [error], _ in found[1:-1]] == ["the line is not JSON"] * 2
    assert [number for number, *_ in calls(tmp_path, "oops\n3\n4\n", "a")] == [1, 2, 3]


# ---------------------------------------------------------------- tables


@pytest.mark.long
@pytest.mark.parametrize(
    "text",
    [
        TABLE,
        TABLE.replace(",", ";"),
        TABLE.replace(",", "\t"),
        TABLE.replace(",", "|"),
        TABLE.replace(",", ", "),
        TABLE.replace("\n", ",\n"),
        TABLE.replace("\n", ",,\n") + ",,,,\n,,,,\n",
        TABLE.replace("x,power,name", "X , Power,NAME"),
        TABLE.replace("Zoë", '"Zoë"').replace("3", '"3"'),
        TABLE.rstrip("\n"),
        TABLE + "\n\n  \n",
        "sep=;\n" + TABLE.replace(",", ";"),
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_table_is_the_same_calls_however_it_is_saved(
    tmp_path: Path, text: str, encoding: str, end: str
) -> None:
    data = text.replace("\n", end).encode(encoding)
    assert rows(tmp_path, data) == ROWS
    assert rows(tmp_path, data, name="a.txt") == ROWS
    assert rows(tmp_path, data, source=ANY)[0][1].keys() in ({"x", "power", "name"}, {"X", "Power", "NAME"})


@pytest.mark.parametrize(
    "title", ["Berlin report\n\n", "Berlin report,,\n,,\n", "# Exported: 2024\n# by: me\n"]
)
@pytest.mark.parametrize("source", [FUNCTION, ANY])
def test_a_title_above_the_header_is_skipped(tmp_path: Path, title: str, source: str) -> None:
    above = title.count("\n")
    assert rows(tmp_path, title + TABLE, source=source) == [(number + above, row) for number, row in ROWS]


def test_rows_have_the_numbers_that_a_spreadsheet_shows(tmp_path: Path) -> None:
    table = 'x,name\n1,"two\nlines"\n\n2,"say ""hi"", Bob"\n'
    assert rows(tmp_path, table) == [
        (2, {"x": 1, "name": "two\nlines"}),
        (4, {"x": 2, "name": 'say "hi", Bob'}),
    ]
    assert rows(tmp_path, table.replace("\n", "\r\n")) == rows(tmp_path, table)


@pytest.mark.parametrize(
    ("cells", "wanted"),
    [
        ("3|-4|0|12345678901234567890", [3, -4, 0, 12345678901234567890]),
        ("2,5|3|-0,125|1,5E+05", [2.5, 3, -0.125, 150000.0]),
        ("2.5|3|-0.125|1e5", [2.5, 3, -0.125, 100000.0]),
        ("0,5|1,234", [0.5, 1.234]),
        ("0.5|1.234", [0.5, 1.234]),
        ("01234|12345", ["01234", "12345"]),
        ("+4930123|4930123", ["+4930123", "4930123"]),
        ("TRUE|false|", [True, False, None]),
        ("3||4", [3, None, 4]),
        ("Ann||Bob", ["Ann", "", "Bob"]),
        ("2024-01-02|2024-01-03", ["2024-01-02", "2024-01-03"]),
        ("02.01.2024|3.1.2024", ["02.01.2024", "3.1.2024"]),
        ("12:30|13:00", ["12:30", "13:00"]),
        ("A12|7|B9", ["A12", "7", "B9"]),
        ("NA|1.5|NA|NULL|#N/A|n/a", [None, 1.5, None, None, None, None]),
        ("TRUE|NA|FALSE", [True, None, False]),
        ("Inf|-inf|2,5|Infinity", [math.inf, -math.inf, 2.5, math.inf]),
        ("+1.5|+2|\u22123|1.e3", [1.5, 2, -3, 1000.0]),
        ("NA|DE|Nan", ["NA", "DE", "Nan"]),
        ("192.168.100.200|192.168.100.201", ["192.168.100.200", "192.168.100.201"]),
        ("1e999|x", ["1e999", "x"]),
        (" 3 |\u00a04", [3, 4]),
    ],
)
def test_all_cells_of_a_column_decide_what_they_are(tmp_path: Path, cells: str, wanted: list[Any]) -> None:
    found = values(tmp_path, cells)
    assert found == wanted
    assert [type(value) for value in found] == [type(value) for value in wanted]


@pytest.mark.parametrize(
    ("cells", "words"),
    [
        ("3|?|4", ["'3' in row 2", "'?' in row 3", "--text 'x'"]),
        ("3|#DIV/0!|4", ["#DIV/0!"]),
        ("3|5 mg|4", ["5 mg"]),
        ("TRUE|1", ["'1' in row 3", "'TRUE' in row 2"]),
        ("1,234|5,678", ["'1,234' in row 2", "--decimal"]),
        ("1.234", ["'1.234' in row 2", "--decimal"]),
        ("1.234,5|6,5", ["'1.234,5' in row 2", "thousands"]),
        ("1,5|2.5", ["'1,5' in row 2", "'2.5' in row 3", "--decimal"]),
    ],
)
def test_an_ambiguous_column_is_reported_once(tmp_path: Path, cells: str, words: list[str]) -> None:
    with pytest.raises(OperationError) as caught:
        values(tmp_path, cells)
    assert all(word in str(caught.value) for word in words), caught.value
    assert values(tmp_path, cells, texts=["x"]) == cells.split("|")


def test_the_user_can_name_the_decimal_mark(tmp_path: Path) -> None:
    assert values(tmp_path, "1,234", decimal=",") == [1.234]
    assert values(tmp_path, "1.234", decimal=".") == [1.234]
    with pytest.raises(OperationError, match="thousands"):
        values(tmp_path, "1,234", decimal=".")


@pytest.mark.parametrize(
    ("table", "words"),
    [
        ("3,2\n4,5\n", "row 1 is not a header: add a row that names the arguments of main(x, power, name)"),
        (
            "x,other\n1,2\n",
            "column 'other' is not an argument of main(x, power, name), and 'power' has no column",
        ),
        ("x,X\n1,2\n", "row 1 names 'x' twice"),
        ("power\n3\n", "has no column 'x'"),
        ("x,power\n1\n", "row 2: expected 2 cells, found 1"),
        ("x,power\n1,2\n1,5,2\n", "row 3: expected 2 cells, found 3"),
        ("x,,power\n1,2,3\n", "row 2: '2' is in a column without a name"),
        ('x,name\n1,"a\n2,b\n', "row 2 cannot be read"),
        ('x,name\n1,"a"b\n', "row 2 cannot be read"),
        ("x,power\n" + "1,2\n" * 15 + "1", "is truncated in row 17"),
    ],
)
def test_a_table_that_does_not_fit_is_refused_before_any_call(tmp_path: Path, table: str, words: str) -> None:
    with pytest.raises(OperationError) as caught:
        calls(tmp_path, table)
    assert words in str(caught.value)


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_short_last_row_is_complete_only_with_a_line_ending(tmp_path: Path, end: str) -> None:
    table = end.join(["x,power", *["1,2"] * 15, "1"])
    assert len(calls(tmp_path, table + end)) == 16
    with pytest.raises(OperationError, match="truncated"):
        calls(tmp_path, table)


def test_a_column_that_cannot_be_an_argument_is_not_used(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    table = "Notes,x,power,name,2024\nmostly,3,2,Zoë,1\n4,4,5,Bob,n/a\n"
    assert rows(tmp_path, table) == ROWS
    assert (
        "inputs.csv: 2 rows; not used: Notes, 2024; numbers: x, power; text: name" in capsys.readouterr().err
    )


def test_excel_leaves_out_empty_last_columns(tmp_path: Path) -> None:
    table = "x,name\n" + "1,a\n" * 15 + "2\n" * 16 + "3,b\n"
    found = [row for _, row in rows(tmp_path, table)]
    assert found == [{"x": 1, "name": "a"}] * 15 + [{"x": 2, "name": ""}] * 16 + [{"x": 3, "name": "b"}]


@pytest.mark.parametrize("name", ["a.csv", "a.jsonl", "a", "a.json"])
def test_another_code_page_is_refused_until_it_is_named(tmp_path: Path, name: str) -> None:
    text = {"a.csv": TABLE, "a.json": '[\n"Zoë"\n]\n'}.get(name, LINES)
    with pytest.raises(OperationError) as caught:
        calls(tmp_path, text.encode("cp1252"), name)
    assert f"line {3 if text == LINES else 2} is not UTF-8" in str(caught.value)
    assert "--encoding cp1252" in str(caught.value)
    assert calls(tmp_path, text.encode("cp1252"), name, encoding="cp1252") == calls(tmp_path, text, name)


@pytest.mark.parametrize(
    ("data", "reading", "words"),
    [
        (b"PK\x03\x04" + bytes(100), {}, "workbook"),
        (b"\x1f\x8b\x08" + bytes(100), {}, "gunzip"),
        (bytes(range(256)), {}, "line 1 has a null character"),
        (b"1\x002\x003\x00", {}, "line 1 has a null character"),
        (b'"\xc3\xa9"\n"\xe9"\n', {}, "line 2 is not UTF-8"),
        (b"x\n1\n", {"encoding": "klingon"}, "--encoding klingon"),
        (b"x\n1\n", {"encoding": "hex"}, "--encoding hex"),
        (b"x\n1\n", {"texts": ["y"]}, "--text y"),
        (b"3\n", {"texts": ["y"]}, "remove the option"),
    ],
)
def test_an_invalid_input_is_refused_with_a_remedy(
    tmp_path: Path, data: bytes, reading: dict[str, Any], words: str
) -> None:
    with pytest.raises(OperationError) as caught:
        calls(tmp_path, data, **reading)
    assert words in str(caught.value)


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_utf_16_without_a_mark_is_refused_until_it_is_named(tmp_path: Path, encoding: str) -> None:
    with pytest.raises(OperationError, match=r"line 1 has a null character.* --encoding utf-16"):
        calls(tmp_path, LINES.encode(encoding), "a.jsonl")
    assert calls(tmp_path, LINES.encode(encoding), "a.jsonl", encoding=encoding) == CALLS


def test_empty_input_gives_no_calls(tmp_path: Path) -> None:
    assert [calls(tmp_path, text) for text in ("", "\n\n", "x,power\n", "\ufeff")] == [[]] * 4


@pytest.mark.parametrize(
    ("source", "wanted"),
    [
        ("def main(learning_rate): ...", "learning_rate"),
        ("def main(**row): ...", "Learning Rate"),
        ("@cache\ndef main(learning_rate): ...", "Learning Rate"),
        ("main = other", "Learning Rate"),
        ("from other import main", "Learning Rate"),
    ],
)
def test_a_column_is_named_like_the_argument_if_that_is_known(
    tmp_path: Path, source: str, wanted: str
) -> None:
    assert rows(tmp_path, "Learning Rate\n0.5\n", source=source) == [(2, {wanted: 0.5})]


@pytest.mark.long
@given(
    st.lists(
        st.tuples(
            st.text(st.characters(exclude_categories=["Cs", "Cc"]), max_size=8).map(lambda t: f"t{t}t"),
            st.integers(),
            st.floats(allow_nan=False, allow_infinity=False),
        ),
        min_size=1,
        max_size=20,
    )
)
def test_csv_round_trips(tmp_path_factory: pytest.TempPathFactory, table: list[Any]) -> None:
    import csv

    text = io.StringIO()
    csv.writer(text).writerows([("name", "x", "power"), *table])
    found = rows(tmp_path_factory.mktemp("table"), text.getvalue())
    assert [(row["name"], row["x"], row["power"]) for _, row in found] == table


# ---------------------------------------------------------------- pipes


def test_json_lines_of_a_pipe_are_read_as_they_come(monkeypatch: pytest.MonkeyPatch) -> None:
    """A program may wait for the first result before it writes the next line."""
    reading, writing = os.pipe()
    with os.fdopen(reading, "rb") as source, os.fdopen(writing, "wb", buffering=0) as writer:
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(source))
        writer.write(b"1\n")
        with open_inputs("-", None, InputFormat()) as inputs:
            for number in range(1, 50):
                assert next(inputs.calls) == (number, ([number], {}))
                writer.write(b"%d\n" % (number + 1))


@pytest.mark.long
def test_a_table_may_come_through_a_pipe(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    reading, writing = os.pipe()
    table = "x,name\n" + "".join(f"{n},é\n" for n in range(50_000)) + "1,01\n"

    def write() -> None:
        with os.fdopen(writing, "wb") as writer:
            writer.write(table.encode())

    thread = threading.Thread(target=write)
    thread.start()
    with os.fdopen(reading, "rb") as source:
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(source))
        with (
            pytest.warns(UserWarning, match="'01' in row 50002"),
            open_inputs("-", parameters_of(FUNCTION, tmp_path), InputFormat()) as inputs,
        ):
            found = list(inputs.calls)
    thread.join()
    assert (len(found), inputs.total) == (50_001, 50_001)
    assert (found[0], found[-1]) == ((2, ([], {"x": 0, "name": "é"})), (50_002, ([], {"x": 1, "name": "01"})))
