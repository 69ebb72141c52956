"""`NativeExecutor`, as a user meets it on this machine's jail."""

import os
import random
import subprocess
import sys
import time
import tracemalloc
from concurrent.futures import CancelledError, wait
from pathlib import Path

import joblib
import msgspec
import pytest

import noria.joblib
from noria import (
    CannotTravel,
    FileNotWritten,
    JobError,
    MemoryLimitReached,
    NativeExecutor,
    OutOfFuel,
    ProgramFailed,
    Remote,
)
from noria.client.files.executor_files import ExecutorFiles
from noria.jail.protocol.calls import FOLDER_BYTES_MAX, FUEL_PER_CORE_SECOND
from noria.native.limits import limits_of
from noria.native.private_folder import PrivateFolder
from noria.primitives.disk.temporary import LOCK
from tests.native.jails import require_jail


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")


@pytest.fixture(scope="module")
def needs_jail():
    require_jail()


@pytest.fixture(scope="module")
def executor(needs_jail):
    with NativeExecutor.local(memory="512 MiB") as executor:
        yield executor


@pytest.mark.parametrize(
    ("options", "limits"),
    [
        ((None, None, None), (1, 2 << 30, 3600)),
        ((4, None, "6h"), (4, 8 << 30, 21_600)),
        ((1, "16 GiB", "1.5 min"), (1, 16 << 30, 90)),
        ((1, "2GB", 0.5), (1, 2 * 10**9, 1)),
        ((1, 1 << 30, "2d"), (1, 1 << 30, 172_800)),
    ],
)
def test_limits_are_read_with_their_units(options, limits):
    call = limits_of(*options)
    assert (call.cores, call.memory_bytes, call.seconds) == limits


@pytest.mark.parametrize("make", [NativeExecutor, NativeExecutor.local])
@pytest.mark.parametrize(
    ("name", "value"),
    [
        *[("audit", 0.1), ("sample", 0.1), ("confidence", 0.9), ("dispute", True), ("confidential", "x")],
        *[("public", True), ("fuel_limit", 10), ("runtime", "python"), ("cores_per_call", 0)],
        *[("memory", 16), ("memory", "much"), ("time_limit", "6 weeks"), ("time_limit", -1)],
    ],
)
def test_a_wrong_option_is_named_before_anything_starts(make, name, value):
    with pytest.raises(ValueError, match=f"^{name} "):
        make(**{name: value})


def test_a_call_must_fit_the_tier_and_the_machine():
    with pytest.raises(ValueError, match="2,000 core hours"):
        NativeExecutor(cores_per_call=100, time_limit="1d")
    with pytest.raises(ValueError, match=r"memory must be at most .* on this machine"):
        NativeExecutor.local(memory="900 TiB")
    with pytest.raises(TypeError, match="cores"):
        NativeExecutor.local(cores=2)


def test_only_native_folders_may_exceed_the_sandbox():
    Path("big").touch()
    os.truncate("big", 1 << 30)
    with pytest.raises(CannotTravel, match=r"900 MiB.*NativeExecutor"):
        ExecutorFiles(["big"])
    assert ExecutorFiles(["big"], bytes_max=FOLDER_BYTES_MAX).snapshot().shared["big"].size == 1 << 30
    os.truncate("big", FOLDER_BYTES_MAX + 1)
    with pytest.raises(CannotTravel, match="16,384 MiB"):
        NativeExecutor.local(files=["big"])


def test_a_new_folder_removes_only_those_of_dead_processes(tmp_path, monkeypatch):
    monkeypatch.setattr("noria.primitives.disk.temporary.ON_DISK", tmp_path)
    monkeypatch.delenv("TMPDIR", raising=False)
    living = PrivateFolder()
    for name in ("noria-native-dead", "other"):
        (tmp_path / name).mkdir()
        (tmp_path / name / LOCK).touch()
    (tmp_path / "noria-native-link").symlink_to("other")
    PrivateFolder().remove()
    assert {path.parent.name for path in tmp_path.glob(f"*/{LOCK}")} == {
        living.path.name,
        "other",
        "noria-native-link",
    }


@pytest.mark.long
def test_dask_shuffles_without_a_shared_disk_or_is_refused(executor):
    dask = pytest.importorskip("dask")
    numbers = pytest.importorskip("dask.bag").from_sequence(range(6), npartitions=2)
    with dask.config.set({"dataframe.shuffle.method": None}):
        early = numbers.groupby(lambda n: n % 2)
        with pytest.raises(CannotTravel, match="share no disk"):
            early.compute(scheduler=executor)
        groups = numbers.groupby(lambda n: n % 2).compute(scheduler=executor)
    assert {key: sorted(group) for key, group in groups} == {0: [0, 2, 4], 1: [1, 3, 5]}


