"""The libraries' own tests in units, with and without the 64-bit default integer.

The tables explain every failure. A test that starts to pass must leave its table.
"""

from dataclasses import replace

import pytest

from noria._core import Sandbox
from noria.work.runtimes import SCIENCE, pinned
from noria.work.runtimes.download import download
from noria.work.runtimes.snapshot import build
from tests.science.integer_expressions import evaluate
from tests.science.library_suites import WHEELS, download_tests, modules_of, run_suite
from tests.science.units import load, run

pytestmark = [
    pytest.mark.conformance,
    pytest.mark.timeout(3600),
]

PASSED_MIN = {"numpy": 1500, "scipy": 600, "pandas": 1050, "sklearn": 450}
ALWAYS_FAIL = {
    "numpy": {
        "test_numeric::TestBoolCmp::test_float": "converting a NaN makes it canonical, which clears its sign",
        "test_numeric::TestTypes::test_can_cast_and_promote_usertypes": "needs a compiled test module",
        "test_generator_mt19937::test_legacy_pickle": "reads a file",
    },
    "scipy": {"test_measurements::test_label_structuring_elements": "reads a file"},
}
FAIL_WITH_64_BITS = {
    "numpy": {
        "test_numeric::TestNonzero::test_count_nonzero_axis_all_dtypes": "expects counts of type intp",
        "test_randomstate::test_integer_dtype": "expects random numbers of type long",
        "test_randomstate::test_integer_repeat": "hashes random numbers as 32-bit words",
        "test_randomstate::TestRandomDist::test_tomaxint": "expects 31 bits, and gets the native 63",
        "test_randomstate::TestRandomDist::test_poisson_exceptions": "expects an error for a mean of 2^31",
        "test_index_tricks::TestRavelUnravelIndex::test_big_indices": "expects an error for 2^31 cells",
    },
    "scipy": {"test_peak_finding::TestPeakWidths::test_exceptions": "a scalar is refused with TypeError"},
    "pandas": {"test_resampler_grouper::test_resample_no_columns": "expects a list's integers as intp"},
    "sklearn": {"test_sparsefuncs::test_count_nonzero": "expects bincount to return intp"},
}


def check_suite(program, library, folder, *tables):
    outcomes = run_suite(program, library, download_tests(library, folder))
    passed = [test for test, outcome in outcomes.items() if outcome == "passed"]
    failures = {
        test.partition("[")[0].rpartition(".")[2]: outcome
        for test, outcome in outcomes.items()
        if outcome != "passed"
    }
    print(f"{library}: {len(passed)} of {len(outcomes)} cases passed")
    explained = {test for table in tables for test in table.get(library, ())}
    assert {test: failures[test] for test in failures.keys() - explained} == {}
    assert failures.keys() == explained
    assert {test.partition("::")[0] for test in passed} == set(modules_of(library))
    assert len(passed) >= PASSED_MIN[library]


@pytest.mark.parametrize("library", WHEELS)
def test_a_librarys_tests_pass_or_are_explained(science, library, tmp_path):
    check_suite(load(science), library, tmp_path, ALWAYS_FAIL, FAIL_WITH_64_BITS)


def test_with_32_bits_the_libraries_tests_pass_although_sums_are_wrong(
    tmp_path, tmp_path_factory, monkeypatch
):
    """One test for all libraries, so that parallel workers do not each build the runtime."""
    monkeypatch.setattr("noria.functions.captured.patch_steps", lambda first=0: ())
    pin = replace(pinned(SCIENCE), constants=(), data=(), preload=())
    program = Sandbox(tmp_path / "compiled").load(build(pin, download(pin, tmp_path)))
    assert run(program, evaluate, ["many.sum()"]) == {"many.sum()": ("int32", "704982704")}
    for library in WHEELS:
        check_suite(program, library, tmp_path_factory.mktemp(library), ALWAYS_FAIL)
