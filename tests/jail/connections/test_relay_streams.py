"""Bytes, half-closes and resets through the relay, and what pausing and the gate do to them."""

import random
import select
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from noria.jail.connections import connection, dialer, switchboard
from noria.jail.connections.thread import shared_thread
from noria.jail.connections.traffic import TrafficReport
from noria.primitives.system.tcp import unread_bytes
from tests.jail.connections.outlet import NAME, Outlet, fill, ping, query, until
from tests.jail.connections.servers import PATIENCE, LoopbackServer, echo, read_all, reset

DATA = random.Random(0).randbytes(12 << 20)
"""More than the kernel's buffers hold."""


class Scene(ExitStack):
    """An outlet with a gate, and a server whose sockets the test itself holds."""

    def __init__(self):
        super().__init__()
        self.listener = self.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.listener.settimeout(PATIENCE)
        self.gate = threading.Event()
        self.gate.set()
        pin = f"{NAME}:{{}}=127.0.0.1:{self.listener.getsockname()[1]}"
        self.background = self.enter_context(ThreadPoolExecutor()).submit
        self.outlet = self.enter_context(Outlet(pin, gate=self.gate.is_set))
        self.relay = self.outlet.relay

    def accept(self):
        far = self.enter_context(self.listener.accept()[0])
        far.settimeout(PATIENCE)
        return far

    def pair(self):
        """Return the jail's and the server's end of a connection that has carried one byte to the jail."""
        near = self.outlet.connect()
        far = self.accept()
        far.sendall(b"!")
        assert near.recv(1) == b"!"
        return near, far


@pytest.fixture
def scene():
    with Scene() as made:
        yield made


def let_relay_run():
    """Return after the relay's thread has carried another jail's bytes."""
    with LoopbackServer(echo) as server, Outlet.to(server) as outlet:
        ping(outlet.connect())


def bytes_before_reset(link):
    received = b""
    with pytest.raises(ConnectionResetError):  # noqa: PT012
        while data := link.recv(1 << 20):
            received += data
    return received


def send_and_shut(link, data):
    link.sendall(data)
    link.shutdown(socket.SHUT_WR)


@pytest.mark.parametrize("first", ["jail", "server"])
def test_a_half_closed_connection_carries_everything_both_ways(scene, first):
    files = shared_thread().files
    ends = scene.pair()
    for writer, reader in (ends, ends[::-1]) if first == "jail" else (ends[::-1], ends):
        scene.background(send_and_shut, writer, DATA)
        assert read_all(reader) == DATA
    until(lambda: shared_thread().files == files)
    assert scene.outlet.report() == TrafficReport(len(DATA), len(DATA) + 1, (scene.outlet.destination,))
    assert [end.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) for end in ends] == [0, 0]
    assert not scene.relay.take_report()


def test_connections_that_wait_for_their_readers_keep_their_own_bytes(scene):
    pairs = [scene.pair() for _ in range(2)]
    contents = [DATA, DATA[::-1]]
    for (near, _), content in zip(pairs, contents, strict=True):
        scene.background(send_and_shut, near, content)
    until(lambda: all(unread_bytes(far) for _, far in pairs))
    assert [read_all(far) for _, far in pairs] == contents


@pytest.mark.parametrize("resetter", [0, 1], ids=["jail", "server"])
def test_a_reset_stays_a_reset_and_follows_the_last_words(scene, resetter):
    ends = scene.pair()
    ends[resetter].sendall(b"last words")
    reset(ends[resetter])
    assert bytes_before_reset(ends[1 - resetter]) == b"last words"


def test_a_reset_that_a_write_has_noticed_does_not_become_an_orderly_end(scene):
    near, far = scene.pair()
    scene.relay.pause()
    far.sendall(b"partial")
    reset(far)
    near.sendall(b"request")
    scene.relay.resume()
    assert bytes_before_reset(near) == b"partial"


