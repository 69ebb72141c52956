"""A call in a group has the same result, random numbers, exception and warnings as in a unit of its own."""

import os
import random
import warnings
from collections import deque
from functools import cache, partial

import numpy as np
import pytest
from scipy._lib._util import _FunctionWrapper

from noria.client.calls import PreparedFunction, conclusion
from noria.client.dispatch.dropped_globals import DroppedGlobals
from noria.client.random_streams import RandomStreams
from noria.client.runtime_choice import RuntimeChoice
from noria.functions.preludes.bytecode import packed
from noria.functions.preludes.call_setup import NO_SETUP, call_setup
from noria.functions.preludes.extension import with_compiled_extension
from noria.functions.preludes.objects import SIGNS
from noria.functions.preludes.streams import may_draw
from noria.work.guest.kinds import UnencodableValue
from noria.work.runtimes import SCIENCE, ensure_installed
from noria.work.workers import Outcome
from tests.science.units import FUEL_LIMIT, load

pytestmark = pytest.mark.long

CASES = int(os.environ.get("NORIA_CASES", "1"))
COUNT = 0
TABLE = {"left": [1], "right": [2]}
SMALL = np.zeros(4)
LARGE = np.zeros(20_000)
QUEUE = deque()


def echo(_action, *values):
    return values


def draw(action, *_values):
    return [random.random() for _ in range(action)], os.urandom(4)


def fail(action, *values):
    return 1 / (action % 3), values


def count(action, *_values):
    return (action, 0.5, None, True, 1 << 300, b"bytes", [action], -0.0)[action]


def grow(action, *values):
    for value in values:
        if type(value) is list:
            value.append(action)
    return values


def overwrite(action, *_values):
    TABLE["left"][:] = [action + 2]
    return TABLE


def draw_arrays(action, *_values):
    SMALL[0] += action == 3
    return np.random.rand(action), np.random.default_rng().random(), random.random(), SMALL


def make_changer():
    total = 0

    def change(action, *_values, seen=[]):  # noqa: B006
        nonlocal total
        global COUNT
        before = repr((COUNT, TABLE, SMALL, total, seen, getattr(change, "mark", 0)))
        COUNT += action == 1
        total += action == 2
        SMALL[0] += action == 3
        if action == 4:
            TABLE["renamed"] = TABLE.pop("right")
        elif action == 5:
            TABLE["left"].append(TABLE["right"].pop())
        elif action == 6:
            seen.append(1)
        elif action == 7:
            change.mark = 1
        return before

    return change


def change_opaque(action, *_values):
    LARGE[0] += action
    QUEUE.append(action)
    return LARGE[:2], list(QUEUE)


def change_bound(items, action, *_values):
    items += [action] * (action % 2)
    return items


def overflow(action, *_values):
    positions = np.argsort([2, 1])
    return positions * 70_000 * 10**action, positions[np.full(1, 2**32 * (action == 5))]


def set_variable(action, *_values):
    os.environ["MODE"] += "!" * action
    return os.environ["MODE"]


def initialize():
    TABLE["left"].append(3)


SHARED = [1]
PLAIN_VALUES = (
    lambda n: (),
    lambda n: (n / 3, n << 40, f"text {n}"),
    lambda n: ([n], {"key": (n, None)}),
    lambda n: (n,) * (n % 3),
    lambda n: (SHARED,),
)
SCIENCE_VALUES = (
    *PLAIN_VALUES,
    lambda n: (np.float32(n), np.int64(n), np.bool_(n % 2), np.full(2, n / 2)),
    lambda n: (np.full(100, n / 2), LARGE, TABLE),
)
BOTH = (echo, draw, fail, count, grow, overwrite)
ONLY_SCIENCE = (draw_arrays, make_changer(), change_opaque, partial(change_bound, []), overflow)


@pytest.fixture(scope="module")
def programs(request):
    return cache(
        lambda name: load(request.getfixturevalue("science") if name == SCIENCE else ensure_installed(name))
    )


def prepare(function, runtime, setup=NO_SETUP):
    choice = RuntimeChoice(runtime, (), setup=setup)
    prepared = PreparedFunction(function, choice, RandomStreams(7), dropped=DroppedGlobals())
    prepared.begin_map()
    return prepared


def run(program, call):
    """Return a unit's result, or the text of its exception and traceback."""
    done = program.run(with_compiled_extension(call).archive, FUEL_LIMIT)
    try:
        return conclusion("call", call)(Outcome(done.status, done.output, done.log, done.fuel, 0))
    except (ArithmeticError, IndexError, UnencodableValue) as error:
        return f"{error!r} {error.__cause__}"


def singly(program, prepared, calls):
    return [run(program, prepared.call(call, index=index)) for index, call in enumerate(calls)]


def grouped(program, prepared, calls, fuel=FUEL_LIMIT):
    results = []
    while rest := calls[len(results) :]:
        chunk = run(program, prepared.group(rest, fuel, len(results)))
        results += [chunk] if type(chunk) is str else chunk[0]
    return results


def observe(way, *arguments):
    with warnings.catch_warnings(record=True) as heard:
        warnings.simplefilter("always")
        results = way(*arguments)
    return list(map(repr, results)), {str(each.message) for each in heard}


