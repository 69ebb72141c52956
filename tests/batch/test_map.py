"""A Python program runs a map without the command line."""

import json
from dataclasses import replace

import pytest

from noria.batch.folder import UnitFolder
from noria.batch.map import ScriptMap, run_map
from noria.batch.script import python_runtime
from noria.batch.units import UnitLimits
from tests.cli.command import file_with

pytestmark = pytest.mark.slow
LIMITS = UnitLimits(fuel=10**11, seconds=120)


@pytest.fixture
def script(tmp_path):
    return file_with(tmp_path / "double.py", "def main(x):\n    return x * 2\n")


@pytest.mark.long
def test_a_callback_gets_the_records_and_nothing_is_printed(script, tmp_path, capsys):
    python_runtime("python")
    capsys.readouterr()
    lines = file_with(tmp_path / "inputs.csv", "x\n3\n4\n")
    records = []
    counts = run_map(ScriptMap(script, str(lines), records.append), UnitFolder(script=script), LIMITS, 1)
    assert {record["line"]: record["result"] for record in records} == {2: 6, 3: 8}
    assert (counts.finished, counts.fuel) == (2, sum(record["fuel"] for record in records))
    assert capsys.readouterr() == ("", "")


def test_a_doubt_about_the_input_is_a_python_warning(script, tmp_path):
    lines = file_with(tmp_path / "inputs.txt", "name,town\nAda,London\n")
    request = ScriptMap(script, str(lines), tmp_path / "results.jsonl")
    with pytest.warns(UserWarning, match="each whole line is one text"):
        run_map(request, UnitFolder(script=script), LIMITS, 1)


def test_a_map_with_compiled_helpers_resumes_and_draws_like_release_5(tmp_path):
    text = "import os, random\ndef main(x):\n    return random.random() / x\n"
    script = file_with(tmp_path / "draw.py", text)
    lines = str(file_with(tmp_path / "inputs.jsonl", "1\n"))
    unit = "2335fb1e957c74a35dd3595febe3debc6c0aa211698342f68836a83b636801b6"
    released = {"line": 1, "result": 0.6953759538352005, "fuel": 74131701, "unit": unit}
    results = file_with(tmp_path / "results.jsonl", json.dumps(released) + "\n")
    assert run_map(ScriptMap(script, lines, results), UnitFolder(script=script), LIMITS, 1).earlier == 1
    records = []
    limits = replace(LIMITS, seed=-80)
    run_map(ScriptMap(script, lines, records.append), UnitFolder(script=script), limits, 1)
    assert records[0]["result"] == released["result"]
    assert records[0]["fuel"] < released["fuel"] / 4
    # If the bytecode changes after a release, `LineMap` must still accept this id.
    assert records[0]["unit"] == "8112e7eca6e44c6aac2af332a0ffc6adc24958b717167c5421a1fc50bc1f2344"
