"""A gap of the sandbox that changes a result fails the call, and the same code without the gap succeeds."""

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

from noria import ImportNotSent, LocalExecutor, SandboxWarning
from noria.client.calls import PreparedFunction
from noria.client.runtime_choice import RuntimeChoice
from noria.functions.captured import GUESTS_BYTES_MAX, capture
from noria.functions.preludes.bytecode import GUESTS, packed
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
def test_a_caught_error_of_a_gap_fails_the_call(executor, action, gap):
    with pytest.raises(SandboxWarning, match=f"the sandbox lacks .*{gap}.*test_gaps.py, line.*allow="):
        executor.submit(succeeds, action).result()


def test_a_function_among_the_arguments_is_observed_too(executor):
    with pytest.raises(SandboxWarning, match=r"lacks signal\.alarm.*allow="):
        executor.submit(lambda action: action(), quiet_alarm).result()


def test_an_allowed_gap_and_an_allowed_import_take_their_fallbacks():
    with LocalExecutor(1, allow=[SandboxWarning, ImportNotSent]) as allowing:
        assert allowing.submit(succeeds, lambda: signal.alarm(0)).result() is False
        assert allowing.submit(dumped, "used").result() == "fallback"


def dumped(how):
    try:
        import msgspec
        from msgspec.json import encode

        if how == "caught":
            return encode(1)
    except ImportError:
        return "fallback"
    if how == "used":
        return encode(1)
    return "present" if msgspec and not isinstance(how, msgspec.Struct) else "absent"


def test_a_compiled_package_inside_try_fails_only_the_call_that_uses_it(executor):
    assert executor.submit(dumped, "unused").result() == dumped("unused") == "present"
    for how in "used", "caught":
        with pytest.raises(ImportNotSent, match=r"uses msgspec\.json.*NativeExecutor.*allow="):
            executor.submit(dumped, how).result()


def test_a_pure_package_inside_try_is_sent_and_one_that_is_absent_here_is_not_missed(executor):
    def newest(versions):
        try:
            import absent_everywhere  # noqa: F401
        except ImportError:
            try:
                from packaging.version import Version
            except ImportError:
                return max(versions)
            return max(versions, key=Version)

    assert executor.submit(newest, ["1.9", "1.10"]).result() == "1.10"


def test_a_scientific_package_inside_try_chooses_its_runtime():
    def has_numpy():
        with contextlib.suppress(ImportError):
            import numpy  # noqa: F401

    assert capture(has_numpy).runtime == "python-science"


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
def test_a_missing_codec_fails_the_call_and_a_damaged_image_does_not(science):
    with LocalExecutor(1, runtime=science) as executor:
        assert list(executor.map(is_intact, [image("PNG"), b"damaged"], chunksize=2)) == [True, False]
        with pytest.raises(OSError, match=r"lacks this codec.*native=True"):
            executor.submit(lambda data: Image.open(io.BytesIO(data)).tobytes(), image("JPEG")).result()
        for kind in ("JPEG", "WEBP"):
            with pytest.raises(SandboxWarning, match=f"(?i)lacks Pillow's .*{kind}"):
                list(executor.map(is_intact, [image("PNG"), image(kind)], chunksize=2))
            with pytest.raises(SandboxWarning, match=f"(?i)lacks Pillow's .*{kind}"):
                executor.submit(is_writable, kind).result()
        with pytest.raises(SandboxWarning, match=r"lacks a package that pandas\.io\.parquet needs"):
            executor.submit(succeeds, lambda: pd.DataFrame().to_parquet()).result()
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


def by_helper():
    def elapsed():
        return watch() - start

    start = watch()
    left = 1
    while left > 0:
        spent = elapsed()
        left = 0.01 - spent


def spent_at_once():
    start = time.time()
    while True:
        sum(range(10_000))
        if time.time() - start > 1e-5:
            return


def stopped_by_variable():
    start, left = watch(), 1
    while left:
        if watch() - start > 0.01:
            print("the time is up")
            left = 0


def counted_reports():
    last, reports = watch(), 0
    for _ in range(3):
        if watch() - last > 0.01:
            print("still running")
            reports += 1
    return reports


def budget_beside_progress():
    def elapsed():
        return watch() - start

    start = watch()
    for _ in range(3):
        if elapsed() > 5:
            print("still running")
    while elapsed() < 0.5:
        pass


@pytest.mark.parametrize(
    "search",
    [
        *(until_deadline, until_date, until_elapsed, spent_at_once, by_helper),
        *(stopped_by_variable, counted_reports, budget_beside_progress),
    ],
)
@pytest.mark.filterwarnings("ignore::noria.SandboxWarning")
def test_a_time_budget_fails_the_call(executor, search):
    with pytest.raises(SandboxWarning, match=r"a time budget buys far fewer steps.*allow="):
        executor.submit(search).result()


def test_calls_that_only_time_themselves_do_not_warn(executor):
    def clock():
        return time.perf_counter()

    def timed(number):
        start = clock()
        print(clock() - start)
        return number

    assert list(executor.map(timed, range(4), chunksize=4)) == [0, 1, 2, 3]


def test_a_loop_that_only_times_its_steps_keeps_its_result(executor):
    def timed():
        total = 0
        for step in range(5):
            start = time.perf_counter()
            total += step if step > 1 else 0
            print(time.perf_counter() - start)
        return total

    with pytest.warns(SandboxWarning, match="Durations are much longer"):
        assert executor.submit(timed).result() == 9


def reporting():
    last, total = time.time(), 0
    for step in range(5):
        total += step
        if time.time() - last > 1e-6:
            print(total)
            last = time.time()
    return total


def reporting_a_rate():
    last, total = watch(), 0
    for step in range(5):
        total += step
        now = watch()
        elapsed = now - last
        if elapsed >= 1e-6:
            rate = step / elapsed if elapsed > 0 else 0
            print(f"{rate:.0f} steps a second", flush=True)
            last = now
    return total


class Reporter:
    def __init__(self):
        self.due = watch()

    def is_due(self):
        return watch() > self.due

    def __call__(self):
        total = 0
        for step in range(5):
            total += step
            if self.is_due():
                print(total)
        return total


@pytest.mark.parametrize("function", [reporting, reporting_a_rate, Reporter()])
def test_a_clock_that_only_decides_when_to_print_is_no_budget(executor, function):
    with pytest.warns(SandboxWarning, match="Durations are much longer"):
        assert executor.submit(function).result() == 10


def test_a_call_near_the_size_limit_is_still_observed(executor, monkeypatch):
    ballast = bytes(300_000)
    size = len(capture(lambda _: quiet_alarm()).call([ballast]).archive)
    monkeypatch.setattr("noria.functions.capture.archive.MAX_ARCHIVE_BYTES", size + 1000)
    monkeypatch.setattr("noria.functions.preludes.observers.MAX_ARCHIVE_BYTES", size + 1000, raising=False)
    with pytest.raises(SandboxWarning, match=r"lacks signal\.alarm"):
        executor.submit(lambda _: quiet_alarm(), ballast).result()


def test_all_guests_fit_the_room_that_a_call_leaves():
    assert sum(len(packed(name)) for name in GUESTS) < GUESTS_BYTES_MAX
