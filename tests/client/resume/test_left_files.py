"""The end of a script or cell warns of the files of calls that it no longer makes."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.native.jails import require_jail

pytestmark = pytest.mark.long

HEAD = """
import pathlib, sys, noria
def write(name):
    pathlib.Path(name).write_text("a")
def run(names, error=None):
    with noria.NativeExecutor.local(1, resume="run", output="out") as executor:
        list(executor.map(write, names))
        if error:
            raise error
"""
NOTEBOOK = """
import sys
from IPython.core.interactiveshell import InteractiveShell
shell = InteractiveShell.instance()
for cell in sys.argv[1:]:
    shell.parent_header = {"metadata": {"cellId": cell[-1]}}
    shell.run_cell(cell, store_history=True)
    print("end of cell", file=sys.stderr)
"""


def errors_of(file, text, *arguments):
    require_jail()
    Path(file).write_text(text)
    command = [sys.executable, file, *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False).stderr


@pytest.mark.soak
def test_a_script_warns_only_if_it_is_whole_and_none_of_its_executors_makes_the_call():
    assert "saved 2" in errors_of("main.py", HEAD + "run('abc'); run('de')")
    assert "still has" not in errors_of("main.py", HEAD + "run('a'); 1 / 0")
    assert "still has" not in errors_of("main.py", HEAD + "run('a', SystemExit)")
    assert "still has" not in errors_of("other.py", HEAD + "run('a')")
    Path("out/c").write_text("mine")
    errors = errors_of("main.py", HEAD + "run('a'); run('de')")
    assert errors.count("still has") == 1
    assert "still has 'b' from calls that only an earlier run has made" in errors
    assert Path("out/b").exists()


def test_a_cell_warns_only_of_its_own_earlier_runs():
    cells = [HEAD, "run('ab') # 1", "run('c') # 2", "run('ab') # 1", "run('a'); 1 / 0 # 1", "run('a') # 1"]
    errors = errors_of("main.py", NOTEBOOK, *cells).split("end of cell")
    assert ["still has" in text for text in errors] == [False] * 5 + [True, False]
    assert "still has 'b' from" in errors[5]


def test_a_rerun_leaves_only_the_new_parts_and_keeps_the_old_ones():
    script = """
import pathlib, noria
def write(number):
    for name in NAMES:
        path = pathlib.Path(name.format(number))
        path.parent.mkdir(exist_ok=True)
        path.write_text(str(FACTOR * number))
with noria.NativeExecutor.local(1, resume="run", output="out", changed="rerun") as executor:
    list(executor.map(write, [1, 2]))
    raise SystemExit(sorted(str(path) for path in pathlib.Path("out").rglob("*")))
"""
    errors_of("main.py", 'FACTOR, NAMES = 1, ["a{}", "old/b{}"]' + script)
    errors = errors_of("main.py", 'FACTOR, NAMES = 10, ["a{}"]' + script)
    assert "['out/a1', 'out/a2']" in errors
    assert errors.count("superseded files move") == 1
    assert Path("out/a2").read_text() == "20"
    kept = Path("run/.noria-resume/superseded").rglob("[ab][12]")
    found = sorted((path.name, path.read_text()) for path in kept if path.is_file())
    assert found == [("a1", "1"), ("a2", "2"), ("b1", "1"), ("b2", "2")]
    assert "[]" in errors_of("main.py", "FACTOR, NAMES = 10, []" + script)
