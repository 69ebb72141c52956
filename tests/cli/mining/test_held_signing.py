"""What `noria mine` reads and prints about the clock guard."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from noria.operate.miner.config import mine_config
from noria.operate.miner.events import EventReporter, report_signing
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


def test_a_miner_reports_a_hold_and_its_end_once() -> None:
    events, last = [], ""
    for held in ("", "wrong clock", "wrong clock", "", ""):
        miner = SimpleNamespace(status=SimpleNamespace(held=held))
        last = report_signing(EventReporter(events.append), miner, last)
    assert [event.name for event in events] == ["warning", "signing"]
    assert events[0].text == "wrong clock"
