"""Fixtures for tests that need calls to join, however busy the machine is."""

from contextlib import contextmanager

import pytest

from noria.client.maps.call_costs import CallCosts
from noria.native import grouping
from tests.cli.command import noria
from tests.native.jails import require_jail


@pytest.fixture(autouse=True)
def calls_seem_short(monkeypatch):
    """Neither a slow machine nor a program's long and failing calls then keep the client from joining."""
    require_jail()
    note = CallCosts.note
    monkeypatch.setattr(grouping, "CALLS_MAX", 8)
    monkeypatch.setattr(
        CallCosts, "note", lambda costs, calls, _, size, _places: note(costs, calls, calls / 1e3, size)
    )


@contextmanager
def one_miner(home):
    """Start a network with one miner."""
    require_jail()
    place = "--dir", home / "NORIA_NODE"
    words = "network", "up", "--native", "--nodes", "1", "--units", "1", *place
    with pytest.MonkeyPatch.context() as patch:
        for name in ("NORIA_WALLET", "NORIA_JOBS", "XDG_STATE_HOME", "XDG_DATA_HOME", "NORIA_NODE"):
            patch.setenv(name, str(home / name))
        # Beside other tests, a jail with a lower priority would starve.
        patch.setenv("NORIA_NICENESS", "0")
        try:
            up = noria(*words)
            assert up.returncode == 0, up
            yield
        finally:
            noria("network", "down", *place)