@pytest.mark.long
def test_calls_return_values_logs_and_errors_and_take_futures(executor):
    first = executor.submit(lambda: print("hello") or subprocess.check_output(["echo", "6"]))
    second = executor.submit(lambda texts, by: int(texts[0]) * by, [first], by=7)
    assert (second.result(), first.log, first.cost, first.files) == (42, "hello\n", 0, {})
    assert 0 < second.fuel < 60 * FUEL_PER_CORE_SECOND
    with pytest.raises(ZeroDivisionError):
        executor.submit(abs, executor.submit(lambda: 1 / 0)).result()
    double = executor.submit(lambda: lambda n: 2 * n).result()
    assert isinstance(double, Remote)
    assert executor.submit(lambda own: own(4), double).result() == 8
    with pytest.raises(ValueError, match=r"future\.cost"):
        executor.estimate(abs, [1])
    with pytest.raises(JobError, match="free"):
        executor.top_up("1 NOR")


@pytest.mark.slow
def test_calls_with_other_packages_share_a_jail_and_its_imports():
    def mark(*_):
        return vars(sys).setdefault("mark", os.urandom(8))

    require_jail()
    with NativeExecutor.local(1) as executor:
        assert executor.submit(mark).result() == executor.submit(mark, msgspec.Raw).result()


