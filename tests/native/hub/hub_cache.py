"""A stand-in for Hugging Face's cache."""

import hashlib
import os
import sys
from pathlib import Path

import pytest

from noria.client.files.hub.cache import LIBRARY_VARIABLES

FIRST = "a" * 40
SECOND = "b" * 40
TINY = "hf://lab/tiny"
SENT = ".noria/models/models--lab--tiny"


@pytest.fixture(name="cache", autouse=True)
def empty_cache(tmp_path, monkeypatch):
    for name in ("HF_HOME", "HF_HUB_CACHE", "HUGGINGFACE_HUB_CACHE", *LIBRARY_VARIABLES):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.delitem(sys.modules, "huggingface_hub.constants", raising=False)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / ".cache"))
    write(tmp_path / ".cache/huggingface/token", "secret")
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    return tmp_path / ".cache/huggingface/hub"


def write(path, text=""):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def download(cache, text="first", commit=FIRST, ref="main", folder="models--lab--tiny"):
    """Put a model with one file into a cache, and return its snapshot."""
    blob = write(cache / folder / "blobs" / hashlib.sha256(text.encode()).hexdigest(), text)
    write(cache / folder / "refs" / ref, commit)
    snapshot = cache / folder / "snapshots" / commit
    snapshot.mkdir(parents=True)
    (snapshot / "weights").symlink_to(f"../../blobs/{blob.name}")
    return snapshot


def load(_=None):
    repository = Path(os.environ["HF_HUB_CACHE"], "models--lab--tiny")
    return (repository / "snapshots" / (repository / "refs/main").read_text() / "weights").read_text()
