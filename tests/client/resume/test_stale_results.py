"""What another version or another executor has left never passes silently for a call's own."""

from pathlib import Path

import pytest

from noria import LocalExecutor, RunChanged
from noria.client.resume import program

pytestmark = pytest.mark.long


def writer(count):
    def write():
        Path("0.txt").write_text("a")
        if count > 1:
            Path("1.txt").write_text("a")

    return write


@pytest.mark.filterwarnings("ignore::noria.FileNotSent")
def test_files_of_another_version_leave_the_output_folder_unless_they_are_edited(monkeypatch):
    def run(count):
        # Each run stands for another process.
        monkeypatch.setattr(program, "_RUNNING", {})
        with LocalExecutor(1, resume="run", output="out", changed="rerun") as executor:
            executor.submit(writer(count)).result()
            return sorted(path.name for path in Path("out").iterdir())

    assert [run(count) for count in (2, 1, 2, 1)] == [["0.txt", "1.txt"], ["0.txt"]] * 2
    assert [path.read_text() for path in Path("run").glob(".noria-resume/superseded/*/1.txt")] == ["a"]
    run(2)
    Path("out/1.txt").write_text("mine")
    assert run(1) == ["0.txt", "1.txt"]


@pytest.mark.filterwarnings("ignore::noria.FileNotSent")
def test_a_file_of_another_executor_of_the_program_stays_with_a_warning():
    def run(count):
        with LocalExecutor(1, resume="run", output="out", changed="rerun") as executor:
            executor.submit(writer(count)).result()

    run(2)
    with pytest.warns(RuntimeWarning, match=r"still has '1\.txt' from"):
        run(1)
    assert Path("out/1.txt").exists()


def test_keep_is_refused_if_one_program_makes_a_call_in_two_versions(one_run):
    def run(scale):
        with LocalExecutor(1, resume="run", changed="keep") as executor:
            return executor.submit(lambda: scale).result()

    run(1)
    with pytest.raises(RunChanged, match="could mix them up"):
        run(2)
