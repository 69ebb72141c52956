"""Executors and pools report the errors that the program never reads."""

import subprocess
import sys

import pytest

from tests.client.runtime import python_runtime
from tests.native.jails import require_jail

SCRIPT = """
import contextlib, noria

def fail(kind):
    raise kind("no luck")

with noria.{}(1) as executor:
    for _ in range(2):
        executor.submit(fail, KeyError)
    kept = executor.submit(fail, IndexError)
    executor.map(fail, [TypeError])
    executor.map(fail, [EOFError] * 2, chunksize=2)
    read_later = executor.submit(fail, ValueError)
    executor.submit(abs, executor.submit(fail, ValueError)).exception()
    executor.submit(abs, 1).stop()
    mapped = executor.map(fail, [ValueError] * 2)
for read in read_later.result, mapped.__next__:
    with contextlib.suppress(ValueError):
        read()
"""


POOL = """
import contextlib, warnings, noria

def save(number):
    raise FileNotFoundError(2, "No such file", f"results/{{number}}")

warnings.simplefilter("ignore")
pool = noria.Pool(1, local=True)
results = pool.{}
pool.close()
pool.join()
with contextlib.suppress(OSError):
    {}
"""


def run(folder, script):
    (folder / "script.py").write_text(script)
    return subprocess.run(
        [sys.executable, "script.py"], cwd=folder, capture_output=True, text=True, timeout=90
    )


@pytest.mark.long
@pytest.mark.parametrize(
    ("start", "ending", "status"),
    [
        ("map_async(save, [1])", "pass", 120),
        ("imap(save, [1])", "pass", 120),
        ("map_async(save, [1])", "results.get()", 0),
        ("apply_async(save, [1], error_callback=id)", "pass", 0),
    ],
)
def test_a_pools_unseen_failure_fails_the_program(tmp_path, start, ending, status):
    python_runtime()
    ended = run(tmp_path, POOL.format(start, ending))
    assert ended.returncode == status, ended.stderr
    assert ("FileNotFoundError: [Errno 2] No such file: 'results/1'" in ended.stderr) == bool(status)


@pytest.mark.long
@pytest.mark.parametrize(
    ("executor", "require"), [("LocalExecutor", python_runtime), ("NativeExecutor.local", require_jail)]
)
def test_each_class_of_unread_errors_is_reported_once(tmp_path, executor, require):
    require()
    ended = run(tmp_path, SCRIPT.format(executor))
    assert ended.returncode == 0, ended.stderr
    reports = ended.stderr.split("has not read its result: ")[1:]
    assert sorted(text.partition(":")[0] for text in reports) == [
        "EOFError",
        "IndexError",
        "KeyError",
        "TypeError",
    ]
