"""A call in the sandbox reads the real time, in the user's zone."""

import dataclasses
import datetime
import io
import operator
import os
import sqlite3
import stat
import time
import zipfile
from contextlib import closing
from pathlib import Path
from time import time as imported_time

import numpy as np
import pandas as pd
import pytest

from noria import LocalExecutor
from noria.batch.folder import UnitFolder
from noria.batch.map import ScriptMap, run_map
from noria.batch.units import UnitLimits
from tests.client.runtime import python_runtime

pytestmark = pytest.mark.slow
BERLIN = "/usr/share/zoneinfo/Europe/Berlin"
SUMMER = 1_690_000_000
AHEAD_SECONDS = 2
"""The clock counts fuel, so it may be ahead of the real one by what a short call burns."""


@pytest.fixture(scope="module")
def executor():
    with LocalExecutor(1, runtime=python_runtime()) as made:
        yield made


@dataclasses.dataclass
class Row:
    created: datetime.datetime = dataclasses.field(default_factory=datetime.datetime.now)


def query(expression):
    with closing(sqlite3.connect(":memory:")) as connection:
        return connection.execute(f"select {expression}").fetchone()[0]


def seconds(_, default=time.time_ns):
    return [
        imported_time(),
        default() / 1e9,
        time.clock_gettime(time.CLOCK_REALTIME),
        time.mktime(time.localtime()),
        time.mktime(time.strptime(time.ctime())),
        datetime.datetime(*time.gmtime()[:6], tzinfo=datetime.UTC).timestamp(),
        datetime.datetime.today().timestamp(),
        Row().created.timestamp(),
        int(query("strftime('%s', 'now')")),
        int(query("strftime('%s', current_timestamp)")),
        datetime.datetime.fromisoformat(query("datetime('now', 'localtime')")).timestamp(),
    ]


def scientific_seconds(_):
    assert np.datetime64("today") == np.datetime64(datetime.date.today())
    local = pd.Timestamp.now(), pd.to_datetime("today")
    return [int(np.datetime64("now").astype("int64")), *(each.to_pydatetime().timestamp() for each in local)]


def assert_present(read):
    before = int(time.time())
    found = read()
    assert before <= min(found) <= max(found) <= time.time() + AHEAD_SECONDS


@pytest.mark.parametrize("zone", ["UTC0", "XYZ-13"])
def test_every_clock_shows_the_present(executor, move_to, zone):
    move_to(zone)
    assert_present(lambda: executor.submit(seconds, 0).result())
    assert_present(lambda: list(executor.map(seconds, [0, 0], chunksize=2))[1])


def test_a_clock_may_be_the_function_or_come_with_an_argument(executor):
    assert_present(lambda: [executor.submit(time.time).result()])
    assert_present(lambda: executor.submit(lambda given: given(0), seconds).result())


def archived():
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr("a", "b")
    return file.getvalue()


def compressed():
    import gzip

    return gzip.GzipFile(fileobj=(file := io.BytesIO()), mode="wb").close() or file.getvalue()


def test_a_library_that_reads_the_clock_itself_gets_the_present(executor):
    def zipped():
        entry = zipfile.ZipFile(io.BytesIO(executor.submit(archived).result())).getinfo("a")
        # This format rounds down to even seconds.
        return [datetime.datetime(*entry.date_time).timestamp() + 1]

    assert_present(zipped)
    assert_present(
        lambda: [int.from_bytes(executor.submit(operator.call, compressed).result()[4:8], "little")]
    )


@pytest.mark.long
def test_a_table_among_the_arguments_gets_the_present(science):
    with LocalExecutor(1, runtime=science) as made:
        found = made.submit(lambda hours: hours.astype("M8[s]"), pd.Series(["12:30"])).result()
    assert abs(found[0] - pd.Timestamp.now()) < pd.Timedelta(days=1)


@pytest.mark.long
def test_numpy_and_pandas_read_the_present(science, move_to):
    move_to("XYZ-13")
    with LocalExecutor(1, runtime=science) as made:
        assert_present(lambda: list(made.map(scientific_seconds, [0] * 3, chunksize=3))[2])


@pytest.mark.long
def test_the_clock_leaves_positions_their_64_bits(science):
    def ranks():
        order = np.arange(70_000.0).argsort()
        return order[:2], (order * order)[-1], time.time()

    with LocalExecutor(1, runtime=science) as made:
        order, square, _ = made.submit(ranks).result()
    assert (order.dtype, square) == (np.int64, 69_999**2)