def test_a_reset_that_a_partial_splice_has_swallowed_does_not_become_an_orderly_end(scene, monkeypatch):
    near, far = scene.pair()
    buffer = shared_thread().buffer
    whole_pour = buffer.pour

    def pour(sink):
        """Do as the kernel does if a reset arrives midway: forget the error, and return the count."""
        if sink.getpeername() != scene.listener.getsockname():
            return whole_pour(sink)
        reset(far)
        until(lambda: sink.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
        return 0

    monkeypatch.setattr(buffer, "pour", pour)
    near.sendall(b"request")
    assert bytes_before_reset(near) == b""
    assert scene.outlet.report().undelivered


def test_urgent_data_neither_ends_nor_stalls_a_stream(scene):
    near, far = scene.pair()
    scene.relay.pause()
    near.sendall(b"before")
    near.send(b"!", socket.MSG_OOB)
    send_and_shut(near, b"after")
    scene.relay.resume()
    assert read_all(far) == b"beforeafter"


def test_a_reset_reaches_a_jail_that_only_writes(scene, monkeypatch):
    monkeypatch.setattr(connection, "LAST_WORDS_SECONDS", 0.01)
    near, far = scene.pair()
    fill(far)
    reset(far)
    with pytest.raises(ConnectionError):
        near.sendall(DATA * 4)


def test_a_reset_after_a_half_close_frees_the_connection(scene):
    files = shared_thread().files
    near, far = scene.pair()
    near.shutdown(socket.SHUT_WR)
    assert far.recv(1) == b""
    reset(near)
    until(lambda: shared_thread().files == files)


def test_a_pause_waits_for_the_last_writes(scene):
    near, far = scene.pair()
    written = fill(near)
    near.close()
    pausing = scene.background(scene.relay.pause, PATIENCE)
    let_relay_run()
    assert not pausing.done()
    reading = scene.background(read_all, far)
    pausing.result()
    scene.relay.close()
    assert len(reading.result()) == written
    assert not scene.outlet.report().undelivered


def test_a_pause_waits_for_connections_that_are_not_yet_accepted(monkeypatch):
    monkeypatch.setattr(switchboard, "CONNECTION_RATE", switchboard.Budget(per_second=50, burst=1))
    with LoopbackServer(read_all) as server, Outlet.to(server) as outlet:
        for _ in range(5):
            with outlet.connect() as link:
                link.sendall(b"one")
                link.sendall(b"two")
        outlet.relay.pause(PATIENCE)
        outlet.relay.close()
        assert [server.outcome() for _ in range(5)] == [b"onetwo"] * 5


def test_a_pause_resets_and_reports_only_the_connection_with_undelivered_bytes(scene):
    stuck, stuck_far = scene.pair()
    kept, kept_far = scene.pair()
    written = fill(stuck)
    scene.relay.pause(0.01)
    assert len(bytes_before_reset(stuck_far)) < written
    assert [subject for subject, _ in scene.outlet.report().undelivered] == [scene.outlet.destination]
    scene.relay.resume()
    kept.sendall(b"again")
    assert kept_far.recv(9) == b"again"


def test_a_paused_relay_moves_nothing_until_it_resumes(scene):
    near, far = scene.pair()
    scene.relay.pause()
    near.sendall(b"out")
    far.sendall(b"in")
    scene.outlet.connect()
    scene.outlet.asker.send(query(b"db", b"noria", b"test"))
    let_relay_run()
    waiting = [near, far, scene.listener, scene.outlet.asker]
    assert select.select(waiting, [], [], 0)[0] == []
    scene.relay.resume()
    assert (far.recv(9), near.recv(9)) == (b"out", b"in")
    assert scene.accept()
    assert scene.outlet.asker.recv(512)


@pytest.mark.parametrize("ending", ["pause", "reset", "close"])
def test_a_lookup_that_ends_too_late_leads_to_no_dial(monkeypatch, ending):
    monkeypatch.setattr(dialer, "are_permitted", lambda *_: True)
    meeting = threading.Barrier(2, timeout=PATIENCE)

    def lookup(name):
        meeting.wait()
        meeting.wait()
        return ["127.0.0.1"]

    with LoopbackServer(echo) as server, Outlet(f"{NAME}:{{}}", port=server.port, lookup=lookup) as outlet:
        link = outlet.connect()
        link.sendall(b"lost")
        meeting.wait()
        outlet.relay.pause(0.01) if ending == "pause" else getattr(outlet.relay, ending)()
        meeting.wait()
        assert bytes_before_reset(link) == b""
        let_relay_run()
        assert outlet.report().undelivered
        assert server.visits == 0


@pytest.mark.parametrize("ending", ["reset", "close"])
def test_a_stop_resets_at_once_even_during_a_pause(scene, ending):
    near, far = scene.pair()
    fill(near)
    pausing = scene.background(scene.relay.pause, 10 * PATIENCE)
    getattr(scene.relay, ending)()
    pausing.result(PATIENCE)
    bytes_before_reset(far)
    bytes_before_reset(near)


@pytest.mark.parametrize("writer", [0, 1], ids=["jail", "server"])
def test_the_gate_is_asked_before_each_write(scene, monkeypatch, writer):
    monkeypatch.setattr(switchboard, "WATCH_SECONDS", 10 * PATIENCE)
    ends = scene.pair()
    scene.gate.clear()
    ends[writer].sendall(b"late")
    assert bytes_before_reset(ends[1 - writer]) == b""
    assert "is cut off" in scene.outlet.refusal()


@pytest.mark.parametrize("answers", [[], [True], [True, True]], ids=["lookup", "dial", "proxy's request"])
def test_the_gate_is_asked_before_each_step_of_a_dial(monkeypatch, answers):
    monkeypatch.setattr(switchboard, "WATCH_SECONDS", 10 * PATIENCE)
    asked = []
    gate = iter(answers)
    with LoopbackServer(bytes_before_reset) as proxy:
        options = {"proxy": f"http://127.0.0.1:{proxy.port}", "lookup": lambda name: asked.append(name) or []}
        with Outlet(f"{NAME}:{{}}", gate=lambda: next(gate, False), **options) as outlet:
            with pytest.raises(ConnectionResetError):
                outlet.connect().recv(1)
            assert "is cut off" in outlet.refusal()
        assert len(asked) == min(1, len(answers))
        if len(answers) == 2:
            assert proxy.outcome() == b""
        else:
            assert proxy.visits == 0


def test_a_gate_that_fails_is_closed():
    with LoopbackServer(echo) as server, Outlet.to(server, gate=lambda: 1 / 0) as outlet:
        with pytest.raises(ConnectionResetError):
            outlet.connect().recv(1)
        assert server.visits == 0


def test_a_closed_gate_resets_idle_connections_and_may_open_again(scene):
    near, far = scene.pair()
    scene.gate.clear()
    assert bytes_before_reset(far) == bytes_before_reset(near) == b""
    scene.gate.set()
    assert scene.pair()


def test_a_closed_gate_discards_what_the_kernel_holds_after_both_sides_have_closed(scene):
    scene.listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
    near, far = scene.pair()
    far.shutdown(socket.SHUT_WR)
    assert near.recv(1) == b""
    send_and_shut(near, bytes(20_000))
    until(lambda: scene.outlet.report().sent_bytes == 20_000)
    let_relay_run()
    assert not scene.outlet.report().undelivered
    scene.gate.clear()
    until(lambda: scene.outlet.report().undelivered)
    assert len(bytes_before_reset(far)) < 20_000


NODE = """
import sys
from tests.jail.connections.outlet import Outlet
outlet = Outlet(sys.argv[1])
outlet.connect().sendall(b"!")
sys.stdin.read()
"""


@pytest.mark.long
def test_the_nodes_death_resets_its_connections(scene):
    words = [sys.executable, "-c", NODE, f"{NAME}:{{}}=127.0.0.1:{scene.listener.getsockname()[1]}"]
    with subprocess.Popen(words, stdin=subprocess.PIPE, cwd=Path(__file__).parents[3]) as node:
        far = scene.accept()
        assert far.recv(1) == b"!"
        node.kill()
    assert bytes_before_reset(far) == b""
