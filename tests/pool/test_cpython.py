"""CPython's own tests of `multiprocessing.Pool`, on Noria's. The installed Python supplies them."""

import json
import shutil
import subprocess
import sys
import sysconfig

import pytest

from tests.client.runtime import python_runtime
from tests.native.jails import require_jail

pytestmark = pytest.mark.long

SCRIPT = """
import functools, json, multiprocessing, re, sys, unittest
import noria
from test import _test_multiprocessing as source

options, pattern, left_out = json.loads(sys.argv[1])
multiprocessing.Pool = functools.partial(noria.Pool, **options)
suite = unittest.TestSuite()
for base in source._TestPool, source._TestPoolWorkerErrors, source._TestPoolWorkerLifetime:
    members = {"TYPE": "processes", "Pool": staticmethod(multiprocessing.Pool)}
    # These two would bring the whole test class and the test package along.
    for name in {"_test_traceback", "_test_wrapped_exception"} & vars(base).keys():
        members[name] = functools.partial(vars(base)[name].__func__, None)
    kind = type(base.__name__, (base, source.BaseMixin, unittest.TestCase), members)
    suite.addTests(kind(name) for name in dir(base) if re.match(pattern, name) and name not in left_out)
result = unittest.TextTestRunner(verbosity=2).run(suite)
print(result.testsRun)
sys.exit(not result.wasSuccessful())
"""
LEFT_OUT = {
    "test_map_unplicklable": "the error is CannotTravel, and the sandbox copies the object without pickle",
    "test_unpickleable_result": "a call may return a lambda",
    "test_release_task_refs": "it counts the calls of __new__, which a miner's result must not run",
    "test_pool_worker_lifetime": "it reads the process ids of private workers",
}
"""The tests that Noria fails on purpose, with the reasons. `test_pool.py` covers the last two subjects."""
LEFT_OUT_IN_SANDBOX = {
    "test_map_no_failfast": "it times a call's sleep, which returns at once",
    "test_async_timeout": "it expects a call's sleep to outlast a time-out",
}


def has_the_tests(python):
    check = f"import sys, test._test_multiprocessing; assert sys.version_info[:2] == {sys.version_info[:2]}"
    return subprocess.run([python, "-c", check], capture_output=True, timeout=60).returncode == 0


@pytest.fixture
def python(tmp_path_factory):
    """This Python or, because conda's lacks the tests, the machine's with this one's packages."""
    if has_the_tests(sys.executable):
        return sys.executable
    other = shutil.which("python3")
    if not (other and has_the_tests(other)):
        pytest.skip("no Python of this version was installed with its test package")
    folder = tmp_path_factory.mktemp("python")
    subprocess.run([other, "-m", "venv", "--without-pip", folder], check=True, timeout=60)
    (packages,) = folder.glob("lib/*/site-packages")
    packages.rmdir()
    packages.symlink_to(sysconfig.get_path("purelib"))
    return folder / "bin/python"


def count_passed(python, folder, tier, pattern="test_"):
    """Run the tier's tests whose names begin with the pattern. None may fail."""
    require_jail() if tier == "native" else python_runtime()
    options = {"local": True, "native": tier == "native"}
    (folder / "script.py").write_text(SCRIPT)

    left_out = LEFT_OUT if tier == "native" else LEFT_OUT | LEFT_OUT_IN_SANDBOX
    command = [python, "script.py", json.dumps([options, pattern, left_out])]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=280)

    assert done.returncode == 0, done.stderr
    return int(done.stdout.splitlines()[-1])


@pytest.mark.parametrize("tier", ["sandbox", pytest.param("native", marks=pytest.mark.soak)])
def test_cpythons_pool_tests_pass(tier, python, tmp_path):
    assert count_passed(python, tmp_path, tier) >= 20


def test_those_that_the_sandbox_leaves_out_pass_in_a_jail(python, tmp_path):
    assert count_passed(python, tmp_path, "native", "|".join(LEFT_OUT_IN_SANDBOX)) == len(LEFT_OUT_IN_SANDBOX)