def test_a_scientific_chunk_may_build_its_function_again(science):
    seen = []

    def note(number):
        seen.append(time.time())
        return np.int64(number + len(seen))

    with LocalExecutor(1, runtime=science) as made:
        assert list(made.map(note, range(3), chunksize=3)) == [1, 2, 3]


@pytest.mark.skipif(not Path(BERLIN).exists(), reason="the system has no time zones")
def test_a_zone_has_its_history_and_the_option_env_replaces_it(executor, move_to):
    move_to("Europe/Berlin")
    stamps = [SUMMER, 1_700_000_000, 300_000_000]
    assert list(executor.map(time.ctime, stamps, chunksize=3)) == list(map(time.ctime, stamps))
    with LocalExecutor(1, runtime=python_runtime(), env={"TZ": "Asia/Tokyo"}) as other:
        assert other.submit(datetime.datetime.fromtimestamp, 0).result().hour == 9


def written_file_times(path):
    path.write_text("new")
    found = [path.stat().st_mtime, next(os.scandir()).stat().st_mtime_ns / 1e9]
    found.append(path.stat()[stat.ST_MTIME])
    os.utime(path, (SUMMER, SUMMER))
    assert path.stat().st_mtime == SUMMER
    return found


def test_a_file_that_a_call_has_written_is_new(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with LocalExecutor(1, runtime=python_runtime(), output="out") as made:
        assert_present(lambda: made.submit(lambda: written_file_times(Path("new"))).result())


TIME_READERS = (
    lambda path: path.stat().st_mtime_ns,
    lambda path: path.stat()[stat.ST_MTIME],
    lambda path: path.stat()[-3:],
)


def test_only_a_call_that_uses_the_time_of_a_sent_file_fails(tmp_path, monkeypatch):
    def newest(*paths):
        return max(paths, key=os.path.getmtime, default=None)

    monkeypatch.chdir(tmp_path)
    Path("old").touch()
    with LocalExecutor(1, runtime=python_runtime(), files=["old"]) as made:
        for function in newest, *TIME_READERS:
            assert "time of a sent file" in str(made.submit(function, Path("old")).exception())
        assert made.submit(newest).result() is None
        assert made.submit(lambda path, at: path.stat()[at or stat.ST_MTIME], Path("old"), 6).result() == 0
    with LocalExecutor(1, runtime=python_runtime(), allow=["SandboxWarning"]) as made:
        assert made.submit(newest, Path("old")).result() == Path("old")


def test_seeds_from_the_clock_differ_between_calls(executor):
    assert len(set(executor.map(lambda _: time.time_ns(), range(6), chunksize=2))) == 6
    assert len(set(executor.map(lambda _: os.getpid(), range(3), chunksize=1))) == 3


def test_a_resumed_run_keeps_the_time_and_the_zone_of_its_first(tmp_path, move_to, monkeypatch):
    def run(count):
        with LocalExecutor(1, runtime=python_runtime(), resume=tmp_path) as made:
            futures = [made.submit(lambda _: (time.time(), time.timezone), each) for each in range(count)]
        return [future.is_reused for future in futures], [future.result() for future in futures]

    move_to("XYZ-13")
    _, [first] = run(1)
    move_to("UTC0")
    monkeypatch.setattr("noria.functions.preludes.clock.time.time_ns", lambda: SUMMER * 10**9)
    reused, [again, new] = run(2)
    assert (reused, again, new[1]) == ([True, False], first, -13 * 3600)
    assert abs(new[0] - first[0]) < 1


def test_a_script_reads_the_present_and_still_resumes(tmp_path, move_to):
    def run(results):
        request = ScriptMap(script, None, results)
        return run_map(request, UnitFolder(script=script), UnitLimits(10**10, 60), 1)

    python_runtime()
    move_to("XYZ-13")
    script = tmp_path / "when.py"
    script.write_text("from time import *\nNOW = time()\ndef main():\n    return NOW, timezone\n")
    records = []
    assert_present(lambda: run(records.append) and records[0]["result"][:1])
    assert records[0]["result"][1] == -13 * 3600
    assert [run(tmp_path / "out").earlier for _ in range(2)] == [0, 1]
