"""CI fails on every kind of unexpected skip. Elsewhere, a run with skips passes."""

import os
import subprocess
import sys
from xml.etree import ElementTree

import pytest

from tests.fixtures import REPOSITORY
from tests.skips import fail_unexpected_skip

HOOKS = ("pytest_make_collect_report", "pytest_runtest_makereport")
TESTS = """
import unittest, pytest

@pytest.fixture(scope="session")
def tool():
    pytest.skip("no tool")

def test_fixture(tool): ...

@pytest.mark.skipif(True, reason="no tool")
def test_mark(): ...

def test_body():
    pytest.skip("no tool")

class TestClass(unittest.TestCase):
    def test_method(self):
        self.skipTest("no tool")

def test_listed():
    pytest.skip("Blender is not installed")

@pytest.mark.xfail
def test_known_fault():
    assert False
"""
FILES = {
    "conftest.py": "\n".join(f"from tests.skips import fail_unexpected_skip as {hook}" for hook in HOOKS),
    "test_functions.py": TESTS,
    "test_module.py": "import pytest; pytest.importorskip('no_tool')",
    "test_listed_module.py": "import pytest; pytest.skip('no test data: a', allow_module_level=True)",
}
EXPECTED = {"test_listed", "test_listed_module", "test_known_fault"}
UNEXPECTED = {"test_fixture", "test_mark", "test_body", "test_method", "test_module"}


@pytest.mark.long
@pytest.mark.parametrize(("ci", "workers", "failing"), [("", "0", set()), ("1", "1", UNEXPECTED)])
def test_only_ci_fails_and_only_on_unexpected_skips(tmp_path, ci, workers, failing):
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    variables = {"CI": ci, "PYTHONPATH": str(REPOSITORY), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    environment = os.environ | variables | {"PYTEST_ADDOPTS": "--junitxml report.xml --basetemp temporary"}
    command = [sys.executable, "-m", "pytest", "-p", "xdist.plugin", "-n", workers]

    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=240)

    assert done.returncode == bool(failing), done
    assert ("CI does not expect this skip: no tool" in done.stdout) == bool(failing)
    cases = ElementTree.parse(tmp_path / "report.xml").iter("testcase")
    has_failed = {case.get("name"): case[0].tag != "skipped" for case in cases}
    assert has_failed == {name: name in failing for name in EXPECTED | UNEXPECTED}


@pytest.mark.parametrize("name", HOOKS)
def test_this_run_has_the_hook(pytestconfig, name):
    hook = getattr(pytestconfig.hook, name)
    assert fail_unexpected_skip in [each.function for each in hook.get_hookimpls()]
