"""``logs="stdout"``: the calls' standard output reaches the script's, whole, unlabelled and once."""

import ctypes
import io
import os
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager, redirect_stdout
from functools import partial
from pathlib import Path

import joblib
import pytest
from hypothesis import given
from hypothesis import strategies as st

import noria.joblib  # noqa: F401
from noria import Executor, LocalExecutor, NativeExecutor, RunChanged, UnitFailed
from noria.account.wallet import Wallet
from noria.client.errors import TooMuchPrinted
from noria.client.files.renaming import UNCHANGED
from noria.client.logs.publisher import check_logs
from noria.client.logs.standard_output import LOST, ScriptOutput
from noria.work.carried.print_guest import BYTES_MAX, CALLS_MAX, MARK, with_prints
from noria.work.errors import MalformedResult
from noria.work.guest.container import OUTPUT_MAGIC
from noria.work.reports import split_prints
from tests.client.network_world import world
from tests.client.runtime import python_runtime
from tests.market.requester.fakes import key_of
from tests.native.jails import require_jail

HEADER = OUTPUT_MAGIC + b"V"
SCRIPT = """
import io, multiprocessing, pathlib, sys
from sys import stdout

def report(number, path=None, out=sys.stdout):
    print(number, "größe", path, "x" * 70_000)
    stdout.write("a global\\r\\n")
    print("a default", file=out, flush=True)
    sys.__stdout__.buffer.write(bytes(range(256)))
    print("a message", file=sys.stderr)
    print("no line end", end="")
    if number == 5:
        raise KeyError(number)

if sys.argv[1] == "real":
    pool = multiprocessing.Pool(1)
else:
    import noria
    pool = noria.Pool(1, local=True, native=sys.argv[1] == "jail", logs="stdout")
print("the script's first line", flush=True)
pool.apply(report, (0, pathlib.Path(__file__).absolute()))
pool.map_async(report, range(8), chunksize=4, error_callback=repr).wait()
pool.close()
pool.join()
print("its last line")
"""


@pytest.fixture(params=["sandbox", "jail"])
def make(request):
    if request.param == "jail":
        require_jail()
        return NativeExecutor.local
    python_runtime()
    return LocalExecutor


@contextmanager
def redirected():
    """Yield a function that takes the bytes of standard output so far."""
    written = io.BytesIO()

    def take():
        data = written.getvalue()
        written.seek(0)
        written.truncate()
        return data

    take.stream = io.TextIOWrapper(written)
    with redirect_stdout(take.stream):
        yield take


def rows(numbers):
    return b"".join(b"row %d\n" % number for number in numbers)


def row(number, failing=None, seconds=0):
    print("row", number)
    if number == failing:
        time.sleep(seconds)
        raise KeyError(number)
    return number


def needs_scratch_space(number):
    row(number)
    if number == 2:
        tempfile.mkdtemp()


def floods(size):
    sys.stdout.buffer.write(bytes(size))


def crashes():
    os.abort()


def check_failure(run):
    """Run rows of which number 7 raises. Later ones may run too, and end at any time."""
    with redirected() as take, pytest.raises(KeyError):
        run()
    lines = take().splitlines(keepends=True)
    assert len(set(lines)) == len(lines)
    assert b"".join(line for line in lines if int(line.split()[1]) <= 7).endswith(rows([6, 7]))


def check_maps(executor, take):
    """Each of these makes some calls run twice."""
    with pytest.raises(KeyError):
        list(executor.map(row, range(6), [3] * 6, chunksize=6))
    assert take() == rows(range(4))
    list(executor.map(row, range(200)))
    assert sorted(take().splitlines()) == sorted(rows(range(200)).splitlines())
    # The map above has taught the executor to group these calls.
    check_failure(lambda: list(executor.map(row, range(200), [7] * 200)))
    list(executor.map(needs_scratch_space, range(4), chunksize=4))
    assert take() == rows(range(4))


