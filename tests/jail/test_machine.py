import os
import select
import subprocess
import sys
import time
from concurrent.futures import CancelledError
from pathlib import Path
from types import SimpleNamespace

import pytest

from noria._core import MachineFailure
from noria.jail import folder, frames
from noria.jail.cores import claim_cores
from noria.jail.exchange import Exchange, LimitReached
from noria.jail.inputs import Inputs
from noria.jail.process import JailBroken
from noria.jail.protocol.calls import STDOUT_BYTES_MAX, Call
from noria.jail.protocol.outputs import pack_output, split_output
from noria.market.call_usage import without_usage
from noria.native.bootstrap.segments import FOLDER
from noria.work.errors import MalformedResult
from noria.work.files.manifest import CHUNK_BYTES, EMPTY_FOLDER, FILES_MAX
from noria.work.files.source import ChunkUnavailable, FolderSource
from noria.work.units.receipts import Status
from tests.native.jails import require_jail, source_of

pytestmark = pytest.mark.slow


def open_pulse(top: Path):
    """Wait for a call that holds the pipe ``pulse`` open, and return its reading end."""
    ends = time.monotonic() + 100
    while not (found := list(top.glob("jails/*/work/pulse"))):
        assert time.monotonic() < ends
        time.sleep(0.02)
    pulse = found[0].open("rb", buffering=0)
    assert pulse.read(1) == b"\n"
    return pulse


PULSE = "mkfifo pulse; setsid sh -c 'echo; exec sleep 100' > pulse & sleep 100"


def test_a_call_reads_its_files_and_returns_the_new_ones(bench, tmp_path):
    large = os.urandom(CHUNK_BYTES) * 2 + b"end"
    files = {
        "a/b": b"b",
        "big": large,
        "empty/": b"",
        "run": b"#!/bin/sh\necho ran",
        ".noria/0/far": b"far",
        "old": b"1",
    }
    source = source_of(files, tmp_path / "in")
    assert bench.stdout("cat a/b /.noria/0/far; ls -A; ./run", files=source).split() == [
        "bfara", "big", "empty", "old", "run", "ran",
    ]  # fmt: skip
    script = (
        "cp big a/copy; mv a/b a.txt; rm old; echo 2 > old; mkdir new; mkfifo pipe; touch 0; chmod 0 0 a ."
    )
    expected = {"0": b"", "a.txt": b"b", "a/copy": large, "new/": b"", "old": b"2\n"}
    assert bench.new_files(script, files=source) == expected
    assert bench.spool.stat().st_size == CHUNK_BYTES + 6
    assert bench.stdout("", command=("./run",), files=source) == "ran\n"
    assert bench.stdout("ls -A . /noria/files").split() == [".:", "/noria/files:"]
    assert folder.FILES_MAX == FILES_MAX
    assert frames.FRAME_BYTES_MAX == CHUNK_BYTES


def test_a_large_file_is_assembled_once(bench, tmp_path):
    source = source_of({"big": os.urandom(CHUNK_BYTES)}, tmp_path / "in")
    first = bench.stdout("stat -c %i /noria/files/big", files=source, owner="first")
    (tmp_path / "in").unlink()
    assert bench.stdout("stat -c %i /noria/files/big", files=source, owner="second") == first
    with pytest.raises(ChunkUnavailable):
        bench.run("true", files=FolderSource(source_of({"a": b"a"}, tmp_path / "in").folder, {}))


@pytest.mark.parametrize(("name", "counts"), [(f"{FOLDER}/v", [1, 1, 1, 2, 2]), ("f", [1, 2, 2, 2, 2])])
def test_a_value_outlasts_its_call_only_once_it_has_come_back(tmp_path, name, counts):
    for place in "kept", "jail":
        (tmp_path / place).mkdir()
    inputs = Inputs(tmp_path / "kept", 9 * CHUNK_BYTES)
    old = EMPTY_FOLDER
    for turn, count in enumerate(counts):
        content = bytes([turn % 2]) * CHUNK_BYTES
        source = source_of({name: content}, tmp_path / "in")
        inputs.lay_out(source, tmp_path / "jail", lambda: None, old)
        old = source.folder
        assert (tmp_path / "jail" / name).read_bytes() == content
        assert len(list((tmp_path / "kept").iterdir())) == count
        assert inputs.trim(9 * CHUNK_BYTES) == count * CHUNK_BYTES


