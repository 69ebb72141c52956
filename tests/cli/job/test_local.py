"""`noria job run --local` needs no node, and writes what the same command writes on miners."""

import json
from pathlib import Path

import pytest

from tests.cli.command import assert_one_line_error, noria
from tests.native.jails import require_jail
from tests.work.modules import DRAW, TRAP

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("no_node")]

RUN = ("job", "run", "--local")
INPUTS = ("--input", "a", "--input", "b", "--output-dir", "out")


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("square.py").write_text("def main(n=7):\n    return n * n\n")
    Path("lines.jsonl").write_text("2\n3\n")
    Path("a").write_text("same")
    Path("b").write_text("same")


@pytest.mark.long
@pytest.mark.usefixtures("runtime")
def test_a_script_writes_its_records_and_names_the_unused_options():
    done = noria(*RUN, "square.py", "--map", "lines.jsonl", "--budget", "1 NOR", "--replicas", "3")
    assert done.returncode == 0, done
    records = map(json.loads, done.stdout.splitlines())
    assert {record["line"]: record["result"] for record in records} == {1: 4, 2: 9}
    assert "ignores --budget, --replicas" in done.stderr


def test_equal_inputs_of_a_program_get_different_random_numbers():
    Path("draw.wasm").write_bytes(DRAW)
    done = noria(*RUN, "draw.wasm", *INPUTS)
    assert done.returncode == 0, done
    assert Path("out/a.out").read_bytes() != Path("out/b.out").read_bytes()


def test_a_failed_input_does_not_stop_the_next():
    Path("trap.wasm").write_bytes(TRAP)
    assert_one_line_error(noria(*RUN, "trap.wasm", *INPUTS), 1, "2 of 2 inputs failed")


@pytest.mark.parametrize("option", ["--receipts", "--confidential"])
def test_what_only_miners_give_is_refused(option):
    assert_one_line_error(noria(*RUN, "square.py", option, "other"), 2, option, "needs miners")
    assert not Path("other").exists()


@pytest.mark.long
def test_a_command_gets_its_variables_and_prints_a_failed_line_in_its_place(monkeypatch):
    require_jail()
    monkeypatch.setenv("API_TOKEN", "correct-horse")
    options = (*RUN, "--native", "--output-dir", "out", "--map", "lines.jsonl", "--env", "API_TOKEN")
    command = ("--", "sh", "-c", "echo {} $RATE; echo token $API_TOKEN >&2; test {} = 3")
    done = noria(*options, "--env", "RATE=5", *command)
    assert (done.returncode, done.stdout) == (1, "2 5\n3 5\n"), done
    assert "token *************" in done.stderr
    assert not any(b"correct-horse" in each.read_bytes() for each in Path("out").rglob("*") if each.is_file())
    assert_one_line_error(noria(*options, "--env", "RATE=6", *command), 2, "other --env")
    slip = noria(*options, "--env", "correct-horse", *command)
    assert_one_line_error(slip, 2, "the value of API_TOKEN")
    assert "correct-horse" not in slip.stderr


@pytest.mark.long
def test_a_command_runs_in_the_jail_and_resumes():
    require_jail()
    options = ("--native", "--files", "a", "--output-dir", "out", "--map", "lines.jsonl")
    command = (*RUN, *options, "--", "sh", "-c", 'cp a "$1.txt"; date +%N', "sh", "{}")
    first = noria(*command)
    assert first.returncode == 0, first
    assert "2 lines done, 0 failed; nothing was spent" in first.stderr
    assert Path("out/3.txt").read_text() == "same"
    second = noria(*command)
    assert second.stdout == first.stdout
    assert "2 done before" in second.stderr
