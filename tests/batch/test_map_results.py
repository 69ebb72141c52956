"""A map's results file can be resumed after a kill at any point."""

import json
import os
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.batch.results import FileResults
from noria.primitives.errors import BadArgument, OperationError


def record(line: int, **more: Any) -> dict[str, Any]:
    return {"line": line, "result": line * line, "fuel": 1, "unit": f"{line:064x}"} | more


def fill(path: Path, lines: list[int]) -> None:
    with FileResults(path) as results:
        for line in lines:
            results.add(record(line))


def lines_of(path: Path) -> list[int]:
    return [json.loads(text)["line"] for text in path.read_text().splitlines()]


def test_results_are_found_again_by_line_and_unit(tmp_path: Path) -> None:
    path = tmp_path / "out"
    with FileResults(path) as results:
        assert results.lookup(2, "b") is None
        results.add({"line": 2, "result": None, "unit": "b"})
        results.add({"line": 1, "error": {"type": "E", "message": "m"}, "unit": "a"})
        results.add({"line": 3, "error": {"type": "E", "message": "m"}})
    with FileResults(path) as results:
        assert (results.lookup(1, "a"), results.lookup(2, "b"), results.lookup(3, "")) == (
            "error",
            "result",
            "error",
        )
        assert results.lookup(4, "") is None
        for line, unit in [(1, "b"), (2, ""), (3, "c")]:
            with pytest.raises(OperationError, match=f"line {line} from a different script"):
                results.lookup(line, unit)


@pytest.mark.long
@given(lines=st.permutations(range(1, 8)), cut=st.integers(0, 10_000), data=st.data())
def test_wherever_it_was_cut_the_rest_completes_it(lines: list[int], cut: int, data: st.DataObject) -> None:
    with TemporaryDirectory() as folder:
        path, whole = Path(folder) / "out", Path(folder) / "whole"
        fill(whole, sorted(lines))
        fill(path, lines)
        size = cut % (path.stat().st_size + 1)
        os.truncate(path, size)
        kept = path.read_bytes().count(b"\n")
        with FileResults(path) as results:
            there = [line for line in sorted(lines) if results.lookup(line, f"{line:064x}")]
            assert there == sorted(lines[:kept])
            rest = data.draw(st.permutations([line for line in lines if line not in there]))
            for line in rest:
                results.add(record(line))
            results.finish()
        assert path.read_bytes() == whole.read_bytes()


def test_finished_results_stand_in_the_order_of_the_input(tmp_path: Path) -> None:
    path = tmp_path / "out"
    with FileResults(path) as results:
        for line in (3, 1, 2):
            results.lookup(line, "")
            results.add(record(line))
        assert lines_of(path) == [3, 1, 2]
        results.lookup(3, f"{3:064x}")
        results.finish()
    assert lines_of(path) == [1, 2, 3]
    assert [entry.name for entry in tmp_path.iterdir()] == ["out"]


def test_results_of_removed_lines_are_reported(tmp_path: Path) -> None:
    path = tmp_path / "out"
    fill(path, [1, 2, 3])
    with FileResults(path) as results:
        results.lookup(2, f"{2:064x}")
        with pytest.raises(OperationError, match="line 3, which is no longer in the input"):
            results.finish()
    assert lines_of(path) == [1, 2, 3]


@pytest.mark.parametrize(
    "content",
    [
        b"my thesis\n",
        b"my thesis",
        b"{}\n",
        b'{"line": 1}\n',
        b'{"line": 0, "result": 1}\n',
        b'{"line": true, "result": 1}\n',
        b'{"line": 1, "result": 1, "error": {}}\n',
        b'{"line": 1, "result": 1, "unit": 5}\n',
        b'[{"line": 1, "result": 1}]\n',
        b'{"line": 1, "result": 1}\n{"line": 1, "result": 1}\n',
        b'{"line": 1, "result": 1}\nrest\n',
        b"[" * 100_000 + b"\n",
        b"\xff\xfe\n",
    ],
)
def test_a_file_with_something_else_is_left_alone(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "out"
    path.write_bytes(content)
    with pytest.raises(BadArgument, match="is not a result record"):
        FileResults(path)
    assert path.read_bytes() == content


def test_only_one_writer_at_a_time(tmp_path: Path) -> None:
    path = tmp_path / "out"
    with FileResults(path), pytest.raises(OperationError, match="written by another process"):
        FileResults(path)
    with FileResults(path) as results:
        assert results.lookup(1, "") is None


def test_an_unwritable_file_is_reported(tmp_path: Path) -> None:
    with pytest.raises(OperationError, match="cannot be written"):
        FileResults(tmp_path / "missing" / "out")
    with pytest.raises(OperationError, match="cannot be written"):
        FileResults(tmp_path)
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(BadArgument, match="not a regular file"):
        FileResults(tmp_path / "pipe")
