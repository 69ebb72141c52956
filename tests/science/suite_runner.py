"""Run a library's own test modules with pytest inside a unit, which has no files to collect them from."""

import importlib
import importlib.util
import io
import os
import sys
import tempfile
import zipfile
from pathlib import Path

UNAVAILABLE = (
    *("hypothesis", "numpy._core._multiarray_tests", "numpy._core._operand_flag_tests"),
    *("numpy._core._rational_tests", "numpy._core._struct_ufunc_tests", "numpy._core._umath_tests"),
    "scipy._lib._fpumode",
)
"""Modules that only tests use. A test that calls one of them is skipped."""
COSTLY = ("slow", "single_cpu")
"""The markers of tests that are left out. Some need more memory than a unit has."""
UNUSED_PLUGINS = (
    *("cacheprovider", "debugging", "faulthandler", "junitxml", "logging"),
    *("stepwise", "threadexception", "tmpdir", "unraisableexception"),
)


class Unavailable:
    """A stand-in for any attribute of an unavailable module."""

    is_testing = False

    def __getattr__(self, name):
        if name.startswith("_") or name == "pytestmark":
            raise AttributeError(name)
        return self

    def __or__(self, other):
        return self

    def __iter__(self):
        return iter(())

    def __call__(self, *args, **kwargs):
        if Unavailable.is_testing:
            sys.modules["pytest"].skip("needs a module that the runtime lacks")
        return self


class Sources:
    """An importer for the Python files of a ZIP archive. Any folder is a package."""

    def __init__(self, archive):
        self.archive = zipfile.ZipFile(io.BytesIO(archive))
        self.files = set(self.archive.namelist())
        self.folders = {file.rpartition("/")[0] for file in self.files}

    def find_spec(self, name, path=None, target=None):
        stem = name.replace(".", "/")
        is_package = stem in self.folders or name.startswith(UNAVAILABLE)
        if is_package or f"{stem}.py" in self.files:
            origin = f"{stem}/__init__.py" if is_package else f"{stem}.py"
            return importlib.util.spec_from_loader(name, self, origin=origin, is_package=is_package)
        return None

    def create_module(self, spec):
        return None

    def exec_module(self, module):
        file = module.__file__ = module.__spec__.origin
        if module.__name__.startswith(UNAVAILABLE):
            module.__getattr__ = Unavailable().__getattr__
            module.get_fpu_mode = lambda: None
        elif file in self.files:
            exec(compile(self.archive.read(file), file, "exec"), vars(module))


class Plugin:
    """Collect modules by name and record the outcome of each test."""

    def __init__(self, modules, cases):
        self.modules, self.cases = modules, cases
        self.outcomes = {}

    def pytest_collection(self, session):
        functions = {}
        for name in self.modules:
            node = sys.modules["pytest"].Module.from_parent(session, path=Path(f"/{name}.py"), nodeid=name)
            node._getobj = lambda name=name: with_fixtures(name)
            for item in session.genitems(node):
                if not any(map(item.get_closest_marker, COSTLY)):
                    functions.setdefault(item.nodeid.partition("[")[0], []).append(item)
        session.items = [item for items in functions.values() for item in spread(items, self.cases)]
        session.testscollected = len(session.items)
        Unavailable.is_testing = True
        return True

    def pytest_collectreport(self, report):
        if report.failed:
            self.outcomes[report.nodeid] = f"not collected: {report.longreprtext[-300:]}"

    def pytest_runtest_logreport(self, report):
        if report.failed and not is_irrelevant(report.longreprtext):
            self.outcomes[report.nodeid] = report.longreprtext[-1500:]
        elif report.when == "call" and report.passed:
            self.outcomes[report.nodeid] = "passed"


def with_fixtures(name):
    """Import a test module and give it the fixtures of its folders, except the library's top folder."""
    module = importlib.import_module(name)
    while "." in (name := name.rpartition(".")[0]):
        if importlib.util.find_spec(f"{name}.conftest"):
            for key, value in vars(importlib.import_module(f"{name}.conftest")).items():
                if type(value).__module__ == "_pytest.fixtures":
                    vars(module).setdefault(key, value)
    return module


def is_irrelevant(failure):
    """Whether a test only lacked a temporary folder, or passed although it expects to fail."""
    return failure.startswith("[XPASS") or "fixture 'tmp" in failure


def spread(items, count):
    """Choose at most `count` evenly spaced items."""
    return items if len(items) <= count else [items[index * len(items) // count] for index in range(count)]


def run_modules(archive, modules, cases):
    """Run at most `cases` cases of each test function. Map test ids to "passed" or to the failure."""
    sys.meta_path.append(Sources(archive))
    plugin = Plugin(modules, cases)
    options = ["--noconftest", "--assert=plain", "--capture=sys", "--tb=native", "--no-summary", "-qq"]
    options += ["--disable-plugin-autoload", "--continue-on-collection-errors"]
    options += [f"-pno:{name}" for name in UNUSED_PLUGINS]
    options += [f"-p{modules[0].partition('.')[0]}.conftest"]
    os.chdir = lambda folder: None  # pytest returns to its first folder, which does not exist here.
    tempfile.tempdir = "/"
    status = importlib.import_module("pytest").main(options, [plugin])
    if status not in (0, 1):
        raise RuntimeError(f"pytest ended with {status!r}")
    return plugin.outcomes
