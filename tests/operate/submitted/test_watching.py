"""Asking hosts about several scripts."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

from noria.operate.submitted import watching
from noria.operate.submitted.link import HostRefused, HostSilent


async def test_a_host_gets_one_connection_at_a_time_and_a_silent_one_only_one(monkeypatch) -> None:
    events = []

    @asynccontextmanager
    async def link_to(_access, record):
        events.append((record.host, "open"))
        await asyncio.sleep(0)
        events.append((record.host, "close"))
        if record.error:
            raise record.error
        yield SimpleNamespace(state=lambda: asyncio.sleep(0, "running"))

    monkeypatch.setattr(watching, "link_to", link_to)
    cases = [("on", HostRefused("refuses")), ("on", None), *[("off", HostSilent("silent"))] * 2]
    records = [SimpleNamespace(host=host, error=error, is_collected=False) for host, error in cases]
    answers = await watching.read_scripts(None, records)
    assert answers == [(None, "refuses"), ("running", ""), (None, "silent"), (None, "silent")]
    assert [event for host, event in events if host == "on"] == ["open", "close"] * 2
    assert events.count(("off", "open")) == 1
