"""The download of an archive outlasts a server's passing refusal, and follows its channel."""

import json
import threading
from collections import deque
from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from noria._core import MachineFailure
from noria.jail.conda import archives
from tests.native.conda.channel import SUBDIR, Channel


@pytest.mark.parametrize(
    ("refusals", "pauses", "failure"),
    [
        ([(408, ""), (503, "soon")], [1, 2], None),
        ([(429, "7"), (429, "86400")], [7, archives.PAUSE_SECONDS_MAX], None),
        ([(429, "3")] * 3, [3, 3], "HTTP status 429"),
        ([(403, "3")], [], "HTTP status 403"),
    ],
)
def test_a_passing_refusal_is_retried_after_a_bounded_pause(tmp_path, monkeypatch, refusals, pauses, failure):
    def refuse(handler):
        if waiting:
            status, retry_after = waiting.popleft()
            handler.wfile.write(f"HTTP/1.0 {status} No\r\nRetry-After: {retry_after}\r\n\r\n".encode())
            raise ConnectionAbortedError

    waiting = deque(refusals)
    abandoned = Mock(**{"wait.return_value": False, "is_set.return_value": False})
    monkeypatch.setattr(archives, "threading", Mock(Event=lambda: abandoned))
    file = tmp_path / "archive"
    with Channel(tmp_path) as channel:
        line = channel.add("a")
        channel.on_request = refuse
        servers = archives.ChannelServers({channel.name: channel.url})
        with pytest.raises(MachineFailure, match=failure) if failure else nullcontext():
            servers.fetch_archive(threading.Event(), line, file, Mock())
    assert [call.args[0] for call in abandoned.wait.call_args_list] == [0, *pauses]
    assert file.exists() == (failure is None)


@pytest.mark.parametrize("base", ["{server}/store/", "../../store", "file://{folder}/store"])
def test_a_channel_may_keep_its_archives_on_another_server(tmp_path, base):
    logins = []
    file = tmp_path / "archive"
    with Channel(tmp_path) as channel, Channel(tmp_path, "store") as store:
        store.on_request = lambda handler: logins.append(handler.headers["Authorization"])
        line = channel.add("a")
        stored = (channel.folder / SUBDIR / "a-1.0-0.tar.bz2").rename(store.folder / "a-1.0-0.tar.bz2")
        info = {"base_url": base.format(server=store.url.removesuffix("/store"), folder=tmp_path)}
        (channel.folder / SUBDIR / "repodata.json").write_text(json.dumps({"info": info}, indent=1))
        servers = archives.ChannelServers({channel.name: channel.url.replace("://", "://me:hunter2@")})
        with pytest.raises(MachineFailure, match="404") if base.startswith("file") else nullcontext():
            servers.fetch_archive(threading.Event(), line, file, Mock())
            assert file.read_bytes() == stored.read_bytes()
    assert logins == [None] * base.startswith("{server}")
