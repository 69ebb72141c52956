"""Map inputs as pandas, R, NumPy and the shell save them, and warnings about what may be misread."""

import contextlib
import io
import json
import math
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.batch.inputs.errors import SummaryRow
from noria.batch.inputs.reading import InputFormat, open_inputs
from noria.primitives.differences import Allowed
from noria.primitives.errors import OperationError
from tests.batch.input_rows import ANY, calls, rows, values

DOSE = "def main(name, dose): ..."
ONE = "def main(name): ..."
RECORDS = [{"name": "a", "dose": 1.5}, {"name": "b c", "dose": None}, {"name": "d", "dose": 2.25}]
FRAME = pd.DataFrame(RECORDS)


def named(folder: Path, data: str, name: str, source: str = DOSE) -> list[dict[str, Any]]:
    return [row for _, row in rows(folder, data, name=name, source=source)]


@pytest.mark.parametrize("source", [DOSE, ANY])
@pytest.mark.parametrize(
    "text",
    [
        FRAME.to_csv(),
        FRAME.to_csv(sep="\t", na_rep="NULL"),
        FRAME.set_axis(pd.MultiIndex.from_tuples([("x", 1), ("x", 2), ("y", 1)])).to_csv(),
        pd.read_csv(io.StringIO(FRAME.to_csv())).to_csv(index=False),
        '"","name","dose"\n"1","a",1.5\n"2","b c",NA\n"3","d",2.25\n',
        '"";"name";"dose"\n"1";"a";1,5\n"2";"b c";NA\n"3";"d";2,25\n',
        '"name" "dose"\n"1" "a" 1.5\n"2" "b c" NA\n"3" "d" 2.25\n',
        '"name" "dose"\n"a" 1.5\n"b c" NA\n"d" 2.25\n',
        '"name","dose"\n"1","a",1.5\n"2","b c",NA\n"3","d",2.25\n',
        '"name"\t"dose"\n"1"\t"a"\t1.5\n"2"\t"b c"\tNA\n"3"\t"d"\t2.25\n',
    ],
)
def test_tables_of_pandas_and_r(tmp_path: Path, capsys: Any, text: str, source: str) -> None:
    assert named(tmp_path, text, "t.csv", source) == named(tmp_path, text, "t.txt", source) == RECORDS
    assert "warning" not in capsys.readouterr().err


def test_one_column_beside_row_labels(tmp_path: Path) -> None:
    assert named(tmp_path, ",dose\na,1.5\nb,2\n", "t.csv", ANY) == [{"dose": 1.5}, {"dose": 2}]


def test_a_header_without_a_cell_for_the_labels(tmp_path: Path, capsys: Any) -> None:
    assert named(tmp_path, "name\tdose\nTP53\ta\t1.5\n", "t.tsv") == RECORDS[:1]
    assert "ignored as a row label" in capsys.readouterr().err
    with pytest.raises(OperationError, match="expected 2 cells"):
        named(tmp_path, "name,dose\na,1,5\nb,2,5\n", "t.csv")


@pytest.mark.parametrize("source", ["def main(x, y): ...", ANY])
@pytest.mark.parametrize("separator", [" ", ",", "\t"])
def test_tables_of_numpy(tmp_path: Path, separator: str, source: str) -> None:
    table = [[0.1, np.nan], [-np.inf, 3e20]]
    text, bare = io.StringIO(), io.StringIO()
    np.savetxt(text, table, delimiter=separator, header=f"x{separator}y", footer="end")
    assert repr(named(tmp_path, text.getvalue(), "t.txt", source)) == repr(
        [{"x": x, "y": y} for x, y in table]
    )
    np.savetxt(bare, table, delimiter=separator)
    with pytest.raises(OperationError, match="is not a header"):
        named(tmp_path, bare.getvalue(), "t.txt", source)


@pytest.mark.parametrize("indent", [0, 2])
@pytest.mark.parametrize("orient", ["columns", "index", "split", "table", "records"])
def test_json_of_pandas_is_a_call_for_each_row(tmp_path: Path, orient: Any, indent: int) -> None:
    assert named(tmp_path, FRAME.to_json(orient=orient, indent=indent), "t.json") == RECORDS


def test_json_that_may_be_a_table_or_one_call(tmp_path: Path, capsys: Any) -> None:
    labelled = FRAME.set_axis(["x", "y", "z"])
    assert named(tmp_path, labelled.to_json(orient="index"), "t.json") == RECORDS
    with pytest.raises(OperationError, match='orient="records"'):
        named(tmp_path, labelled.to_json(), "t.json")
    assert named(tmp_path, labelled.to_json(), "t.jsonl") == [json.loads(labelled.to_json())]
    assert len(named(tmp_path, f"{FRAME.to_json()}\n" * 2, "t.json")) == 2
    assert "warning" not in capsys.readouterr().err
    columns = {"name": ["a", "b"], "dose": [1, 2]}
    assert named(tmp_path, json.dumps(columns), "t.json") == [columns]
    assert "one call with whole columns" in capsys.readouterr().err


