"""Arguments and globals beyond an archive's limits travel as files."""

import os
import random
import subprocess
import sys
import zlib
from dataclasses import dataclass
from pathlib import Path

import joblib
import numpy as np
import pandas as pd
import pytest

import noria.joblib  # noqa: F401
from noria import ArchiveTooLarge, LocalExecutor
from noria.functions.capture import archive
from noria.work.guest.kinds import UnencodableValue
from tests.client.network_world import executor, world
from tests.market.requester.fakes import Behaviour

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("error::noria.SandboxWarning")]
BALLAST = random.Random(1).randbytes(600_000)


@dataclass
class Box:
    content: object


@pytest.fixture(scope="module")
def local():
    with LocalExecutor(1, progress=False) as made:
        yield made


@pytest.fixture
def narrow(monkeypatch, tmp_path):
    """Let the client take `BALLAST` for too large, which saves the time of 64 MiB."""
    monkeypatch.setattr(archive, "MAX_ARCHIVE_BYTES", 500_000)
    monkeypatch.setattr(archive, "MAX_FUNCTION_BYTES", 400_000)
    monkeypatch.chdir(tmp_path)


def echo(value, _ballast):
    return value


def test_a_global_of_30_mb_works(local):
    data = BALLAST * 50
    found = local.map(lambda start: (len(data), data[start]), [5, -1], chunksize=2)
    assert list(found) == [(30_000_000, data[5]), (30_000_000, data[-1])]


def test_plain_values_arrive_whole(local, narrow):
    numbers = list(range(40_000))
    values = ["é\udc80" * 40_000, bytearray(70_000), bytes(70_000), [Box("x" * 900) for _ in range(99)]]
    values += [{bytes(70_000), b"x"}, numbers, numbers, list(numbers)]
    back = local.submit(echo, values, BALLAST).result()
    assert (back, [*map(type, back)]) == (values, [*map(type, values)])
    same = local.submit(lambda got, _: (got[-3] is got[-2], got[-2] is got[-1]), values, BALLAST)
    assert same.result() == (True, False)


def test_a_call_sees_and_returns_only_the_users_files(local, narrow):
    def look(path, data):
        Path("new").write_bytes(path.read_bytes() + data[:1] + BALLAST[1:2])
        return sorted(each.name for each in path.parent.iterdir())

    Path("old").write_bytes(b"x")
    usual = local.submit(lambda path: [each.name for each in path.parent.iterdir()], Path("old")).result()
    future = local.submit(look, Path("old"), BALLAST)
    assert future.result() == sorted(["new", *usual])
    assert future.files == {"new": b"x" + BALLAST[:2]}


def test_arrays_and_tables_arrive_whole(local, narrow, science):
    grid = np.arange(90_000.0).reshape(300, 300)
    arrays = [
        grid,
        grid.T,
        grid[::2, ::-1],
        grid > 7,
        *(grid.astype(name) for name in (">f4", "M8[s]", "U3", "i4")),
    ]
    arrays.append(np.ma.masked_less(grid, 5))
    for got, sent in zip(local.submit(echo, arrays, BALLAST).result(), arrays, strict=True):
        np.testing.assert_array_equal(got, sent, strict=True)
        assert (type(got), got.flags.fnc) == (type(sent), sent.flags.fnc)
    table = pd.DataFrame({"number": np.arange(20_000.0), "text": pd.array(["abcd"] * 20_000, "string")})
    back, positions = local.submit(lambda got, _: (got, np.arange(3.0).argsort()), table, BALLAST).result()
    pd.testing.assert_frame_equal(back, table)
    assert positions.dtype == np.int64
    rows = [np.ones(500, np.int32) for _ in range(99)]
    assert local.submit(echo, rows, BALLAST).result()[0].dtype == np.int32


def test_an_array_is_copied_at_submit_and_keeps_its_identity(local, narrow, science):
    def change(first, same, equal):
        first += 1
        return same[0], equal[0]

    data = np.zeros(70_000)
    future = local.submit(change, data, data, data.copy())
    data += 5
    assert future.result() == (1, 0)


@pytest.mark.filterwarnings("ignore::noria.RepeatedRandomNumbers")
def test_a_resumed_call_depends_on_the_content(narrow):
    def run(data):
        with LocalExecutor(1, progress=False, resume="saved") as made:
            assert made.submit(zlib.crc32, data).result() == zlib.crc32(data)
            found = made.submit(lambda held: (zlib.crc32(held.content), random.random()), Box(data)).result()
            assert found[0] == zlib.crc32(data)
            return found

    assert run(BALLAST) == run(BALLAST) != run(BALLAST[:-1] + b"!")


def test_miners_run_maps_and_batches_with_such_values(narrow, monkeypatch, tmp_path):
    with world(monkeypatch, tmp_path, [Behaviour(), Behaviour()]), executor(miners=2) as made:
        assert bytes(made.map(lambda index: BALLAST[index], range(3))) == BALLAST[:3]
        assert list(made.map(len, [b"", BALLAST, b"x"], chunksize=3)) == [0, len(BALLAST), 1]
        with joblib.parallel_config(backend="noria", executor=made):
            tasks = [joblib.delayed(len)(BALLAST)] * 2
            assert joblib.Parallel(batch_size=2)(tasks) == [len(BALLAST)] * 2


def test_calls_that_are_pending_at_exit_keep_their_values(tmp_path):
    script = tmp_path / "script.py"
    script.write_text(
        "from functools import partial\n"
        "from noria import LocalExecutor\n"
        "made = LocalExecutor(1, progress=False)\n"
        "made.submit(partial(len, bytes(17 << 20))).add_done_callback(lambda done: print(done.result()))\n"
    )
    (room := tmp_path / "room").mkdir()
    printed = subprocess.check_output([sys.executable, script], env=os.environ | {"TMPDIR": str(room)})
    assert (int(printed), list(room.iterdir())) == (17 << 20, [])


def test_an_array_beyond_the_memory_is_refused_without_a_copy(local, science):
    with pytest.raises(ArchiveTooLarge, match=r"arguments\[0\]: 8000000000000 .*805306368.*NativeExecutor"):
        local.submit(len, np.broadcast_to(1.0, 10**12))


@pytest.mark.soak
def test_the_largest_array_fits_in_the_memory(local, science):
    data = np.arange(96 << 20, dtype=float)
    assert local.submit(np.sum, data).result() == data.sum()
    part = data[:12_500_000]
    assert list(local.map(lambda index: part[index], [1, -1])) == [1, 12_499_999]
    with pytest.raises(UnencodableValue, match=r"67108864.*NativeExecutor"):
        local.submit(np.negative, part).result()
