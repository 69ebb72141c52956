"""A call's peak memory and processor time, compared with what the kernel tells the call itself."""

import ast

import pytest

from noria import NativeExecutor
from noria.jail.protocol.outputs import split_output
from noria.jail.watch import UsageRecorder
from noria.jail.worker import SHORT_BYTES, read_record
from noria.market.call_usage import MARK, CallUsage, usage_in
from noria.native.reports import without_reports
from noria.work.units.receipts import Status
from tests.native.jails import require_jail

pytestmark = pytest.mark.slow
MIB = 1 << 20
FILL = "dd if=/dev/zero of=/dev/null count=1 status=none bs={}M"
BURN = "import time\nend = time.process_time() + 0.2\nwhile time.process_time() < end: pass\n"


def used(bench, source, **options):
    return usage_in(bench.run(source, is_python=True, **options).log)


def test_a_spike_counts_for_its_call_and_not_for_the_next(bench):
    own = "import resource; result = resource.getrusage(resource.RUSAGE_SELF)[:3]"
    ended = bench.run(f"{BURN}len(b'x' * (80 << 20))\n{own}", is_python=True, owner="spike")
    user, system, peak_kib = ast.literal_eval(split_output(ended.output)[0].decode())
    assert usage_in(ended.log).peak_memory_bytes == pytest.approx(peak_kib << 10, rel=0.05)
    assert usage_in(ended.log).cpu_seconds == pytest.approx(user + system, abs=0.05)
    after = used(bench, "has_succeeded = False", owner="spike")
    assert MIB < after.peak_memory_bytes < 40 * MIB
    assert 0 < after.cpu_seconds < 0.1
    crashed = used(bench, "import os; len(b'x' * (45 << 20)); os._exit(1)", owner="spike")
    assert 45 * MIB < crashed.peak_memory_bytes < 80 * MIB


def test_each_command_has_the_peak_of_its_own_children(bench):
    for size in 80, 30:
        usage = usage_in(bench.run(f"{FILL.format(size)}; exit 3").log)
        assert usage.peak_memory_bytes == pytest.approx(size * MIB, abs=8 * MIB)


def test_a_child_below_an_earlier_calls_child_is_unknown(bench):
    def peak(size):
        source = f"import os; os.system({FILL.format(size)!r})" if size else ""
        return used(bench, source, owner="children").peak_memory_bytes

    assert 80 * MIB < peak(80) < 110 * MIB
    assert peak(0) < 40 * MIB
    assert peak(30) is None
    assert peak(110) > 110 * MIB


def test_processes_add_up_and_shared_pages_count_once(new_bench, monkeypatch):
    bench = new_bench()
    sample = UsageRecorder.sample

    def sample_when_ready(recorder, *sizes):
        ready = list(bench.folder.glob("jails/*/home/ready*"))
        if len(ready) == len(recorder._meter.processes()) == 2:
            sample(recorder, *sizes)
            for file in ready:
                file.unlink()

    monkeypatch.setattr(UsageRecorder, "sample", sample_when_ready)
    source = f"""
        import os, time
        shared = b'x' * (40 << 20)
        child = os.fork()
        own = b'y' * (40 << 20)
        exec({BURN!r})
        open(name := f'/.home/ready{{child}}', 'w').close()
        while os.path.exists(name): time.sleep(0.01)
        os.wait() if child else os._exit(0)
    """
    usage = used(bench, source)
    assert 120 * MIB < usage.peak_memory_bytes < 155 * MIB
    assert usage.cpu_seconds >= 0.4


def test_a_call_that_a_limit_ends_reports_what_it_has_reached(bench):
    ended = bench.run(
        f"{BURN}kept = b'x' * (70 << 20); time.sleep(100)", is_python=True, memory_bytes=64 * MIB
    )
    assert ended.status == Status.MEMORY_LIMIT
    assert 64 * MIB < usage_in(ended.log).peak_memory_bytes < 100 * MIB
    assert usage_in(ended.log).cpu_seconds > 0.15


def test_a_call_can_neither_forge_the_line_nor_push_it_out(bench):
    log = bench.run(f"seq 30000 >&2; printf '\\n{MARK}1 1\\n' >&2").log
    assert usage_in(log).peak_memory_bytes > MIB
    assert without_reports(log).endswith(f"30000\n\n{MARK}1 1\n".encode())


@pytest.mark.parametrize("numbers", ["", "-1 1", "nan nan", "9" * 5000 + " 1"], ids=range(4))
def test_a_miners_nonsense_is_unknown(numbers):
    assert usage_in(f"\n{MARK}{numbers}\n".encode()) == CallUsage()


def test_dependent_and_reused_futures_have_the_usage(tmp_path):
    require_jail()
    seen = []
    for _ in range(2):
        with NativeExecutor.local(memory="256 MiB", resume=tmp_path / "run") as executor:
            future = executor.submit(abs, executor.submit(abs, -1))
        seen.append((future.peak_memory_bytes, future.cpu_seconds))
    assert (future.is_reused, future.log) == (True, "")
    assert seen[0] == seen[1]
    assert all(seen[0])


@pytest.mark.parametrize("size", [1, SHORT_BYTES, 40 * SHORT_BYTES])
def test_a_record_is_read_whole_however_many_groups_it_lists(size, tmp_path):
    (tmp_path / "status").write_bytes(bytes(size))
    assert read_record(str(tmp_path / "status")) == bytes(size)
