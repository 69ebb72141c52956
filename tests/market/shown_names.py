"""The process's table of names, which no test may leave to the next."""

import pytest

from noria.market.requester import machine_names


def forget_names(monkeypatch: pytest.MonkeyPatch) -> None:
    """Empty the table as in a new process, until the test ends."""
    for table in ("_shown", "_people", "_peers"):
        monkeypatch.setattr(machine_names, table, {})
