"""No part of a scientific value is lost on its way into the sandbox or back."""

import collections
import copyreg
import datetime
import io
import random
from contextlib import suppress
from multiprocessing import sharedctypes

import joblib
import numpy as np
import pandas as pd
import pytest
from dateutil import parser, relativedelta, tz
from PIL import Image

from noria import LocalExecutor
from noria.functions.capture.origins import CannotTravel
from noria.functions.capture.values import UnencodableValue
from noria.functions.captured import SCIENCE, capture
from noria.work.errors import MalformedResult
from noria.work.science_forms import PartNotSent, form_of
from tests.functions.scientific.result_forms import HUGE, Form, item, result

pytestmark = pytest.mark.slow


def echo(value):
    return value


def offsets():
    return [
        pd.DateOffset(months=1),
        pd.DateOffset(weeks=1, weekday=relativedelta.MO(2)),
        pd.offsets.BusinessHour(start="08:00", end="12:00"),
        pd.offsets.CustomBusinessDay(holidays=["2024-05-06"]),
        pd.offsets.CustomBusinessDay(calendar=np.busdaycalendar("1110000")),
        pd.offsets.CustomBusinessMonthEnd(holidays=["2024-05-31"]),
        pd.offsets.BusinessDay(normalize=True),
        pd.offsets.SemiMonthEnd(day_of_month=10),
        pd.offsets.FY5253(weekday=1, startingMonth=2),
        pd.offsets.MonthEnd(2),
        pd.offsets.Hour(3),
    ]


def values():
    padded = np.dtype([("a", "i1"), (("title", "b"), ">f8", 2)], align=True)
    labelled = pd.DataFrame({"a": [1]}).set_flags(allows_duplicate_labels=False)
    labelled.unit = "kg"
    months = pd.date_range("2024-01-31", periods=2, freq="ME")
    image = Image.new("L", (1, 1))
    image.info, image.format = {"Author": "A", "dpi": (1, 2), "aspect": [1, 2]}, "PNG"
    return [
        np.arange(3, dtype=">i4"),
        np.zeros(2, np.dtype("f4", metadata={"unit": "m"})),
        np.ones(2, padded),
        np.ones((2, 2), [("a", "i2")], order="F"),
        np.ones(1, [("a", "i2")]).view(np.recarray)[0],
        padded,
        np.dtype(("f8", (3,))),
        np.dtype("U"),
        np.ma.array([1, 2], mask=[0, 1], hard_mask=True),
        np.ma.array([1.0]),
        np.ma.array([], fill_value=7.0),
        labelled,
        pd.MultiIndex.from_product([months, [1]]),
        pd.Categorical([1], pd.Index([2, 1], name="size")),
        pd.Timestamp(2024, 1, 1).replace(fold=1),
        pd.Timestamp(2024, 1, 1, tz=tz.tzoffset("BRT", -10800)),
        pd.arrays.SparseArray([0, 1, 1], kind="block"),
        image,
        *(pd.date_range("2024-05-01", periods=3, freq=each) for each in offsets()),
    ]


def seen(value):
    """Everything that code could read of a value."""
    if isinstance(value, np.ma.MaskedArray):
        return repr((value, value.hardmask, value.mask, value.fill_value))
    if isinstance(value, np.ndarray | np.void):
        return repr((value.tolist(), value.dtype, value.dtype.metadata, value.itemsize, value.flags.fnc))
    if isinstance(value, pd.DataFrame):
        return value.flags.allows_duplicate_labels, value.unit
    if isinstance(value, pd.MultiIndex):
        return value.levels[0].freqstr
    if isinstance(value, pd.DatetimeIndex):
        return [str(value[-1] + steps * value.freq) for steps in (1, 5, -9)]
    if isinstance(value, pd.Categorical):
        return value.categories.name, value.categories.tolist()
    if isinstance(value, pd.Timestamp):
        return value.isoformat(), value.fold, value.tzname()
    if isinstance(value, pd.arrays.SparseArray):
        return value.kind, np.asarray(value).tolist()
    return (value.info, value.format) if isinstance(value, Image.Image) else repr(value)


def test_every_part_arrives_in_both_directions(guest):
    wanted = [*map(seen, values())]
    there, made = guest.call(lambda sent: ([*map(seen, sent)], values()), values())
    assert there == wanted
    assert [*map(seen, made)] == wanted


def test_a_subclass_of_an_array_keeps_its_attributes(guest):
    class Measured(np.ndarray):
        unit = "m"

    lengths = np.ones(2).view(Measured)
    lengths.unit = "km"
    assert guest.call(lambda one: (one.unit, one.tolist()), lengths) == ("km", [1, 1])


def animation():
    file = io.BytesIO()
    Image.new("L", (2, 2)).save(file, "PNG", save_all=True, append_images=[Image.new("L", (2, 2), 9)])
    return Image.open(file)


def test_the_loss_of_frames_fails_the_call(guest):
    with pytest.raises(PartNotSent, match="current frame"):
        capture(echo).call((animation(),))
    with pytest.raises(PartNotSent, match="current frame"):
        guest.call(animation)


def fill(array):
    array[0] = 5


