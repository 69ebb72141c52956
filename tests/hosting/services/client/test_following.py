"""``noria app logs --follow``."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from noria.hosting.client.owner import HostsFailed
from noria.hosting.hub.views import State
from noria.hosting.messages import Logs
from noria.hosting.services.client import logs
from tests.hosting.services.client.scripted_hosts import A, B, C


async def test_a_write_appears_once_although_one_host_lags_and_one_is_silent(monkeypatch):
    monkeypatch.setattr(logs, "PAUSE_SECONDS", 0)
    entries = [(1, 5, b"write\n"), (2, 5, b"write\n"), (3, 6, b"read\n")]
    lengths = {A: [1, 2, 2], B: [0, 1, 3]}

    async def log_after(host, number):
        if host == C:
            raise HostsFailed("silence")
        return Logs(tuple(entries[number : lengths[host].pop(0)]))

    states = State.OPEN, State.OPEN, State.CLOSING
    hosted = Mock(owner=lambda app: SimpleNamespace(app=app, log_after=log_after))
    hosted.lease.read = AsyncMock(
        side_effect=[Mock(state=each, hosts=(A, B, C), lease=b"") for each in states]
    )
    assert [line async for line in logs.LogFollower(hosted).lines()] == [each[1:] for each in entries]
    hosted.report.assert_called_once()
