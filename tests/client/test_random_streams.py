"""Equal calls draw independent random numbers, and only a seed repeats them."""

import json
import os
import random
import secrets
import subprocess
import sys
import uuid
from os import urandom
from pathlib import Path
from random import seed as imported_seed

import joblib
import numpy as np
import pytest

import noria.joblib  # noqa: F401
from noria import LocalExecutor
from noria.client.random_streams import FORMER_SEED, RandomStreams, RepeatedRandomNumbers, Repeats
from noria.functions.capture.scripts import read_script
from noria.market.messages import BytesPart, Unit
from noria.market.miner.admission import check_unit
from noria.primitives.types import FUEL_MAX
from noria.work.runtimes import pinned
from noria.work.units.ids import blob_id, unit_id
from tests.client.network_world import executor, world

pytestmark = pytest.mark.slow
SHARED = random.Random(1)


def plain(_):
    return (
        random.random(),
        random.Random().random(),
        os.urandom(8),
        urandom(8),
        secrets.token_hex(8),
        uuid.uuid4(),
    )


def scientific(_):
    return np.random.random(), np.random.default_rng().random(), np.random.RandomState().rand(), *plain(0)


def from_shared(_):
    return SHARED.random()


def from_argument(generator):
    return generator.random()


def are_distinct(rows):
    values = [value for row in rows for value in row]
    return len(set(values)) == len(values) > 0


@pytest.mark.long
def test_calls_maps_and_executors_get_independent_streams():
    rows = []
    for _ in range(2):
        with LocalExecutor(1) as local:
            rows += [local.submit(plain, 0).result() for _ in range(2)]
            for chunksize in (1, 1, 2, 2):
                rows += local.map(plain, [0] * 4, chunksize=chunksize)
    assert len(rows) == 36
    assert are_distinct(rows)


@pytest.mark.long
def test_each_run_draws_new_numbers_unless_it_asks_for_the_former_ones(tmp_path):
    (tmp_path / "draw.py").write_text(
        "import random, noria\n"
        "for seed in None, -80:\n"
        "    with noria.LocalExecutor(1, seed=seed) as executor:\n"
        "        print(executor.submit(random.random).result())\n"
    )
    first, second = (subprocess.check_output([sys.executable, "draw.py"], cwd=tmp_path).split() for _ in "12")
    assert first[0] != second[0]
    assert first[1] == second[1] == b"0.061642593592282635"


def seeded(function, seed, chunksize=1, count=6):
    with LocalExecutor(1, seed=seed) as local:
        return list(local.map(function, [0] * count, chunksize=chunksize))


@pytest.mark.long
def test_a_seed_repeats_its_streams_in_any_grouping():
    assert seeded(plain, 1) == seeded(plain, 1, 4)
    assert are_distinct(seeded(plain, 1) + seeded(plain, 2))
    with pytest.raises(TypeError, match="seed must be an integer"):
        LocalExecutor(1, seed="1")


def from_float(value):
    random.seed(value)
    first = random.random()
    imported_seed(value)
    return first, random.random(), random.Random(value).random()


@pytest.mark.long
@pytest.mark.parametrize("runtime", ["python", pytest.param("python-science", marks=pytest.mark.science)])
def test_a_float_seeds_the_native_stream(runtime, request):
    if runtime != "python":
        request.getfixturevalue("science")
    seeds = [0.5, 0.1, -0.1, 0.0, -0.0, 3.0, -1.0, -2.0, 1e300, 5e-324, -(2.0**61), 1e400, -1e400, 7, "a"]
    with LocalExecutor(1, runtime=runtime) as local:
        assert list(local.map(from_float, seeds, chunksize=15)) == list(map(from_float, seeds))


def test_numpy_follows_the_stream(science):
    rows = seeded(scientific, 1)
    assert are_distinct(rows)
    assert rows == seeded(scientific, 1, 4)


@pytest.mark.long
def test_miners_draw_the_local_numbers_in_adaptive_groups(monkeypatch, tmp_path):
    # The start of one such unit takes a quarter of the test network's usual limit.
    monkeypatch.setattr("tests.client.network_world.UNIT_FUEL_MAX", 600_000_000)
    with world(monkeypatch, tmp_path), executor(seed=5) as network:
        rows = list(network.map(plain, [0] * 300))
        assert network.stats().units < 300
    assert are_distinct(rows)
    assert rows == seeded(plain, 5, 100, 300)