@pytest.mark.parametrize("is_by_age", [False, True])
def test_only_unused_files_are_dropped(tmp_path, monkeypatch, is_by_age):
    for name in "kept", "a", "b":
        (tmp_path / name).mkdir()
    inputs = Inputs(tmp_path / "kept", CHUNK_BYTES)
    for name in "ab":
        inputs.lay_out(
            source_of({"f": os.urandom(CHUNK_BYTES)}, tmp_path / "in"), tmp_path / name, lambda: None
        )
    assert inputs.trim(0) == 2 * CHUNK_BYTES
    (tmp_path / "a" / "f").unlink()
    if is_by_age:
        monkeypatch.setattr("noria.jail.inputs.UNUSED_SECONDS", 0.01)
        with inputs.expiring(), inputs._changed:
            assert inputs._changed.wait_for(lambda: inputs.trim(2 * CHUNK_BYTES) == CHUNK_BYTES, 60)
    assert inputs.trim(0) == CHUNK_BYTES
    assert [path.samefile(tmp_path / "b" / "f") for path in (tmp_path / "kept").iterdir()] == [True]


@pytest.mark.long
def test_a_call_finds_nothing_of_the_one_before(bench):
    bench.stdout(
        "touch a /tmp/a /dev/shm/a ~/cache; mkdir -p /tmp/b/c; chmod 0 /tmp/b /tmp; setsid sleep 100 &"
    )
    assert bench.stdout("find . /tmp /dev/shm -mindepth 1; ls ~") == "cache\n"
    assert len(bench.stdout("echo /proc/[0-9]*").split()) == 2
    assert bench.stdout("ls ~", owner="other") == ""


@pytest.mark.long
def test_a_runner_keeps_its_imports_unless_it_leaves_a_process(bench):
    count = "import sys; result = sys.calls = getattr(sys, 'calls', 0) + 1"
    assert [bench.value(count, owner="counts") for _ in range(2)] == [1, 2]
    assert bench.value(f"{count}; import subprocess; subprocess.Popen(['sleep', '100'])", owner="counts") == 3
    assert bench.value(count, owner="counts") == 1
    bench.machine.release("counts")
    assert bench.value(count, owner="counts") == 1


@pytest.mark.long
def test_jobs_that_take_turns_keep_their_jails_while_memory_allows(new_bench):
    bench = new_bench()
    count = "echo >> ~/turns; wc -l < ~/turns"
    for turn in 1, 2:
        assert [int(bench.stdout(count, owner=job)) for job in range(5)] == [turn] * 5
    bench.stdout("true", memory_bytes=bench.machine.settings.memory_bytes)
    assert int(bench.stdout(count, owner=4)) == 1


@pytest.mark.long
def test_processes_and_threads_work(bench):
    source = """
        import multiprocessing, os, subprocess, sys
        result = []
        for method in "fork", "spawn":
            with multiprocessing.get_context(method).Pool(2) as pool:
                result += pool.map(abs, [-1])
        result.append(subprocess.check_output([sys.executable, "-c", "import msgspec; print(1)"]))
        result += os.environ["OMP_NUM_THREADS"], len(os.sched_getaffinity(0))
    """
    assert bench.value(source) == [1, 1, b"1\n", "1", 1]
    manager = "import multiprocessing\nwith multiprocessing.Manager() as m: result = list(m.list([1]))"
    assert [bench.value(manager), bench.value(manager)] == [[1], [1]]


def test_large_values_pass_in_both_directions(bench):
    assert bench.value(f"result = {'ab' * 1_500_000!r}") == "ab" * 1_500_000


def test_a_failure_has_a_reason_and_a_log(bench):
    ended = bench.run("echo out; echo err >&2; exit 3")
    assert (ended.status, ended.output, without_usage(ended.log)) == (
        Status.FAILED,
        b"exit code 3\0stdout\4\0\0\0out\n",
        b"out\nerr\n",
    )
    assert bench.run("kill -SEGV $$").output == b"signal SIGSEGV"
    assert bench.run("", command=("./missing",)).output == b"exit code 127"
    ended = bench.run("import os; print('bye'); os._exit(0)", is_python=True)
    assert (ended.status, ended.output, without_usage(ended.log)) == (Status.FAILED, b"exit code 0", b"bye\n")
    assert bench.new_files("open('a', 'w'); has_succeeded = False", is_python=True) == {}


def test_commands_come_from_the_system_and_the_added_folders(new_bench, tmp_path):
    for name in "tools/bin/greet", "elsewhere/other":
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text("#!/bin/sh\necho hello")
    for path in tmp_path.rglob("*"):
        path.chmod(0o755)
    bench = new_bench(paths=(tmp_path / "tools",))
    assert [bench.stdout("", command=("greet",)) for _ in range(2)] == ["hello\n"] * 2
    assert not bench.machine.has_command(str(tmp_path / "elsewhere/other"))
    with pytest.raises(MachineFailure, match=r"no command 'other'.*--native-path"):
        bench.run("", command=("other",))
    with pytest.raises(MachineFailure, match="--native-python"):
        bench.run("", command=(), python="3.99")


