"""The progress bar: what it shows, when it shows nothing, and that it leaves the terminal alone."""

import io
import os
import re
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path

import pytest
from rich.console import Console

from noria import LocalExecutor
from noria.client import progress
from noria.client.dispatch.submissions import Submissions
from noria.client.files.executor_files import ExecutorFiles
from noria.client.files.inputs import hashing
from noria.client.maps.call_counter import CallCounter
from noria.client.progress import ProgressBar, ProgressState, is_wanted
from noria.work.files.manifest import CHUNK_BYTES
from noria.work.units.ids import BlobId, blob_id
from noria.work.workers import Loading
from tests.client.runtime import python_runtime

PATIENCE = 30.0


def terminal() -> tuple[Console, io.StringIO]:
    written = io.StringIO()
    return Console(file=written, force_terminal=True, width=120, color_system=None), written


class Work:
    """Snapshots that a test changes."""

    def __init__(self, total: int) -> None:
        self.snapshot = ProgressState(0, total, 0, None)

    def __call__(self) -> ProgressState:
        return self.snapshot


def until(true: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not true():
        assert time.monotonic() < deadline
        time.sleep(0.005)


def is_shown() -> bool:
    return any(thread.name == "noria-progress" for thread in threading.enumerate())


@pytest.fixture
def hasty(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(progress, "PATIENCE_SECONDS", 0.0)
    monkeypatch.setattr(progress, "TICK_SECONDS", 0.01)


@pytest.mark.usefixtures("hasty")
def test_calls_and_fuel_are_shown_until_all_are_done() -> None:
    console, written = terminal()
    work = Work(4)
    bar = ProgressBar(work, console)
    bar.start()
    bar.start()
    work.snapshot = ProgressState(3, 4, 12_300_000_000, None)
    until(lambda: "3/4, 12.3 G fuel" in written.getvalue())
    work.snapshot = ProgressState(4, 4, 16_000_000_000, None)
    until(lambda: not is_shown())
    assert "4/4, 16 G fuel" in written.getvalue()
    assert written.getvalue().endswith("\x1b[?25h"), "the cursor is back"
    bar.stop()


@pytest.mark.usefixtures("hasty")
def test_cancelled_calls_end_the_bar_without_filling_it() -> None:
    console, written = terminal()
    counter = CallCounter()
    futures = [Future(), Future(), Future()]
    counter.expect(len(futures))
    for future in futures:
        counter.end_with(future, 1)
    bar = ProgressBar(lambda: ProgressState(counter.ended, 3, 0, None, cancelled=counter.cancelled), console)
    bar.start()
    until(lambda: "0/3" in written.getvalue())
    futures[0].cancel()
    futures[1].set_result(None)
    futures[2].cancel()
    until(lambda: not is_shown())
    assert re.findall(r"\d/\d", written.getvalue())[-1] == "1/3"


@pytest.mark.usefixtures("hasty")
def test_later_calls_get_a_bar_of_their_own() -> None:
    console, written = terminal()
    work = Work(1)
    bar = ProgressBar(work, console)
    bar.start()
    until(lambda: "0/1" in written.getvalue())
    work.snapshot = ProgressState(1, 1, 5, None)
    until(lambda: not is_shown())
    work.snapshot = ProgressState(1, 3, 5, None)
    bar.start()
    until(lambda: "0/2, 0 fuel" in written.getvalue())
    bar.stop()
    assert not is_shown()
    bar.start()
    assert not is_shown(), "stopped for good"


@pytest.mark.usefixtures("hasty")
def test_the_first_compilation_is_shown() -> None:
    console, written = terminal()
    work = Work(1)
    bar = ProgressBar(work, console)
    bar.start()
    for stage, words in (
        ("instrumenting", "preparing"),
        ("compiling", "compiling the runtime, once"),
        ("waiting", "another process"),
    ):
        work.snapshot = ProgressState(0, 1, 0, Loading(stage, 4500, 10_000))
        until(lambda words=words: words in written.getvalue())  # type: ignore[misc]
    work.snapshot = ProgressState(1, 1, 7, None)
    until(lambda: not is_shown())
    assert "45 %" in written.getvalue()


def test_short_work_is_not_shown() -> None:
    console, written = terminal()
    work = Work(1)
    bar = ProgressBar(work, console)
    bar.start()
    work.snapshot = ProgressState(1, 1, 5, None)
    bar.stop()
    assert written.getvalue() == ""


def test_nothing_is_shown_without_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    assert is_wanted(terminal()[0])
    assert not is_wanted(Console(file=io.StringIO()))
    monkeypatch.setenv("TERM", "dumb")
    assert not is_wanted(Console(file=io.StringIO(), force_terminal=True))
    assert is_wanted(Console(file=io.StringIO(), force_jupyter=True))


def test_large_numbers_are_short() -> None:
    assert [progress._short(fuel) for fuel in (0, 999, 1500, 2.5e6, 10**12, 10**18)] == [
        "0", "999", "1.5 k", "2.5 M", "1 T", "1 E"
    ]  # fmt: skip


@pytest.mark.usefixtures("hasty")
def test_hashing_shows_before_the_first_call() -> None:
    console, written = terminal()
    calls = Submissions(lambda **_: None, ExecutorFiles())
    counter = calls.counter
    bar = ProgressBar(
        lambda: ProgressState(counter.ended, counter.expected, 0, None, "", counter.reading), console
    )
    calls.show(bar)
    try:
        calls.files.on_reading(25, 100)
        until(lambda: "reading the files" in written.getvalue() and "25 %" in written.getvalue())
        calls.files.on_reading(100, 100)
        assert (counter.expected, counter.reading) == (0, None)
    finally:
        bar.stop()


@pytest.mark.long
@pytest.mark.usefixtures("hasty")
@pytest.mark.parametrize("is_map", [False, True])
def test_an_executor_shows_how_much_of_a_large_file_is_hashed(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, is_map: bool
) -> None:
    console, written = terminal()
    path, shown = tmp_path / "large", []
    path.write_bytes(b"".join(bytes([quarter]) * CHUNK_BYTES for quarter in range(4)))

    def hash_once_shown(chunk: bytes) -> BlobId:
        if share := 25 * chunk[0]:
            until(lambda: re.search(f"reading the files[^\\n]* {share} %", written.getvalue()))
            shown.append(share)
        return blob_id(chunk)

    monkeypatch.setattr(hashing, "blob_id", hash_once_shown)
    monkeypatch.setattr("noria.client.local_executor.console_for", lambda _: console)
    with LocalExecutor(1, runtime=python_runtime()) as executor:
        size = os.path.getsize
        result = next(executor.map(size, [path])) if is_map else executor.submit(size, path).result()
    assert (result, shown[:3]) == (4 * CHUNK_BYTES, [25, 50, 75])
