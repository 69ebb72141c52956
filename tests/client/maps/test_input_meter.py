"""A map of large items gets small chunks and a small window."""

import pytest

from noria.client.maps import input_meter
from noria.client.maps.input_meter import InputMeter
from noria.market.requester.units import Part


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(input_meter, "CHUNK_BYTES", 1_000)
    monkeypatch.setattr(input_meter, "WINDOW_BYTES", 10_000)


def limits(unit_bytes, workers=1):
    """Return the calls of a chunk and the window after some units. `unit_bytes` gets their calls."""
    meter = InputMeter(lambda: workers)
    function = Part(bytes(50_000), None)
    calls = 1
    # A map begins with several single calls.
    meter.note(calls, (function, Part(bytes(unit_bytes(calls)), None)))
    for _ in range(8):
        meter.note(calls, (function, Part(bytes(unit_bytes(calls)), None)))
        calls = min(64, meter.calls_max)
    return calls, meter.window(256)


def test_a_large_function_with_small_items_limits_nothing():
    assert limits(lambda calls: calls // 2) == (64, 256)


def test_large_items_shrink_chunks_and_window_but_leave_no_worker_idle():
    assert limits(lambda calls: 250 * calls) == (4, 10)
    assert limits(lambda calls: 20_000 * calls, workers=0) == (2, 1)
    assert limits(lambda calls: 20_000 * calls, workers=20) == (2, 40)


def test_calls_that_share_a_large_argument_are_still_grouped():
    assert limits(lambda calls: 5_000 + calls)[0] == 64


def test_values_in_files_leave_few_units_of_one_call():
    meter = InputMeter(lambda: 2)
    meter.note(1, (Part(bytes(100), None),))
    meter.note_values(100 << 20)
    assert (meter.calls_max, meter.window(256)) == (1, 4)
