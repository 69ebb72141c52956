"""Guarded imports of installed packages, and packages from ``pip install --target``."""

import importlib
import sys
from pathlib import Path

import pytest

from noria.functions.capture import origins, source
from noria.functions.capture.origins import CannotTravel
from noria.functions.captured import capture
from tests.functions.comparison.case import importable, load
from tests.work.guest_process import Guest

IMPORTS = """
def guarded():
    try:
        from tax_rates import RATE
    except ImportError:
        RATE = 1
    return RATE
def required():
    from tax_rates import RATE
    return RATE
"""
WRAPPER = """
import threading
LOCK = threading.Lock()
def run(function, locked=False):
    if locked:
        LOCK.acquire()
    return function(-3)
"""


def record(folder: Path, module: str) -> None:
    """List a module as installed, as pip does."""
    info = folder / f"{module}-1.0.dist-info"
    info.mkdir()
    (info / "RECORD").write_text(f"{module}.py,,\n{info.name}/RECORD,,\n")


def test_a_guarded_import_of_an_installed_package_is_sent(guest: Guest, tmp_path: Path) -> None:
    (tmp_path / "site-packages").mkdir()
    with importable(tmp_path / "site-packages", {"tax_rates": "RATE = 5"}):
        module = load("taxes", IMPORTS, tmp_path)
        assert guest.call(module.guarded) == guest.call(lambda rate: rate(), module.guarded) == 5
        assert guest.call(module.required) == 5


def test_a_guarded_import_of_a_target_package_is_sent(guest: Guest, tmp_path: Path) -> None:
    record(tmp_path, "tax_rates")
    with importable(tmp_path, {"tax_rates": "RATE = 5"}):
        assert guest.call(load("taxes", IMPORTS, tmp_path).guarded) == 5


def test_a_target_package_may_refer_to_objects_that_cannot_be_sent(guest: Guest, tmp_path: Path) -> None:
    record(tmp_path, "wrapper")
    with importable(tmp_path, {}):
        run = load("wrapper", WRAPPER, tmp_path).run
        assert guest.call(run, abs) == 3
        assert guest.call(lambda wrap: wrap(abs), run) == 3
        with pytest.raises(ImportError, match="LOCK"):
            guest.call(run, abs, locked=True)
        with pytest.raises(CannotTravel, match="LOCK"):
            capture(load("own_wrapper", WRAPPER, tmp_path).run)


@pytest.mark.parametrize(
    ("package", "modules", "runtime", "read_max"),
    [
        ("seaborn", list("abc"), "python", 3),
        ("seaborn", list("abcdefgh"), "python-science", 4),
        ("sympy", ["core.basic", "a"], "python-science", 1),
        ("in_no_runtime", list("abcdefgh"), "python", 8),
    ],
)
def test_a_large_package_of_the_scientific_runtime_is_not_read_to_its_end(
    tmp_path, monkeypatch, package, modules, runtime, read_max
):
    folder = tmp_path / "site-packages" / package
    (folder / "core").mkdir(parents=True)
    (folder / "__init__.py").touch()
    lines = [f"from {package}.{name} import step as after" for name in modules[1:]] + ["after = int"]
    for name, line in zip(modules, lines, strict=True):
        padding = "#" * (origins.SOURCE_BYTES_MAX // 4)
        (folder / f"{name.replace('.', '/')}.py").write_text(f"{line}\ndef step(): return after()\n{padding}")
    read = set()
    function_source = source.function_source
    monkeypatch.setattr(source, "function_source", lambda one: read.add(one) or function_source(one))
    monkeypatch.syspath_prepend(folder.parent)
    for name in package, f"{package}.core", *(f"{package}.{name}" for name in modules):
        # This restores the entry, or its absence, after the test.
        monkeypatch.setitem(sys.modules, name, None)
        del sys.modules[name]
    step = importlib.import_module(f"{package}.{modules[0]}").step
    calls = capture(step).call(), capture(callable).call([step]), capture(callable).group([(step,)] * 2)
    assert [call.runtime for call in calls] == [runtime] * 3
    assert 0 < sum(one.__name__ == "step" for one in read) <= read_max