@pytest.mark.long
@pytest.mark.parametrize("how", ["stop", "close"])
def test_a_stopped_call_leaves_no_process(new_bench, how):
    bench = new_bench()
    run = bench.start(PULSE)
    with open_pulse(bench.folder) as pulse:
        run.stop() if how == "stop" else bench.machine.close()
        with pytest.raises(CancelledError):
            run.result(60)
        assert select.select([pulse], [], [], 0)[0]
        assert pulse.read() == b""


@pytest.mark.long
def test_a_killed_owner_leaves_no_process_and_its_successor_cleans_up(new_bench, tmp_path):
    require_jail()
    folder = tmp_path / "machine"
    script = f"""
import pathlib, sys
from noria.jail.machine import Call, Machine, MachineSettings
machine = Machine(MachineSettings(pathlib.Path({str(folder)!r}), 1, 1 << 30, 1 << 30), None)
command = "sh", "-c", {f"ln -s {tmp_path} out; {PULSE}"!r}
call = Call(1, 1 << 28, 100, b"", command)
machine.start(0, call, memoryview(b""), None, machine.settings.folder / "spool")
sys.stdin.read()
"""
    (tmp_path / "marked").write_text("MARKED")
    with (
        subprocess.Popen([sys.executable, "-c", script], stdin=subprocess.PIPE) as owner,
        open_pulse(folder) as pulse,
    ):
        with pytest.raises(ValueError, match="another process"):
            new_bench()
        owner.kill()
        assert select.select([pulse], [], [], 30)[0]
    new_bench()
    assert [path.name for path in (folder / "jails").iterdir()] == ["files"]
    assert (tmp_path / "marked").read_text() == "MARKED"


def test_calls_avoid_each_others_cores(monkeypatch):
    cores = {1000 + 2 * os.getpid(), 1001 + 2 * os.getpid()}
    monkeypatch.setattr("os.sched_getaffinity", lambda _: cores)
    with claim_cores(1, ()) as first, claim_cores(1, first) as second, claim_cores(3, ()) as third:
        assert {*first, *second} == {*third} == cores
    with claim_cores(1, second) as again:
        assert again == second


class ScriptedJail:
    conda = None
    work = files = Path(os.devnull)
    layout = SimpleNamespace(place_of=str)

    project = None

    def __init__(self, sent):
        self.receive = iter(sent).__next__

    def send(self, data):
        pass


def named(path: bytes) -> list[tuple[int, bytes]]:
    return [(frames.FILE, (1).to_bytes(8, "little") + path), (frames.CHUNK, path[:1])]


@pytest.mark.parametrize(
    "sent",
    [
        [(frames.CHUNK, b"")],
        [(frames.ENDED, b"9" * 5000), (frames.DONE, b"")],
        [(frames.ENDED, b"succeeded"), *named(b"b"), *named(b"a"), (frames.DONE, b"")],
    ],
)
def test_a_jail_that_breaks_the_protocol_gives_no_result(sent, tmp_path):
    exchange = Exchange(ScriptedJail([(frames.STARTED, b""), *sent]), Call(1, 1 << 28, 100, b"", ("true",)))
    with pytest.raises(JailBroken):
        exchange.run(memoryview(b""), [0], tmp_path / "spool")


def test_a_file_that_is_shorter_than_announced_gives_no_result(tmp_path):
    file = [(frames.FILE, (2).to_bytes(8, "little") + b"a"), (frames.CHUNK, b"x")]
    sent = [(frames.STARTED, b""), (frames.ENDED, b"succeeded"), *file, (frames.DONE, b"")]
    exchange = Exchange(ScriptedJail(sent), Call(1, 1 << 28, 100, b"", ("true",)))
    with pytest.raises(LimitReached, match="could not be read"):
        exchange.run(memoryview(b""), [0], tmp_path / "spool")


def test_a_well_formed_output_with_too_much_stdout_is_refused():
    with pytest.raises(MalformedResult, match="stdout has at most"):
        split_output(pack_output(bytes(STDOUT_BYTES_MAX + 1), EMPTY_FOLDER))


@pytest.mark.parametrize(
    "output", [b"", b"\xff" * 40, b"\5\0\0\0abc", pack_output(b"a", EMPTY_FOLDER) + b"x"]
)
def test_a_malformed_output_is_refused(output):
    with pytest.raises(MalformedResult):
        split_output(output)
