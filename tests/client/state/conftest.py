"""Both tiers, and small modules of a user that are imported for one test."""

import importlib
import sys
from textwrap import dedent

import pytest

from noria import LocalExecutor, NativeExecutor
from tests.client.runtime import python_runtime
from tests.native.jails import require_jail


@pytest.fixture(scope="package")
def sandbox():
    python_runtime()
    with LocalExecutor(1) as executor:
        yield executor


@pytest.fixture(scope="module", params=["sandbox", "native"])
def executor(request):
    if request.param == "sandbox":
        yield request.getfixturevalue("sandbox")
        return
    require_jail()
    with NativeExecutor.local(1) as native:
        yield native


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Import a text as the module ``study``, beside other files. Its function ``undo`` runs at the end."""
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "argv", [str(tmp_path / "run.py"), "--rate", "7"])
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    roots = {"study"}

    def load(text, files=()):
        for name, content in {"study.py": text, **dict(files)}.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(dedent(content))
            roots.add(name.partition("/")[0].removesuffix(".py"))
        importlib.invalidate_caches()
        return importlib.import_module("study")

    yield load
    getattr(sys.modules.get("study"), "undo", bool)()
    for name in [name for name in sys.modules if name.partition(".")[0] in roots]:
        del sys.modules[name]
