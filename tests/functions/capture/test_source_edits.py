"""`sys.maxsize`, hashes and type codes are native. An error's number or a size that differs fails a call."""

import array
import ast
import builtins
import errno
import hashlib
import inspect
import itertools
import json
import os
import random
import struct
import subprocess
import sys
import traceback
import warnings
from collections import defaultdict
from dataclasses import dataclass
from decimal import Decimal
from fractions import Fraction
from pathlib import Path
from struct import calcsize

import numpy as np
import pytest

from noria import LocalExecutor
from noria.functions.capture.analysis.edits import SHARED, edited
from noria.functions.capture.scripts import read_script
from noria.functions.captured import SCIENCE, capture
from noria.functions.results.decode import decode_result
from noria.functions.results.notices import SandboxWarning
from noria.work.science_patches.intent import marks
from tests.cases import CASES
from tests.client.runtime import python_runtime
from tests.science.units import FUEL_LIMIT, load, run

pytestmark = pytest.mark.filterwarnings("error::noria.functions.results.notices.SandboxWarning")

FLOATS = [0.1, 0.7, 2.5, 1e-3, 0.3, 9.9, 0.1]
RATES = frozenset(FLOATS)
PAIRS = {(number, 1) for number in range(9)}


@pytest.fixture(scope="module")
def outcome():
    program = load(python_runtime())
    return lambda archive: decode_result(program.run(archive, FUEL_LIMIT).output)


@pytest.fixture(scope="module")
def executor():
    with LocalExecutor(1, runtime=python_runtime()) as executor:
        yield executor


def collected(values):
    seen, found = set(), []
    for value in values:
        seen.add(value)
    for value in seen - {0}:
        found.append(value)
    return found


def chosen(values):
    return random.Random(1).choice(tuple({(number, 1) for number, _ in enumerate(values)}))


@pytest.mark.long
@pytest.mark.parametrize(
    "function",
    [
        collected,
        chosen,
        lambda values: list(set(values)),
        lambda values: [*{*values}],
        lambda values: ["é", [-value for value in{0.1, 0.7, 2.5, 1e-3, 0.3}]],
        lambda values: ",".join(map(str, frozenset(values))),
        lambda values: set(values).pop(),
        lambda values: list({int(value * 10**12) for value in values}),
    ],
)  # fmt: skip
def test_another_order_causes_a_warning(outcome, function):
    with pytest.warns(SandboxWarning, match=r"another order.*test_source_edits\.py, line \d+"):
        assert outcome(capture(function).call((FLOATS,)).archive) != function(FLOATS)


def drained(values):
    waiting, total = set(values), 0
    ordered = list(waiting)
    ordered.sort()
    while waiting:
        total = max(total, waiting.pop())
    return total, ordered


@pytest.mark.parametrize(
    "function",
    [
        drained,
        lambda values: sorted(map(abs, set(values))),
        lambda values: (len(list(set(values))), max(value for value in set(values)), 0.1 in RATES),
        lambda values: list({round(value) for value in values} | {-1}),
        lambda values: len(list({(str(value), value) for value in values})[:2]),
    ],
)  # fmt: skip
def test_other_uses_of_sets_are_native_and_quiet(outcome, function):
    assert outcome(capture(function).call((FLOATS,)).archive) == function(FLOATS)


def distinct(values):
    return set(values)


def listed(items):
    return [2 * item for item in items]


def unpacked(items):
    first, *_ = items
    return first


def grouped(values):
    groups = defaultdict(set)
    for value in values:
        groups[0].add(value)
    return groups


