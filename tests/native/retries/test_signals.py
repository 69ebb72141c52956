"""The signal before a call's time limit."""

import os
import signal
import sys
import time
from pathlib import Path

import msgspec
import pytest

from noria import FileNotWritten, NativeExecutor, ProgramFailed
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND, Call, InvalidCall, pack_header
from noria.native.limits import NativeCallOptions
from noria.native.retries.series import AttemptSeries
from tests.native.jails import require_jail


@pytest.fixture
def executor(tmp_path, monkeypatch):
    """Its calls get their signal after two seconds."""
    require_jail()
    monkeypatch.chdir(tmp_path)
    with NativeExecutor.local(memory="256 MiB", time_limit=60, signal="USR1@58") as executor:
        yield executor


def count(code):
    """Save in place and exit in the handler, as scripts for Slurm do."""

    def save(*_):
        file = os.open("state", os.O_WRONLY | os.O_CREAT)
        os.write(file, b"saved")
        os.close(file)
        sys.exit(code)

    if code is None:
        return None
    if Path("state").exists():
        return Path("state").read_text()
    signal.signal(signal.SIGUSR1, save)
    time.sleep(100)
    return None


@pytest.mark.long
@pytest.mark.parametrize("code", [0, 1])
def test_a_call_saves_at_its_signal_and_goes_on_in_the_next_attempt(executor, code, monkeypatch):
    def order(series, future, **options):
        if future.attempts:
            series.call = msgspec.structs.replace(series.call, signal="", signal_seconds=0)
        original(series, future, **options)

    # On a busy machine, a new jail may still import its modules when the signal comes. So the first attempt
    # gets a warm jail, and the second no signal.
    original = AttemptSeries.order
    monkeypatch.setattr(AttemptSeries, "order", order)
    view = executor.options(checkpoint="state", retries=1)
    view.options(signal="").submit(count, None).result()
    with pytest.warns(FileNotWritten, match="in place") as caught, view:
        future = view.submit(count, code)
    assert (future.result(), future.attempts) == ("saved", 2)
    assert all("in place" in str(each.message) for each in caught)
    assert "got its signal before the time limit" in future.log


@pytest.mark.long
def test_a_signal_that_brings_no_progress_ends_the_retries(executor):
    began = time.monotonic()
    future = executor.options(checkpoint="state", retries=9, signal="TERM@59").submit_command(
        ["sleep", "100"]
    )
    with pytest.raises(ProgramFailed, match="signal SIGTERM"):
        future.result()
    assert future.attempts == 2
    assert time.monotonic() - began >= 2
    # The node starts its clock later than the jail, so it may bill less than the second before the signal.
    assert 0 < future.fuel / FUEL_PER_CORE_SECOND < 60


@pytest.mark.long
def test_a_signal_gives_no_time_beyond_the_limit(executor):
    script = "trap 'echo got >&2' USR1; while :; do sleep 0.05; done"
    future = executor.options(time_limit=3, signal="USR1@2").submit_command(["sh", "-c", script])
    assert "reached its time limit of 3 s" in str(future.exception())
    assert (future.log.count("got\n"), future.fuel) == (1, 3 * FUEL_PER_CORE_SECOND)


@pytest.mark.long
def test_a_call_that_may_have_stopped_early_does_not_count_as_finished_silently(executor):
    view = executor.options(checkpoint="run/", signal="USR1@59")
    with pytest.warns(FileNotWritten, match="counts as finished"):
        view.submit_command(["sh", "-c", "trap 'kill $!; wait; exit 0' USR1; sleep 100 & wait"]).result()


@pytest.mark.slow
def test_a_quick_call_gets_no_signal_and_shares_no_unit(executor):
    assert executor.submit_command(["true"]).result() == b""
    with pytest.raises(ValueError, match=r"^signal applies to single calls"):
        executor.map(abs, range(4), chunksize=2)
    assert list(executor.options(signal="").map(abs, [-1, -2], chunksize=2)) == [1, 2]


@pytest.mark.parametrize(
    ("given", "expected"), [("USR1", ("USR1", 60)), ("SIGTERM@5m", ("TERM", 300)), ("INT@0.5", ("INT", 1))]
)
def test_the_option_is_written_as_for_slurm(given, expected):
    header = NativeCallOptions(signal=given).header()
    assert (header.signal, header.signal_seconds) == expected


@pytest.mark.parametrize("given", ["KILL@5", "USR1@", "USR1@0", "USR1@1h", "@60", "USR1@soon", 10, True])
def test_a_wrong_signal_is_named(given):
    with pytest.raises(ValueError, match=r"^signal "):
        NativeExecutor(signal=given)


@pytest.mark.parametrize(("name", "seconds"), [("STOP", 1), ("USR1", 0), ("", 1), ("USR1", 10)])
def test_a_miner_refuses_a_signal_that_no_client_would_order(name, seconds):
    with pytest.raises(InvalidCall):
        pack_header(Call(1, 1 << 30, 10, b"", ("true",), signal=name, signal_seconds=seconds))
