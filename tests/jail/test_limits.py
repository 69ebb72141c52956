"""A call that exceeds a limit ends, and nothing else does. Every runaway here is bounded by itself too."""

import os
import sys
import time
from types import SimpleNamespace

import pytest

from noria._core import MachineFailure
from noria.jail import exchange, watch
from noria.jail.protocol.calls import Call
from noria.jail.protocol.hints import LINK_VARIABLE
from noria.market.call_usage import without_usage
from noria.work.units.receipts import Status
from tests.native.jails import require_jail
from tests.work.clipped_logs import check_clipped

pytestmark = pytest.mark.slow
MIB = 1 << 20
WAIT = "\nimport time; time.sleep(100)"


def assert_ends(bench, source, status, reason, **limits):
    ended = bench.run(source + WAIT, is_python=True, **limits)
    assert (ended.status, ended.output.decode()) == (status, reason), ended.log
    assert {path.name for path in (bench.folder / "jails").iterdir()} <= {"files", "programs"}
    assert bench.stdout("echo alive") == "alive\n"


@pytest.mark.long
@pytest.mark.parametrize(
    "source",
    [
        "kept = b'x' * (100 << 20)",
        "import os; os.fork(); os.fork(); kept = b'x' * (25 << 20)",
        "import mmap; kept = mmap.mmap(-1, 100 << 20)\nfor _ in range(100): kept.write(bytes(1 << 20))",
        "with open('/dev/shm/a', 'wb') as file:\n for _ in range(100): file.write(bytes(1 << 20))",
        (
            "import ctypes, os; kept = ctypes.CDLL(None).memfd_create(b'a', 0)\n"
            "for _ in range(100): os.write(kept, bytes(1 << 20))"
        ),
    ],
    ids=["heap", "children", "shared", "/dev/shm", "memfd"],
)
def test_runaway_memory_ends_the_call(new_bench, source):
    reason = "it used more than 64 MiB of memory"
    assert_ends(new_bench(), source, Status.MEMORY_LIMIT, reason, memory_bytes=64 * MIB)


def test_a_stopped_node_neither_charges_its_pause_nor_ends_the_call(monkeypatch):
    times = iter([0, 1, 3601, 3603])
    monkeypatch.setattr(
        exchange, "time", SimpleNamespace(monotonic=lambda: next(times), process_time=lambda: 0)
    )
    running = exchange.Exchange(SimpleNamespace(project=None), Call(1, 64 * MIB, 60, b"", ("true",)))
    running.is_running = True
    for _ in range(3):
        running.check_time()
    assert running.milliseconds == 1000 * (3 + exchange.PAUSE_SECONDS_MAX)


def test_a_scope_gets_the_limits(new_bench, tmp_path, monkeypatch):
    require_jail()
    mock = tmp_path / "systemd-run"
    mock.write_text(
        f'#!/bin/bash\nuntil [ "$1" = -- ]; do echo "$1"; shift; done > {mock}.log\nshift; exec "$@"'
    )
    mock.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr("noria.jail.process.has_scopes", lambda: True)
    new_bench().stdout("true", cores=2, memory_bytes=1024 * MIB)
    options = set(mock.with_suffix(".log").read_text().split())
    assert {"--scope", "--property=CPUQuota=200%", f"--property=MemoryMax={1216 * MIB}"} <= options


def test_systemd_puts_no_variable_of_the_miner_into_a_requesters_folder(new_bench, tmp_path, monkeypatch):
    """The stand-in expands its command, as systemd 258 does."""
    require_jail()
    mock = tmp_path / "systemd-run"
    mock.write_text(
        f"#!{sys.executable} -IS\n"
        "import os, sys\n"
        "words = [os.path.expandvars(word) for word in sys.argv[sys.argv.index('--') + 1 :]]\n"
        "os.execv(words[0], words)\n"
    )
    mock.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("SETTING", "private")
    monkeypatch.setattr("noria.jail.process.has_scopes", lambda: True)
    env = ((LINK_VARIABLE, "/projects/é ${SETTING}"),)
    assert new_bench().stdout("ls /projects", env=env) == "é ${SETTING}\n"