@pytest.mark.long
def test_a_redirected_pool_writes_the_bytes_of_a_process_pool(tmp_path):
    require_jail()
    python_runtime()
    (tmp_path / "report.py").write_text(SCRIPT, encoding="utf-8")
    real, *others = (
        subprocess.run([sys.executable, "report.py", tier], cwd=tmp_path, capture_output=True, check=True)
        for tier in ("real", "sandbox", "jail")
    )
    assert len(real.stdout) > 7 * 70_000
    for run in others:
        assert run.stdout == real.stdout
        assert (run.stderr.count(b"] a message\n"), b"line end" in run.stderr) == (7, False)


@pytest.mark.long
def test_a_call_that_runs_again_is_written_once_and_no_loss_is_silent(make):
    with make(1, logs="stdout") as executor, redirected() as take:
        check_maps(executor, take)
        with joblib.parallel_config(backend="noria", executor=executor, n_jobs=2):
            tasks = (joblib.delayed(row)(number, 7) for number in range(20))
            check_failure(partial(joblib.Parallel(batch_size=10), tasks))
        list(executor.map(floods, [BYTES_MAX, 1], chunksize=2))
        assert len(take()) == BYTES_MAX + 1
        with pytest.raises(TooMuchPrinted, match="more than 32 MiB"):
            executor.submit(floods, BYTES_MAX + 1).result()
        with pytest.raises(UnitFailed) as crash:
            executor.submit(crashes).result()
        assert (LOST in crash.value.__notes__, take()) == (True, b"")
        with open("/dev/full", "w") as full, redirect_stdout(full):  # noqa: PTH123
            with pytest.raises(OSError, match="No space left"):
                executor.submit(row, 1).result()
            with pytest.raises(OSError, match="No space left"):
                list(executor.map(row, range(2), chunksize=2))
            # Closing would fail too.
            os.dup2(os.open(os.devnull, os.O_WRONLY), full.fileno())


def test_a_job_writes_the_output_of_its_replicas_once(monkeypatch, tmp_path):
    with (
        world(monkeypatch, tmp_path),
        Executor(wallet=Wallet(key_of(4_711)), logs="stdout") as executor,
        redirected() as take,
    ):
        executor.estimate(row, [0])
        check_maps(executor, take)


def scientific_row(number, seen=[]):  # noqa: B006
    import numpy

    # A changed function is built anew for the next call.
    seen.append(number)
    return row(int(numpy.sum(number)))


@pytest.mark.long
def test_a_resumed_run_writes_the_output_of_each_reused_call(make, tmp_path):
    with redirected() as take:
        for numbers, chunksize in (range(6), 6), ([4, 1, 9], 2):
            with make(1, logs="stdout", resume=tmp_path / "a") as executor:
                list(executor.map(row, numbers, chunksize=chunksize))
                future = executor.submit(row, 77)
            assert take() == rows([*numbers, 77])
        assert future.is_reused
    with make(1, logs=False, resume=tmp_path / "b") as executor:
        executor.submit(row, 1)
    again = partial(make, 1, logs="stdout", resume=tmp_path / "b")
    with again() as executor, pytest.raises(RunChanged, match='logs="stdout"'):
        executor.submit(row, 1)
    with again(changed="keep") as executor, pytest.warns(RuntimeWarning, match="lacks the lines"):
        executor.submit(row, 1)


@pytest.mark.long
def test_each_call_of_a_scientific_group_keeps_its_own_output(science, tmp_path):
    with redirected() as take:
        for numbers in range(5), [4, 0, 2]:
            with LocalExecutor(1, logs="stdout", resume=tmp_path) as executor:
                list(executor.map(scientific_row, numbers, chunksize=5))
            assert take() == rows(numbers)


def uses_other_code():
    print("python", os.environ["TOKEN"])
    subprocess.run(["echo", "child"], check=True)
    ctypes.CDLL(None).puts(b"library")


def fails_once():
    mark = Path.home() / "tried"
    print("is a retry:", mark.exists())
    if not mark.exists():
        mark.touch()
        raise KeyError(os.environ["TOKEN"])


