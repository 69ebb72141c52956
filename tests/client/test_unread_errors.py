"""Executors report the errors that the program never reads."""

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


@pytest.mark.long
@pytest.mark.parametrize(
    ("executor", "require"), [("LocalExecutor", python_runtime), ("NativeExecutor.local", require_jail)]
)
def test_each_class_of_unread_errors_is_reported_once(tmp_path, executor, require):
    require()
    (tmp_path / "script.py").write_text(SCRIPT.format(executor))
    ended = subprocess.run(
        [sys.executable, "script.py"], cwd=tmp_path, capture_output=True, text=True, timeout=90
    )
    assert ended.returncode == 0, ended.stderr
    reports = ended.stderr.split("has not read its result: ")[1:]
    assert sorted(text.partition(":")[0] for text in reports) == [
        "EOFError",
        "IndexError",
        "KeyError",
        "TypeError",
    ]