class Levels:
    def __init__(self, values):
        self.known = {value * 10**12 // 1 for value in values}

    def first(self):
        return next(iter(self.known))


@pytest.mark.parametrize(
    "function",
    [
        lambda values: list(distinct(values)),
        lambda values: listed(set(values)),
        lambda values: unpacked(set(values)),
        lambda values: listed(distinct(int(value * 10**12) for value in values)),
        lambda values: listed(grouped(values)[0]),
        lambda values: Levels(values).first(),
        lambda values: f"{list(distinct(values))}",
    ],
)
def test_a_set_from_another_function_causes_a_warning(outcome, function):
    with pytest.warns(SandboxWarning, match=r"another order.*test_source_edits\.py, line \d+"):
        outcome(capture(function).call((FLOATS,)).archive)


@pytest.mark.parametrize(
    "function",
    [
        lambda values: (listed(values), listed(sorted(distinct(values))), len(distinct(values))),
        lambda values: (listed(distinct(map(round, values))), unpacked(tuple(values)), unpacked(values)),
    ],
)
def test_other_values_from_another_function_are_quiet(outcome, function):
    assert outcome(capture(function).call((FLOATS,)).archive) == function(FLOATS)


def applied(make, values):
    return listed(make(values))


def scaled(factor):
    return lambda make, values, *, start=0: [start + factor * item for item in make(values)]


@pytest.mark.parametrize(
    ("function", "make"),
    [
        (applied, distinct),
        (applied, frozenset),
        (applied, lambda values: {(round(10 * value), 1) for value in values}),
        (applied, lambda values: PAIRS),
        (scaled(3), lambda values: {int(value * 10**12) for value in values}),
    ],
)
def test_a_set_from_a_function_in_the_arguments_causes_a_warning(outcome, function, make):
    with pytest.warns(SandboxWarning, match=r"another order.*test_source_edits\.py, line \d+"):
        found = outcome(capture(function).call((make, FLOATS)).archive)
    assert found != function(make, FLOATS)
    assert sorted(found) == sorted(function(make, FLOATS))


def test_other_functions_in_the_arguments_are_native_and_quiet(outcome):
    def rounded(values):
        return {round(value) for value in values}

    captured = capture(applied)
    assert outcome(captured.call((rounded, FLOATS)).archive) == applied(rounded, FLOATS)
    for make in (sorted, lambda values: sorted(set(values))):
        assert b"_noria" not in captured.call((make, {1, 2})).archive


def test_only_the_scientific_calls_that_pass_a_set_have_a_warning(science):
    group = capture(applied, SCIENCE).group([(make, FLOATS) for make in (distinct, sorted, distinct)])
    with pytest.warns(SandboxWarning, match="another order") as heard:
        assert decode_result(load(science).run(group.archive, FUEL_LIMIT).output)[1] == listed(sorted(FLOATS))
    assert len(heard) == 2


def test_a_set_that_stays_in_its_function_leaves_other_loops_alone():
    assert b"_noria" not in capture(lambda values: listed(sorted(set(values)))).part


def test_a_set_from_another_module_of_a_script_causes_a_warning(outcome, tmp_path):
    (tmp_path / "rates.py").write_text(f"RATES = set({FLOATS})\n")
    (script := tmp_path / "levels.py").write_text("import rates\ndef main():\n    return [*rates.RATES]\n")
    with pytest.warns(SandboxWarning, match=r"another order.*levels\.py, line 3"):
        outcome(read_script(script).function("main").call([], {}))


def test_a_set_in_the_data_causes_a_warning_if_its_order_is_used(outcome):
    outcome(capture(lambda values: sorted(values)).call((RATES,)).archive)
    outcome(capture(lambda values: list(values)).call(({1, -1, 2.0},)).archive)
    for values in set(FLOATS), {1, 2**40}, PAIRS:
        with pytest.warns(SandboxWarning, match=r"another order.*line \d+"):
            outcome(capture(lambda values: list(values)).call((values,)).archive)
    with pytest.warns(SandboxWarning, match=r"another order.*line \d+"):
        outcome(capture(lambda: [2 * rate for rate in RATES]).call().archive)


def test_each_scientific_call_has_its_own_warning(science):
    group = capture(collected, SCIENCE).group([(FLOATS,), ([1, 2],), (FLOATS,)])
    with pytest.warns(SandboxWarning, match="another order") as heard:
        decode_result(load(science).run(group.archive, FUEL_LIMIT).output)
    assert len(heard) == 2


def smallest(values):
    best = sys.maxsize
    for value in itertools.islice(values, sys.maxsize):
        best = min(best, value)
    return best, random.Random(1).randrange(sys.maxsize), "a b".split(maxsplit=sys.maxsize)


def test_maxsize_is_native(outcome):
    assert outcome(capture(smallest).call(([2**40],)).archive) == smallest([2**40])


def described(width):
    first = f"é{{{sys.maxsize}}} {sys.maxsize=:,} {str(sys.maxsize)!r:>{width}}\n"
    return first, f"""'"
        {width} {f"{-sys.maxsize:x}"}
    """ "end"  # fmt: skip


def test_maxsize_is_native_in_f_strings(outcome):
    assert outcome(capture(described).call((30,)).archive) == described(30)
    assert edited(text := inspect.getsource(described)).count("\n") == text.count("\n")


@dataclass(frozen=True)
class Cell:
    row: int
    rate: float


class Wrapped:
    def __hash__(self):
        return hash(0.5)

    def __eq__(self, other):
        return other == 0.5


def hashes():
    numbers = [-1, 2**40, -(2**70), 0.1, -2.5, float("inf"), True, 1.5 - 2j, Fraction(1, 3), Decimal("0.7")]
    others = [(), (1, (0.5, -1)), frozenset(FLOATS), Cell(3, 0.1)]
    return [*map(hash, numbers + others)], max(FLOATS, key=builtins.hash), Wrapped() in {0.5}


def test_hashes_are_native_or_fail(outcome):
    assert outcome(capture(hashes).call().archive) == hashes()
    with pytest.raises(SandboxWarning, match=r"hash\(\) has 32 bits"):
        outcome(capture(lambda: hash(range(3))).call().archive)


def same_path(path):
    hash(path)
    return hash(path) == hash(Path("a"))


def checksum(data):
    hash = hashlib.sha256(data)
    return hash.hexdigest()


def test_a_hash_whose_width_cannot_matter_changes_no_source(outcome):
    assert outcome(capture(same_path).call((Path("a"),)).archive) is True
    assert edited(text := inspect.getsource(checksum)) == text


def test_a_text_has_the_hash_that_it_has_in_a_jail(outcome):
    texts = ["", "é", "word", "слово", "\N{GRINNING FACE}", b"bytes", ("a", 1)]
    command = [sys.executable, "-Sc", f"print([*map(hash, {texts!a})])"]
    printed = subprocess.check_output(command, env=os.environ | {"PYTHONHASHSEED": "0"})
    assert outcome(capture(lambda: [*map(hash, texts)]).call().archive) == json.loads(printed)


RECORD = struct.Struct("bl")


def packed(data, codes):
    view = memoryview(data).cast("l").tolist(), array.array("L", [2**40]).tobytes()
    sizes = struct.calcsize("P"), calcsize(codes), struct.Struct(b"@2dN").size, struct.calcsize("<l")
    return struct.unpack(f"{len(data) // 8}l", data), RECORD.pack(1, 2), RECORD.unpack(data), view, sizes


def test_type_codes_have_their_native_sizes(outcome):
    arguments = struct.pack("2l", 1, 2), "bnh"
    assert outcome(capture(packed).call(arguments).archive) == packed(*arguments)


def caught(read, action=lambda: os.stat("/no/such")):  # noqa: PTH116
    try:
        action()
    except Exception as error:
        return read(error)


@pytest.mark.long
@pytest.mark.parametrize(
    "read",
    [
        lambda error: error.args[0],
        lambda error: error.args,
        lambda error: (error.errno, error.errno == 2, error.errno == errno.ENOENT),
        lambda error: f"{error.args[0] == 2}",
        lambda error: "Errno 2" in str(error),
        lambda error: len(repr(error)),
        lambda error: f"failed: {error!r:.20}",
        lambda error: "%d: %.9s" % (1, error),  # noqa: UP031
        lambda error: "{why}".format(why=error),  # noqa: UP032
    ],
)
def test_an_error_number_in_args_or_text_is_native_or_fails(outcome, executor, read):
    assert executor.submit(caught, read).result() == caught(read)
    with pytest.raises(SandboxWarning, match=r"errno has other numbers.*test_source_edits\.py, line \d+"):
        outcome(capture(caught).call((read,)).archive)


@dataclass
class Failure:
    number: int
    step: str


class StepFailed(OSError):
    pass


def test_a_number_is_native_in_a_record_and_in_the_users_own_error(executor):
    def fail(error):
        raise StepFailed(error.errno, "reading")

    def refuse(_):
        raise StepFailed(errno.ENOENT, "reading")

    for read in (lambda error: Failure(error.errno, "stat"), lambda error: Failure(error.args[0], "stat")):
        assert executor.submit(caught, read).result() == caught(read)
    for read in (fail, refuse):
        assert executor.submit(caught, read).exception().errno == errno.ENOENT


def reported(action):
    try:
        action("/no/such")
    except (ValueError, OSError) as error:
        return f"failed: {error}"


def logged(action):
    try:
        action("/no/such")
    except Exception as error:
        print(f"skipped: {error}")
        return type(error).__name__, f"{error.strerror} {action.__name__}"


def test_only_the_text_of_a_system_error_in_a_result_is_checked(outcome):
    with pytest.raises(SandboxWarning, match=r"errno has other numbers.*test_source_edits\.py"):
        outcome(capture(reported).call((os.stat,)).archive)
    assert outcome(capture(reported).call((int,)).archive) == reported(int)
    assert outcome(archive := capture(logged).call((os.stat,)).archive) == logged(os.stat)
    assert b"_noria_errno" not in archive


@pytest.mark.parametrize("read", [str, lambda error: repr([error]), lambda error: traceback.format_exc()])
def test_an_error_text_that_other_code_makes_causes_a_warning(outcome, read):
    with pytest.warns(SandboxWarning, match="errno has other numbers.*OSError in the result"):
        assert "44" in outcome(capture(caught).call((read,)).archive)


def test_an_error_text_in_another_error_causes_a_warning(outcome):
    def fail(error):
        raise ValueError(f"no data: {error}")

    with pytest.warns(SandboxWarning, match="errno has other"), pytest.raises(ValueError, match="no data"):
        outcome(capture(caught).call((fail,)).archive)


@pytest.mark.parametrize(
    "function",
    [
        lambda: caught(lambda error: f"{error} {FLOATS[0]}", lambda: {}[2]),
        lambda: "[Errno 2] No such file or directory, [Errno 44] of mine",
        lambda: caught(lambda error: (error.args[0] == errno.ENOENT, errno.errorcode[error.args[0]])),
        lambda: caught(lambda error: error.args[1] if error.args else len(error.args)),
        lambda: caught(lambda error: error.args, lambda: {}[2]),
        lambda: TimeoutError("slow").args[0],
    ],
)
def test_other_uses_of_args_are_native_and_quiet(outcome, function):
    assert outcome(capture(function).call().archive) == function()


@dataclass
class Ranking:
    order: np.ndarray


def ranked(values):
    return Ranking(np.argsort(values))


NARROW = np.arange(6, dtype=np.int32).reshape(2, 3)


def size_of(array):
    return array.nbytes


@pytest.mark.parametrize(
    "function",
    [
        lambda values: ranked(values).order.nbytes,
        lambda values: size_of(np.where(values > 1)[0]),
        lambda values: size_of(ranked(values).order + 1),
        lambda values: ranked(values.astype(np.int32)).order[1:].dtype.itemsize,
        lambda values: hashlib.sha256(ranked(values).order).hexdigest(),
        lambda values: size_of(ranked(values.astype(np.int32)).order + 1),
        lambda values: size_of(ranked(values.astype(np.int32)).order.copy()),
        lambda values: size_of(ranked(values.astype(np.int32)).order[0]),
        lambda values: size_of(np.unique(values.astype(np.int32), return_inverse=True)[1]),
        lambda values: [kind.itemsize for kind in [ranked(values).order.dtype]],
        lambda values: (ranked(values.astype(np.int32)).order * 2).byteswap().tolist(),
    ],
)
def test_the_size_of_positions_from_another_function_fails_the_call(science, function):
    with pytest.raises(SandboxWarning, match=r"their size and bytes.*test_source_edits\.py, line \d+"):
        run(load(science), function, np.array(FLOATS))


@pytest.mark.parametrize(
    "function",
    [
        lambda values: (size_of(values[ranked(values).order]), bytes(int(x) for x in values)),
        lambda values: size_of(ranked(values).order.astype(np.int64)),
        lambda values: size_of(values.astype(np.int32)[ranked(values).order]),
        lambda values: size_of(ranked(values).order.astype(np.int32)),
        lambda values: size_of((values.astype(np.int32) + 1)[values.argsort()]),
        lambda values: (size_of(NARROW), ranked(values).order.tolist()),
    ],
)
def test_other_sizes_are_native_and_quiet(science, function):
    assert run(load(science), function, np.array(FLOATS)) == function(np.array(FLOATS))


def test_the_checks_do_not_change_what_the_patches_read_in_a_call():
    part = capture(lambda values: (list(set(values)), values.args)).part
    assert marks(part, ()) == (False, False, False)


def test_a_script_is_edited(outcome, tmp_path):
    text = "from sys import maxsize\ndef main(values):\n    return maxsize, list(set(values))\n"
    (script := tmp_path / "levels.py").write_text(text)
    with pytest.warns(SandboxWarning, match=r"another order.*levels\.py, line 3"):
        assert json.loads(outcome(read_script(script).function("main").call([FLOATS], {})))[0] == sys.maxsize


@pytest.mark.long
def test_edits_keep_the_syntax_and_lines_of_the_standard_library():
    changed = 0
    paths = sorted(Path(inspect.getfile(random)).parent.glob("[a-f]*.py"))
    for path in paths[::3] if CASES == 1 else paths:
        text = path.read_text("utf-8")
        changed += (new := edited(text, frozenset(SHARED))) != text
        with warnings.catch_warnings(action="ignore"):
            lines = [[node.lineno for node in ast.parse(each).body] for each in (text, new)]
        assert lines[0] == lines[1]
    assert changed
