"""The benchmarks' pages agree with the recorded results, and recording loses nothing."""

import json
import re
import shutil
from collections import defaultdict
from pathlib import Path

import pytest

from benchmarks import figures, report
from benchmarks.baselines import dask_peer
from benchmarks.targets import Row, alternate, stays_within, verdict
from noria.native.bootstrap.allocator import MALLOC_THRESHOLDS
from tests.documents import CODE_SPAN, REPOSITORY, read, table_rows

GROUPS = ("compute", "chain", "children", "networks")
FIGURE = re.compile(r"\d+(?:[.,]\d+)+")
MACHINE = "a PC, Python 3.99"
RECORD = {"commit": "abc", "date": "2027-01-01", "machine": MACHINE, "noria": [9, 1, 2], "peer": [1500]}
SHORT_CALLS = {
    "500 native submits": "500 native submits",
    "200 native calls with a file": "200 native calls with one small file each",
    "200 verified calls with a file": "200 verified calls with one small file each",
    "A function's first scientific map of 5,000 calls": "a function's first scientific map of 5,000",
    "A later one": "a scientific map of 5,000",
}
"""The index's cases, and how their recorded rows begin."""


def programs(group: str) -> list[Path]:
    return [
        path for path in (REPOSITORY / "benchmarks" / group).glob("*.py") if "\nif __name__ ==" in read(path)
    ]


def test_each_program_has_its_recorded_results() -> None:
    source = "".join(read(program) for group in GROUPS for program in programs(group))
    published = set(re.findall(r'\b(?:publish|run_program)\(\s*"([\w-]+)"', source))
    assert published == {file.stem for file in report.RESULTS.glob("*.txt")}


def test_the_tables_to_plan_with_give_recorded_figures() -> None:
    for section in read(report.PAGES / "planning.md").split("\n## ")[1:]:
        title, source, *_ = section.split("\n\n")
        recorded = "".join(read(report.RESULTS / f"{name}.txt") for name in CODE_SPAN.findall(source))
        assert recorded, title
        assert set(FIGURE.findall(str(table_rows(section)))) <= set(FIGURE.findall(recorded)), title


def test_each_program_with_a_miss_is_listed_with_recorded_figures() -> None:
    results: dict[str, str] = defaultdict(str)
    for file in report.RESULTS.glob("*.txt"):
        results[file.stem.partition("-")[0]] += read(file)
    listed = set()
    for source, case, result, _, _ in table_rows(read(report.PAGES / "targets.md")):
        names = CODE_SPAN.findall(source)
        listed.update(names)
        recorded = "".join(results[name] for name in names)
        assert recorded, case
        if not result.startswith(("Calculated", "Unrecorded")):
            assert set(FIGURE.findall(result)) <= set(FIGURE.findall(recorded)), case
    assert {name for name, text in results.items() if "missed" in text} <= listed


def test_the_index_and_the_readme_show_the_recorded_rounds() -> None:
    records = json.loads(read(figures.RECORDS))
    assert figures.table(records) in read(figures.INDEX)
    assert figures.readme_table(records) in read(figures.README)


@pytest.mark.parametrize("case", SHORT_CALLS)
def test_the_index_shows_the_recorded_short_calls(case: str) -> None:
    recorded = read(report.RESULTS / "short_calls.txt")
    [ratio] = re.findall(rf"(?m)^{SHORT_CALLS[case]}.*, one replica .* ms +([\d.]+ ×)", recorded)
    [python] = re.findall(r"Python ([\d.]+)", recorded)
    [(_, result, _, shown_python)] = [row for row in table_rows(read(figures.INDEX)) if row[0] == case]
    assert (result, shown_python) == (ratio, python)


def test_the_index_shows_the_recorded_entrances() -> None:
    recorded = re.findall(r"(?m)^(\d.*?)  .* ([\d.]+ ×) +≤ (.*)$", read(report.RESULTS / "entrances.txt"))
    section = read(figures.INDEX).partition("## Entrances")[2].partition("\n## ")[0]
    assert len(recorded) == 6
    assert [(case.replace("`", ""), *rest) for case, _, *rest in table_rows(section)] == recorded


def test_rows_of_one_commit_name_their_pythons_and_share_a_footnote() -> None:
    other = RECORD | {"machine": "a PC, Python 3.98", "second_peer": [4]}
    text = figures.table({"call": RECORD, "data": other})
    assert [row[-2] for row in table_rows(text) if row[-1] == "`abc`"] == ["3.99", "3.98"]
    assert text.count("was measured on") == 1
    assert "0.5 times with its TLS" in text


def test_a_row_shows_both_peers() -> None:
    row = figures.table_row("data", RECORD | {"second_peer": [3, 5, 4]})
    assert "| Dask without encryption: 1,500 s; Dask with TLS: 4.00 s (3.00–5.00) |" in row


def test_dask_gets_the_malloc_thresholds_of_a_jail() -> None:
    assert dask_peer.MALLOC_THRESHOLDS == MALLOC_THRESHOLDS


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Record into copies. The row `start` fails, and the row `csv` is interrupted."""

    def measure(name: str, is_quick: bool) -> dict | None:
        if name == "csv":
            raise KeyboardInterrupt
        return None if name == "start" else RECORD

    for name in ("INDEX", "README", "RECORDS"):
        monkeypatch.setattr(figures, name, Path(shutil.copy(getattr(figures, name), tmp_path)))
    monkeypatch.setattr(figures, "measure", measure)
    return figures.INDEX


def test_a_failed_row_keeps_its_result_and_stops_no_other(index: Path) -> None:
    before = table_rows(read(index))
    with pytest.raises(SystemExit, match=r"--only start$"):
        figures.measure_all(["start", "call"], is_quick=False)
    [(_, ours, theirs, _, _, commit)] = [row for row in table_rows(read(index)) if row not in before]
    assert (ours, theirs, commit) == ("2.00 ms (1.00–9.00)", "Dask: 1,500 ms", "`abc`")
    assert "| 2.00 ms | Dask: 1,500 ms |" in read(figures.README)


def test_an_interrupted_run_keeps_its_finished_rows(index: Path) -> None:
    with pytest.raises(KeyboardInterrupt):
        figures.measure_all(["call", "csv"], is_quick=False)
    assert "`abc`" in read(index)


def test_a_quick_run_records_nothing(index: Path) -> None:
    figures.measure_all(["call"], is_quick=True)
    assert "`abc`" not in read(index)


def test_rounds_alternate() -> None:
    clock = iter(range(6)).__next__
    assert alternate(3, clock, clock) == [[0, 3, 4], [1, 2, 5]]


@pytest.mark.parametrize(
    ("times", "sentence"),
    [
        ([1.4, 1.48, 1.5], "All targets met."),
        ([1.4, 1.48, 1.52], "Targets missed in some rounds: start."),
        ([1.6, 1.7, 1.52], "Targets missed: start."),
    ],
)
def test_noise_does_not_decide_a_verdict(times: list[float], sentence: str) -> None:
    row = Row("start", "", "", "", "", "≤ 1.5 ×", stays_within(times, [1, 1, 1], 1.5))
    assert verdict([row]) == sentence
    assert verdict([row, row._replace(target="", is_met=True)]).endswith("without a target: 1 of 2.")
