"""What `noria mine` reads and prints about the clock guard."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from noria.operate.miner.config import mine_config
from noria.operate.miner.events import EventReporter, HealthEvents
from noria.operate.miner.options import MiningOptions
from noria.operate.miner.settings import unread_variables
from noria.primitives.errors import BadArgument


def test_a_miner_reads_trust_clock_from_its_environment(tmp_path, monkeypatch) -> None:
    def trusts_clock():
        return mine_config(tmp_path, MiningOptions())[0].trust_clock

    assert not trusts_clock()
    monkeypatch.setenv("NORIA_TRUST_CLOCK", "true")
    assert trusts_clock()
    assert "CLOCK" not in unread_variables()
    monkeypatch.setenv("NORIA_TRUST_CLOCK", "perhaps")
    with pytest.raises(BadArgument, match="neither true nor false"):
        trusts_clock()


def test_each_problem_and_standing_is_reported_once() -> None:
    events = []
    health = HealthEvents(EventReporter(events.append), has_onboarding=True)
    for faults, held, state in (
        ([], "", "syncing"),
        (["full disk"], "wrong clock", "active"),
        ([], "", "slashed"),
    ):
        standing = SimpleNamespace(state=state, line=state, to_json=dict)
        view = SimpleNamespace(storage_faults=faults.copy, own_miner={"held": held}.copy, standing=standing)
        health.report(view)
        health.report(view)
    assert [event.name for event in events] == [
        "warning",
        "warning",
        "standing",
        "storage",
        "signing",
        "standing",
    ]
    assert [event.text for event in events[:3]] == ["full disk", "wrong clock", "active"]
