"""A project folder with some data, as the current folder, and a local executor of each tier."""

from functools import partial
from pathlib import Path

import pytest

from noria import LocalExecutor, NativeExecutor
from tests.native.jails import require_jail


@pytest.fixture(params=[pytest.param(name, marks=pytest.mark.long) for name in ("sandbox", "native")])
def tier(request):
    if request.param == "sandbox":
        return partial(LocalExecutor, 1)
    require_jail()
    return partial(NativeExecutor.local, 1)


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    folder = tmp_path / "project"
    (folder / "data" / "empty").mkdir(parents=True)
    (folder / "data" / "a.txt").write_text("one")
    (folder / "data" / "b é.txt").write_text("two")
    (tmp_path / "outside.txt").write_text("outside")
    monkeypatch.chdir(folder)
    return folder