@pytest.mark.long
def test_a_map_joins_tiny_calls_and_keeps_each_error(executor):
    before = executor.stats().units
    assert list(executor.map(lambda n: n * n, range(5000))) == [n * n for n in range(5000)]
    assert executor.stats().units - before < 1000
    got = []
    with pytest.raises(ZeroDivisionError):
        got.extend(executor.map(lambda n: 0 * (1 // (n - 900)), range(2000)))
    assert len(got) == 900
    assert list(executor.map(pow, range(7), [2] * 7, chunksize=3)) == [n * n for n in range(7)]
    endless = executor.map(abs, iter(lambda: -1, 0), buffersize=2)
    assert [next(endless) for _ in range(5)] == [1] * 5
    endless.close()


@pytest.mark.long
def test_a_crash_in_a_chunk_fails_only_its_call(executor):
    got = []
    with pytest.raises(ProgramFailed, match="exit code 3"):
        got.extend(executor.map(lambda n: os._exit(3) if n == 150 else n, range(200)))
    assert got == list(range(150))


@pytest.mark.long
def test_calls_of_a_chunk_do_not_see_each_others_files(executor):
    def append(n):
        with Path("notes.txt").open("a") as file:
            file.write("x")
        return Path("notes.txt").stat().st_size

    with pytest.warns(UserWarning, match="appends to") as caught:
        assert list(executor.map(append, range(6), chunksize=3)) == [1] * 6
    assert [one.category.__name__ for one in caught] == ["FileNotSent"]


@pytest.mark.slow
def test_a_command_gets_paths_and_explains_its_failure(executor):
    Path("in.txt").write_text("text")
    assert executor.submit_command(["cat", Path("in.txt"), Path("in.txt").resolve()]).result() == b"texttext"
    error = executor.submit_command(["sh", "-c", "echo broken >&2; exit 3"]).exception()
    assert (type(error), str(error), error.log) == (ProgramFailed, "sh failed: exit code 3", "broken\n")
    with pytest.raises(TypeError, match="is a list"):
        executor.submit_command("ls -l")
    with pytest.raises(ValueError, match="empty"):
        executor.submit_command([])


@pytest.mark.long
@pytest.mark.usefixtures("needs_jail")
def test_files_are_streamed_and_guarded_before_the_callbacks_run():
    Path("data").mkdir()
    Path("data/seed").write_text("new")
    script = "mkdir sub; cat data/seed > sub/a.txt; echo 1 > run.py; head -c 40000000 /dev/urandom > big"
    seen = []
    with NativeExecutor.local(1, files=["data"], output="out") as executor:
        tracemalloc.start()
        with pytest.warns(FileNotWritten, match=r"run\.py"):  # noqa: PT031
            future = executor.submit_command(["sh", "-c", script])
            future.add_done_callback(lambda _: seen.append(Path("out/big").stat().st_size))
            future.result()
        peak = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
        other = executor.submit_command(["sh", "-c", "mkdir sub; echo other > sub/a.txt"])
    assert (seen, future.files["sub/a.txt"]) == ([40_000_000], b"new")
    assert peak < 20_000_000
    assert future.paths["run.py"] == Path("out/run.py.txt").resolve()
    assert type(other.exception()) is FileExistsError
    assert len(list(Path("out/sub").iterdir())) == 2


@pytest.mark.long
@pytest.mark.usefixtures("needs_jail")
def test_a_limit_names_its_option_and_shows_the_log():
    with NativeExecutor.local(time_limit="1s") as executor:
        slow = executor.submit_command(["sh", "-c", "echo begun >&2; sleep 60"])
    with pytest.raises(OutOfFuel, match=r"(?s)time limit of 1 s: raise time_limit.*begun"):
        slow.result()
    assert slow.fuel == FUEL_PER_CORE_SECOND
    with NativeExecutor.local(memory="64 MiB") as executor:
        large = executor.submit(lambda: (b"x" * (200 << 20), time.sleep(60)))
    with pytest.raises(MemoryLimitReached, match=r"64 MiB of memory, and had reached \d+ MiB: raise memory"):
        large.result()
    assert "cache_clear()" in large.exception().__notes__[-1]


@pytest.mark.long
@pytest.mark.usefixtures("needs_jail")
def test_calls_stop_and_the_folder_goes(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr("noria.primitives.disk.temporary.ON_DISK", tmp_path)
    monkeypatch.delenv("TMPDIR", raising=False)
    executor = NativeExecutor.local(1, progress=True)
    running, queued = (executor.submit_command(["sleep", "600"]) for _ in range(2))
    assert queued.cancel()
    assert not wait([queued], 60).not_done
    with pytest.raises(TimeoutError):
        next(executor.map(abs, [1], timeout=0.2))
    assert list(tmp_path.glob("noria-native-*"))
    executor.shutdown(stop_running=True)
    with pytest.raises(CancelledError):
        running.result()
    with pytest.raises(RuntimeError, match="after shutdown"):
        executor.submit(abs, 1)
    assert not list(tmp_path.glob("noria-native-*"))
    assert "not verified" in " ".join(capsys.readouterr().err.split())


@pytest.mark.long
@pytest.mark.usefixtures("needs_jail")
def test_a_seed_repeats_independent_numbers_for_any_chunks():
    def draw(_):
        import numpy as np

        return random.random(), np.random.default_rng().random(), float(np.random.rand())

    def run(seed, chunksize):
        with NativeExecutor.local(1, seed=seed) as executor:
            return [*executor.map(draw, [0] * 4, chunksize=chunksize), executor.submit(draw, 0).result()]

    first = run(1, None)
    assert first == run(1, 3)
    assert len({number for row in first + run(2, 1) for number in row}) == 30


@pytest.mark.long
def test_joblib_runs_its_loops_natively(executor):
    def loop():
        return joblib.Parallel()(joblib.delayed(subprocess.getoutput)(f"echo {n}") for n in range(20))

    for settings in ({"executor": executor}, {"native": True, "local": True, "time_limit": "1m", "seed": 1}):
        with joblib.parallel_config(backend="noria", **settings):
            assert loop() == list(map(str, range(20)))
    with pytest.raises(noria.joblib.InvalidSetting, match="no setting memory"):
        joblib.parallel_config(backend="noria", memory="1 GiB")
    with pytest.raises(noria.joblib.InvalidSetting, match="no setting audit, which needs the sandbox"):
        joblib.parallel_config(backend="noria", native=True, audit=0.1)


@pytest.mark.long
@pytest.mark.usefixtures("needs_jail")
def test_the_interpreter_waits_for_calls_and_cleans_up(tmp_path):
    (tmp_path / "private").mkdir()
    script = (
        "from noria import NativeExecutor\n"
        "kept = NativeExecutor.local(1, output='out')\n"
        "kept.submit(lambda n: open('a', 'w').write(str(n)), kept.submit(abs, -1))\n"
        "NativeExecutor.local(1, output='out').submit_command(['sh', '-c', 'sleep 1; printf 2 > b'])\n"
    )
    env = {**os.environ, "TMPDIR": str(tmp_path / "private")}
    done = subprocess.run([sys.executable, "-c", script], env=env, capture_output=True, timeout=120)
    assert (done.returncode, done.stderr) == (0, b"")
    assert (Path("out/a").read_text(), Path("out/b").read_text()) == ("1", "2")
    assert not list((tmp_path / "private").iterdir())
