"""What a native call leaves behind reaches the user, and does not reach another call."""

import ctypes
import gzip
import importlib
import logging
import multiprocessing
import os
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from itertools import islice
from os import environ
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria import FileNotSent, FileNotWritten, NativeExecutor, ProgramFailed
from noria.client.maps.chunk_sizes import ChunkSizer
from noria.jail import worker
from noria.native.functions import NativeFunction
from noria.native.future import NativeFuture
from tests.native.jails import require_jail

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def executor(tmp_path_factory):
    require_jail()
    with NativeExecutor.local(1, memory="512 MiB", output=tmp_path_factory.mktemp("output")) as executor:
        yield executor


def ended(future):
    future.result()
    return future


@pytest.mark.long
def test_open_files_return_whole_and_each_call_has_its_log_file(executor):
    def work(name):
        logging.basicConfig(filename=f"{name}.log", format="%(message)s")
        logging.getLogger().warning(name)
        sys.kept = gzip.open(f"{name}.gz", "wt"), Path(f"{name}.txt").open("w")  # noqa: SIM115
        for file in sys.kept:
            file.write(name)

    for name in ("a", "b"):
        files = ended(executor.submit(work, name)).files
        assert gzip.decompress(files[f"{name}.gz"]) == files[f"{name}.txt"] == name.encode()
        assert files[f"{name}.log"] == f"{name}\n".encode()


def test_a_call_waits_for_its_threads(executor):
    def work():
        threading.Timer(0.05, Path("late.txt").write_text, ["late"]).start()

    assert dict(ended(executor.submit(work)).files) == {"late.txt": b"late"}


def test_each_call_gets_what_it_prints(executor):
    def work():
        print("Python")
        ctypes.CDLL(None).printf(b"C\n")
        sys.stdout = None

    assert [ended(executor.submit(work)).log for _ in range(2)] == ["Python\nC\n"] * 2


def test_folders_with_the_sandboxs_reserved_names_return(executor, recwarn):
    def work():
        for name in ("tmp/a", "dev/a", "other/a"):
            Path(name).parent.mkdir()
            Path(name).write_text(name)

    files = ended(executor.submit(work)).files
    assert dict(files) == {name: name.encode() for name in ("tmp/a", "dev/a", "other/a")}
    assert not [one for one in recwarn if one.category is FileNotWritten]


@pytest.mark.long
def test_files_that_may_be_incomplete_give_a_warning(executor):
    def leave_writer():
        with Path("half.txt").open("w") as file:
            subprocess.Popen(["sleep", "100"], stdout=file)

    with pytest.warns(FileNotWritten, match="still had 'half.txt' open"):
        executor.submit(leave_writer).result()
    with pytest.warns(FileNotWritten, match="'results' is only a link"):
        executor.submit_command(["ln", "-s", "/tmp", "results"]).result()


@pytest.mark.long
def test_calls_of_an_automatic_chunk_share_no_data(plain_executor):
    buffer = [0]

    def work(bound, given, number):
        bound.append(1)
        given.append(1)
        buffer[0] = number
        return len(bound), len(given), buffer

    results = plain_executor.map(partial(work, []), [[]] * 300, range(300))
    assert list(results) == [(1, 1, [number]) for number in range(300)]
    assert plain_executor.stats().units < 300


@pytest.fixture
def plain_executor():
    require_jail()
    with NativeExecutor.local(1, memory="512 MiB") as executor:
        yield executor


@pytest.mark.long
def test_a_module_has_its_current_objects_and_class_variables(executor, tmp_path, monkeypatch):
    (tmp_path / "own_settings.py").write_text(
        "import random\nclass Settings:\n rate = 1\nsettings, rounding = Settings(), abs\n"
        "generator = random.Random()\n"
        "def read(): return Settings.rate, vars(settings), rounding(1.5), generator.random()"
    )
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(sys.modules, "own_settings", module := importlib.import_module("own_settings"))
    module.Settings.rate, module.settings.depth, module.rounding = 2, 3, round
    *state, drawn = executor.submit(lambda: module.read()).result()
    assert state == [2, {"depth": 3}, 2]
    assert drawn == module.generator.random()
    module.rounding = eval("lambda x: x", {"__name__": "__main__"})
    assert executor.submit(lambda: module.read()).result()[2] == 1.5


def test_the_environment_stays_on_this_machine(monkeypatch):
    monkeypatch.setenv("TOKEN", os.urandom(8).hex())
    pieces = NativeFunction(lambda: environ.get("HOME")).call(()).pieces
    assert environ["TOKEN"].encode() not in b"".join(pieces)


def test_a_call_that_misses_a_file_beside_its_module_fails(executor):
    with pytest.raises(FileNotSent, match=r"jails\.py"):
        executor.submit(lambda: Path(__file__).with_name("jails.py").exists()).result()


def test_only_true_trusts_results():
    with pytest.raises(TypeError, match="trust_results"):
        NativeExecutor.local(trust_results="no")


def late_save():
    time.sleep(60)
    Path("late.txt").write_text("late")


def kept(thing):
    sys.kept = thing
    return thing


