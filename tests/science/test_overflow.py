"""An overflow of 32-bit integers gives the native value, or fails the call."""

import collections
import json
import warnings

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria import LocalExecutor
from noria.functions.capture.scripts import read_script
from noria.functions.captured import SCIENCE, capture
from noria.functions.preludes import patch_code
from noria.functions.results.decode import decode_result
from noria.functions.results.notices import SandboxWarning, without_notices
from noria.primitives.differences import Allowed
from noria.work.guest.decoder import MalformedValue
from noria.work.science_patches import intent, memory
from noria.work.science_patches.notices import MARK
from tests.science.overflows import NATIVE, REFUSED, REFUSED_FLOATS, SETUP, SPELLINGS, WRAPPING, evaluate
from tests.science.units import FUEL_LIMIT, run

pytestmark = pytest.mark.filterwarnings("error::noria.functions.results.notices.SandboxWarning")


def native(setup, expressions):
    with warnings.catch_warnings(action="ignore"):
        results = evaluate(setup, expressions)
    assert [value for value in results.values() if isinstance(value, str)] == []
    return results


def outcome(program, archive):
    return decode_result(program.run(archive, FUEL_LIMIT).output)


@pytest.mark.parametrize("group", NATIVE)
def test_positions_give_the_native_value(program, group):
    assert run(program, evaluate, SETUP, NATIVE[group]) == native(SETUP, NATIVE[group])


def test_values_that_cannot_be_stored_are_refused(program):
    results = run(program, evaluate, SETUP, REFUSED, allow=[SandboxWarning])
    causes = "OverflowError: overflow"
    assert {name: value for name, value in results.items() if not str(value).startswith(causes)} == {}


@pytest.mark.parametrize("kind", ["f", ">f4", "F", "g", "G"])
def test_floats_that_cannot_be_stored_are_refused(program, kind):
    results = run(program, evaluate, f"{SETUP}values = floats.astype('{kind}')", REFUSED_FLOATS)
    assert results == dict.fromkeys(
        REFUSED_FLOATS, "OverflowError: Python int too large to convert to C long"
    )


@pytest.mark.parametrize("setup", ["", "np.int32"])
@pytest.mark.parametrize("reading", ["view(np.int64)", "view(dtype='u1')", "tobytes()[4]"])
def test_the_bytes_of_positions_fail_the_call(program, setup, reading):
    with pytest.raises(SandboxWarning, match="view or tobytes reads 32-bit integers"):
        run(program, evaluate, setup, [f"np.arange(4).argsort().{reading}"])


@pytest.mark.parametrize(
    "views",
    [
        ["np.arange(4, dtype=np.int32).view(np.int64)", "list(np.ones(2, 'i4').tobytes())"],
        ["np.arange(4).argsort().view()", "np.arange(4).argsort().view(np.matrix)", "np.ones(2).view(int)"],
        ["pd.util.hash_array(np.arange(4).argsort())", "np.unique(np.eye(3).argsort(), axis=0).shape"],
    ],
)
def test_other_views_are_native_and_quiet(program, views):
    assert run(program, evaluate, "", views) == native("", views)


def test_a_refused_index_names_the_cause(program):
    with pytest.raises(OverflowError, match=r"overflow: an index.*32 bits"):
        run(program, lambda: np.ones(3).take(np.array([2**32])))


@pytest.mark.parametrize("size", [1, 20_000])
def test_an_index_beyond_32_bits_ends_its_call(program, size):
    def pick(index):
        return int(np.arange(3)[np.full(size, index)][0])

    with pytest.raises(IndexError, match="overflow: an index") as raised:
        run(program, pick, 2**32 + 1)
    assert "in pick" in str(raised.value.__cause__)
    group = capture(pick).group([(2,), (2**32,), (1,)], FUEL_LIMIT)
    assert outcome(program, group.archive) == ([2], True)


def test_int32_wraps_as_it_does_natively_if_that_is_allowed(program):
    assert run(program, evaluate, "", WRAPPING, allow=[SandboxWarning]) == native("", WRAPPING)


@pytest.mark.parametrize("setup", ["", "np.argsort([1])"])
@pytest.mark.parametrize("array", SPELLINGS)
def test_every_spelling_of_int32_fails(program, setup, array):
    with pytest.raises(SandboxWarning, match="32-bit integers overflow"):
        run(program, evaluate, setup, [f"({array}) ** 2"])


def test_integers_of_unknown_origin_fail(program):
    with pytest.raises(SandboxWarning, match="has 64 bits"):
        run(program, lambda: (np.full(1, 70_000, "l") ** 2).tolist())


@pytest.mark.parametrize("size", [1, 100_000])
@pytest.mark.parametrize("kind", ["int32", "Int32"])
def test_a_narrow_column_in_a_nested_table_fails(program, kind, size):
    def square(data):
        return int((data["tables"][0].a ** 2).max()), int(np.argmax([1]))

    table = pytest.importorskip("pandas").DataFrame({"a": [70_000] * size}, dtype=kind)
    with pytest.raises(SandboxWarning, match="32-bit integers overflow"):
        run(program, square, {"tables": [table]})


