"""Checkpoints that are folders or lie in one, and the files that get lost beside a checkpoint."""

import gc
import os
from pathlib import Path

import pytest

from noria import FileNotWritten, NativeExecutor, OutOfFuel
from noria.jail import machine
from tests.cli.command import noria
from tests.native.jails import require_jail

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("error::noria.FileNotWritten")]

LOSSES = [5, 1, 2, 3]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    require_jail()
    monkeypatch.chdir(tmp_path)


def local(**options):
    return NativeExecutor.local(memory="256 MiB", **options)


def files_in(folder):
    found = (path for path in Path(folder).rglob("*") if path.is_file())
    return {str(path.relative_to(folder)): path.read_text() for path in found}


def train(place, fails=True):
    """Run one epoch in each attempt, which ends with an exception or a crash."""
    run = Path(place)
    run.mkdir(exist_ok=True)
    first = int((run / "epoch").read_text()) if (run / "epoch").exists() else 0
    for epoch in range(first, len(LOSSES)):
        with (run / "metrics.csv").open("a") as metrics:
            print(epoch, LOSSES[epoch], file=metrics)
        if LOSSES[epoch] == min(LOSSES):
            (run / "models").mkdir()
            (run / "models/best").write_text(f"weights of epoch {epoch}")
        (run / "epoch.new").write_text(str(epoch + 1))
        (run / "epoch.new").replace(run / "epoch")
        if fails and epoch == 1:
            os._exit(1)
        if fails and epoch < 3:
            raise RuntimeError("interrupted")


@pytest.mark.long
@pytest.mark.parametrize("checkpoint", ["run/", pytest.param(Path("run"), marks=pytest.mark.soak)])
def test_a_folder_gives_the_files_of_an_uninterrupted_run(checkpoint):
    with local(checkpoint=checkpoint, retries=3, output="out") as executor:
        future = executor.submit(train, "run")
    train("whole", fails=False)
    assert (future.exception(), future.attempts) == (None, 4)
    assert files_in("out/run") == files_in("whole")


@pytest.mark.long
def test_a_folder_outlasts_its_script_and_is_shown_by_a_failed_future():
    def run():
        with local(checkpoint="run", retries=1, output="out", resume="sweep") as executor:
            return executor.submit(train, "run")

    failed = run()
    path = failed.checkpoint
    assert files_in(path) == {"epoch": "2", "metrics.csv": "0 5\n1 1\n", "models/best": "weights of epoch 1"}
    del failed
    gc.collect()
    assert not path.exists()
    assert run().attempts == 2
    assert files_in("out/run")["metrics.csv"] == "0 5\n1 1\n2 2\n3 3\n"
    assert not list(Path("sweep").rglob("checkpoint-*"))


def test_a_folder_keeps_its_times_links_modes_and_deletions():
    Path("a/run").mkdir(parents=True)
    Path("a/run/first").write_text("given")
    Path("a/data").write_text("input")
    script = """
        cd a/run
        [ -e first ] || { ls -tA; readlink latest; cat ../data; ./10; exit; }
        rm first; mkdir empty; ln -s 10 latest; echo 'echo runs' > 10; chmod +x 10; touch 9; mkfifo pipe
        touch -hd 2001-01-01 latest; touch -d 2002-01-01 9; touch -d 2003-01-01 10; touch -d 2004-01-01 empty
        exit 1
    """
    with local(checkpoint="a/run", retries=1, files=["a"], output="out") as executor:
        shown = executor.submit_command(["sh", "-c", script]).result()
    assert shown.split() == [b"empty", b"10", b"9", b"latest", b"10", b"inputruns"]
    assert files_in("a/run") == {"first": "given"}


@pytest.mark.long
def test_a_call_that_has_saved_nothing_leaves_no_checkpoint():
    with local(checkpoint="run/") as executor:
        future = executor.submit_command(["sh", "-c", "test -d run && exit 3"])
    assert (str(future.exception()), future.checkpoint) == ("sh failed: exit code 3", None)


@pytest.mark.long
def test_a_folder_outlasts_a_time_limit_but_new_times_are_no_progress():
    with local(checkpoint="run/", retries=9, time_limit=1) as executor:
        future = executor.submit_command(["sh", "-c", "cat run/a; echo same > run/a; sleep 100"])
    with pytest.raises(OutOfFuel, match="without a new complete checkpoint"):
        future.result()
    assert (future.attempts, files_in(future.checkpoint)) == (3, {"a": "same\n"})


@pytest.mark.long
@pytest.mark.parametrize(
    ("place", "checkpoint"), [pytest.param(".", "epoch", marks=pytest.mark.soak), ("run", "run/epoch")]
)
def test_a_warning_names_the_files_that_were_dropped_beside_one_file(place, checkpoint):
    def attempt():
        try:
            train(place)
        except RuntimeError:
            # Such a draft of the next version is no loss.
            Path(place, "epoch.new").write_text("ha")
            raise

    with (
        pytest.warns(FileNotWritten) as caught,
        local(checkpoint=checkpoint, retries=3, output="out") as executor,
    ):
        assert executor.submit(attempt).exception() is None
    (warning,) = caught
    assert f"wrote '{Path(place, 'metrics.csv')}', '{Path(place, 'models/best')}', but" in str(
        warning.message
    )


@pytest.mark.long
def test_nothing_warns_if_the_next_attempt_starts_anew_or_misses_nothing():
    script = "[ -e state ] || { echo 1 > new; mv new state; exit 1; }; echo 1 > result"
    with local(checkpoint="state", retries=1, output="out", files=[]) as executor:
        assert executor.submit_command(["sh", "-c", script]).exception() is None
        failing = executor.submit_command(["sh", "-c", "echo 1 > other; exit 1"])
    assert (failing.attempts, failing.record.reports) == (2, b"")


@pytest.mark.long
def test_a_retry_declares_a_checkpoint_that_has_proved_to_be_a_folder(monkeypatch):
    def start(self, owner, call, *rest, **options):
        names.append(call.checkpoint)
        return original(self, owner, call, *rest, **options)

    names = []
    original = machine.Machine.start
    monkeypatch.setattr(machine.Machine, "start", start)
    with local(checkpoint="run", retries=1) as executor:
        executor.submit(train, "run").exception()
    assert names == ["run", "run/"]


def test_a_given_file_cannot_stand_where_the_checkpoint_needs_a_folder():
    Path("run").write_text("a file")
    with (
        local(checkpoint="run/", files=["run"]) as executor,
        pytest.raises(ValueError, match="needs a folder"),
    ):
        executor.submit_command(["true"])


@pytest.mark.long
def test_the_command_line_continues_from_a_folder_after_its_signal():
    options = "--checkpoint", "run/", "--signal", "USR1@29", "--time-limit", "30", "--output-dir", "out"
    script = "[ -e run/a ] && exit; trap 'echo saved > run/a; exit 1' USR1; sleep 100 & wait"
    runs = [noria("job", "run", "--native", "--local", *options, "--", "sh", "-c", script) for _ in range(2)]
    assert [run.returncode for run in runs] == [11, 0]
    assert Path("out/run/a").read_text() == "saved\n"
