"""``--seed`` chooses other random numbers, which `noria run` and `noria job run` share."""

import json
import warnings
from pathlib import Path

import pytest

from tests.cli.command import assert_one_line_error, noria_here
from tests.client.network_world import world
from tests.work.modules import DRAW, LONG_DRAW, NOTHING, place

pytestmark = pytest.mark.slow
FUEL = ("--fuel", "1e9")


@pytest.fixture
def noria(tmp_path, monkeypatch, capsys):
    def run(*words):
        with warnings.catch_warnings(action="default"):
            return noria_here(capsys, *words)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NORIA_WALLET", str(tmp_path / "wallet"))
    monkeypatch.setattr("noria.cli.job.running.configure_logging", lambda _: None)
    return run


@pytest.fixture
def job(noria, monkeypatch, tmp_path):
    def run(*words, program=None):
        with world(monkeypatch, tmp_path, program=program):
            return noria("job", "run", *words)

    return run


def written(done, name="out"):
    """Return and remove the output of a command."""
    assert done.returncode == 0, done
    data = Path(name).read_bytes()
    Path(name).unlink()
    return data


def results(done):
    return [json.loads(line)["result"] for line in written(done).splitlines()]


@pytest.mark.long
def test_a_scripts_seed_gives_the_same_numbers_here_and_on_miners(noria, job):
    Path("draw.py").write_text("import random\ndef main(n=0):\n    return random.random()\n")
    Path("lines").write_text("1\n" * 3)
    words, found = ("draw.py", "--map", "lines", "--output", "out"), []
    for seed in (("--seed", "-80"), ("--seed", "0"), ("--seed", "-1")):
        local = results(noria("run", *words, "-j1", *seed))
        assert results(job(*words, *seed)) == local
        found += local
    assert len(set(found)) == 9
    single = json.loads(noria("run", "draw.py", "--seed", "5").stdout)
    assert results(job("draw.py", "--output", "out", "--seed", "5")) == [single]

    assert noria("run", *words, "-j1", "--seed", "1").returncode == 0
    assert "3 done before" in job(*words, "--seed", "1").stderr
    assert_one_line_error(job(*words, "--seed", "2"), 1, "another --seed")


@pytest.mark.long
def test_a_job_fails_a_line_that_repeats_the_numbers_of_a_resumed_one(noria, job):
    Path("draw.py").write_text("import random\nrandom.seed(1)\ndef main(n):\n    return random.random()\n")
    words = ("draw.py", "--map", "lines", "--output", "out")
    Path("lines").write_text("1\n")
    assert noria("run", *words, "-j1").returncode == 0
    Path("lines").write_text("1\n2\n")
    assert job(*words).returncode == 1
    assert "line 2 drew the same numbers from 'random' as line 1" in Path("out").read_text()


@pytest.mark.long
def test_a_programs_seed_gives_the_same_numbers_here_and_on_miners(noria, job, tmp_path):
    program = place(tmp_path, DRAW)
    words = (program.path, "--output", "out", *FUEL)
    seeds = [(), (), *(("--seed", seed) for seed in (0, 1, -1, 10**30))]
    found = [written(noria("run", *words, *seed)) for seed in seeds]
    assert len(set(found)) == len(seeds)
    assert written(noria("run", *words, "--seed", 1)) == found[3]
    assert written(job(*words, "--seed", 1, program=program)) == found[3]
    assert_one_line_error(noria("run", *words, "--seed", "0.5"), 2, "--seed")


@pytest.mark.long
def test_equal_inputs_of_a_program_differ_or_are_refused(job, tmp_path):
    program, names = place(tmp_path, DRAW), "abc"
    for name in names:
        Path(name).touch()
    words = (program.path, *(f"--input={name}" for name in names), "--output-dir", "all", "--seed", 1)
    done = job(*words, *FUEL, program=program)
    assert len({written(done, f"all/{name}.out") for name in names}) == 3
    assert_one_line_error(job(*words, "--fuel", 150, program=program), 2, "only 2 equal inputs")


def test_a_seed_leaves_a_program_without_random_numbers_alone(noria, tmp_path):
    words = ("run", place(tmp_path, NOTHING).path, "--json")
    assert len({json.loads(noria(*words, *seed).stdout)["unit"] for seed in ((), ("--seed", 1))}) == 1


@pytest.mark.long
def test_a_job_says_when_a_raised_limit_changes_the_numbers(job, tmp_path):
    program = place(tmp_path, LONG_DRAW)
    done = job(program.path, "--output", "out", program=program)
    assert len(written(done)) == 16
    assert "warning: the program got a higher fuel limit" in done.stderr
    assert "raise --fuel" in job(program.path, "--output", "out", "--seed", 1, program=program).stderr
