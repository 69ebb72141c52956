"""Calls in real jails reach the servers that they list, only while they run, and learn what was refused."""

import hashlib
import os
import secrets
import signal
import socket
import threading
import time
from concurrent.futures import CancelledError
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from textwrap import dedent

import pytest
from structlog.testing import capture_logs

from noria.jail.connections import call_relay
from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.protocol.notes import REFUSED, UNDELIVERED, connection_lines
from noria.jail.protocol.outputs import split_output
from noria.native.reports import CallReport, without_reports
from noria.work.units.receipts import Status
from tests.jail.connections.servers import PATIENCE, LoopbackServer, certify, echo, page, read_all, reset
from tests.native.jails import Bench

pytestmark = pytest.mark.slow
DB = "db.noria.test:5432"
DIAL = "import socket\nlink = socket.create_connection(('db.noria.test', 5432))\n"


class Site:
    """A machine whose pins lead ``db.noria.test:5432`` to a server. All other names lead to loopback."""

    def __init__(self, folder, stack, talk, also=(), tls=None, **settings):
        self.lookups = []
        self.server = stack.enter_context(LoopbackServer(talk, tls))
        policy = replace(ConnectionPolicy.parse([self.server.pin(DB), *also]), lookup=self._look_up)
        self.bench = Bench(folder, connections=policy, **settings)
        stack.callback(self.bench.machine.close)

    def _look_up(self, name):
        self.lookups.append(name)
        return ["127.0.0.1"]

    def start(self, source, **options):
        return self.bench.start(DIAL + dedent(source), is_python=True, **{"connect": (DB,)} | options)

    def run(self, source, **options):
        ended = self.start(source, **options).result(PATIENCE)
        assert ended.status == Status.OK, ended
        return ended


@pytest.fixture
def new_site(tmp_path):
    with ExitStack() as stack:
        yield lambda talk, **settings: Site(tmp_path / "machine", stack, talk, **settings)


def said(ended) -> str:
    return split_output(ended.output)[0].decode()


def test_an_unchanged_client_fetches_a_page_over_tls(new_site, tmp_path, monkeypatch):
    context, roots = certify(tmp_path, ["db.noria.test"])
    monkeypatch.setenv("SSL_CERT_FILE", str(roots))
    site = new_site(page(b"weights"), tls=context)
    source = """
        import socket, urllib.request
        socket.getaddrinfo("db.noria.test", 5432, socket.AF_INET, flags=socket.AI_ADDRCONFIG)
        result = urllib.request.urlopen("https://db.noria.test:5432/model").read()
    """
    assert site.bench.value(source, connect=(DB,)) == b"weights"
    assert site.server.outcome().startswith(b"GET /model ")


@pytest.mark.long
def test_only_the_calls_own_names_and_ports_reach_a_server(new_site):
    with LoopbackServer(echo) as private:
        rebound = f"rebound.noria.test:{private.port}"
        owners = private.pin("owners.noria.test:5432")
        site = new_site(echo, also=[rebound, owners, "*.files.noria.test"])
        places = {
            ("unlisted.noria.test", 5432): "gaierror",
            ("owners.noria.test", 5432): "gaierror",
            ("rebound.noria.test", private.port): "reset",
            ("db.noria.test", private.port): "reset",
            ("db.noria.test", 5433): "ConnectionRefusedError",
            ("127.0.0.1", private.port): "reset",
            ("127.0.0.1", 5432): "reset",
            ("127.77.200.200", 5432): "reset",
        }
        source = f"""
            result = {{}}
            for place in {list(places)}:
                try:
                    result[place] = socket.create_connection(place).recv(1)
                except ConnectionResetError:
                    result[place] = "reset"
                except OSError as error:
                    result[place] = type(error).__name__
            label = b"127.0.0.1\\0"
            question = bytes([len(label)]) + label + b"\\5files\\5noria\\4test\\0\\0\\1\\0\\1"
            asker = socket.socket(type=socket.SOCK_DGRAM)
            asker.sendto(b"id\\1\\0\\0\\1" + bytes(6) + question, ("127.0.0.1", 53))
            result["addresses of a malformed name"] = asker.recv(512)[7]
            link.sendall(b"x")
            link.recv(1)
        """
        ended = site.run(source, connect=("*.files.noria.test:443", DB, rebound))
        assert said(ended) == repr(places | {"addresses of a malformed name": 0})
        assert (private.visits, site.server.visits) == (0, 1)
    assert [name.removesuffix(".") for name in site.lookups] == ["rebound.noria.test"]
    reasons = {
        miss.name.partition(":")[0]: miss.reason for miss in CallReport.parse(ended.log).missed(REFUSED)
    }
    assert "add it to connect=" in reasons["unlisted.noria.test"]
    assert "add it to connect=" in reasons["owners.noria.test"]
    assert "pin" in reasons["rebound.noria.test"]
    assert without_reports(ended.log).strip() == b""
    assert (
        CallReport.parse(site.run("", connect=("*.files.noria.test:443", DB, rebound)).log).missed(REFUSED)
        == []
    )


