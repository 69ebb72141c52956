"""Ports that a node keeps across restarts."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from noria.node import lasting_ports
from noria.node.group.errors import GroupError
from noria.node.group.ports import listen
from noria.primitives.disk.file_lock import try_lock


@pytest.fixture
def own_counter(tmp_path, monkeypatch):
    """Keep a test with other `PORTS` from resetting the counter that all tests share."""
    monkeypatch.setattr(lasting_ports, "cache_folder", lambda: tmp_path)
    return tmp_path / "port-counter"


@pytest.mark.parametrize("content", [b"", b"damaged"])
def test_concurrent_callers_get_each_port_once(own_counter, monkeypatch, content):
    own_counter.write_bytes(content)
    monkeypatch.setattr(lasting_ports, "PORTS", range(100))
    monkeypatch.setattr("socket.create_server", lambda address: address[1])
    with ThreadPoolExecutor(4) as pool:
        ports = pool.map(lasting_ports.listen_on_free_port, ["127.0.0.1"] * 100)
    assert sorted(ports) == list(range(100))


def test_a_port_is_chosen_although_the_counter_is_locked_or_unusable(own_counter, monkeypatch):
    monkeypatch.setattr(lasting_ports, "_LOCK_SECONDS", 0)
    with own_counter.open("w") as held:
        assert try_lock(held)
        assert lasting_ports._next_port() in lasting_ports.PORTS
    assert own_counter.read_bytes() == b""
    own_counter.unlink()
    own_counter.mkdir()
    assert lasting_ports._next_port() in lasting_ports.PORTS


def test_port_zero_of_a_group_is_not_one_that_outgoing_connections_take():
    with listen("127.0.0.1", 0, "--port") as listener:
        assert 1024 < listener.getsockname()[1] < 32_768


def test_taken_ports_are_skipped_until_none_is_left(monkeypatch, request):
    with listen("127.0.0.1", 0, "--port") as taken:
        with listen("127.0.0.1", 0, "--port") as released:
            free = released.getsockname()[1]
        request.getfixturevalue("own_counter")
        monkeypatch.setattr(lasting_ports, "PORTS", [taken.getsockname()[1]] * 999 + [free])
        with listen("127.0.0.1", 0, "--port") as found:
            assert found.getsockname()[1] == free
            with pytest.raises(GroupError, match="address already in use"):
                listen("127.0.0.1", 0, "--port")
