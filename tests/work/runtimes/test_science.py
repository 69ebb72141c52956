"""The start-up code of python-science, in the sandbox."""

import io

import pytest
from PIL import Image

from noria._core import Sandbox
from noria.functions.captured import capture
from noria.functions.results.decode import decode_result
from noria.work.folders import compiled_folder
from noria.work.runtimes import SCIENCE, pinned
from tests.work import library_calls, science_calls


@pytest.fixture(scope="module")
def run(science):
    sandbox = Sandbox(compiled_folder())
    program = sandbox.load_cached(science.program_id) or sandbox.load(science.path.read_bytes())

    def run(function, *arguments):
        call = capture(function).call(arguments, {})
        done = program.run(call.archive, 10**12)
        assert (done.status, done.log.decode()) == (0, "")
        return decode_result(done.output, call.classes)

    return run


@pytest.mark.parametrize("call", [*science_calls.CALLS, *library_calls.CALLS], ids=lambda call: call.__name__)
def test_a_call_returns_the_native_result(run, call):
    assert run(call) == call()


def versions(names):
    import importlib

    return {name: vars(importlib.import_module(name)).get("__version__") for name in names}


def test_the_listed_packages_can_be_imported_and_have_the_listed_versions(run):
    listed = pinned(SCIENCE).packages
    found = {name: version for name, version in run(versions, list(listed)).items() if version}
    assert {"numpy", "scipy", "pandas", "sklearn", "PIL"} <= found.keys()
    assert found == {name: listed[name] for name in found}


def evaluate(expression):
    import numpy as np

    return eval(expression, {"np": np, "huge": np.array([2**32]), "x": np.ones(1)})


@pytest.mark.parametrize(
    "expression",
    ["x.repeat(huge)", "np.put(x, -huge, 1)", "np.choose(huge, [x])", "np.add.reduceat(x, huge)"],
)
def test_an_index_beyond_32_bits_is_not_truncated(run, expression):
    with pytest.raises(IndexError, match="4294967296 is out of bounds"):
        run(evaluate, expression)


@pytest.mark.parametrize(
    ("expression", "error"),
    [
        ("__import__('_host')", ModuleNotFoundError),
        ("open(np.__file__, 'w')", OSError),
        ("open(np.__file__ + 'x')", FileNotFoundError),
        ("np.empty(2**30, np.uint8)", MemoryError),
    ],
)
def test_a_missing_facility_is_an_ordinary_error(run, expression, error):
    with pytest.raises(error):
        run(evaluate, expression)


def drawn(_):
    import numpy as np
    from scipy import stats

    return np.random.randint(2**62), float(np.random.default_rng().random()), float(stats.norm.rvs())


def test_unseeded_random_numbers_depend_only_on_the_unit(run):
    first, again, other = (run(drawn, number) for number in (1, 1, 2))
    assert first == again
    assert not set(first) & set(other)


def parallel(backend):
    import joblib

    return joblib.Parallel(2, backend=backend)(joblib.delayed(abs)(number) for number in (-1, -2))


@pytest.mark.parametrize("backend", [None, "loky", "multiprocessing", "threading"])
def test_joblib_runs_without_threads_or_warnings(run, backend):
    assert run(parallel, backend) == [1, 2]


def plot():
    import importlib

    pyplot = importlib.import_module("matplotlib.pyplot")
    pyplot.style.use("dark_background")
    pyplot.figure(figsize=(1, 1), dpi=50).text(0.1, 0.1, "H", size=60)
    file = io.BytesIO()
    pyplot.savefig(file)
    return file.getvalue()


def test_matplotlib_finds_its_styles_and_fonts(run):
    picture = Image.open(io.BytesIO(run(plot))).convert("L")
    assert (picture.size, picture.getpixel((0, 0)), picture.getextrema()) == ((50, 50), 0, (0, 255))
