"""Equal bytes reach each miner once, however the calls get them."""

import random
from dataclasses import dataclass
from functools import partial
from itertools import repeat
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.client.calls import PreparedFunction
from noria.client.integrations.task_batches import RUN_TASK
from noria.client.job.attempts import parts_with_file_setup
from noria.client.job.inputs import JobInputs
from noria.client.job.shared_parts import edited
from noria.client.maps.chunk_sizes import ChunkSizer
from noria.client.maps.chunks import CALL_SOME
from noria.client.random_streams import RandomStreams
from noria.client.runtime_choice import RuntimeChoice
from noria.functions.preludes.file_setup import FileSetup, with_file_setup
from noria.market.messages import PARTS_MAX
from noria.market.requester.units import Part, WorkUnit
from noria.work.runtimes import SCIENCE
from noria.work.units.ids import blob_id
from tests.client.network_world import executor, world
from tests.market.requester.fakes import Behaviour, FakeMiner

DATA = random.Random(1).randbytes(200_000)
ROWS = [DATA[start : start + 2000] for start in range(0, len(DATA), 2000)]
MARK = DATA[100_000:100_032]


@dataclass(frozen=True)
class Task:
    data: object
    number: int


class Holder:
    def __init__(self, data):
        self.data = data


VALUES = {
    "bytes": DATA,
    "text": DATA.hex(),
    "bytearray": bytearray(DATA),
    "numbers": memoryview(DATA).cast("q").tolist(),
    "rows": ROWS,
    "tuple": tuple(ROWS),
    "table": dict(enumerate(ROWS)),
    "object": Holder(DATA),
    "many": [DATA, *(bytes([number]) * 70_000 for number in range(20))],
}


def pick(data, number):
    return data[number]


def calls_with(value, choice):
    prepare = partial(PreparedFunction, choice=choice, streams=RandomStreams(0))
    for number in (1, 1000):
        yield prepare(pick).call((value, number))
        yield prepare(random.sample).call((number,), {"counts": value})
        yield prepare(len).call(((number, value),))
        yield prepare(partial(pick, value, number)).call(())
        # The scientific runtime gives plain data a padded buffer, except if it is a whole variable.
        if choice.name != SCIENCE or type(value) is np.ndarray:
            yield prepare(lambda number=number: pick(value, number)).call(())
        isolated = prepare(pick)
        yield isolated.group([(value, number + each) for each in range(9)], 1)
        yield isolated.group([(Task(value, number + each),) for each in range(9)], 1)
        if type(value) is not bytearray:
            yield prepare(pick).group([(value, number + each) for each in range(9)])
            tasks = [(b"", (pick, (value, number + each), {})) for each in range(9)]
            yield prepare(CALL_SOME).call((RUN_TASK, tasks, 1))


@pytest.mark.long
@pytest.mark.sampled(3)
@pytest.mark.parametrize(
    ("runtime", "name"),
    [*((each, name) for each in ("python", SCIENCE) for name in VALUES), (SCIENCE, "array")],
)
def test_a_value_is_in_the_same_blob_of_all_calls(runtime, name):
    choice = RuntimeChoice(runtime, ())
    inputs = JobInputs(Mock(job_key=None), choice, Mock())
    blobs = []
    for call in calls_with(VALUES.get(name, np.frombuffer(DATA)), choice):
        parts = inputs.of_call(Mock(libraries=()), call, is_single=False)
        with_setup = parts_with_file_setup(parts, FileSetup(reports=True))
        assert WorkUnit.join(parts) == call.archive
        assert WorkUnit.join(with_setup) == with_file_setup(call.archive, FileSetup(reports=True))
        assert len(with_setup) <= len(parts) <= PARTS_MAX
        mark = MARK.hex().encode() if name == "text" else MARK
        blobs.append({part.blob for part in (*parts, *with_setup) if mark in part.data})
    assert [blobs.index(each) for each in blobs] == [0] * len(blobs)
    assert [blob is not None for blob in blobs[0]] == [True]


@given(st.lists(st.binary(max_size=3), min_size=1, max_size=6), st.integers(0, 18), st.binary(max_size=3))
def test_an_edit_keeps_the_input_and_adds_no_part(pieces, position, added):
    before = b"".join(pieces)
    data = before[:position] + added + before[position:]
    parts = edited([Part(piece, blob_id(piece)) for piece in pieces], data)
    assert WorkUnit.join(parts) == data
    assert len(parts) <= len(pieces)


def through_scratch(data):
    Path("/tmp/only-in-a-call").write_bytes(data)
    return Path("/tmp/only-in-a-call").stat().st_size


def increase(data, number):
    data[0] += number
    return data[0]


@pytest.mark.long
def test_miners_get_an_argument_once_also_for_chunks_and_second_attempts(monkeypatch, tmp_path):
    copies, handle = [], FakeMiner.handle

    def counting(miner, data, *rest):
        copies.extend([miner] * data.count(MARK))
        return handle(miner, data, *rest)

    monkeypatch.setattr(FakeMiner, "handle", counting)
    monkeypatch.setattr(ChunkSizer, "size", lambda _: 20)
    with world(monkeypatch, tmp_path, [Behaviour(), Behaviour()]), executor(miners=2) as made:
        assert made.submit(pick, DATA, 7).result() == DATA[7]
        assert bytes(made.map(pick, [bytes(bytearray(DATA)) for _ in range(20)], range(20))) == DATA[:20]
        assert made.submit(through_scratch, DATA).result() == len(DATA)
        assert made.submit(lambda data: partial(abs, len(data)), DATA).result().load()() == len(DATA)
        assert list(made.map(increase, repeat(bytearray(600)), [1, 2])) == [1, 2]
        assert list(made.map(pick, repeat(tuple(range(99))), [1, 2])) == [1, 2]
    assert len(copies) == len(set(copies)) == 2
