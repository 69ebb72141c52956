from pathlib import Path

import pytest


@pytest.fixture
def new_user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A user without a saved, named or local network."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.delenv("NORIA_NODE", raising=False)
    monkeypatch.chdir(tmp_path)
