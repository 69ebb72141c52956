"""A stored result is reused while what its call has observed of the project holds."""

import functools
import json
import os
import shutil
import subprocess
import sys
import warnings
from pathlib import Path

import pytest

from noria import NativeExecutor, UnitFailed
from noria.client.files.errors import FileNotWritten
from noria.client.resume.record import ResultRecord
from noria.jail.project.mounting import project_problem
from noria.native.project.observed_history import ProjectHistory
from tests.cli.command import noria
from tests.native.jails import require_jail

pytestmark = pytest.mark.long
ROW = "ls >/dev/null; mkdir -p out; [ -e table ] || echo head > table; tee out/{0} < in/{0} >> table"
SWEEP = [ROW.format(number) for number in range(4)]
SCRIPT = """
import json, os
from pathlib import Path
from noria import NativeExecutor

def work(number):
    text = Path(f"in/{number}").read_text() + "!" * os.path.exists(f"in/flag{number}")
    if number % 2:
        Path(f"result{number}").write_text(text)
    return text

with NativeExecutor.local(1, memory="256 MiB", progress=False, resume="sweep") as executor:
    futures = [executor.submit(work, number) for number in range(4)]
    print(json.dumps([(each.result(), each.is_reused) for each in futures]))
"""


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch, project_view):
    require_jail()
    if problem := project_problem():
        pytest.skip(problem)
    (root := tmp_path / "study").mkdir()
    monkeypatch.chdir(root)
    Path("in").mkdir()
    for number in range(6):
        write(f"in/{number}", f"row {number}\n")
    return root


def write(name, text):
    Path(name).write_text(text)


def read(name):
    return Path(name).read_text()


def rows():
    return sorted(read("table").splitlines())


def opened(**options):
    return NativeExecutor.local(2, memory="256 MiB", progress=False, resume="sweep", **options)


def run(*stages, **options):
    """Run each stage's shell lines together. Return the positions of those that were not reused."""
    futures = []
    with opened(**options) as executor:
        for stage in stages:
            futures += (started := [executor.submit_command(["sh", "-c", line]) for line in stage])
            for each in started:
                each.result()
    return [at for at, each in enumerate(futures) if not each.is_reused]


def test_an_edit_outdates_exactly_the_calls_that_have_seen_it(project, monkeypatch):
    def run_script():
        done = subprocess.run([sys.executable, "sweep.py"], capture_output=True, text=True, timeout=100)
        assert done.returncode == 0, done.stderr
        return {at: text for at, (text, is_reused) in enumerate(json.loads(done.stdout)) if not is_reused}

    write("sweep.py", SCRIPT)
    assert len(run_script()) == 4
    write("notes", "unrelated")
    write("in/5", "unread")
    os.utime("in/0", (1, 1))
    write("in/1", "row X\n")
    write("in/flag2", "")
    assert run_script() == {1: "row X\n", 2: "row 2\n!"}
    monkeypatch.chdir(shutil.copytree(project, project.with_name("copy")))
    Path("result3").unlink()
    assert (run_script(), read("result3")) == ({3: "row 3\n"}, "row 3\n")


def test_a_sweep_that_sees_its_own_outputs_is_reused_whole_also_after_it_has_grown():
    assert run(SWEEP[:2]) == [0, 1]
    assert run(SWEEP) == [2, 3]
    assert run(SWEEP) == run(SWEEP[::-1]) == []
    assert rows() == ["head", "row 0", "row 1", "row 2", "row 3"]


@pytest.mark.parametrize("look", ["ls new", "test -e new/a; echo $?"])
def test_what_a_call_has_missed_in_its_own_new_folder_counts(look):
    lines = [f"mkdir -p new; {look}; echo made > new/own"]
    assert (run(lines), run(lines)) == ([0], [])
    write("new/a", "")
    assert run(lines) == [0]


def test_a_lost_output_returns_and_no_row_is_doubled():
    run(SWEEP)
    table = rows()
    Path("out/2").unlink()
    assert (run(SWEEP), read("out/2"), rows()) == ([2], "row 2\n", table)
    write("table", "# sorted by hand\n" + "\n".join(table[::-1]))
    assert run(SWEEP) == []
    write("table", "head\nrow 0\nrow 1\n")
    assert (run(SWEEP), rows()) == ([2, 3], table)


def test_equal_rows_all_return_after_their_table_is_reset():
    lines = [f"echo done >> table # {number}" for number in range(3)]
    for _ in range(2):
        write("table", "")
        assert (run(*([line] for line in lines)), rows()) == ([0, 1, 2], ["done"] * 3)


def test_a_changed_row_is_added_with_a_warning():
    run(SWEEP)
    write("in/1", "row X\n")
    with pytest.warns(FileNotWritten, match="'table' still has the earlier edit"):
        assert run(SWEEP) == [1]
    assert (read("out/1"), rows()[-1], run(SWEEP)) == ("row X\n", "row X", [])


def test_edits_in_place_are_made_once_until_the_file_is_reset():
    lines = [f"n=$(cat count); echo $((n + {step})) > count" for step in (1, 10, 100)]
    write("count", "0\n")
    assert (run(lines), run(lines), read("count")) == ([0, 1, 2], [], "111\n")
    write("count", "1000\n")
    assert (run(lines), read("count")) == ([0, 1, 2], "1111\n")


def test_a_later_stage_follows_the_outputs_of_an_earlier_one():
    first = [f"mkdir -p mid; cat in/{number} > mid/{number}" for number in range(3)]
    second = ["cat mid/0 > zero", "cat mid/1 > one", "ls mid > names"]
    assert (run(first[:2], second), run(first[:2], second)) == ([0, 1, 2, 3, 4], [])
    write("in/1", "row X\n")
    # The second stage learns of it in a later run, too.
    assert run(first[:2]) == [1]
    assert (run(first[:2], second), read("one")) == ([3], "row X\n")
    assert (run(first, second), read("names")) == ([2, 5], "0\n1\n2\n")
    assert (run(["echo other > mid/0"], second), read("zero")) == ([0, 1], "other\n")