FORK = multiprocessing.get_context("fork")
LEFT = {
    "the process 'python": lambda: FORK.Process(target=late_save).start(),
    "the process 'pytho": lambda: FORK.Process(target=late_save, daemon=True).start(),
    "the process 's": lambda: subprocess.Popen(["sh", "-c", "sleep 60; echo > late.txt"]).pid,
    "'sh' failed": lambda: (
        kept(subprocess.Popen(["sh", "-c", "yes && echo > a"], stdout=subprocess.PIPE)).pid
    ),
    "thread 'late_save'": lambda: threading.Thread(target=late_save, daemon=True).start(),
    "a task of a pool": lambda: kept(ThreadPoolExecutor(1)).submit(late_save).done(),
    "task of a pool": lambda: kept(FORK.Pool(1)).apply_async(time.sleep, [60]).ready(),
    "'/tmp/out/a.csv' is": lambda: os.system("mkdir /tmp/out; echo 1 > /tmp/out/a.csv"),
    "'~/model.bin' is": lambda: (Path.home() / "model.bin").write_text("1"),
    "'/tmp/tmp_results' is": lambda: Path("/tmp/tmp_results").write_text("1"),
    "'/dev/shm/a' is": lambda: Path("/dev/shm/a").write_text("1"),
}


@pytest.mark.long
@pytest.mark.parametrize("words", LEFT)
def test_work_or_a_file_that_a_call_leaves_behind_gives_a_warning(plain_executor, words):
    with pytest.warns(FileNotWritten, match=words):
        plain_executor.submit(LEFT[words]).result()
    assert plain_executor.submit(abs, -1).result() == 1


def use_pools():
    with FORK.Pool(1) as pool, ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as other:
        return pool.map(abs, [-1]) + list(other.map(abs, [-2]))


def use_loky():
    import joblib

    return joblib.Parallel(2)(joblib.delayed(abs)(number) for number in (-1, -2))


def use_scratch_space():
    Path(tempfile.mkdtemp(prefix="run"), "a").write_text("1")
    os.system("echo 1 > $(mktemp); mkdir -p ~/.cache/a; echo 1 > ~/.cache/a/b; echo 1 > /tmp/a; cp /tmp/a .")
    return [1, 2]


@pytest.mark.long
@pytest.mark.parametrize(
    "work",
    [
        use_pools,
        use_loky,
        use_scratch_space,
        lambda: list(ThreadPoolExecutor(1).map(abs, [-1, -2])),
        lambda: kept(FORK.Pool(1)).map(abs, [-1, -2]),
        lambda: list(kept(FORK.Manager()).list([1, 2])),
        lambda: list(kept(ProcessPoolExecutor(1, FORK)).map(abs, [-1, -2])),
        lambda: list(kept(ThreadPoolExecutor(1)).map(abs, [-1, -2])),
    ],
)
def test_idle_pools_and_temporary_files_give_no_warning(executor, work):
    assert executor.submit(work).result() == [1, 2]


def test_a_tracker_that_is_seen_while_it_ends_gives_no_warning(monkeypatch):
    listings = iter([{}, {7: "python"}, {}])
    monkeypatch.setattr(worker, "other_processes", lambda: next(listings))
    state = SimpleNamespace(child=0, lost=[])
    worker.Worker.wait_for_others(state)
    assert state.lost == []


@pytest.mark.long
def test_a_command_gets_a_moment_for_its_last_processes(executor):
    assert dict(ended(executor.submit_command(["sh", "-c", "(sleep 0.1; echo 1 > z) &"])).files) == {
        "z": b"1\n"
    }
    executor.submit_command(["bash", "-c", "cat < <(exec >&-; sleep 0.1; false)"]).result()
    with pytest.warns(FileNotWritten, match="failed after the call"):
        executor.submit_command(["sh", "-c", "(sleep 0.1; false) &"]).result()
    with pytest.warns(FileNotWritten, match="'sleep' still ran"):
        executor.submit_command(["sh", "-c", "sleep 60 &"]).result()
    with pytest.warns(FileNotWritten, match="'/tmp/z' is discarded"):
        executor.submit_command(["sh", "-c", "echo 1 > /tmp/z"]).result()


def test_a_call_counts_only_its_own_cores(executor):
    assert executor.submit(lambda: (os.cpu_count(), multiprocessing.cpu_count())).result() == (1, 1)


@pytest.mark.long
@pytest.mark.parametrize(("seconds", "error"), [(0.3, ValueError), (1.3, ProgramFailed)])
def test_a_long_call_that_fails_among_short_ones_runs_once(plain_executor, monkeypatch, seconds, error):
    def work(number):
        if number == 30:
            print("long call", flush=True)
            time.sleep(seconds)
            raise ValueError("diverged") if error is ValueError else os._exit(3)
        return number

    logs, settle = [], NativeFuture.settle
    monkeypatch.setattr(ChunkSizer, "size", lambda _: 20)
    monkeypatch.setattr(
        NativeFuture, "settle", lambda one, result: (logs.append(result.log), settle(one, result))
    )
    results = plain_executor.map(work, range(80))
    assert list(islice(results, 30)) == list(range(30))
    with pytest.raises(error):
        next(results)
    assert b"".join(logs).count(b"long call") == 1
