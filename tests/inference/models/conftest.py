"""A tiny model's published files and an empty store, which each test may damage."""

from types import SimpleNamespace

import pytest

from noria.inference.models import machine
from noria.inference.models.store import ModelStore
from tests.inference.tiny_model import write_folder


@pytest.fixture
def folder(tmp_path):
    return write_folder(tmp_path / "tiny")


@pytest.fixture
def store(tmp_path):
    return ModelStore(tmp_path / "store")


@pytest.fixture(params=["of memory", "are free"])
def scarce(request, monkeypatch):
    """Leave no memory or no disk space for a model, and return the words that the error must contain."""
    if request.param == "of memory":
        monkeypatch.setattr(machine, "total_memory_bytes", lambda: machine.RESERVE_BYTES)
    else:
        monkeypatch.setattr("shutil.disk_usage", lambda path: SimpleNamespace(free=machine.RESERVE_BYTES))
    return request.param
