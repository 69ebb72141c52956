"""The limits on what one jail, and all jails together, may take from the node."""

import queue
import socket
import subprocess
import sys
import threading
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from noria.jail.connections import dialer, switchboard
from noria.jail.connections.thread import OPEN_FILES_WANTED, shared_thread
from noria.jail.connections.traffic import LISTED_MAX, TrafficMeter
from noria.network.config import Budget
from noria.primitives.system.limits import allow_open_files
from tests.jail.connections.outlet import NAME, Outlet, fill, ping, until
from tests.jail.connections.servers import PATIENCE, LoopbackServer, echo, reset

UNLIMITED = Budget(per_second=1e9, burst=1e9)


@pytest.fixture
def server():
    with LoopbackServer(echo) as running:
        yield running


def assert_waits_for(waiting, blocker, server):
    """Check that a connection reaches the server only after another has ended."""
    visits = server.visits
    for _ in range(20):
        ping(blocker)
    assert server.visits == visits
    reset(blocker)
    ping(waiting)


def open_many(outlet, count):
    links = []
    for _ in range(count):
        links.append(outlet.connect())
        ping(links[-1])
    return links


@pytest.mark.long
def test_the_257th_connection_waits(server, monkeypatch):
    if allow_open_files(4096) < 4096:
        pytest.skip("the test's own sockets need more open files")
    monkeypatch.setattr(switchboard, "CONNECTION_RATE", UNLIMITED)
    with Outlet.to(server) as outlet:
        links = open_many(outlet, 256)
        assert_waits_for(outlet.connect(), links[0], server)


def test_a_jail_gets_half_of_the_relays_files_and_all_jails_no_more_than_all(server, monkeypatch):
    thread = shared_thread()
    monkeypatch.setattr(thread, "files", 0)
    monkeypatch.setattr(thread, "files_max", 30)
    with ExitStack() as stack:
        # Each outlet has five sockets of its own, and each connection takes two.
        first, second, third = (stack.enter_context(Outlet.to(server)) for _ in range(3))
        links = open_many(first, 5)
        assert_waits_for(first.connect(), links[0], server)
        open_many(second, 2)
        assert_waits_for(third.connect(), links[1], server)
    assert thread.files == 0


FLOOD = """
import os, resource, socket, sys
resource.setrlimit(resource.RLIMIT_NOFILE, (256, 1024))
from noria.jail.connections import switchboard
from noria.jail.connections.thread import shared_thread
from tests.jail.connections.outlet import Outlet
switchboard.CONNECTION_RATE = switchboard.Budget(1e9, 1e9)
shared_thread()
before = len(os.listdir("/dev/fd"))
outlets = [Outlet(sys.argv[1]) for _ in range(3)]
print(*(f"{outlet.look_up()}:{outlet.port}" for outlet in outlets), flush=True)
sys.stdin.readline()
print(len(os.listdir("/dev/fd")) - before - len(outlets), flush=True)
for outlet in outlets:
    outlet.close()
print(len(os.listdir("/dev/fd")) - before, flush=True)
"""


@pytest.mark.long
def test_three_greedy_jails_leave_half_of_1024_files_to_the_node(server):
    if allow_open_files(OPEN_FILES_WANTED) < 2048:
        pytest.skip("the test's own sockets need more open files")
    words = [sys.executable, "-c", FLOOD, server.pin(f"{NAME}:{{}}")]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(words, cwd=Path(__file__).parents[3], **pipes) as node, ExitStack() as stack:
        for place in node.stdout.readline().split():
            address, port = place.split(":")
            for _ in range(150):
                stack.enter_context(socket.create_connection((address, int(port)), PATIENCE))
        until(lambda: server.visits >= (512 - 15) // 2)
        assert node.communicate("\n", PATIENCE)[0].split() == ["511", "0"]


def test_connections_beyond_50_in_a_second_wait(server):
    with Outlet.to(server) as outlet:
        began = time.monotonic()
        open_many(outlet, 65)
        assert time.monotonic() - began >= 15 / 50


def test_garbled_queries_beyond_200_in_a_second_wait_and_delay_no_other_jail(server):
    with Outlet.to(server) as flooded, Outlet.to(server) as other:
        link = other.connect()
        began = time.monotonic()
        for _ in range(13):
            for _ in range(20):
                flooded.asker.send(b"\1" * 40)
            ping(link)
            assert {len(flooded.asker.recv(512)) for _ in range(20)} == {12}
        assert time.monotonic() - began >= 60 / 200


def test_a_jail_has_eight_lookups_even_after_their_connections_have_gone(server, monkeypatch):
    monkeypatch.setattr(dialer, "are_permitted", lambda *_: True)
    started = queue.SimpleQueue()
    release = threading.Event()

    def lookup(name):
        started.put(name)
        release.wait(PATIENCE)
        return ["127.0.0.1"]

    with Outlet(f"{NAME}:{{}}", port=server.port, lookup=lookup) as outlet, Outlet.to(server) as other:
        outlet.callback(release.set)
        for _ in range(8):
            outlet.connect()
            started.get(timeout=PATIENCE)
        outlet.relay.reset()
        ninth = outlet.connect()
        open_many(other, 3)
        assert started.empty()
        release.set()
        ping(ninth)


def test_the_stalled_lookups_of_closed_jails_count_towards_the_limit_for_all(server, monkeypatch):
    monkeypatch.setattr(dialer, "are_permitted", lambda *_: True)
    started = queue.SimpleQueue()
    release = threading.Event()

    def lookup(name):
        started.put(name)
        release.wait(PATIENCE)
        return ["127.0.0.1"]

    with ExitStack() as stack:
        stack.callback(release.set)
        for _ in range(128 // 8):
            with Outlet(f"{NAME}:{{}}", lookup=lookup) as closed:
                for _ in range(8):
                    closed.connect()
                    started.get(timeout=PATIENCE)
        last = stack.enter_context(Outlet(f"{NAME}:{{}}", port=server.port, lookup=lookup))
        waiting = last.connect()
        open_many(stack.enter_context(Outlet.to(server)), 3)
        assert started.empty()
        release.set()
        ping(waiting)


def test_a_server_that_reads_nothing_stops_the_jails_writes():
    release = threading.Event()
    with LoopbackServer(lambda link: release.wait(PATIENCE)) as server, Outlet.to(server) as outlet:
        outlet.callback(release.set)
        # The kernel's buffers of the four sockets hold nearly all of this.
        assert fill(outlet.connect()) < 64 << 20


def test_a_report_lists_at_most_16_of_each_kind_but_counts_all_bytes():
    meter = TrafficMeter()
    for index in range(40):
        name = f"n{index // 2}.noria.test:1"
        meter.count(name, sent_bytes=1, received_bytes=2)
        meter.refuse(name, "is refused")
        meter.lose(name)
    report = meter.take()
    assert {len(set(each)) for each in (report.destinations, report.refusals, report.undelivered)} == {
        LISTED_MAX
    }
    fields = report.log_fields()
    assert (fields["sent_bytes"], fields["received_bytes"]) == (40, 80)
    assert fields["refused"] == fields["destinations"] == ",".join(report.destinations)
