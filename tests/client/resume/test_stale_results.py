"""What another version or another executor has left never passes silently for a call's own."""

import random
from pathlib import Path

import pytest

from noria import LocalExecutor, RepeatedRandomNumbers

pytestmark = pytest.mark.long


def writer(count):
    def write():
        Path("0.txt").write_text("a")
        if count > 1:
            Path("1.txt").write_text("a")

    return write


@pytest.mark.filterwarnings("ignore::noria.FileNotSent")
def test_files_of_another_version_warn_unless_they_are_edited():
    def run(count):
        with LocalExecutor(1, resume="run", output="out", changed="rerun") as executor:
            executor.submit(writer(count)).result()

    run(2)
    for _ in ("new", "reused"):
        with pytest.warns(RuntimeWarning, match=r"still has '1\.txt' from"):
            run(1)
    run(2)
    Path("out/1.txt").write_text("mine")
    run(1)


def test_keep_warns_if_one_program_makes_a_call_in_two_versions():
    def run(scale):
        with LocalExecutor(1, resume="run", changed="keep") as executor:
            return executor.submit(lambda: scale).result()

    run(1)
    with pytest.warns(RuntimeWarning, match="other code or variables"):
        run(2)


def test_two_executors_that_run_a_call_with_one_stream_warn():
    def run(scale):
        with LocalExecutor(1, resume="run", changed="rerun") as executor:
            return executor.submit(lambda: scale * random.random()).result()

    first = run(1)
    with pytest.warns(RepeatedRandomNumbers):
        assert run(2) == 2 * first
