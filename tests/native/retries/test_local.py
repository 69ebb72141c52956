"""Retries and checkpoints, as a user meets them on this machine's jail."""

import gc
import os
import random
import subprocess
import sys
import time
from pathlib import Path

import joblib
import pytest

import noria.joblib  # noqa: F401
from noria import (
    FileNotSent,
    FileNotWritten,
    NativeExecutor,
    OutOfFuel,
    ProgramFailed,
    SandboxWarning,
    UnencodableValue,
)
from noria.native.local import LocalJob
from noria.native.retries.record import AttemptRecord
from noria.native.retries.series import AttemptSeries
from tests.native.jails import require_jail

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:.* wrote its checkpoint")]

COUNT = ["sh", "-c", "(cat state; printf x) > new; mv new state; grep xxx state"]
"""Succeeds at its third attempt."""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    require_jail()
    monkeypatch.chdir(tmp_path)


def local(*workers, **options):
    return NativeExecutor.local(*workers, memory="256 MiB", **options)


def spell(word):
    """Add a letter in each attempt. The first one raises, and later ones crash."""
    state = Path("state")
    done = state.read_text() if state.exists() else ""
    print(f"found {done!r}")
    if len(done) == len(word):
        return done
    state.write_text(done + word[len(done)])
    if done:
        os._exit(1)
    raise ValueError("not yet")


@pytest.mark.long
def test_each_call_of_a_map_continues_from_its_own_checkpoint():
    with local(retries=2, checkpoint="state") as executor:
        assert list(executor.map(spell, ["ab", "c", "c"])) == ["ab", "c", "c"]
    assert executor.stats().done == 3 + 2 + 2


def test_only_a_checkpoint_that_is_written_in_place_brings_a_warning():
    with pytest.warns(FileNotWritten) as caught, local(retries=2, checkpoint="state") as executor:
        futures = executor.submit_command(COUNT), executor.submit(spell, "a")
    assert [future.result() for future in futures] == [b"xxx\n", "a"]
    assert [str(each.message).split(".")[0] for each in caught] == [
        "spell wrote its checkpoint 'state' in place"
    ]


@pytest.mark.long
def test_the_last_error_leaves_a_checkpoint_with_which_another_call_can_start():
    with local(retries=1, checkpoint=Path("state")) as executor:
        future = executor.submit(spell, "abc")
    assert isinstance(future.exception(), ProgramFailed)
    assert str(future.exception()) == "spell failed: exit code 1"
    assert (future.attempts, future.log) == (2, "found ''\nfound 'a'\n")
    path = future.checkpoint
    Path("state").write_bytes(path.read_bytes())
    del future
    gc.collect()
    assert not path.exists()
    with local(retries=1, checkpoint="state", files=["state"]) as executor:
        future = executor.submit(spell, "xyz")
    assert (future.result(), future.checkpoint, Path("state").read_text()) == ("abz", None, "ab")


@pytest.mark.long
def test_a_later_run_continues_from_the_checkpoint_unless_the_call_has_changed():
    def run(**env):
        with local(resume="run", changed="rerun") as executor:
            return executor.options(checkpoint="state", env=env).submit(spell, "a")

    assert isinstance(run().exception(), ValueError)
    assert run(MODE="other").log == "found ''\n"
    assert run(MODE="other").result() == "a"
    assert run(MODE="other").is_reused


@pytest.mark.long
@pytest.mark.parametrize(("error", "allowed"), [(SandboxWarning, FileNotSent), (FileNotSent, SandboxWarning)])
def test_a_call_fails_for_what_a_killed_attempt_has_missed(monkeypatch, capsys, error, allowed):
    def start(variable, file):
        if not Path("state").exists():
            print("once")
            Path("new").write_text(f"{os.environ.get(variable[::-1])} {Path(file[::-1]).exists()}")
            Path("new").replace("state")
            os._exit(1)
        return Path("state").read_text()

    monkeypatch.setenv("RATE", "1")
    Path("first.pt").write_text("weights")
    with local(retries=1, checkpoint="state", logs=True, allow=[allowed]) as executor:
        future = executor.submit(start, "ETAR", "tp.tsrif")
    assert (type(future.exception()), future.log) == (error, "once\n")
    assert [line.split()[-1] for line in capsys.readouterr().err.splitlines()] == ["once", "follows]"]


@pytest.mark.long
@pytest.mark.parametrize("mode", ["w", "wb", "r+b", "a"])
def test_a_write_that_an_exception_ends_does_not_count(mode):
    def tear():
        print(Path("state").read_text())
        with Path("state").open(mode) as file:
            file.write(b"ha" if "b" in mode else "ha")
            raise KeyError(mode)

    Path("state").write_text("good")
    with local(retries=1, checkpoint="state", files=["state"]) as executor:
        future = executor.submit(tear)
    assert isinstance(future.exception(), KeyError)
    assert future.log.count("good\n") == future.log.count("may be half-written") == 2


@pytest.mark.long
def test_the_checkpoint_opens_like_any_other_file():
    def write(name):
        with Path(name).open("w", encoding="utf-16", newline="\r\n") as file:
            file.write("é\n")
        return file.mode, file.closed, file.name == name, Path(name).read_bytes()

    with local(checkpoint="state") as executor:
        assert executor.submit(write, "state").result() == write("other")


