"""Python functions, their modules and their results on the way through a jail."""

import collections
import dataclasses
import datetime
import enum
import functools
import importlib
import json
import pickle
import random
import sys
import threading
import zoneinfo
from decimal import Decimal
from fractions import Fraction
from random import random as draw

import numpy as np
import pandas as pd
import pytest

from noria import CannotTravel, Remote
from noria.client.random_streams import RandomStreams, RepeatedRandomNumbers
from noria.functions.captured import capture
from noria.functions.results.decode import RemoteError
from noria.native.functions import NativeFunction
from noria.work.errors import MalformedResult
from noria.work.guest.container import OUTPUT_MAGIC
from noria.work.guest.encoder import encode
from noria.work.guest.kinds import UnencodableValue
from tests.native.warm_jail import run as run
from tests.native.warm_jail import send as send

pytestmark = pytest.mark.slow
MISSING = object()


class Colour(enum.Enum):
    RED = 1


@dataclasses.dataclass(frozen=True)
class Point:
    x: object
    colour: Colour = Colour.RED


class Refused(Exception):
    def __init__(self, code):
        super().__init__(f"code {code}")
        self.code = code


class Tagged(np.ndarray):
    pass


class Third(Fraction):
    pass


@functools.cache
def fibonacci(n):
    return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)


@pytest.fixture
def write(tmp_path, monkeypatch):
    """Write modules of the user, whose names begin with ``own``."""
    monkeypatch.syspath_prepend(tmp_path)

    def write(name, text):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
        importlib.invalidate_caches()

    yield write
    for name in [name for name in sys.modules if name.startswith("own")]:
        del sys.modules[name]


@pytest.mark.long
def test_plain_values_and_own_classes_return_exactly(run):
    moment = datetime.datetime(2020, 1, 1, tzinfo=zoneinfo.ZoneInfo("Europe/Paris"))
    values = [
        2**70,
        -0.0,
        Decimal("1.10"),
        Fraction(1, 3),
        {1},
        collections.Counter("aab"),
        moment,
        Point(1),
        int,
    ]
    assert repr(run(lambda given: given, values)) == repr(values)
    assert run(lambda: Point(fibonacci(80))) == Point(23416728348467685)
    assert run(lambda colour, given: (colour is Colour.RED, given is MISSING), Colour.RED, MISSING) == (
        True,
        True,
    )


def test_a_chunk_returns_a_list_and_shares_its_first_pieces(send):
    function = NativeFunction(lambda n: n + 1)
    first, second = function.chunk([(1,), (2,)], 2), function.chunk([(3,)], 2)
    assert (send(first), send(second), send(function.chunk([(3,)], 1))) == ([2, 3], [4], 4)
    assert list(map(id, first.pieces[:3])) == list(map(id, second.pieces[:3]))
    assert first.packages == ()


@pytest.mark.long
def test_arrays_and_tables_keep_their_types(run):
    for array in (np.arange(3) << 40, np.arange(4, dtype=">f4"), np.zeros(2, "i1,f8"), np.intp(3)):
        got = run(lambda given: given, array)
        assert (type(got), got.dtype, got.tobytes()) == (type(array), array.dtype, array.tobytes())
    days = pd.date_range("2020-01-01", periods=2, tz="Europe/Paris")
    table = pd.DataFrame({"n": [1 << 40, 2], "s": ["a", None], "c": pd.Categorical(["x", "y"])}, days)
    pd.testing.assert_frame_equal(run(lambda given: given, table), table, check_exact=True)


@pytest.mark.long
def test_what_the_codec_would_alter_returns_closed(run):
    values = [
        np.arange(3).view(Tagged),
        np.ones(1, np.longdouble) / 3,
        pd.Timestamp("2020-01-01", tz="dateutil/Europe/Paris"),
        Decimal,
        Third(1, 3),
    ]
    *closed, point = run(lambda given: [*given, Point(given[0])], values)
    assert all(isinstance(one, Remote) for one in (*closed, point.x))
    assert [repr(one.load()) for one in closed] == list(map(repr, values))


@pytest.mark.long
def test_a_remote_works_travels_and_is_saved(run, tmp_path):
    def make():
        class Scaler:
            factor, origin = 3, Point(0)

            def apply(self, point):
                return Point(self.factor * point.x)

            def grow(self):
                self.factor += 1

            def save(self):
                open("scaler.txt", "w").close()  # noqa: PTH123

        return Scaler()

    remote = pickle.loads(pickle.dumps(run(make)))
    assert isinstance(remote, Remote)
    assert remote.apply(Point(2)) == run(lambda it: it.apply(Point(2)), remote) == Point(6)
    assert remote.load().origin == run(make, trusts=True).origin == Point(0)
    with pytest.raises(TypeError, match="would be lost"):
        remote.grow()
    with pytest.raises(TypeError, match="wrote a file"):
        remote.save()
    with pytest.raises(CannotTravel, match="pass it to a NativeExecutor"):
        capture(len).call((remote,))


