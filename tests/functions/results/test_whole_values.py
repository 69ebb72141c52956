"""Errors, streams, instances and annotations keep their parts in the `python` runtime."""

import ast
import collections
import copy
import dataclasses
import datetime
import errno
import functools
import io
import os
import pathlib
import random
import tempfile
import typing

import pytest
from dateutil import parser

from noria import LocalExecutor
from noria.functions.capture.analysis.error_numbers import exposed_numbers
from noria.functions.capture.origins import CannotTravel, blame
from noria.functions.capture.scripts import read_script
from noria.functions.captured import capture
from noria.functions.preludes.results_text import results_text
from noria.functions.preludes.streams import may_draw
from noria.functions.results.decode import decode_result
from noria.functions.results.notices import SandboxWarning
from noria.functions.results.parts import EXTENDED, decode_any
from noria.work.guest.decoder import MalformedValue
from noria.work.guest.encoder import encode
from tests.client.runtime import python_runtime
from tests.science.units import load

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def run():
    with LocalExecutor(1, runtime=python_runtime()) as executor:
        yield lambda function, *arguments: executor.submit(function, *arguments).result()


def seen(error):
    return type(error), error.errno, error.filename, str(error)


def written_numbers():
    errors = [OSError(number, text) for number in (True, *range(140)) for text in ("a", os.strerror(number))]
    return [*errors[2:], errors[0], ConnectionError(1, "a"), TimeoutError(2, "a", pathlib.PurePosixPath("b"))]


def named_numbers(names):
    return [OSError(getattr(errno, name), "a", "file") for name in names]


@pytest.mark.long
def test_numbers_that_the_user_wrote_stay():
    with LocalExecutor(1, runtime=python_runtime(), allow=[SandboxWarning]) as executor:
        errors = executor.submit(written_numbers).result()
    assert [*map(seen, errors)][2:] == [*map(seen, written_numbers())][2:]


def test_numbers_from_errno_become_local_ones(run):
    names = [name for name in run(lambda: list(errno.errorcode.values())) if hasattr(errno, name)]
    names = [name for name in names if name != "ESHUTDOWN"]
    assert [*map(seen, run(named_numbers, names))] == [*map(seen, named_numbers(names))]


@pytest.mark.long
def test_raised_errors_have_their_local_class_and_number(run):
    def fail():
        raise OSError(True, "text")

    with pytest.raises(PermissionError, match="text"):
        run(fail)
    for function in (lambda: tempfile.mkstemp(dir="/no/such"), lambda: os.stat("/no/such")):  # noqa: PTH116
        with pytest.raises(FileNotFoundError) as caught:
            run(function)
        assert caught.value.errno == errno.ENOENT


def test_errors_as_arguments_keep_class_and_meaning(run):
    errors = [OSError(number, "a") for number in range(1, 80)]
    assert [*map(seen, run(lambda given: given, errors))] == [*map(seen, errors)]
    assert run(lambda error: error.errno == errno.ENOENT, errors[1])


class Failed(Exception):
    __slots__ = ("code",)


def test_an_exception_keeps_slots_and_cause_and_names_what_it_lost(run):
    def chain(error):
        error.code, error.hook, error.__cause__ = error.code + 1, lambda: 1, KeyError("first")
        return error

    error = Failed()
    error.code = 1
    back = run(chain, error)
    assert (back.code, back.__cause__.args) == (2, ("first",))
    assert back.__notes__ == ["These attributes could not be sent from the sandbox: hook"]


@dataclasses.dataclass
class Sample:
    size: int

    @functools.cached_property
    def double(self):
        return 2 * self.size


class Moment(datetime.datetime):
    pass


def test_state_beyond_fields_and_items_arrives(run):
    sample, counts = Sample(1), collections.Counter("a")
    sample.double = counts.total_seen = 7
    assert run(lambda one, other: (one.double, other.total_seen), sample, counts) == (7, 7)
    assert run(lambda one: one, sample).double == 7
    assert run(lambda one: one.fold, Moment(2024, 1, 1, fold=1)) == 1


def labelled(value):
    value.label = {"seen": 7}
    return value


OPEN_VALUES = [collections.Counter("aab"), collections.OrderedDict(b=1, a=2), random.Random(1)]


@pytest.mark.long
@pytest.mark.filterwarnings("ignore::noria.client.random_streams.RepeatedRandomNumbers")
@pytest.mark.parametrize("bare", OPEN_VALUES, ids=lambda value: type(value).__name__)
def test_added_attributes_travel_both_ways(run, bare):
    def whole(value):
        return type(value), vars(value), value.random() if hasattr(value, "seed") else list(value.items())

    def marked():
        return labelled(copy.copy(bare))

    assert whole(run(labelled, bare)) == whole(marked())
    assert whole(run(lambda given: given, marked())) == whole(marked())
    assert whole(run(lambda make: [make()], marked)[0]) == whole(marked())