@pytest.mark.parametrize("size", [1, 100_000])
def test_a_table_with_texts_causes_no_warning(program, size):
    table = pytest.importorskip("pandas").DataFrame({"name": ["x"] * size, "age": 1.5})
    assert run(program, lambda _: largest_square(np.arange(70_000)), table) == 69_999**2


def test_int32_in_a_helper_of_a_script_fails(program, tmp_path):
    (tmp_path / "helper.py").write_text("import numpy as np\nVALUES = np.full(1, 70_000, '=i4')\n")
    (path := tmp_path / "square.py").write_text("import helper\ndef main():\n    return helper.VALUES**2\n")
    with pytest.raises(SandboxWarning, match="wrap around as int32"):
        outcome(program, read_script(path).function("main").call((), {}))


def test_a_narrow_array_in_a_sent_package_fails(science, tmp_path, monkeypatch):
    def square():
        import narrow

        return (narrow.VALUES**2).tolist(), int(np.argmax([1]))

    (tmp_path / "narrow.py").write_text("import numpy as np\nVALUES = np.full(1, 70_000, 'i4')\n")
    monkeypatch.syspath_prepend(tmp_path)
    with LocalExecutor(1, packages=["narrow"]) as executor, pytest.raises(SandboxWarning, match="are int32"):
        executor.submit(square).result()


def test_a_masked_array_of_floats_becomes_int32(program):
    values = np.ma.array([1.5, 2.5], mask=[False, True])
    assert run(program, lambda: values.astype(np.int32).tolist()) == [1, None]


def test_large_floats_that_become_int32_fail(program):
    with pytest.raises(SandboxWarning, match="nearest int32"):
        run(program, lambda: np.array([1e10, -2.5]).astype(np.int32).tolist())


def test_a_cast_that_must_keep_values_refuses_fractions(program):
    assert run(program, lambda: np.array([2.0]).astype(np.intp, casting="same_value").tolist()) == [2]
    with pytest.raises(ValueError, match="same_value"):
        run(program, lambda: np.array([2.5]).astype(np.intp, casting="same_value"))


def checksum(values):
    total = values[:1] * 0
    for value in values:
        total = total * 31 + value
    return total.tolist()


def test_a_hash_of_int32_arguments_fails_with_its_line(program):
    values = np.arange(50, dtype=np.int32)
    with pytest.raises(SandboxWarning, match=r"test_overflow.py, line \d+"):
        run(program, checksum, values)


def test_a_cast_that_names_int32_wraps_without_a_warning(program):
    def low_bits():
        return np.array([2**40 + 5]).argsort().tolist(), np.array([2**40 + 5]).astype(
            np.int32, copy=False
        ).tolist()

    assert run(program, low_bits) == ([0], [5])


def test_positions_beside_int32_fail(program):
    def mixed():
        return int((np.arange(100_000, dtype=np.int32).argsort() ** 2).max())

    with pytest.raises(SandboxWarning, match="has 64 bits"):
        run(program, mixed)


def largest_square(values):
    return int((values.argsort() ** 2).max())


def test_a_plain_function_is_checked_when_its_arguments_need_the_runtime(program):
    assert run(program, largest_square, np.arange(70_000)) == 69_999**2


def test_each_call_of_a_group_is_checked(program):
    calls = [(np.arange(70_000),), (np.arange(69_998),)]
    square = capture(lambda kind: (np.full(1, 70_000, kind) ** 2).tolist(), SCIENCE)
    with pytest.raises(SandboxWarning, match="wrap around as int32"):
        outcome(program, square.group([("i8",), ("i4",), ("i8",)]).archive)
    assert outcome(program, capture(largest_square).group(calls).archive) == [69_999**2, 69_997**2]


def test_the_helpers_of_a_random_call_cause_no_warning(science):
    def ranks(size, shape=(2, 2)):
        levels = list({1, 2})
        table = np.zeros(shape, dtype=float) + np.array([size, levels[0]], np.float64) + np.full(2, size)
        return (
            int((np.random.rand(size).argsort() ** 2).max()),
            table.astype("f8").shape,
            np.ones((size, size % 2)),
        )

    with LocalExecutor(1) as executor, warnings.catch_warnings(record=True, action="always") as heard:
        assert executor.submit(ranks, 70_000).result()[0] == 69_999**2
    assert heard == []


Ranking = collections.namedtuple("Ranking", "order best")


def ranking(values):
    import pandas as pd

    order = values.argsort()
    return Ranking(
        {"order": [order], "table": pd.DataFrame({"rank": order, "value": values})}, values.argmax()
    )


def test_returned_positions_have_the_native_type(science):
    values = np.arange(70_000.0)
    with LocalExecutor(1) as executor:
        found = [executor.submit(ranking, values).result(), *executor.map(ranking, [values] * 2, chunksize=2)]
        assert executor.submit(np.argsort, values).result().dtype == np.int64
        narrow = executor.submit(lambda values: values[values.argsort()], values.astype("i4")).result()
    assert narrow.dtype == np.int32
    for parts, best in found:
        assert (parts["order"][0] ** 2).max() == (parts["table"]["rank"] ** 2).max() == best**2 == 69_999**2


