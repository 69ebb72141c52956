from pathlib import Path

import pytest


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    folder = tmp_path / "lab" / "project"
    folder.mkdir(parents=True)
    monkeypatch.chdir(folder)
    return Path.cwd()
