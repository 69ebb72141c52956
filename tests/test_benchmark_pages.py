"""Each benchmark program records into its own page, and the summary quotes these pages."""

import re
from pathlib import Path

import pytest

from benchmarks import report
from tests.documents import LINK, REPOSITORY, read, table_rows

GROUPS = ("compute", "chain", "networks")
FIGURE = re.compile(r"\d+(?:[.,]\d+)*")
MISSED = re.compile(r"Targets missed:|\*\*miss(?:e[sd])?\*\*")


def test_each_program_has_a_page_with_its_markers() -> None:
    files = [path for group in GROUPS for path in (REPOSITORY / "benchmarks" / group).glob("*.py")]
    programs = [path for path in files if "\nif __name__ ==" in read(path)]
    assert {page.stem for page in report.PAGES.rglob("*.md")} == {
        "index",
        "one-off",
        *(p.stem for p in programs),
    }
    for program in programs:
        published = set(re.findall(r'\b(?:publish|run_program)\(\s*"([\w-]+)"', read(program)))
        assert {name.partition("-")[0] for name in published} == {program.stem}
        assert (
            set(
                re.findall(
                    r"<!-- (\S+): begin", read(report.PAGES / program.parent.name / f"{program.stem}.md")
                )
            )
            == published
        )


def test_the_summary_quotes_the_pages() -> None:
    rows = table_rows(read(report.PAGES / "index.md"))
    assert 10 <= len(rows) <= 20
    for measurement, result, baseline in rows:
        page = report.PAGES / LINK.findall(measurement)[0].partition("#")[0]
        [figure] = FIGURE.findall(result)
        assert baseline, measurement
        assert {figure, *FIGURE.findall(baseline)} <= set(FIGURE.findall(read(page))), measurement


def test_the_summary_names_the_pages_that_miss_a_target() -> None:
    summary = read(report.PAGES / "index.md")
    items = re.findall(r"^- \*\*A target is missed:\*\*.*(?:\n  .*)*", summary, re.MULTILINE)
    named = {report.PAGES / link for item in items for link in LINK.findall(item)}
    assert named == {page for page in report.PAGES.rglob("*.md") if MISSED.search(read(page))}


def test_recording_replaces_only_its_part(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(report, "PAGES", tmp_path)
    page = tmp_path / "a_b.md"
    kept = "# Method\n<!-- a_b: begin -->\n1 s\n<!-- a_b: end -->\n<!-- a_b-c: begin -->\n"
    page.write_text(kept + "2 s\n<!-- a_b-c: end -->\n")
    report.publish("a_b-c", [report.Table("Times", ["", "s"], [["run", "3"]])], [], record=True)
    assert read(page).startswith(kept + "Measured ")
    assert read(page).endswith("\n## Times\n\n|  | s |\n| --- | ---: |\n| run | 3 |\n<!-- a_b-c: end -->\n")
    with pytest.raises(SystemExit, match=r"other\.md has no place for the results"):
        report.publish("other", [], [], record=True)