@pytest.mark.long
def test_pages_that_processes_share_count_once(bench):
    source = """
        import os, time
        kept = b"x" * (60 << 20)
        for _ in range(3):
            if not os.fork():
                time.sleep(100)
        time.sleep(0.8)
        result = len(kept)
    """
    assert bench.value(source, memory_bytes=128 * MIB) == 60 * MIB


@pytest.mark.long
def test_runaway_processes_end_only_their_call(new_bench, monkeypatch):
    monkeypatch.setattr("noria.jail.process.THREADS_MAX", 8)
    monkeypatch.setattr(watch, "THREADS_MAX", 8)
    bench = new_bench()
    neighbour = bench.start("until test -e ~/go; do sleep 0.1; done", owner="neighbour")
    assert bench.value("import resource; result = resource.getrlimit(resource.RLIMIT_NPROC)") == (40, 40)
    ended = bench.run("for i in $(seq 20); do sleep 100 & done; wait")
    assert (ended.status, ended.output) == (Status.FAILED, b"it started too many processes or threads")
    for home in bench.folder.glob("jails/*/home"):
        (home / "go").touch()
    assert neighbour.result(100).status == Status.OK


@pytest.mark.long
@pytest.mark.parametrize(
    "source",
    [
        "open('a', 'wb').write(bytes(9 << 20))",
        "open('/.home/a', 'wb').write(bytes(9 << 20))",
        "import tempfile; kept = tempfile.TemporaryFile(); kept.write(bytes(9 << 20))",
        "for n in range(2500): open(f'/tmp/{n}', 'w').close()",
        "import os; os.mkdir('a'); file = open('a/b', 'wb'); os.chmod('a', 0); file.write(bytes(9 << 20))",
        "import os\nfor _ in range(1100): os.mkdir('deep'); os.chdir('deep')",
    ],
    ids=["file", "home", "deleted", "inodes", "locked", "deep"],
)
def test_runaway_files_end_the_call(new_bench, source):
    assert_ends(new_bench(storage_bytes=8 * MIB), source, Status.OUTPUT_LIMIT, watch.DISK_REASON)


def test_a_disk_that_others_have_filled_is_the_machines_fault(new_bench, monkeypatch):
    bench = new_bench()
    monkeypatch.setattr(watch, "FREE_BYTES_MIN", 1 << 60)
    with pytest.raises(MachineFailure, match="free some space"):
        bench.run("true")


@pytest.mark.long
def test_the_time_limit_ends_the_call(bench):
    ended = bench.run("sleep 100", seconds=1)
    assert (ended.status, ended.output) == (Status.OUT_OF_FUEL, b"it ran for more than 1 s")
    assert ended.milliseconds == 1000


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("head -c 70000000 /dev/zero", "its output exceeded 64 MiB"),
        ("mkdir -p $(printf '%0200d/' $(seq 12))", "has more than 4096 bytes"),
        ("truncate -s 17G sparse", "its new files exceeded 16 GiB or 16,384 files"),
        ("touch \"$(printf '\\377')\"", "is not UTF-8"),
    ],
)
def test_an_output_that_cannot_travel_ends_the_call(bench, script, reason):
    ended = bench.run(script)
    assert ended.status == Status.OUTPUT_LIMIT
    assert reason.encode() in ended.output.partition(b"\0")[0]
    assert not bench.spool.exists()


def test_a_long_log_keeps_its_start_and_its_end(bench):
    log = bench.run("seq 300000 >&2").log
    assert 63 << 10 < len(log) < 64 << 10
    check_clipped(without_usage(log), b"".join(b"%d\n" % number for number in range(1, 300_001)))


def test_a_run_says_when_its_time_limit_ends(bench):
    before = time.monotonic()
    run = bench.start("sleep 100", seconds=1)
    assert run.result(100).status == Status.OUT_OF_FUEL
    assert before + 1 < run.limit_ends_at < time.monotonic()