@pytest.mark.parametrize("seed", range(CASES))
@pytest.mark.parametrize(
    ("runtime", "function", "setup"),
    [
        *(("python", function, NO_SETUP) for function in BOTH),
        *((SCIENCE, function, NO_SETUP) for function in (*BOTH, *ONLY_SCIENCE)),
        (SCIENCE, set_variable, call_setup({"MODE": "fast"}, None, ())),
        (SCIENCE, make_changer(), call_setup(None, initialize, ())),
    ],
)
def test_grouped_calls_equal_single_calls(programs, request, runtime, function, setup, seed):
    chance = random.Random(request.node.name)
    makers = chance.sample(SCIENCE_VALUES if runtime == SCIENCE else PLAIN_VALUES, 2)
    calls = [(chance.randrange(8), *makers[0](n), *makers[1](n)) for n in range(chance.randint(2, 8))]
    fuel = chance.choice([FUEL_LIMIT, chance.randrange(60_000_000)])
    expected = observe(singly, programs(runtime), prepare(function, runtime, setup), calls)
    assert observe(grouped, programs(runtime), prepare(function, runtime, setup), calls, fuel) == expected


@pytest.mark.filterwarnings("ignore:a call changed the global")
@pytest.mark.parametrize("action", range(1, 8))
def test_each_kind_of_change_is_undone_for_the_next_scientific_call(programs, action):
    call = prepare(make_changer(), SCIENCE).group([(0,), (action,), (0,), (0,)])
    assert call.has_columns
    assert run(programs(SCIENCE), call) == [make_changer()(0)] * 4


@pytest.mark.parametrize(
    "change",
    [
        lambda wrapper: wrapper.args.append(1),
        lambda wrapper: setattr(wrapper, "f", 1),
        lambda wrapper: setattr(wrapper, "other", vars(wrapper).pop("args")),
        lambda wrapper: setattr(wrapper, "__dict__", {}),
    ],
)
def test_a_change_to_an_object_of_a_library_is_undone(programs, change):
    def look(wrapper, changes):
        return change(wrapper) if changes else dict(vars(wrapper))

    call = prepare(partial(look, _FunctionWrapper(0, [])), SCIENCE).group([(0,), (1,), (0,), (0,)])
    sent = {"f": 0, "args": []}
    assert run(programs(SCIENCE), call) == [sent, None, sent, sent]


def test_the_wrapper_of_an_optimiser_is_not_built_for_each_vector(programs):
    call = prepare(_FunctionWrapper(lambda x: x[0], ()), SCIENCE).group([*zip(np.eye(200))], FUEL_LIMIT)
    assert programs(SCIENCE).run(with_compiled_extension(call).archive, FUEL_LIMIT).fuel < 200 * 3_000_000


@pytest.mark.parametrize("length", [3, 100, 20_000])
def test_each_call_of_the_loop_gets_its_own_copy_of_a_vector(programs, length):
    def shift(vector, step):
        vector += step
        return vector[0]

    vector = np.zeros(length)
    call = prepare(shift, SCIENCE).group([(vector, step) for step in (1, 2, 3)])
    assert call.has_columns
    assert run(programs(SCIENCE), call) == [1, 2, 3]


def test_the_loop_refuses_a_change_to_a_mapped_argument(programs, tmp_path):
    mapped = np.memmap(tmp_path / "numbers", float, "w+", shape=4)
    prepared = prepare(lambda array, number: array.fill(number), SCIENCE)
    call = prepared.group([(mapped, number) for number in (0, 1, 0, 0)], FUEL_LIMIT)
    assert run(programs(SCIENCE), call) == ([None], True)


def test_an_argument_that_names_a_type_affects_only_its_own_call(programs):
    setup = call_setup(None, None, (), allow=["SandboxWarning"])
    prepared = prepare(lambda kind: (np.full(1, 70_000, kind) ** 2).tolist(), SCIENCE, setup)
    arguments = programs(SCIENCE), prepared, [("intp",), ("i4",), ("i8",)] * 2
    assert observe(grouped, *arguments) == observe(singly, *arguments)


def test_arguments_of_32_bits_return_with_32_bits(programs):
    call = prepare(abs, SCIENCE).group([(np.int32(1),), (np.int32(2),)])
    assert set(map(type, run(programs(SCIENCE), call))) == {np.int32}


def test_numbers_whose_bytes_spell_a_type_leave_positions_wide(programs):
    call = prepare(lambda _: np.argmax([1, 2]), SCIENCE).group([(int.from_bytes(b"'i4'", "little"),)] * 8)
    assert set(map(type, run(programs(SCIENCE), call))) == {np.int64}


@pytest.mark.parametrize("guest", ["group_guest", "rebuild_guest"])
def test_the_loop_does_not_look_like_code_that_needs_a_prelude(guest):
    assert not may_draw(packed(guest))
    assert not any(sign in packed(guest) for sign in SIGNS)


def test_a_function_that_uses_numpy_is_not_built_for_each_call(programs):
    call = prepare(lambda point: np.sum(point * point), SCIENCE).group([*zip(np.ones((100, 4)))])
    # A build costs about 3 million fuel.
    assert programs(SCIENCE).run(with_compiled_extension(call).archive, FUEL_LIMIT).fuel < 100 * 2_000_000


def test_scientific_results_end_at_the_limit_of_an_output(programs):
    sizes = [1, 2, 33 << 20, 33 << 20, 3, 4, 5]
    results, has_raised = run(programs(SCIENCE), prepare(bytes, SCIENCE).group([*zip(sizes)], FUEL_LIMIT))
    assert (list(map(len, results)), has_raised) == (sizes[:3], False)


@pytest.mark.parametrize(("runtime", "fuel_max"), [("python", 40_000), (SCIENCE, 250_000)])
def test_a_trivial_call_burns_little_fuel(programs, runtime, fuel_max):
    call = prepare(lambda number: number + 1, runtime).group([*zip(range(1000))], FUEL_LIMIT)
    assert programs(runtime).run(call.archive, FUEL_LIMIT).fuel < 1000 * fuel_max
