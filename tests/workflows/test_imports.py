"""A rule gets the modules that its code imports, however it reaches them."""

import io
import pickle
import sys
from pathlib import Path
from types import ModuleType

import pytest
import snakemake.api as _  # noqa: F401 - Snakemake allows its imports only in this order

from noria.workflows.scripts import _BlockPickler
from noria.workflows.software.imports import imported_names


@pytest.mark.parametrize(
    ("statement", "module"),
    [
        ("import beside", "scripts/plots/beside.py"),
        ("import os, lib.dates as dates  # noqa", "lib/dates.py"),
        ("from lib import dates", "lib/dates.py"),
        ("from lib import *", "lib/__init__.py"),
        ("from lib.dates import parse", "lib/__init__.py"),
        ("from lib import (\n    other,\n    dates,\n)", "lib/dates.py"),
        ("if True:\n    from scripts.common import x", "scripts/common.py"),
        ("from ..common import x", "scripts/common.py"),
    ],
)
def test_imports_are_followed_through_the_projects_modules(statement, module, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    script = "scripts/plots/main.py"
    files = {script: statement, module: "from cftime.x import y\nimport main", "unused.py": "import torch"}
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    assert imported_names([Path(script)]) & {"cftime", "torch", "x", "y"} == {"cftime"}


def test_a_run_block_may_use_a_module_of_another_class(monkeypatch):
    class Facade(ModuleType):
        pass

    module = Facade("facade")
    monkeypatch.setitem(sys.modules, "facade", module)
    content = io.BytesIO()
    _BlockPickler(content).dump(module)
    assert pickle.loads(content.getvalue()) is module