def test_a_new_counter_keeps_its_attributes_and_a_plain_one_needs_no_extension(run):
    def count(text):
        from collections import Counter

        found = Counter(text)
        vars(found).update(source=text)
        return {"found": found}

    assert run(count, "aab")["found"].source == "aab"
    assert results_text() not in capture(lambda text: collections.Counter(text)).call(["aab"]).archive


def test_the_extension_does_not_make_a_call_pay_for_a_stream():
    part = capture(lambda: OSError("a")).part
    assert results_text() in part
    assert not may_draw(part)


def test_only_a_type_that_takes_attributes_gets_them():
    part = ("attributes", encode(([],)), encode({}))
    with pytest.raises(MalformedValue, match="can have attributes"):
        decode_any(EXTENDED + encode((b"\x01R\0", (part,))), {}.get)


@pytest.mark.parametrize(
    ("code", "is_exposed"),
    [
        ("return error.errno", True),
        ("return errno.ENOENT", True),
        ("return getattr(error, 'errno', None)", True),
        ("return error.errno == 2", True),
        ("return given == errno.ENOENT", True),
        ("return f'failed with {error.errno}'", True),
        ("code = error.errno\nreturn {'code': code}", True),
        ("from errno import ENOENT as missing\nreturn missing", True),
        ("return errno.errorcode[2]", True),
        ("return os.strerror(given)", True),
        ("raise ValueError(error.errno, 'a')", True),
        ("match error.errno:\n case 2: pass", True),
        ("return error.errno == errno.ENOENT", False),
        ("return error.errno is None or error.errno in (errno.ENOENT, errno.EPERM)", False),
        ("from errno import ENOENT\ncode = error.errno\nreturn code != ENOENT", False),
        ("return errno.errorcode[error.errno], errno.errorcode.get(error.errno), error.strerror", False),
        ("raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), 'a')", False),
        ("match error.errno:\n case errno.ENOENT | errno.EPERM: pass\n case _: pass", False),
        ("return error.args[0] == errno.ENOENT, errno.errorcode[error.args[0]]", False),
        ("self.errno = 3\nreturn self.errno", False),
    ],
)
def test_uses_of_error_numbers_are_told_apart(code, is_exposed):
    assert bool(exposed_numbers(list(ast.walk(ast.parse(code))))) is is_exposed


def test_an_error_number_as_a_plain_value_is_native_or_fails(run):
    def number():
        try:
            pathlib.Path("/no/such").stat()
        except OSError as error:
            return error.errno

    def name():
        try:
            pathlib.Path("/no/such").stat()
        except OSError as error:
            return errno.errorcode[error.errno]

    assert run(number) == number()
    with pytest.raises(SandboxWarning, match="errno has other numbers"):
        run(lambda: errno.ENOENT)
    assert run(name) == name() == "ENOENT"


@pytest.mark.long
@pytest.mark.parametrize("text", ["2023-06-01T08:00+02:00", "2023-06-01T08:00Z"])
def test_a_time_that_dateutil_parsed_comes_back(run, text):
    moment = parser.parse(text)
    assert run(lambda one: (one, str(one)), moment) == (moment, str(moment))


def test_a_stream_keeps_its_position(run):
    def write():
        stream = io.BytesIO()
        stream.write(b"abc")
        return stream

    assert run(write).tell() == 3


@dataclasses.dataclass
class Node:
    after: typing.Optional["Node"] = None
    links: "list[Link] | None" = None


class Link(typing.NamedTuple):
    ends: list["Node"]


def test_hints_of_classes_that_name_themselves_are_resolved(run):
    def check():
        node, link = typing.get_type_hints(Node), typing.get_type_hints(Link)
        return node == {"after": Node | None, "links": list[Link] | None}, link == {"ends": list[Node]}

    assert run(check) == (True, True)


def test_a_package_that_loads_compiled_code_is_named():
    def native():
        import ctypes

        return ctypes

    with pytest.raises(CannotTravel, match=r"package boost cannot be sent.*compiled code with ctypes"):
        blame("boost", lambda: capture(native))


def test_a_scripts_error_has_its_local_number_and_file(tmp_path):
    script = tmp_path / "script.py"
    script.write_text("def main():\n    open('data.csv')\n")
    archive = read_script(script).function("main").call([], {})
    with pytest.raises(FileNotFoundError) as caught:
        decode_result(load(python_runtime()).run(archive, 10**10).output)
    assert (caught.value.errno, caught.value.filename) == (errno.ENOENT, "data.csv")