def test_writes_to_shared_memory_are_refused_and_reads_work(guest, tmp_path):
    mapped = np.memmap(tmp_path / "file", float, "w+", shape=20_000)
    for shared in (mapped, np.asarray(mapped)[2:4], np.frombuffer(sharedctypes.RawArray("d", 2))):
        assert guest.call(lambda array: array.sum() + len(array), shared) == len(shared)
        with pytest.raises(UnencodableValue, match="wrote to a memmap"):
            guest.call(fill, shared)
    with pytest.raises(UnencodableValue, match="wrote to a memmap"):
        guest.outcome(capture(lambda write: write and fill(mapped)).group([(False,), (True,)]))
    with pytest.raises(ValueError, match="read-only"):
        guest.call(fill, np.memmap(tmp_path / "file", float, "r"))
    for private in (mapped.copy(), np.memmap(tmp_path / "file", float, "c")):
        assert guest.call(fill, private) is None


def test_times_in_the_zones_of_dateutil_travel(guest):
    lisbon = tz.gettz("Europe/Lisbon")
    times = [
        *map(parser.parse, ("2023-06-01T08:00+02:00", "2023-06-01T08:00Z")),
        datetime.datetime(2023, 6, 1, tzinfo=lisbon),
        datetime.datetime(2023, 10, 29, 1, 30, fold=1, tzinfo=lisbon),
        datetime.datetime(2023, 3, 26, 1, 30, tzinfo=lisbon),
    ]

    def later(times):
        return [one + datetime.timedelta(days) for one in times for days in (200, 20)] + times

    back = guest.outcome(capture(later, SCIENCE).call((times,)))
    assert [(str(one), one.tzname()) for one in back] == [(str(one), one.tzname()) for one in later(times)]
    made = guest.outcome(
        capture(lambda: datetime.datetime(2023, 6, 1, tzinfo=tz.gettz("Europe/Lisbon")), SCIENCE).call()
    )
    assert (made, made.tzinfo) == (times[2], lisbon)


def test_rows_of_itertuples_are_arguments(guest):
    rows = list(pd.DataFrame({"n": [2], "a b": [pd.Timestamp(0)]}).itertuples())
    found = guest.call(lambda row: (row.n, row._2.year, row._fields), rows[0])
    assert found == (2, 1970, ("Index", "n", "_2"))
    assert guest.call(echo, rows) == rows


def test_a_cache_on_disk_is_refused_first(guest, tmp_path):
    with pytest.raises(CannotTravel, match=r"joblib\.Memory.*files"):
        capture(joblib.Memory(tmp_path, verbose=0).cache(echo))
    assert guest.call(joblib.Memory(None).cache(echo), np.int8(1)) == 1


def test_a_cache_that_the_call_creates_is_named(guest):
    with pytest.raises(OSError, match=r"joblib\.Memory.*files.*Memory\(None\).*'cache'"):
        guest.call(lambda: joblib.Memory("cache").cache(echo)(np.int8(1)))


def test_an_exception_travels_although_a_library_has_registered_another_pickle(guest, monkeypatch):
    monkeypatch.setitem(copyreg.dispatch_table, np.exceptions.AxisError, lambda _: (open, ("traceback",)))
    assert guest.call(echo, np.exceptions.AxisError(3, 2)).axis == 3


def test_an_axis_error_keeps_its_fields(guest):
    def fields(error):
        return type(error), error.axis, error.ndim, error.args, str(error)

    def caught(function, *arguments):
        try:
            function(*arguments)
        except IndexError as error:
            return error

    def own(array):
        raise np.exceptions.AxisError("in other words")

    array = np.ones((2, 2))
    for function in (lambda a: a.sum(axis=-5), lambda a: np.moveaxis(a, 0, 7), own):
        native = caught(function, array)
        assert fields(caught(guest.call, function, array)) == fields(native)
        assert fields(guest.call(caught, function, array)) == fields(native)
        assert fields(guest.call(echo, native)) == fields(native)


def test_a_librarys_error_that_loses_its_attributes_says_so(guest):
    with pytest.raises(TypeError, match="attributes of this exception could not be sent"):
        guest.call(lambda a: np.add(a, 0.5, out=a), np.arange(2))


def test_a_counter_keeps_its_attributes_in_each_call_of_a_group(science):
    def count(array):
        found = collections.Counter(array.tolist())
        found.source = array
        return found

    with LocalExecutor(1) as local:
        results = list(local.map(count, [np.arange(size) for size in (1, 2, 3)], chunksize=3))
    assert [(len(one), one.source.tolist()) for one in results] == [(1, [0]), (2, [0, 1]), (3, [0, 1, 2])]


def test_exchanged_parts_give_a_value_or_a_named_error():
    chance = random.Random(3)
    forms = [form for value in (*values(), *offsets()) if (form := form_of(value))]
    plain = [form for form in forms if form[0] != "with parts" or "freq" not in form[2]]
    plain = [
        form for form in plain if not any("Offset" in repr(one) or "End>" in repr(one) for one in form[2:])
    ]
    tables = [form[-1] for form in plain if type(form[-1]) is dict and form[-1]]
    pool = [HUGE, -1, 10**30, [HUGE], (HUGE, HUGE), None, *(part for one in tables for part in one.values())]
    refused = 0
    for form in chance.choices([form for form in plain if type(form[-1]) is dict], k=600):
        changed = form[-1] | {chance.choice(list(chance.choice(tables))): chance.choice(pool)}
        refused += 1
        with suppress(MalformedResult, UnencodableValue):
            result(item(Form(*form[:-1], changed)))
            refused -= 1
    assert 0 < refused < 600
    with pytest.raises(MalformedResult, match="unknown form"):
        result(item(Form("shared", np.ones(1), False, True)))