def test_json_may_have_numbers_that_are_not_finite(tmp_path: Path) -> None:
    [(_, [first, second], _)] = calls(tmp_path, json.dumps([math.nan, -math.inf]), "t.jsonl")
    assert (math.isnan(first), second) == (True, -math.inf)


@pytest.mark.parametrize("file", ["names.txt", "names"])
@pytest.mark.parametrize(
    "names",
    [
        ["a.png", "b.png"],
        ["Smith, John", "Cher", '"Weird" Al', "[draft] notes"],
        ["age", "name", "height"],
        ["my name is", "your name was"],
        ["2024", "a.png", "b.png"],
    ],
)
def test_a_plain_list_is_a_call_for_each_line(tmp_path: Path, names: list[str], file: str) -> None:
    assert rows(tmp_path, "\r\n".join(names), name=file, source=ONE) == [
        (number, {"name": name}) for number, name in enumerate(names, start=1)
    ]


def test_a_list_is_read_like_a_column(tmp_path: Path) -> None:
    assert named(tmp_path, "1.5e+00\ninf\nNA\n", "t.txt", ONE) == [{"name": x} for x in (1.5, math.inf, None)]
    assert named(tmp_path, "12\n007\n", "t.txt", ONE) == [{"name": "12"}, {"name": "007"}]
    assert named(tmp_path, "name\na\n", "t.txt", ONE) == [{"name": "a"}]


@pytest.mark.parametrize(
    "cells",
    [
        *("12%|7,5 %", "$1,200.50|$3", "5 €|1.234,50 €", "1 234|12 345,6", "1'234|2'000", "(5)|(7.5)"),
        *("5 mg|7 mg/l", "<0.01|<0.05|0.2", "1.5D+03|2D0", "1_000|2_000", "1/2|3/4", "0x1F|0xA0", "5.|6."),
        *("USD 5|USD 7", "1,23,456|2,00,000", "007|12", "+1|+2", "?|?|1.5", "WAHR|FALSCH", "Ann|NA|Bob"),
    ],
)
def test_values_that_arrive_as_text_get_a_warning(tmp_path: Path, capsys: Any, cells: str) -> None:
    assert values(tmp_path, cells) == cells.split("|")
    assert "warning: inputs.csv: column 'x' arrives as text" in capsys.readouterr().err
    assert values(tmp_path, cells, texts=["x"]) == cells.split("|")
    assert "warning" not in capsys.readouterr().err


@pytest.mark.parametrize("cells", ["Ann|Bob|3M", "2024-01-02|02.01.2024", "12:30|13:00", "F|F|M", "B7|C8"])
def test_ordinary_text_gets_no_warning(tmp_path: Path, capsys: Any, cells: str) -> None:
    assert values(tmp_path, cells) == cells.split("|")
    assert "warning" not in capsys.readouterr().err


@pytest.mark.parametrize(
    ("row", "count", "words"),
    [
        ("Total Recall,7", 3, "row 4 starts with 'Total Recall'"),
        ("All,7", 3, "row 4 starts with 'All'"),
        ("#c,4", 3, "row 4 starts with #"),
        ("# checked twice", 2, "row 4 is skipped as a comment"),
    ],
)
def test_rows_that_may_not_be_data(tmp_path: Path, capsys: Any, row: str, count: int, words: str) -> None:
    assert len(named(tmp_path, f"name,dose\na,1\nb,3\n{row}\n", "t.csv")) == count
    assert f"warning: t.csv: {words}" in capsys.readouterr().err


@pytest.mark.parametrize("rows", ["Total,4", "Grand Total:,5", "All,4", "Subtotal,4\nc,5", "Summe,4.001"])
def test_a_row_that_sums_up_others_is_refused_unless_it_is_allowed(tmp_path: Path, rows: str) -> None:
    table = f"name,dose\na,1\nb,3\n{rows}\n"
    with pytest.raises(SummaryRow, match=r"t\.csv: row 4 starts with .*--allow SummaryRow"):
        named(tmp_path, table, "t.csv")
    with open_inputs(str(tmp_path / "t.csv"), None, InputFormat(allowed=Allowed.of("SummaryRow"))) as inputs:
        assert len(list(inputs.calls)) == table.count("\n") - 1


PIECES = [*' ,;\t\n\n"#[]{}:', "name", "dose", "1", "1.5", "NA", "nan", '"0"', '"data"', '"columns"']


@pytest.mark.long
@given(st.lists(st.sampled_from(PIECES), max_size=25), st.sampled_from(["t.txt", "t.csv", "t.json"]))
def test_any_text_is_read_or_refused(tmp_path_factory: Any, pieces: list[str], name: str) -> None:
    folder, text = tmp_path_factory.mktemp("any"), "".join(pieces)
    for source in (ONE, DOSE, ANY):
        with contextlib.suppress(OperationError):
            numbers = [number for number, *_ in calls(folder, text, name, source)]
            assert numbers == sorted(set(numbers))