def test_a_returned_pickle_runs_only_when_loaded(run, tmp_path):
    marker = tmp_path / "marker"

    def make(path):
        return type("Trap", (), {"__reduce__": lambda _: (path.mkdir, ())})()

    remote = run(make, marker)
    assert not marker.exists()
    remote.load()
    assert marker.exists()


def test_exceptions_keep_their_type_and_traceback(run):
    def refuse(code):
        raise Refused(code)

    with pytest.raises(Refused, match="code 7") as caught:
        run(refuse, 7)
    assert caught.value.code == 7
    assert "raise Refused(code)" in str(caught.value.__cause__)
    assert "runner.py" not in str(caught.value.__cause__)
    with pytest.raises(json.JSONDecodeError):
        run(json.loads, "{")
    with pytest.raises(FileNotFoundError, match=r"\[Errno 2\] No such file or directory: 'absent'"):
        run(open, "absent")
    with pytest.raises(OSError, match="can write only to its working folder"):
        run(open, "/marker", "w")
    with pytest.raises(RemoteError, match="SystemExit: 3"):
        run(sys.exit, 3)
    with pytest.raises(ModuleNotFoundError, match="packages="):
        run(importlib.import_module, "no_such_package")
    with pytest.raises(UnencodableValue, match="turn it into a list"):
        run(lambda: (n for n in range(3)))


def test_a_large_exception_keeps_its_type_and_content(run):
    def refuse(size):
        raise Refused("x" * size)

    with pytest.raises(Refused) as caught:
        run(refuse, 5 << 20)
    assert (len(caught.value.code), len(caught.value.args[0])) == (5 << 20, len("code ") + (5 << 20))


def test_an_argument_that_cannot_be_pickled_is_refused():
    with pytest.raises(CannotTravel, match=r"an argument of len.*lock"):
        NativeFunction(len).call((threading.Lock(),))


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"V\x01O\x0apathlib:Path\x00",
        b"V\x01x\x0cnoria.object\x04" + b"".join(encode(part)[1:] for part in ("x", b"", 0, [99])),
        b"X\x01N",
    ],
)
def test_a_malformed_result_is_named(body):
    with pytest.raises(MalformedResult):
        NativeFunction(len).call(([],)).decode(OUTPUT_MAGIC + body)


@pytest.mark.long
def test_equal_calls_draw_different_numbers(run):
    numbers = []
    for _ in range(2):
        run(lambda: (random.seed(0), np.random.seed(0)))
        numbers += run(lambda rand: [draw(), random.random(), rand()], np.random.rand)
    assert len(set(numbers)) == 6


def test_copies_of_one_generator_give_a_warning():
    generator = random.Random(1)
    function = NativeFunction(lambda: generator.random(), streams=RandomStreams())
    function.call(())
    with pytest.warns(RepeatedRandomNumbers):
        function.call(())


@pytest.mark.long
def test_own_modules_travel_as_source_and_changes_take_effect(run, write):
    def area():
        from own.shapes import Square

        return Square(2).area()

    write("own/__init__.py", "import noria.joblib\nfrom noria import NativeExecutor")
    write("own/secret.py", "TOKEN = 'not for miners'")
    write(
        "own/shapes.py",
        "class Square(int):\n def area(self):\n  from .deep.units import UNIT\n  return 4 * UNIT",
    )
    for unit in (1, 100):
        write("own/deep/units.py", f"UNIT = {unit}")
        assert run(area) == 4 * unit
    assert b"not for miners" not in b"".join(NativeFunction(area).call(()).pieces)
    assert run(lambda: importlib.import_module("own.secret").TOKEN, packages=["own"]) == "not for miners"


def test_a_module_has_its_current_data_and_one_copy_of_each_class(run, write):
    write(
        "own_config.py",
        "import enum\nSCALE = 1\nclass Mode(enum.Enum):\n ON = 1\ndef scaled(x): return SCALE * x",
    )
    config = importlib.import_module("own_config")
    on, scaled = config.Mode.ON, config.scaled
    for config.SCALE in (2, 3):
        assert run(scaled, 5) == run(lambda: config.scaled(5)) == 5 * config.SCALE
    assert run(lambda other: (other() is on, on), lambda: config.Mode.ON) == (True, on)
