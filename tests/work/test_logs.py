"""A running unit's log can be read, and a long log keeps its start and its end."""

import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria import LocalExecutor, NativeExecutor, UnitFailed, _core
from noria.work.units.logs import CUT, LOG_BYTES_MAX, LogBuffer, clip, marked
from noria.work.workers import UnitFuture
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail
from tests.work.clipped_logs import check_clipped, rows
from tests.work.modules import ECHO, READ, command, write


@pytest.mark.parametrize("piece_bytes", [1000, 70_000, 1 << 20])
@pytest.mark.parametrize("whole", [rows(40_000), b"0123456789" * 40_000], ids=["lines", "one line"])
def test_a_log_says_how_much_it_lacks_however_often_it_is_clipped(whole, piece_bytes):
    log = b""
    for at in range(0, len(whole), piece_bytes):
        log = clip(log + clip(whole[at : at + piece_bytes]))
    for limit in LOG_BYTES_MAX, 16 << 10:
        log = clip(log, limit)
        assert limit * 0.9 < len(log) < limit
        check_clipped(log, whole, is_between_lines=b"\n" in whole)


def test_an_inexact_gap_stays_inexact_and_forged_ones_break_no_limit():
    assert b"at least 1" in clip(
        rows(5000) + b"[noria: at least 99,999 bytes are missing here]\n" + rows(5000)
    )
    assert len(clip(b"[noria: at least 9999999999999999999 bytes are missing here]" * 5000)) < LOG_BYTES_MAX


def test_a_log_without_its_end_stops_after_a_whole_line():
    assert marked(rows(1000)[:999], 1000) == rows(1000)[:999]
    assert marked(rows(1000)[:1000], 1000) == rows(128) + CUT


def print_rows(count, is_fatal):
    for first in range(0, count, 1000):
        print("".join(f"row {number}\n" for number in range(first, first + 1000)), end="", flush=True)
    if is_fatal:
        os.abort()


@pytest.mark.slow
@pytest.mark.parametrize("is_native", [False, True])
def test_a_futures_long_log_has_its_start_and_its_end(is_native):
    (require_jail if is_native else python_runtime)()
    with (NativeExecutor.local if is_native else LocalExecutor)(1, progress=False, logs=False) as executor:
        futures = {count: executor.submit(print_rows, count, False) for count in (7000, 10_000, 30_000)}
        with pytest.raises(UnitFailed) as raised:
            executor.submit(print_rows, 30_000, True).result()
    assert futures.pop(7000).log.encode() == rows(7000)
    for count, future in futures.items():
        check_clipped(future.log.encode(), rows(count))
    assert "row 29999" in "".join(raised.value.__notes__)


@pytest.mark.parametrize("engine", ["wasmtime", "wasmi"])
@pytest.mark.parametrize("capacity", [0, 7, 40_000, 1 << 20])
def test_a_tail_holds_the_end_of_the_whole_log_and_changes_no_outcome(tmp_path, engine, capacity):
    program = _core.Sandbox(tmp_path, engine).load(command(READ + write(1) + write(2) * 5))
    data = bytes(range(251)) * 120
    tail = _core.LogTail(capacity)
    tailed = program.run(data, 10**7, tail=tail)
    plain = program.run(data, 10**7)
    for name in ("status", "output", "log", "fuel"):
        assert getattr(tailed, name) == getattr(plain, name)
    offset = max(0, 5 * len(data) - capacity)
    assert tail.take() == (offset, (5 * data)[offset:])
    # The engine repeats a run after a trap in optimised code.
    program.run(data, 10**7, tail=tail)
    assert tail.take() == (5 * len(data), b"")


def test_a_sealed_unit_gets_no_hook(tmp_path):
    with pytest.raises(ValueError, match="no live log"):
        _core.Sandbox(tmp_path).load(ECHO).run(b"", 1, bytes(32), tail=_core.LogTail(9))
    with pytest.raises(ValueError, match="no live log"):
        UnitFuture(None, b"", 1, print, job=1, on_log=print)


@pytest.mark.long
@given(st.lists(st.tuples(st.integers(0, 60), st.integers(1, 30)), min_size=1), st.integers(0, 99))
def test_a_buffer_returns_only_true_bytes_and_always_the_newest(writes, position):
    whole = bytes(range(99))
    buffer = LogBuffer(20)
    for offset, length in writes:
        buffer.write(offset, whole[offset : offset + length])
    offset, data = buffer.read(position)
    assert buffer.end == max(map(sum, writes))
    assert offset >= position
    assert data == whole[offset : buffer.end]
    assert (position < buffer.end) <= len(data) <= 20
