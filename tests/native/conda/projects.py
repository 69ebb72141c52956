"""A user's folder, whose channels are all on loopback."""

import os
from pathlib import Path

import pytest

from tests.native.conda.channel import Channel


@pytest.fixture
def forge(tmp_path, monkeypatch):
    """Stands in for conda-forge, in an empty current folder."""
    pytest.importorskip("rattler")
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.delenv("CONDA_SUBDIR", raising=False)
    monkeypatch.delenv("CONDA_OVERRIDE_CUDA", raising=False)
    monkeypatch.setenv("RATTLER_CACHE_DIR", str(tmp_path / "rattler"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    with Channel(tmp_path / "channels", "conda-forge") as channel:
        monkeypatch.setenv("NORIA_CONDA_CHANNELS", channel.option)
        yield channel


def write_environment(*packages, channels="conda-forge", more="", name="env.yml"):
    listed = "".join(f"  - {package}\n" for package in packages)
    Path(name).write_text(f"channels: [{channels}]\ndependencies:\n{listed}{more}")
    return name


def publish_later(channel, *arguments, **named):
    """Add a package so that a client's cache, which compares whole seconds, cannot miss it."""
    line = channel.add(*arguments, **named)
    for index in channel.folder.glob("*/repodata.json"):
        later = index.stat().st_mtime + 10 * len(channel.requests)
        os.utime(index, (later, later))
    return line