def test_a_file_that_calls_replace_in_turn_is_right_after_each():
    for _ in range(2):
        with opened() as executor:
            for text in "ab":
                executor.submit_command(["sh", "-c", f"printf {text} > model"]).result()
                assert read("model") == text


def test_a_file_that_the_script_rewrites_for_each_call_outdates_none():
    for expected in False, True:
        with opened() as executor:
            for text in "abc":
                write("settings", text)
                future = executor.submit_command(["cat", "settings"])
                assert (future.result(), future.is_reused) == (text.encode(), expected)


def append(path, text):
    with path.open("a") as file:
        file.write(text)


def test_a_path_argument_that_the_call_writes_keeps_the_key():
    for expected in False, True:
        with opened() as executor:
            futures = [executor.submit(append, Path(name), "x") for name in ("new", "in/0")]
        assert [each.is_reused for each in futures] == [expected] * 2
        assert (read("new"), read("in/0"), futures[0].paths) == (
            "x",
            "row 0\nx",
            {"new": Path("new").absolute()},
        )


def test_only_the_chunks_that_a_call_has_read_count():
    Path("large").write_bytes(bytes(12 << 20))
    lines = ["head -c 1 large", "tail -c 1 large"]
    run(lines)
    with Path("large").open("r+b") as file:
        file.seek(-1, os.SEEK_END)
        file.write(b"x")
    assert run(lines) == [1]


@functools.cache
def load():
    return read("in/0")


def use_loader(number):
    return load() + str(number)


def test_what_a_cached_loader_has_read_counts_for_the_later_calls():
    for text, expected in ("a", False), ("a", True), ("b", False):
        write("in/0", text)
        with NativeExecutor.local(1, memory="256 MiB", progress=False, resume="sweep") as executor:
            futures = [executor.submit(use_loader, number) for number in range(3)]
        assert [(each.result(), each.is_reused) for each in futures] == [
            (f"{text}{n}", expected) for n in range(3)
        ]


def test_a_checkpoint_belongs_to_the_files_that_its_attempts_have_read():
    line = "if [ -e state ]; then cat state; else cat in/0 > new; mv new state; exit 1; fi"

    def attempt():
        with opened(checkpoint="state") as executor:
            future = executor.submit_command(["sh", "-c", line])
        return None if isinstance(future.exception(), UnitFailed) else future.result()

    assert attempt() is None
    write("in/0", "b")
    assert (attempt(), attempt(), attempt()) == (None, b"b", b"b")
    write("in/0", "c")
    assert attempt() != b"b"


@pytest.mark.parametrize(("owner", "name"), [(ProjectHistory, "settle"), (ResultRecord, "save")])
def test_a_crash_after_the_changes_doubles_nothing(monkeypatch, owner, name):
    lines = ["date +%N >> table; n=$(cat count); echo $((n + 1)) > count"]
    write("count", "0\n")
    write("table", "head\n")

    def crash(*_, **__):
        raise RuntimeError("killed")

    with monkeypatch.context() as patch:
        patch.setattr(owner, name, crash)
        with pytest.raises(RuntimeError, match="killed"):
            run(lines)
    assert (run(lines), run(lines), len(rows()), read("count")) == ([0], [], 2, "1\n")


def test_a_folder_is_reused_with_and_without_the_view(monkeypatch):
    def reused(**options):
        with NativeExecutor.local(1, memory="256 MiB", progress=False, **options) as executor:
            futures = [
                executor.submit(read, Path("in/0").absolute()),
                executor.submit(os.listdir, Path("in")),
            ]
        return [each.is_reused for each in futures if each.result()]

    assert reused(resume="old", mirror=False) == [False, False]
    assert reused(resume="old") == [True, True]
    assert run(["cat in/1"]) == [0]
    assert run(["cat in/1"], mirror=False) == []
    write("in/1", "other")
    with warnings.catch_warnings(action="ignore"), pytest.raises(UnitFailed):
        run(["cat in/1"], mirror=False)


def test_the_output_folder_gets_the_files_of_the_new_result():
    lines = ["ls >/dev/null; cat in/0 > copy"]
    assert (run(lines, output="out"), run(lines, output="out")) == ([0], [])
    write("in/0", "new")
    assert (run(lines, output="out"), read("out/copy"), Path("copy").exists()) == ([0], "new", False)


def test_a_command_runs_only_its_outdated_lines_again():
    def run_command():
        words = "sh", "-c", "ls >/dev/null; tee copy{} < in/{}; echo {} >> table"
        options = "--native", "--local", "--map", "lines", "--output-dir", "out", "--writes", "table"
        done = noria("job", "run", *options, "--memory", "256MiB", "--", *words)
        assert done.returncode == 0, done.stderr
        return done.stdout, done.stderr.splitlines()[-1]

    write("lines", "0\n1\n2\n")
    write("table", "")
    assert run_command()[0] == "row 0\nrow 1\nrow 2\n"
    os.utime("in/0", (1, 1))
    assert "3 done before" in run_command()[1]
    write("in/1", "row X\n")
    Path("out/copy2").unlink()
    printed, summary = run_command()
    assert (printed, "1 done before" in summary) == ("row 0\nrow X\nrow 2\n", True)
    assert (read("out/copy1"), read("out/copy2"), rows()) == ("row X\n", "row 2\n", ["0", "1", "2"])