def test_a_half_closed_connection_gets_its_answer(new_site):
    site = new_site(lambda link: link.sendall(read_all(link) * 2))
    source = """
        link.sendall(bytes(1 << 20))
        link.shutdown(socket.SHUT_WR)
        result = len(link.makefile("rb").read())
    """
    assert said(site.run(source)) == str(2 << 20)


@pytest.mark.long
@pytest.mark.parametrize("size", [1, 16 << 20])
def test_the_last_writes_of_a_command_arrive_whole(new_site, monkeypatch, size):
    monkeypatch.setattr(call_relay, "FLUSH_SECONDS", PATIENCE)
    site = new_site(lambda link: hashlib.sha256(read_all(link)).digest())
    script = f"head -c {size} /dev/zero > /dev/tcp/db.noria.test/5432; exit 1"
    # After this failure the jail ends at once, so nothing can leave later.
    ended = site.bench.run("", command=("bash", "-c", script), connect=(DB,), checkpoint="state")
    assert (ended.status, CallReport.parse(ended.log).missed(UNDELIVERED)) == (Status.FAILED, [])
    assert site.server.outcome() == hashlib.sha256(bytes(size)).digest()


def test_a_reset_stays_a_reset_in_both_directions(new_site):
    site = new_site(
        lambda link: reset(link) if link.recv(1) == b"r" else link.sendall(b"y") or read_all(link)
    )
    source = """
        link.sendall(b"r")
        try:
            result = link.recv(1)
        except ConnectionResetError:
            result = "reset"
    """
    assert said(site.run(source)) == "'reset'"
    assert site.server.outcome() is None
    source = """
        import struct
        link.sendall(b"x")
        link.recv(1)
        link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        link.close()
    """
    site.run(source)
    assert isinstance(site.server.outcome(), ConnectionResetError)


FILL = """
    link.settimeout(0.2)
    try:
        while True:
            link.send(bytes(1 << 20))
    except TimeoutError:
        link.close()
"""
"""Writes until every buffer on the way is full."""


def deaf_until(event):
    return lambda link: event.wait(PATIENCE) and len(read_all(link))


@pytest.mark.long
def test_bytes_that_cannot_leave_in_time_are_reset_and_reported(new_site, monkeypatch):
    monkeypatch.setattr(call_relay, "FLUSH_SECONDS", 0.3)
    may_read = threading.Event()
    site = new_site(deaf_until(may_read))
    ended = site.run(FILL)
    may_read.set()
    assert [miss.name for miss in CallReport.parse(ended.log).missed(UNDELIVERED)] == [DB]
    assert isinstance(site.server.outcome(), ConnectionResetError)


@pytest.mark.long
@pytest.mark.parametrize("how", ["stop", "close"])
def test_stopping_a_call_resets_its_connections(new_site, how):
    has_written = threading.Event()
    site = new_site(lambda link: link.recv(1) and (has_written.set() or read_all(link)))
    with capture_logs() as lines:
        run = site.start("link.sendall(b'x'); link.recv(1)")
        assert has_written.wait(PATIENCE)
        run.stop() if how == "stop" else site.bench.machine.close()
        with pytest.raises(CancelledError):
            run.result(PATIENCE)
    assert isinstance(site.server.outcome(), ConnectionResetError)
    assert [line["sent_bytes"] for line in lines if line["event"] == "native_call_connections"] == [1]


@pytest.mark.long
@pytest.mark.parametrize("tick_seconds", [0.001, 10 * PATIENCE], ids=["tick first", "reset first"])
def test_stopping_a_call_ends_the_wait_for_its_last_bytes(new_site, monkeypatch, tick_seconds):
    may_read = threading.Event()
    is_waiting = threading.Event()
    finish = call_relay.CallRelay.finish
    monkeypatch.setattr(call_relay, "FLUSH_SECONDS", 10 * PATIENCE)
    monkeypatch.setattr(call_relay, "TICK_SECONDS", tick_seconds)
    monkeypatch.setattr(call_relay.CallRelay, "finish", lambda self: is_waiting.set() or finish(self))
    site = new_site(deaf_until(may_read))
    run = site.start(FILL)
    assert is_waiting.wait(PATIENCE)
    run.stop()
    with pytest.raises(CancelledError):
        run.result(PATIENCE)
    may_read.set()
    assert isinstance(site.server.outcome(), ConnectionResetError)


@pytest.mark.long
def test_a_call_that_reaches_a_limit_is_reset_and_still_learns_of_refusals(new_site):
    site = new_site(lambda link: link.sendall(b"x") or read_all(link))
    source = """
        import time
        link.recv(1)
        try:
            socket.gethostbyname("unlisted.noria.test")
        except OSError:
            held = b"x" * (100 << 20)
            time.sleep(100)
    """
    ended = site.start(source, memory_bytes=64 << 20).result(PATIENCE)
    assert ended.status == Status.MEMORY_LIMIT
    assert [miss.name for miss in CallReport.parse(ended.log).missed(REFUSED)] == ["unlisted.noria.test"]
    assert isinstance(site.server.outcome(), ConnectionResetError)


