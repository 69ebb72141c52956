"""Large arguments, globals and results in this machine's jail."""

import errno
import os
import tracemalloc
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest

from noria import MachineTrouble, NativeExecutor
from noria.native.bootstrap import calls
from noria.native.bootstrap.chunks import call_some
from noria.native.functions import NativeFunction
from noria.work.guest.kinds import UnencodableValue
from tests.native.image_fixtures import script  # noqa: F401
from tests.native.jails import require_jail
from tests.native.warm_jail import send  # noqa: F401

COUNT = 300_000


@pytest.fixture(scope="module")
def executor():
    require_jail()
    with NativeExecutor.local(1) as executor:
        yield executor


@pytest.mark.long
def test_large_values_of_each_kind_go_and_return_unchanged(executor, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    data = os.urandom(2_000_001)
    square = np.arange(2.0 * COUNT).reshape(600, -1)
    arrays = [square, square.T, square[:, ::2], square.astype("M8[s]"), np.frombuffer(data, "u1"), *square]
    others = [data, bytearray(data), "é" * len(data) + "\ud800", {data, data[1:]}, [0.5] * COUNT]
    for values in others, SimpleNamespace(values=others):
        assert executor.submit(lambda value: value, values).result() == values
    future = executor.submit(lambda given: ([*given, given[1][::2]], [*Path().iterdir()]), arrays)
    returned, names = future.result()
    assert (names, dict(future.files)) == ([], {})
    for got, sent in zip(returned, [*arrays, square.T[::2]], strict=True):
        assert (got.dtype, got.flags.fnc, got.flags.writeable) == (sent.dtype, sent.flags.fnc, True)
        assert np.array_equal(got, sent)


@pytest.mark.long
def test_each_call_may_change_its_own_copy_from_the_time_of_its_submit(executor):
    def bump(array, _=None):
        array += 1
        return int(array.sum())

    # It is mapped in the jail, and each copy lies in the same file.
    ones = np.ones(COUNT)
    futures = []
    for _ in range(3):
        futures += executor.submit(bump, ones), executor.submit(lambda: bump(ones))
        ones[1234] += 1
    assert [future.result() - 2 * COUNT for future in futures] == [0, 0, 1, 1, 2, 2]
    assert set(executor.map(partial(bump, ones), range(30))) == {2 * COUNT + 3}
    twins = executor.submit(lambda one, two: (bump(one), bump(two)), ones, ones.copy())
    assert twins.result() == (2 * COUNT + 3,) * 2


@pytest.mark.long
def test_long_arguments_keep_their_identities_and_their_state_at_the_submit(executor):
    def look(row, holder, rows, arrays):
        is_same = rows[7] is row and holder["rows"] is rows and rows[-1] is holder and arrays[0] is arrays[-1]
        row[0] += 100
        return is_same, rows[7][0], sum(int(array.sum()) for array in arrays)

    rows = [[number] for number in range(40_000)]
    holder = {"rows": rows}
    rows.append(holder)
    arrays = [np.full(10_000, number) for number in range(9)]
    futures = []
    for _ in range(2):
        futures.append(executor.submit(look, rows[7], holder, rows, [*arrays, arrays[0]]))
        rows[7][0] += 1
        arrays[8][5] += 1
    assert [future.result() for future in futures] == [(True, 107, 360_000), (True, 108, 360_001)]


@pytest.mark.long
def test_a_large_table_is_held_once_while_it_is_decoded(executor, monkeypatch):
    monkeypatch.setattr("noria.functions.results.decoder.MAX_BYTES", 1 << 20)
    table = pd.DataFrame(
        {number: np.arange(COUNT // 2, dtype="dq"[number % 2]) + number for number in range(17)}
    )
    executor.submit(lambda given: given, table[:1]).result()
    tracemalloc.start()
    back = executor.submit(lambda given: given, table).result()
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 1.5 * table.memory_usage().sum()
    back.iloc[3, 2] = table.iloc[3, 2] = -1
    pd.testing.assert_frame_equal(back, table)


@pytest.mark.long
def test_a_large_object_returns_closed_and_too_large_a_result_is_refused(executor):
    remote = executor.submit(lambda: partial(bytes, b"x" * 2_000_000)).result()
    assert remote() == executor.submit(lambda it: it(), remote).result() == b"x" * 2_000_000
    with pytest.raises(UnencodableValue, match="more than 2,147,483,648 bytes"):
        executor.submit(np.zeros, 3 << 30, "u1").result()


@pytest.mark.long
def test_a_pools_result_repeats_an_object_in_its_output_and_in_its_appendix(send):  # noqa: F811
    first, second, third = send(
        NativeFunction(lambda: [bytearray(800_000)] * 3, pool_watch=lambda _: list).call(())
    )
    assert first is second is third == bytes(800_000)


@pytest.mark.parametrize("make", [bytes, partial(np.zeros, dtype="u1")])
def test_an_automatic_chunk_ends_when_its_results_are_large(make, monkeypatch):
    monkeypatch.setattr(calls, "CHUNK_BYTES_MAX", 25_000)
    results, has_raised = calls.call_isolated(call_some, make, [(10_000,)] * 9, 10**12)
    assert (list(map(len, results)), has_raised) == ([10_000] * 3, False)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::noria.RepeatedRandomNumbers")
def test_a_large_result_is_reused_unless_its_file_is_damaged(tmp_path):
    def run():
        with NativeExecutor.local(1, resume=tmp_path) as executor:
            return executor.submit(os.urandom, 2_000_000).result()

    require_jail()
    first = run()
    assert run() == first
    [saved] = tmp_path.glob("*/values/*")
    saved.write_bytes(bytes(len(first)))
    assert run() not in (first, bytes(len(first)))


@pytest.mark.long
def test_a_large_result_waits_for_room_in_the_resume_folder(tmp_path, monkeypatch):
    def fail_once(*_):
        monkeypatch.undo()
        raise OSError(errno.ENOSPC, "No space left on device")

    require_jail()
    monkeypatch.setattr("noria.native.resume.unit.save_appendix", fail_once)
    with pytest.warns(MachineTrouble, match="No space"), NativeExecutor.local(1, resume=tmp_path) as executor:
        assert executor.submit(bytes, 2_000_000).result() == bytes(2_000_000)
    assert len(list(tmp_path.glob("*/values/*"))) == 1


@pytest.mark.long
def test_values_beyond_a_payload_need_no_option(script):  # noqa: F811
    text = """
        import lab
        lab.BIG[-1] = 7
        run = runner()
        assert run(lambda size: lab.BIG[-size:], 65 << 20)[-1] == run(lambda big: big[-1], lab.BIG) == 7
    """
    script(text, lab="BIG = bytearray(66 << 20)")


@pytest.mark.long
def test_long_lists_in_globals_and_objects_keep_their_identities_and_their_state(script):  # noqa: F811
    text = """
        from functools import partial
        from types import SimpleNamespace
        import lab
        ROWS = [[number] for number in range(30_000)]
        ROWS += ROWS[7], lab.ROWS[7], ROWS
        ROW = ROWS[7]

        def look():
            ROW[0] += 100
            return ROWS[-1] is ROWS and ROWS[-2] is lab.ROWS[7], ROWS[-3][0], ROWS[-2][0]

        def inspect(task):
            return task.row is task.rows[7] and task.me is task and task.rows is not ROWS, task.row[0]

        run = runner()
        task = SimpleNamespace(row=ROW, rows=ROWS)
        task.me = task
        for number in 7, 8:
            ROW[0] = lab.ROWS[7][0] = number
            assert run(look) == run(look) == (True, number + 100, number)
            assert run(inspect, task) == run(partial(inspect, task)) == (True, number)

        run = runner()
        run(lambda: lab.ROWS.append(0))
        assert run(lambda: lab.OTHER) == [1]
        assert run(lambda: len(lab.ROWS)) == 30_001
    """
    script(text, lab="ROWS = [[number] for number in range(30_000)]; OTHER = [1]")
