"""`noria example` copies each example so that it runs outside the repository."""

import ast
import json
import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from noria.operate.examples import CATALOGUE, FILES, copy_example, files_of
from noria.primitives.errors import OperationError
from tests.cli.command import assert_one_line_error, noria_here

REPOSITORY = Path(__file__).parents[2]


def test_each_file_of_the_examples_is_in_a_copy() -> None:
    copied = {path.name for name in CATALOGUE for path in files_of(name)}
    present = [path for path in (REPOSITORY / "examples").rglob("[!.]*.*") if path.suffix != ".pyc"]
    assert len(present) > 40
    assert [path for path in present if path.name not in copied] == []


def test_the_wheel_is_told_to_hold_the_examples() -> None:
    maturin = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["tool"]["maturin"]
    assert f"src/noria/operate/{FILES.name}/**/*" in maturin["include"]


@pytest.mark.parametrize("name", CATALOGUE)
def test_a_copy_names_no_module_of_the_repository(name: str) -> None:
    files = files_of(name)
    for path in (path for path in files if path.suffix == ".py"):
        ast.parse(files[path])
        assert not re.search(rb"\b(examples|tests)\.\w", files[path]), path
    for command in CATALOGUE[name].commands:
        program, argument, *_ = command.split()
        assert program not in ("python", "cat") or Path(argument) in files


@pytest.mark.sampled(5)
@pytest.mark.long
@pytest.mark.parametrize("name", sorted(set(CATALOGUE) - {"words", "r-sweep", "pipeline"}))
def test_each_module_of_a_copy_imports_in_its_folder(name: str, tmp_path: Path) -> None:
    copy_example(name, tmp_path)
    code = f"import {', '.join(path.stem for path in tmp_path.glob('*.py'))}"
    environment = {key: value for key, value in os.environ.items() if key != "PYTHONPATH"}
    done = subprocess.run(
        [sys.executable, "-c", code], cwd=tmp_path, env=environment, capture_output=True, timeout=120
    )
    assert done.returncode == 0, done.stderr.decode()


def test_the_oracle_example_has_the_interfaces() -> None:
    copy = files_of("oracle")
    for name in ("IOracle.sol", "AggregatorV3Interface.sol", "IPortal.sol", "IPortal.vyi", "MockPortal.sol"):
        assert copy[Path("interfaces", name)] == (REPOSITORY / "contracts/interfaces" / name).read_bytes()


def test_the_command_lists_copies_and_prints_the_next_step(tmp_path, monkeypatch, capsys) -> None:
    monkeypatch.chdir(tmp_path)
    assert set(CATALOGUE) <= set(noria_here(capsys, "example").stdout.split())
    copied = noria_here(capsys, "example", "search")
    assert copied.stdout.endswith("  cd search\n  noria network up\n  python search.py\n")
    assert "from options import" in (tmp_path / "search/search.py").read_text()
    assert_one_line_error(noria_here(capsys, "example", "../cli"), 2, "choose one of raytrace")


def test_the_list_and_a_copy_are_reported_as_json(tmp_path, capsys) -> None:
    listed = json.loads(noria_here(capsys, "example", "--json").stdout)
    assert [row["name"] for row in listed["examples"]] == list(CATALOGUE)
    copied = json.loads(noria_here(capsys, "example", "search", tmp_path, "--json").stdout)
    assert set(copied["files"]) == {str(path) for path in tmp_path.rglob("*") if path.is_file()}
    assert copied["next"] == [f"cd {tmp_path}", "noria network up", "python search.py"]


@pytest.mark.parametrize("taken", ["weather.json", "interfaces"])
def test_nothing_is_written_if_a_file_exists(tmp_path: Path, taken: str) -> None:
    (tmp_path / taken).write_text("mine")
    with pytest.raises(OperationError, match=f"{taken} exists already"):
        copy_example("oracle", tmp_path)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {taken: "mine"}
