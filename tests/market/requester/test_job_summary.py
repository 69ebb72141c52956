"""A summary counts every result, and keeps its size."""

from dataclasses import replace

import msgspec
import pytest

from noria.market.messages import NATIVE_PROGRAM
from noria.market.requester.job_summary import FAILURES_MAX, OTHERS, STEPS_MAX, JobSummary
from noria.work.units.receipts import Status
from tests.pages.journals import result_of


def test_longer_steps_keep_each_result_at_its_time():
    summary, times = JobSummary(), [0, 0.3, 15.9, 16, 700, 701, 86_400 * 30]
    for count, seconds in enumerate(times, 1):
        summary.add(result_of(0, miners=1 + (seconds > 600)), seconds, None)
        expected = [0] * len(summary.done)
        for each in times[:count]:
            expected[int(each // summary.step_seconds)] += 1
        assert summary.done == summary.lanes[0].results == expected
        assert len(expected) <= STEPS_MAX
    assert (sum(summary.lanes[1].results), len(summary.lanes[1].failed)) == (3, len(summary.done))


def test_countless_kinds_of_failure_share_a_last_group():
    summary, result = JobSummary(), result_of(0)
    groups = [summary.add(result, n, (f"Error{n % 50}", "x" * 9999, "")) for n in range(100)]
    assert groups == [min(n % 50, FAILURES_MAX) for n in range(100)]
    assert [each.units for each in summary.failures] == [2] * FAILURES_MAX + [60]
    assert (summary.failures[-1].kind, sum(summary.lanes[0].failed)) == (OTHERS, 100)
    assert len(msgspec.msgpack.encode(summary)) < 8_000


@pytest.mark.parametrize(
    "library",
    ["/usr/lib/python3.12/json/decoder.py", "/packages/0/site-packages/numpy/core.py", "<frozen os>"],
)
def test_failures_inside_a_library_are_grouped_by_the_users_last_line(library):
    summary = JobSummary()
    for files in (["a.py", library], ["a.py", library, "b.py", library], ["a.py", library], [library]):
        traceback = "".join(f'  File "{file}", line 3, in f\n' for file in files)
        summary.add(result_of(0), 0, ("ValueError", "", traceback))
    places = [(each.place, each.units) for each in summary.failures]
    assert places == [("a.py, line 3", 2), ("b.py, line 3", 1), (f"{library}, line 3", 1)]


@pytest.mark.parametrize(
    ("status", "output", "kind"),
    [
        (Status.FAILED, b"exit code 3\0a manifest", "exit code 3"),
        (Status.FAILED, b"signal SIGSEGV", "signal SIGSEGV"),
        (Status.FAILED, b"", "failed"),
        (Status.OUT_OF_FUEL, b"it ran for more than 1 s", "time limit"),
        (Status.MEMORY_LIMIT, b"it used 9 MB", "memory limit"),
    ],
)
def test_a_native_failure_is_named_by_its_ending(status, output, kind):
    summary = JobSummary()
    summary.add(replace(result_of(0), program=NATIVE_PROGRAM, status=status, output=output), 0, None)
    assert summary.failures[0].kind == kind