@pytest.mark.long
def test_all_attempts_have_one_random_stream_and_other_nonces():
    def draw():
        print(random.random())
        raise ValueError

    with local(retries=2, seed=1) as executor:
        logs = [
            future.exception() and future.log.split()
            for future in [executor.submit(draw), executor.submit(draw)]
        ]
    assert [(len(log), len(set(log))) for log in logs] == [(3, 1), (3, 1)]
    assert logs[0] != logs[1]
    record = AttemptRecord()
    first = record.nonce
    record.note_failure(None, is_final=False)
    assert record.nonce != first


@pytest.mark.long
def test_a_time_limit_without_progress_ends_the_retries():
    with local(retries=9, checkpoint="state", time_limit=1) as executor:
        future = executor.submit_command(["sh", "-c", "echo same > new; mv new state; sleep 100"])
    with pytest.raises(OutOfFuel, match="save 'state' more often"):
        future.result()
    assert future.attempts == 3


@pytest.mark.long
def test_one_attempt_without_progress_does_not_end_the_retries(monkeypatch):
    def lose_every_other(series, result):
        return None if series.record.ended in (0, 2) else new_checkpoint(series, result)

    new_checkpoint = AttemptSeries._new_checkpoint
    monkeypatch.setattr(AttemptSeries, "_new_checkpoint", lose_every_other)
    script = "grep -sx xx state && exit; printf x | cat - state > new; mv new state; sleep 100"
    with local(retries=9, checkpoint="state", time_limit=2) as executor:
        future = executor.submit_command(["sh", "-c", script])
    assert (future.exception(), future.attempts) == (None, 5)


def test_a_result_that_cannot_travel_is_not_computed_again():
    with local(retries=3) as executor:
        future = executor.submit(lambda: (n for n in range(3)))
    assert (type(future.exception()), future.attempts) == (UnencodableValue, 1)


@pytest.mark.long
@pytest.mark.parametrize("method", ["cancel", "stop"])
def test_a_call_can_be_cancelled_between_its_attempts(method, monkeypatch):
    has_room = LocalJob._has_room
    monkeypatch.setattr(LocalJob, "_has_room", lambda job, call: has_room(job, call) and not job.view().done)
    with local(retries=5) as executor:
        future = executor.submit_command(["false"])
        while executor.stats().units < 2:
            time.sleep(0.01)
        assert getattr(future, method)()
    assert (future.cancelled(), future.attempts, future.cost) == (True, 1, 0)


@pytest.mark.long
def test_a_retry_goes_before_the_calls_that_have_not_begun():
    with local(1, retries=2, checkpoint="state") as executor:
        first = executor.submit_command(COUNT)
        executor.submit_command(["true"]).result()
        assert first.result(0) == b"xxx\n"


@pytest.mark.long
@pytest.mark.parametrize("how", ["cancel_futures", "stop_running"])
def test_a_shutdown_ends_endless_retries(how):
    executor = local(retries=10**9)
    futures = [executor.submit_command(["false"]) for _ in range(4)]
    while futures[0].attempts < 3:
        time.sleep(0.01)
    executor.shutdown(**{how: True})
    assert all(future.cancelled() or isinstance(future.exception(0), ProgramFailed) for future in futures)


@pytest.mark.long
def test_a_script_that_ends_waits_for_the_retries_of_a_dropped_executor():
    script = (
        "import noria; noria.NativeExecutor.local(retries=2, checkpoint='state')"
        f".submit_command({COUNT}).add_done_callback(lambda future: print(future.result()))"
    )
    assert subprocess.check_output([sys.executable, "-c", script], timeout=100) == b"b'xxx\\n'\n"


def test_a_checkpoint_that_may_be_meant_as_the_result_is_not_deleted_silently():
    with (
        pytest.warns(FileNotWritten, match="another name"),
        local(checkpoint="state", output="out") as executor,
    ):
        executor.submit_command(["sh", "-c", "echo 1 > state"]).result()


@pytest.mark.parametrize(
    "options",
    [
        *({"retries": value} for value in (-1, 1.5, True, "2")),
        *({"checkpoint": value} for value in ("../x", "/x", "a/../b", "a//", ".", ".noria", "tmp", "tmp/x")),
        *({"checkpoint": value} for value in ("x" * 101, "x/" * 9, "x\n", True)),
        {"checkpoint": "state", "replicas": 2},
    ],
)
def test_a_wrong_option_is_named(options):
    with pytest.raises(ValueError, match=f"^{next(iter(options))} "):
        NativeExecutor(**options)


@pytest.mark.parametrize("options", [{"retries": 1}, {"checkpoint": "state"}])
def test_whatever_groups_calls_is_refused(options):
    dask = pytest.importorskip("dask")
    with local(**options) as executor:
        with pytest.raises(ValueError, match="chunksize groups"):
            executor.map(abs, range(4), chunksize=2)
        with pytest.raises(ValueError, match="joblib groups"):
            joblib.parallel_config(backend="noria", executor=executor)
        with pytest.raises(ValueError, match="Dask groups"):
            dask.delayed(abs)(1).compute(scheduler=executor)
