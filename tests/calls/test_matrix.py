"""Generated programs get the results of a forked process on both tiers, or are told what stayed behind."""

import os
import random
import subprocess
import sys

import pytest

from tests.calls.callees import NO_CALLEE, callees
from tests.calls.cases import CHANGES, HOMES, REACHES, STARTS, WAYS, Case, all_cases, sample
from tests.calls.holders import HOLDERS
from tests.calls.matrix import TIERS, judge, run_cases
from tests.calls.paths import PATHS
from tests.cases import CASES
from tests.fixtures import REPOSITORY
from tests.native.jails import require_jail

NEWEST_PYTHON = REPOSITORY / "build" / "newest" / "bin" / "python"
SOAK_SECONDS = 4 * 3600


@pytest.fixture(params=TIERS)
def tier(request, science):
    if request.param == "native":
        require_jail()
    return request.param


# All other tests of calls run on the own interpreter, so CI samples both tiers on the newest one.
@pytest.fixture(params=[pytest.param("own", marks=pytest.mark.soak), "newest"])
def python(request):
    if request.param == "own":
        return sys.executable
    if not NEWEST_PYTHON.exists():
        pytest.skip("the newest Python is not installed: make newest, which needs micromamba")
    return NEWEST_PYTHON


def assert_no_fault(python, tier, *options):
    """Run the matrix. Its last line names the seed, which differs between the interpreters."""
    seed = random.randrange(10**6) if os.environ.get("NORIA_NEW_SEEDS") else int(python == NEWEST_PYTHON)
    command = [python, "-m", "tests.calls.matrix", "--tier", tier, "--seed", str(seed), *options]
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.endswith(" 0 needless, 0 crash, 0 silent\n")


@pytest.mark.timeout(1200)
def test_a_sample_has_no_fault(python, tier):
    assert_no_fault(python, tier, "--count", str(100 * (CASES - 1)))


@pytest.mark.parametrize("python", ["newest"], indirect=True)
@pytest.mark.parametrize("tier", ["native"], indirect=True)
def test_the_scripts_own_type_variables_travel(python, tier):
    # `--only` would take longer to search the matrix than this case takes to run.
    case = Case("script", "generic", "assignment", "direct", "script", "submit")
    code = f"from tests.calls.matrix import Case, run_cases; print(*run_cases({tier!r}, [{case!r}]))"
    printed = subprocess.check_output([python, "-c", code], cwd=REPOSITORY, text=True)
    assert "outcome='same'" in printed


@pytest.mark.long
def test_a_module_is_imported_again_unless_its_code_or_its_generator_would_differ():
    require_jail()
    outcomes = {"patch": "same", "reload": "same", "mutation": "refused", "edited": "refused"}
    cases = [Case("module", "generator", change, "import", "script", "submit") for change in outcomes]
    assert {case.change: outcome for case, outcome, _ in run_cases("native", cases)} == outcomes


@pytest.mark.soak
@pytest.mark.timeout(SOAK_SECONDS)
def test_the_whole_matrix_has_no_fault(python, tier):
    assert_no_fault(python, tier, "--all")


@pytest.mark.long
def test_the_smallest_sample_has_each_value_of_each_axis():
    holders = [name for name, holder in HOLDERS.items() if holder.python <= sys.version_info]
    axes = [HOMES, holders, CHANGES, REACHES, STARTS, WAYS, PATHS, [NO_CALLEE, *callees(0)]]
    assert list(map(set, zip(*sample(all_cases(0), 0), strict=True))) == list(map(set, axes))


@pytest.mark.parametrize(
    ("holder", "answer", "outcome"),
    [
        ("global", {"results": ["5", "6"]}, "same"),
        ("global", {"results": ["5", "5"]}, "same"),
        ("global", {"results": ["6", "6"]}, "silent"),
        ("global", {"results": ["5", "1"]}, "silent"),
        ("global", {"results": ["5"]}, "silent"),
        ("global", {"results": ["5", "6"], "paths": "another file"}, "silent"),
        ("global", {"results": ["1", "1"], "messages": ["x_10001 stayed behind"]}, "silent"),
        ("global", {"results": ["1", "1"], "messages": ["x_10000 stayed behind"]}, "needless"),
        ("global", {"error": "NameError: x_10000"}, "crash"),
        ("connection", {"error": "CannotTravel", "messages": ["x_10000 cannot be sent"]}, "refused"),
        ("connection", {"results": ["1", "1"], "messages": ["x_10000 stayed behind"]}, "needless"),
        ("library_call", {"results": ["1", "1"], "messages": ["x_10000 stayed behind"]}, "warned"),
        ("random", {"results": ["5", "6"]}, "same"),
        ("random", {"results": ["5", "5"]}, "silent"),
    ],
)
def test_an_answer_is_judged_by_the_forked_results(holder, answer, outcome):
    record = {"number": 10000, "forked": ["5", "6"], "messages": []} | answer
    case = Case("script", holder, "mutation", "direct", "script", "map")
    assert judge("sandbox", case, record).outcome == outcome