@pytest.mark.long
def test_joblib_repeats_its_streams_in_any_batches():
    def run(batch_size):
        with joblib.parallel_config(backend="noria", local=True, max_workers=1, seed=3):
            return joblib.Parallel(batch_size=batch_size)(joblib.delayed(plain)(0) for _ in range(6))

    rows = run(1)
    assert are_distinct(rows)
    assert rows == run(4)


def test_a_call_without_random_numbers_keeps_its_unit():
    with LocalExecutor(1, seed=4) as seeded_one, LocalExecutor(1) as other:
        futures = [each.submit(sum, [1, 2]) for each in (seeded_one, other, other)]
        assert [future.result() for future in futures] == [3] * 3
    assert len({future.receipt.unit_id for future in futures}) == 1


def test_numpy_alone_does_not_change_a_repeated_unit(science):
    with LocalExecutor(1) as local:
        futures = [local.submit(np.sum, np.arange(4)) for _ in range(2)]
        assert [future.result() for future in futures] == [6, 6]
    assert futures[0].receipt.unit_id == futures[1].receipt.unit_id


def test_a_generator_that_several_calls_get_as_an_argument_causes_a_warning():
    with LocalExecutor(1) as local:
        own = [random.Random(seed) for seed in range(2, 5)]
        assert list(local.map(from_argument, own)) == [each.random() for each in own]
    with LocalExecutor(1) as local, pytest.warns(RepeatedRandomNumbers, match="from_argument"):
        list(local.map(from_argument, [SHARED] * 2, chunksize=2))


def test_a_full_counter_still_tells_equal_things_apart():
    repeats = Repeats(most=1)
    assert [repeats.number(thing) for thing in (b"a", b"b", b"a", b"b", b"c", b"b")] == [0, 0, 1, 1, 2, 3]


def test_equal_inputs_of_a_program_get_different_fuel_limits():
    streams, what = RandomStreams(FORMER_SEED), os.urandom(8)
    assert [streams.fuel_offset(what, 10**9) for _ in range(3)] == [0, 1, 2]
    streams = RandomStreams(7)
    assert sorted(streams.fuel_offset(what, 64 * 16) for _ in range(16)) == list(range(16))
    with pytest.raises(ValueError, match="only 16 equal inputs"):
        streams.fuel_offset(what, 64 * 16)


@pytest.mark.long
def test_equal_lines_differ_and_resume_unchanged(tmp_path):
    script, output = tmp_path / "draw.py", tmp_path / "out"
    script.write_text("import random\nown = random.Random(1)\ndef main(n):\n    return random.random()\n")
    (tmp_path / "lines").write_text("1\n" * 3)

    def run(*options):
        command = [Path(sys.executable).with_name("noria"), "run", "draw.py", "--map", "lines", "-j1"]
        done = subprocess.run([*command, *options], cwd=tmp_path, capture_output=True, text=True, check=True)
        return done, [json.loads(line)["result"] for line in (done.stdout or output.read_text()).splitlines()]

    results = run("-o", "out")[1]
    kept = output.read_text().splitlines()[2]
    output.write_text(f"{kept}\n")
    assert run("-o", "out")[1] == results == run("--seed", str(json.loads(kept)["seed"]))[1]
    output.unlink()
    other = run("-o", "out")[1]
    output.unlink()
    results = run("-o", "out", "--seed=-80")[1]
    assert len({json.loads(kept)["result"], *other, *results}) == 7
    # The first record has the id that release 0.2.0 wrote, the second is missing.
    call = read_script(script).function("main").call([1], {})
    former = unit_id(pinned("python").program_id, blob_id(call), 10**12).hex()
    third = output.read_text().splitlines()[2]
    output.write_text(f"{json.dumps({'line': 1, 'result': 0.5, 'unit': former})}\n{third}\n")
    assert run("-o", "out")[1] == [0.5, *results[1:]]


def test_miners_accept_the_highest_fuel_limit():
    assert check_unit(Unit(1, FUEL_MAX, [BytesPart(b"")])) is None
