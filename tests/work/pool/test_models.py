"""Workers that share a model's weights and stream their output."""

import os
import resource
import signal
import threading
from concurrent.futures import CancelledError
from dataclasses import replace
from pathlib import Path

import pytest

from noria._core import ModelPlan
from noria.work.workers import MEMORY_BYTES, MachineFailure, ProgramMissing, WorkerPool
from tests.work.model_modules import (
    BEST,
    DROP,
    STEP,
    STEPS,
    TOKENS,
    model_command,
    steps,
    transfer,
    with_blobs,
)
from tests.work.modules import ECHO, const, place

PATIENCE, MUCH = 60, 1 << 45
ONE_STEP = steps([], (TOKENS, 1, 1, BEST))
ENDLESS = model_command(transfer(1, 0, const(1)) + b"\x03\x40" + const(0) * 4 + STEP + DROP + b"\x0c\0\x0b")


@pytest.fixture
def pool(tmp_path):
    pool = WorkerPool(1, cache=tmp_path / "cache")
    yield pool
    pool.close(cancel_queued=True, stop_running=True)


@pytest.fixture
def source(tmp_path, tiny_model):
    return with_blobs(tmp_path, STEPS, model=tiny_model.model_path.read_bytes())


@pytest.fixture
def endless(tmp_path, tiny_model):
    return with_blobs(tmp_path, ENDLESS, model=tiny_model.model_path.read_bytes())


def test_each_worker_maps_the_same_file_once_and_read_only(source, tiny_model, tmp_path):
    both = threading.Barrier(2, timeout=PATIENCE)
    with WorkerPool(2, cache=tmp_path / "cache") as pool:
        units = [pool.submit(source, ONE_STEP, MUCH, on_output=lambda *_: both.wait()) for _ in range(6)]
        assert len({unit.result(PATIENCE).output for unit in units}) == 1
        maps = [Path(f"/proc/{pid}/maps").read_text().splitlines() for pid in pool.process_ids()]
    first, second = (
        [line.split()[1:] for line in each if tiny_model.model_id.hex() in line] for each in maps
    )
    assert first == second
    assert [fields[0] for fields in first] == ["r--p"]


def test_the_memory_limit_includes_the_context_only_while_a_model_runs(pool, source, tiny_model, tmp_path):
    context = ModelPlan(tiny_model.model_path).context_bytes
    for program, extra in ((source, context * 5 // 4), (place(tmp_path, ECHO), 0)):
        pool.submit(program, ONE_STEP, MUCH).result(PATIENCE)
        assert resource.prlimit(pool.process_ids()[0], resource.RLIMIT_DATA)[0] == MEMORY_BYTES + extra


def test_missing_blobs_give_no_result_and_are_looked_for_again(pool, source, tiny_model, tmp_path):
    path = tmp_path / tiny_model.model_id.hex()
    away = path.rename(tmp_path / "away")
    with pytest.raises(ProgramMissing, match="noria model install"):
        pool.submit(source, ONE_STEP, MUCH).result(PATIENCE)
    away.rename(path)
    assert pool.submit(source, ONE_STEP, MUCH).result(PATIENCE).status == 0
    with pytest.raises(ProgramMissing, match="cannot be uploaded"):
        pool.submit(replace(source, blobs=None), ONE_STEP, MUCH).result(PATIENCE)
    path.unlink()
    assert pool.submit(source, ONE_STEP, MUCH).result(PATIENCE).status == 0
    assert pool.stats().processes == 1


def test_weights_that_are_overwritten_after_loading_give_no_result(pool, source, tiny_model, tmp_path):
    path = tmp_path / tiny_model.model_id.hex()
    os.utime(path, (0, 0))
    pool.submit(source, ONE_STEP, MUCH).result(PATIENCE)
    with path.open("r+b") as file:
        file.seek(-1000, os.SEEK_END)
        file.write(b"other weights")
    with pytest.raises(ProgramMissing, match="does not match its id"):
        pool.submit(source, ONE_STEP, MUCH).result(PATIENCE)


@pytest.mark.long
def test_a_retry_continues_the_parts_without_a_gap_or_repetition(pool, source):
    parts = []

    def receive(offset, data, fuel):
        parts.append(data)
        if len(parts) == 2:
            os.kill(pool.process_ids()[0], signal.SIGKILL)

    # The socket cannot hold so many parts, so the first worker cannot finish.
    given = steps([], *[(TOKENS, 1, 1, BEST)] * 3, *[(TOKENS, 600, 512, BEST)] * 24)
    outcome = pool.submit(source, given, MUCH, on_output=receive).result(PATIENCE)
    assert (len(parts), pool.stats().retries) == (27, 1)
    assert b"".join(parts) == outcome.output


def test_a_unit_streams_while_it_runs_and_can_be_stopped(pool, endless, source):
    written = threading.Event()
    unit = pool.submit(endless, b"", MUCH, on_output=lambda *_: written.set())
    assert written.wait(PATIENCE)
    assert unit.stop()
    with pytest.raises(CancelledError):
        unit.result(PATIENCE)
    assert pool.submit(source, ONE_STEP, MUCH).result(PATIENCE).status == 0


def test_the_wall_clock_limit_ends_a_unit_of_steps(endless, tmp_path):
    with WorkerPool(1, cache=tmp_path / "cache", wall_seconds=0.1) as pool:
        unit = pool.submit(endless, b"", MUCH, on_output=lambda *_: None)
        with pytest.raises(MachineFailure, match="ran longer"):
            unit.result(PATIENCE)


@pytest.mark.parametrize("error", [TimeoutError(), ProgramMissing()])
def test_an_error_of_the_listener_fails_only_its_unit(pool, source, tmp_path, error):
    def fail(*part):
        raise error

    assert pool.submit(source, ONE_STEP, MUCH, on_output=fail).exception(PATIENCE) is error
    assert pool.submit(place(tmp_path, ECHO), b"next", MUCH).result(PATIENCE).output == b"next"
