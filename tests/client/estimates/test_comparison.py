"""Comparing sandbox results with this interpreter's results."""

import os
import signal
import sys
import time
from collections.abc import Callable
from typing import Any

import pytest

from noria import LocalExecutor
from noria.client.errors import OutOfFuel
from noria.client.estimates import comparison
from noria.client.estimates.comparison import SampleCall, compare_calls
from noria.functions.results.decode import RemoteError
from tests.client import tasks
from tests.client.runtime import python_runtime

COUNTED: list[int] = []


def gave(*results: object) -> list[SampleCall]:
    """Calls with arguments 0, 1, … that gave these results, or raised them, in the sandbox."""
    return [
        SampleCall(place, None, result, 0.0)
        if isinstance(result, BaseException)
        else SampleCall(place, result, None, 0.0)
        for place, result in enumerate(results)
    ]


def double(number: int) -> int:
    return 2 * number


def test_equal_results() -> None:
    found = compare_calls(double, gave(0, 2, 4))
    assert (found.compared, found.differences) == (3, ())
    assert str(found) == "3 results compared with this interpreter: all equal"


def test_a_difference_names_argument_results_and_place() -> None:
    found = compare_calls(lambda number: {"x": [number, -0.0]}, gave({"x": [0, 0.0]}, {"x": [1, -0.0]}))
    assert found.compared == 2
    (difference,) = found.differences
    assert (difference.argument, difference.place) == ("0", "result['x'][1]")
    assert (difference.native, difference.sandbox) == ("{'x': [0, -0.0]}", "{'x': [0, 0.0]}")
    shown = str(found)
    assert "1 different" in shown
    assert "argument 0: result['x'][1] is -0.0 here, 0.0 in the sandbox" in shown
    assert "Results may differ because" in shown


def test_exceptions_are_results() -> None:
    def fail(number: int) -> None:
        error = ValueError("no", number)
        error.code = number  # type: ignore[attr-defined]
        raise error

    same, other = ValueError("no", 0), ValueError("no", 1)
    same.code, other.code = 0, 5  # type: ignore[attr-defined]
    found = compare_calls(fail, gave(same, other, 7))
    assert [each.place for each in found.differences] == ["error.code", ""]
    assert "raises ValueError: ('no', 2) here, 7 in the sandbox" in str(found)


def test_an_exception_that_cannot_be_made_again_compares_by_kind_and_text() -> None:
    found = compare_calls(sys.exit, gave(RemoteError("builtins:SystemExit", "0"), RemoteError("a:B", "1")))
    assert [each.argument for each in found.differences] == ["1"]


def test_nothing_changes_in_this_process(capfd: pytest.CaptureFixture[str]) -> None:
    def change(items: list[int]) -> int:
        print("printed")
        os.write(2, b"written")
        items.append(1)
        COUNTED.append(1)
        return len(COUNTED)

    given: list[int] = []
    found = compare_calls(change, [SampleCall(given, 1, None, 0.0), SampleCall(given, 1, None, 0.0)])
    # Native calls see state from earlier calls; sandbox calls do not.
    assert [(each.argument, each.native) for each in found.differences] == [("[1]", "2")]
    assert (given, COUNTED) == ([], [])
    assert capfd.readouterr() == ("", "")


@pytest.mark.parametrize(
    ("end", "said"),
    [
        (lambda _: os._exit(3), "ends the interpreter (exit code 3)"),
        (lambda _: os.kill(os.getpid(), signal.SIGKILL), "ends the interpreter (SIGKILL)"),
    ],
)
def test_a_call_that_ends_the_interpreter(end: Callable[[Any], Any], said: str) -> None:
    found = compare_calls(lambda number: end(number) if number else number, gave(0, 1, 2))
    assert found.compared == 2
    assert [each.native for each in found.differences] == [said]


def test_a_result_that_cannot_be_compared() -> None:
    class Unequal:
        def __eq__(self, other: object) -> bool:
            raise RuntimeError

        def __hash__(self) -> int:
            return 1

    found = compare_calls(lambda _: {Unequal()}, gave({Unequal()}, {Unequal()}))
    assert found.compared == 2
    assert found.differences[0].native == "a result that cannot be compared (RuntimeError)"


def test_an_endless_call_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(comparison, "WAIT_SECONDS", 0.2)
    found = compare_calls(lambda _: time.sleep(3600), gave(None, None))
    assert found.compared == 1
    assert found.differences[0].native == "does not end within 0 seconds"


def test_long_results_are_shown_shortened() -> None:
    found = compare_calls(lambda _: "a" * 10**6, gave("b" * 10**6))
    assert len(str(found)) < 1000


# ---------------------------------------------------------------- with the sandbox


def setting(_: int) -> str | None:
    return os.environ.get("COMPARED")


@pytest.mark.long
def test_an_estimate_compares_if_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COMPARED", "yes")
    with LocalExecutor(1, runtime=python_runtime(), progress=False) as executor:
        assert executor.estimate(tasks.spin, [10]).comparison is None
        same = executor.estimate(tasks.spin, iter([10, 20]), compare=True)
        assert same.calls == 2
        assert str(same).endswith("2 results compared with this interpreter: all equal")
        other = executor.estimate(setting, [1], compare=True)
        assert other.comparison is not None
        assert "SandboxWarning: a call read the environment variable COMPARED" in str(other)
        failed = executor.estimate(tasks.fail, [0, 1], compare=True)
        assert failed.comparison is not None
        assert failed.comparison.differences == ()


@pytest.mark.long
def test_a_comparison_finds_state_that_only_the_calls_of_one_chunk_share() -> None:
    cache: dict[object, int] = {}

    def cached(number: int) -> int:
        # These keys are equal only where hashes have 32 bits.
        return cache.setdefault(number.__hash__(), number)

    with LocalExecutor(1, runtime=python_runtime(), progress=False, allow=["SandboxWarning"]) as executor:
        found = executor.estimate(cached, [1, 2**31], compare=True)
    assert f"argument {2**31}: {2**31} here, 1 in the sandbox (in a chunk)" in str(found)


def test_an_error_of_the_chunk_is_a_difference() -> None:
    found = compare_calls(double, gave(0, 2), run_chunk=lambda: [1 / 0])
    assert "argument [0, 1]: no error here, raises ZeroDivisionError" in str(found)


def test_a_comparison_needs_calls_that_end() -> None:
    with (
        LocalExecutor(1, runtime=python_runtime(), progress=False, fuel_limit=10**9) as executor,
        pytest.raises(OutOfFuel),
    ):
        executor.estimate(lambda _: tasks.endless(), [1], compare=True)