@pytest.mark.long
def test_a_jail_adds_children_and_libraries_and_leaves_out_secrets_and_failed_attempts():
    require_jail()
    with (
        NativeExecutor.local(1, logs="stdout", secrets={"TOKEN": "sesame"}) as executor,
        redirected() as take,
    ):
        executor.submit(uses_other_code).result()
        assert take() == b"python ******\nchild\nlibrary\n"
        erasing = executor.submit(os.system, "echo first; echo second > /dev/stdout")
        assert (erasing.result(), take()) == (0, b"second\n")
        assert "has erased what this call wrote" in erasing.log
        executor.options(retries=1).submit(fails_once).result()
        assert take() == b"is a retry: True\n"
        list(executor.map(row, range(200)))
        take()
        # The calls before a long one that raises run again, and that one does not.
        check_failure(lambda: list(executor.map(row, range(200), [7] * 200, [0.25] * 200)))
        assert (executor.submit_command(["echo", "result"]).result(), take()) == (b"result\n", b"")
        with pytest.raises(ValueError, match="checkpoint does not work with"):
            executor.options(checkpoint="state")


def test_only_a_screen_gets_control_characters_escaped():
    screen, terminal = os.openpty()
    with os.fdopen(screen, "rb", 0) as shown, os.fdopen(terminal, "w") as stream, redirect_stdout(stream):
        ScriptOutput().write(b"\x1b[2J\xff\r\n", UNCHANGED)
        assert shown.readline() == b"\\x1b[2J\\xff\r\n"
    with redirect_stdout(io.StringIO()) as text:
        output = ScriptOutput()
    output.write("\x1b[1mgröße\n".encode(), UNCHANGED)
    assert text.getvalue() == "\x1b[1mgröße\n"


def test_text_gets_the_encoding_of_the_scripts_stream():
    written = io.BytesIO()
    with redirect_stdout(io.TextIOWrapper(written, "latin-1")):
        output = ScriptOutput()
    output.write("größe\n".encode(), UNCHANGED)
    output.write(b"\xff\xfe", UNCHANGED)
    assert written.getvalue() == "größe\n".encode("latin-1") + b"\xff\xfe"


def test_a_closed_pipe_raises_like_print():
    reader, writer = os.pipe()
    os.close(reader)
    with io.TextIOWrapper(io.FileIO(writer, "w")) as stream, redirect_stdout(stream):
        output = ScriptOutput()
        with pytest.raises(BrokenPipeError):
            output.write(b"row\n", UNCHANGED)


@given(st.lists(st.binary(), min_size=1), st.binary())
def test_prints_leave_the_rest_of_an_output_unchanged(prints, rest):
    assert split_prints(with_prints(HEADER + rest, prints)) == (prints, HEADER + rest)


@given(
    st.binary() | st.lists(st.integers(0, 9)).map(lambda numbers: b"".join(n.to_bytes(4) for n in numbers))
)
def test_forged_prints_are_refused_or_lie_inside_the_output(forged):
    try:
        prints, rest = split_prints(HEADER + MARK + forged)
    except MalformedResult:
        return
    assert with_prints(rest, prints) == HEADER + MARK + forged


def test_a_forged_list_of_calls_is_bounded():
    with pytest.raises(MalformedResult, match="1,048,577 calls"):
        split_prints(HEADER + MARK + (CALLS_MAX + 1).to_bytes(4) + bytes(4 * CALLS_MAX + 4))


def test_the_option_is_refused_where_it_cannot_keep_its_promise():
    with pytest.raises(ValueError, match='audit does not work with logs="stdout"'):
        Executor(node="http://127.0.0.1:1", logs="stdout", audit=0.1)
    with pytest.raises(ValueError, match="which is its result"):
        check_logs("stdout", is_program=True)
    with pytest.raises(ValueError, match='must be True, False or "stdout"'):
        check_logs("stderr")