def test_positions_that_a_library_returns_unasked_have_the_native_type(science):
    from sklearn.cluster import DBSCAN
    from sklearn.tree import DecisionTreeRegressor

    def groups(points):
        return DBSCAN().fit_predict(points), DecisionTreeRegressor().fit(points, points).apply(points)

    points = np.arange(20.0).reshape(-1, 1) / 10
    with LocalExecutor(1) as executor:
        for found, expected in zip(executor.submit(groups, points).result(), groups(points), strict=True):
            np.testing.assert_array_equal(found, expected, strict=True)
        with pytest.warns(SandboxWarning, match="both positions and int32"):
            executor.submit(lambda points: DBSCAN().fit(points).labels_, points).result()


rank = np.argsort


def size_by_local_alias(values):
    from numpy import argsort as order

    return order(values).nbytes


@pytest.mark.parametrize("function", [size_by_local_alias, lambda values: rank(values).nbytes])
def test_the_size_of_positions_from_a_renamed_function_fails_the_call(program, function):
    with pytest.raises(SandboxWarning, match="positions"):
        run(program, function, np.ones(3))


class Best:
    def __init__(self, values):
        self.position = values.argmax()


def test_positions_in_keys_indexes_and_objects_have_the_native_type(science):
    def summary(values):
        import pandas as pd

        order = values.argsort()
        return collections.Counter(order), pd.Series(order).value_counts(), Best(values), set(order)

    with LocalExecutor(1) as executor:
        counts, column, best, members = executor.submit(summary, np.arange(3.0)).result()
        order = executor.submit(lambda function: function([2.5, 1.5]), np.argsort).result()
    assert counts == {0: 1, 1: 1, 2: 1}
    assert {each.dtype for each in (*counts, column.index, best.position, *members, order)} == {np.dtype(int)}


@pytest.mark.parametrize(
    "function",
    [
        np.argsort,
        ranking,
        Best,
        lambda values: values.argmax() + 1,
        lambda values: np.where(values > 1),
        lambda values: np.unique(values, return_index=True)[1],
    ],
)
def test_returned_positions_beside_int32_cause_a_warning(science, function):
    with LocalExecutor(1) as executor, pytest.warns(SandboxWarning, match="both positions and int32"):
        executor.submit(function, np.arange(5, dtype=np.int32)).result()


def largest(values):
    order = np.argsort(values)[::-1]
    return values[order[:2]], int(order[0])


@pytest.mark.parametrize(
    "function",
    [
        largest,
        lambda values: (values * 2, np.unique(values, return_counts=True)),
        lambda values: (values.argsort().astype(np.int64), values),
        lambda values: (ranking(values).best / 2, values.mean()),
    ],
)
def test_results_without_ambiguous_integers_are_native_and_quiet(science, function):
    values = np.arange(5, dtype=np.int32)
    with LocalExecutor(1) as executor:
        assert repr(executor.submit(function, values).result()) == repr(function(values))


@pytest.mark.long
@given(st.binary(max_size=60), st.sampled_from([b"A\x03<f8FPtb\x01", b"\x01Pld", b"A\x03|u1TPti"]))
def test_any_bytes_have_marks(rest, start):
    assert intent.marks(b"argsort" + start + rest, [rest])[2]


def test_the_bytes_of_numbers_are_not_taken_for_a_type(program):
    noise = np.frombuffer(b"'i4' u2 " * 300)
    arguments = [noise, noise.reshape(2, -1), noise.tolist(), noise.view(complex)]
    assert run(program, lambda *_: largest_square(np.arange(70_000)), *arguments) == 69_999**2
    with pytest.raises(SandboxWarning, match="32-bit integers overflow"):
        run(program, lambda *_: largest_square(np.arange(70_000)), *arguments, "i4")


def test_a_script_is_checked(program, tmp_path):
    path = tmp_path / "ranks.py"
    path.write_text(
        "import numpy as np\nTOP = np.arange(70_000).argmax() ** 2\ndef main():\n    return TOP\n"
    )
    assert json.loads(outcome(program, read_script(path).function("main").call((), {}))) == 69_999**2


def test_another_build_is_refused():
    with pytest.raises(RuntimeError, match="do not fit this build"):
        memory.check_layout()


@pytest.mark.long
def test_the_compiled_modules_match_their_source():
    names = sorted(path.stem for path in patch_code.FOLDER.glob("[a-z]*.py"))
    assert patch_code.module_names() == names
    stale = [
        name for name in names if patch_code.compiled(name) != (patch_code.FOLDER / f"{name}.z").read_bytes()
    ]
    assert stale == [], "run: python -m noria.functions.preludes.patch_code"


@pytest.mark.long
@given(st.integers(0, 40) | st.integers(0, 2**32 - 1), st.binary(max_size=40))
def test_hostile_notices_are_refused_or_printable(length, rest):
    try:
        found = without_notices(MARK + length.to_bytes(4, "big") + rest, Allowed())
    except (MalformedValue, SandboxWarning) as error:
        found = str(error)
    assert found == rest[length:] or found.isprintable()
