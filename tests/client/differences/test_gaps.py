"""A gap of the sandbox that changes a result causes a warning, and the same code without the gap none."""

import contextlib
import hashlib
import io
import os
import signal
import threading
import time
from datetime import datetime, timedelta
from time import monotonic as watch

import pandas as pd
import pytest
from PIL import Image

from noria import LocalExecutor, SandboxWarning
from noria.client.calls import PreparedFunction
from noria.client.runtime_choice import RuntimeChoice
from noria.functions.captured import capture
from noria.work.science_patches.intent import marks
from tests.client.runtime import python_runtime

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def executor():
    with LocalExecutor(1, runtime=python_runtime()) as opened:
        yield opened


def succeeds(action, *arguments):
    try:
        action(*arguments)
    except Exception:
        return False
    return True


def quiet_alarm():
    with contextlib.suppress(AttributeError):
        signal.alarm(0)


@pytest.mark.parametrize(
    ("action", "gap"),
    [
        (lambda: signal.alarm(0), "signal.alarm"),
        (lambda: os.dup(1), "a system call"),
        (lambda: threading.Thread(target=int).start(), "new thread"),
        (lambda: hashlib.new("ripemd160"), "ripemd160"),
    ],
)
def test_a_caught_error_of_a_gap_warns(executor, action, gap):
    with pytest.warns(SandboxWarning, match=f"the sandbox lacks .*{gap}.*test_gaps.py, line"):
        assert executor.submit(succeeds, action).result() is False


def test_a_function_among_the_arguments_is_observed_too(executor):
    with pytest.warns(SandboxWarning, match="lacks signal.alarm"):
        executor.submit(lambda action: action(), quiet_alarm).result()


def test_a_gap_joins_the_other_warnings_of_a_call(executor):
    with pytest.warns(SandboxWarning) as seen:
        executor.submit(lambda: (quiet_alarm(), list({(1, 2), (3, 4)}))).result()
    assert ["signal.alarm" in str(one.message) for one in seen] == [True, False]


@pytest.mark.parametrize("action", [lambda: int("x"), lambda: {}[1], lambda: os.no_such_function()])
def test_an_error_that_this_machine_raises_too_is_no_gap(executor, action):
    assert executor.submit(succeeds, action).result() is False


def test_an_uncaught_error_needs_no_warning(executor):
    with pytest.raises(AttributeError):
        executor.submit(lambda: (succeeds(int), signal.alarm(0))).result()


def deepest(depth):
    try:
        return deepest(depth + 1)
    except RecursionError:
        return depth


def test_a_call_can_still_catch_its_recursion_error(executor):
    assert executor.options(fuel_limit=10**9).submit(deepest, 0).result() > 900


def test_the_observer_does_not_look_like_code_with_narrow_integers():
    call = PreparedFunction(succeeds, RuntimeChoice(None, ())).call([1])
    # Compressed bytes can match by chance. Any change to the observer's code then gives other ones.
    assert not any(marks(call.pieces[-1], ()))


def is_intact(data):
    return succeeds(lambda: Image.open(io.BytesIO(data)).load())


def is_writable(kind):
    return succeeds(Image.new("RGB", (8, 8)).save, io.BytesIO(), kind)


def image(kind):
    file = io.BytesIO()
    Image.new("RGB", (8, 8)).save(file, kind)
    return file.getvalue()


@pytest.mark.long
def test_a_missing_codec_warns_and_a_damaged_image_does_not(science):
    with LocalExecutor(1, runtime=science) as executor:
        assert list(executor.map(is_intact, [image("PNG"), b"damaged"], chunksize=2)) == [True, False]
        with pytest.raises(OSError, match=r"lacks this codec.*native=True"):
            executor.submit(lambda data: Image.open(io.BytesIO(data)).tobytes(), image("JPEG")).result()
        for kind in ("JPEG", "WEBP"):
            with pytest.warns(SandboxWarning, match=f"(?i)lacks Pillow's .*{kind}"):
                assert list(executor.map(is_intact, [image("PNG"), image(kind)], chunksize=2)) == [
                    True,
                    False,
                ]
            with pytest.warns(SandboxWarning, match=f"(?i)lacks Pillow's .*{kind}"):
                assert not executor.submit(is_writable, kind).result()
        with pytest.warns(SandboxWarning, match="lacks a package that pandas.io.parquet needs"):
            assert not executor.submit(succeeds, lambda: pd.DataFrame().to_parquet()).result()
        for function, advice in [
            (lambda: image("WEBP"), "lacks this codec"),
            (lambda: Image.open(io.BytesIO(b"RIFF....WEBPVP8 ")), "does not know WebP"),
            (lambda: pd.DataFrame().to_parquet(), "has no PyArrow"),
            (lambda: pd.read_pickle(io.BytesIO(b"cpyarrow.lib\n_restore_array\n.")), "has no PyArrow"),
        ]:
            assert advice in executor.submit(function).exception().__notes__[0]


def test_code_with_nothing_to_observe_keeps_its_input():
    def double(number):
        return 2 * number

    prepared = PreparedFunction(double, RuntimeChoice(None, ()))
    assert prepared.call([1]).archive == capture(double).call([1]).archive


def until_deadline():
    end = time.process_time() + 0.01
    while time.process_time() < end:
        pass


def until_date():
    end = datetime.now() + timedelta(seconds=0.01)
    while datetime.now() < end:
        pass


def until_elapsed():
    start = watch()
    elapsed = 0
    while elapsed < 0.01:
        elapsed = watch() - start


def spent_at_once():
    start = time.time()
    while True:
        sum(range(10_000))
        if time.time() - start > 1e-5:
            return


@pytest.mark.parametrize("search", [until_deadline, until_date, until_elapsed, spent_at_once])
def test_a_time_budget_warns(executor, search):
    with pytest.warns(SandboxWarning, match="a time budget buys far fewer steps"):
        executor.submit(search).result()


def test_calls_that_only_time_themselves_do_not_warn(executor):
    def clock():
        return time.perf_counter()

    def timed(number):
        start = clock()
        print(clock() - start)
        return number

    assert list(executor.map(timed, range(4), chunksize=4)) == [0, 1, 2, 3]