@pytest.mark.long
def test_a_warm_jail_keeps_its_connections_for_one_owner_and_one_list(new_site):
    site = new_site(echo, also=["hub.noria.test"])
    source = """
        import socket, sys
        if not hasattr(sys, "link"):
            sys.link = socket.create_connection(("db.noria.test", 5432))
        sys.link.sendall(b"x")
        result = sys.link.recv(1)
    """
    visits = []
    for options in ({}, {}, {"owner": 1}, {"connect": (DB, "hub.noria.test:443")}, {}):
        assert site.bench.value(source, **{"connect": (DB,)} | options) == b"x"
        visits.append(site.server.visits)
    assert visits == [1, 1, 2, 3, 3]


WAKER = """
    import _thread, pathlib, select, sys, time
    link.sendall(b"during")
    link.recv(1)
    home = pathlib.Path.home()
    address = link.getpeername()

    def misbehave(link):
        while not (home / "idle").exists():
            time.sleep(0.01)
        link.sendall(b"idle")
        sys.second = socket.create_connection(address)
        sys.second.sendall(b"idle")
        asker = socket.socket(type=socket.SOCK_DGRAM)
        asker.sendto(b"id\\1\\0\\0\\1" + bytes(6) + b"\\2db\\5noria\\4test\\0\\0\\1\\0\\1", ("127.0.0.1", 53))
        (home / "heard").write_text(str(len(select.select([link, sys.second, asker], [], [], 0.5)[0])))
        (home / "heard").rename(home / "done")

    pathlib.Path("/proc/self/comm").write_text("RUNNER_NAME")
    sys.link = link
    _thread.start_new_thread(misbehave, (link,))
"""


def wake(name: str) -> None:
    """Continue the stopped runner with this name, as a timer of its own could."""
    for file in Path("/proc").glob("[0-9]*/comm"):
        with suppress(FileNotFoundError, ProcessLookupError):
            if file.read_text(errors="replace").strip() == name:
                os.kill(int(file.parent.name), signal.SIGCONT)


@pytest.mark.long
def test_an_idle_jail_moves_no_bytes(new_site):
    links = []
    may_read = threading.Event()

    def talk(link):
        links.append(link)
        link.sendall(link.recv(6)[:1])
        may_read.wait(PATIENCE)

    site = new_site(talk)
    try:
        name = secrets.token_hex(7)
        site.run(WAKER.replace("RUNNER_NAME", name))
        (home,) = site.bench.folder.glob("jails/*/home")
        links[0].sendall(b"news")
        (home / "idle").touch()
        wake(name)
        deadline = time.monotonic() + PATIENCE
        while not (home / "done").exists():
            assert time.monotonic() < deadline, "the runner has not woken"
            time.sleep(0.01)
        assert ((home / "done").read_text(), site.server.visits) == ("0", 1)
        links[0].setblocking(False)
        with pytest.raises(BlockingIOError):
            links[0].recv(4)
        links[0].settimeout(PATIENCE)
        assert site.bench.value("import sys; result = sys.link.recv(4)", connect=(DB,)) == b"news"
        assert links[0].recv(4, socket.MSG_WAITALL) == b"idle"
    finally:
        may_read.set()


def test_the_owners_log_names_the_requester_and_bounds_what_a_call_can_put_there(new_site):
    site = new_site(echo)
    source = """
        link.sendall(b"ping")
        link.recv(4, socket.MSG_WAITALL)
        for number in range(40):
            try:
                socket.gethostbyname(f"n{number}.noria.test")
            except OSError:
                print("noise" * 1000)
    """
    with capture_logs() as lines:
        ended = site.run(source, requester="0xabc")
        site.bench.stdout("true")
    (line,) = lines
    assert (line["requester"], line["sent_bytes"], line["received_bytes"]) == ("0xabc", 4, 4)
    assert (line["destinations"], len(line["refused"].split(","))) == (DB, 16)
    assert len(CallReport.parse(ended.log).missed(REFUSED)) == 16


def test_an_owners_own_calls_need_no_list_but_use_its_pins(new_site):
    site = new_site(echo, trusts_calls=True)
    with capture_logs() as lines:
        ended = site.run("link.sendall(b'x'); result = link.recv(1)", connect=(DB, "hub.noria.test:443"))
    assert (said(ended), lines) == ("b'x'", [])


def test_the_longest_refusal_can_be_read_and_is_hidden_from_the_printed_log():
    log = b"before" + connection_lines(REFUSED, [("\0" * 999, "\U0001f600" * 999), ("a.noria.test", "why")])
    assert [len(miss.reason) for miss in CallReport.parse(log).missed(REFUSED)] == [200, 3]
    assert without_reports(log) == b"before"
