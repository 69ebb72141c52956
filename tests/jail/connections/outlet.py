"""A relay whose sockets are on this machine's loopback, so that a test can play the jail."""

import socket
import struct
import time
from contextlib import ExitStack
from dataclasses import replace

from noria.jail.connections.policy import ConnectionPolicy
from noria.jail.connections.relay import JailRelay
from noria.jail.connections.traffic import TrafficReport
from tests.jail.connections.servers import PATIENCE

NAME = "db.noria.test"
A = 1


def query(*labels: bytes, record_type: int = A, number: int = 7) -> bytes:
    """Return a DNS query for a name with these labels."""
    name = b"".join(bytes([len(label)]) + label for label in labels) + b"\0"
    return struct.pack("!6H", number, 0x0100, 1, 0, 0, 0) + name + struct.pack("!HH", record_type, 1)


def address_in(answer: bytes) -> str | None:
    """Return the address of an answer that has one."""
    return socket.inet_ntoa(answer[-4:]) if answer[6:8] == b"\0\1" else None


def until(condition) -> None:
    """Wait for a state that no event announces."""
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition has not come true"
        time.sleep(0.002)


def no_lookup(name: str):
    raise AssertionError(f"{name} must not be looked up")


class Outlet(ExitStack):
    """A resumed `relay`, with the first three stand-in addresses at one `port`. It is a context manager.

    In `allowed` and `listed`, ``{}`` stands for that port. The other options go to the `ConnectionPolicy`.
    """

    def __init__(self, allowed, listed=f"{NAME}:{{}}", *, port=0, gate=lambda: True, proxy=None, **options):
        super().__init__()
        self._dns = self.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        self._dns.bind(("127.0.0.1", 0))
        listeners = []
        for host in range(4):
            listeners.append(self.enter_context(socket.create_server((f"127.77.0.{host}", port))))
            port = listeners[-1].getsockname()[1]
        self.port = port
        self.destination = f"{NAME}:{port}"
        policy = ConnectionPolicy.parse(allowed.replace("{}", str(port)), proxy)
        policy = replace(policy, **{"lookup": no_lookup} | options)
        self.relay = JailRelay(self._dns, listeners, [listed.replace("{}", str(port))], policy, gate)
        self.callback(self.relay.close)
        self.asker = self.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        self.asker.settimeout(PATIENCE)
        self.asker.connect(self._dns.getsockname())
        self._report = TrafficReport()
        self._addresses = {}
        self.relay.resume()

    @classmethod
    def to(cls, server, **options) -> "Outlet":
        """Return an outlet whose one destination is pinned to a server."""
        return cls(server.pin(f"{NAME}:{{}}"), **options)

    def look_up(self, name: str = NAME) -> str | None:
        if name not in self._addresses:
            self.asker.send(query(*name.encode().split(b".")))
            self._addresses[name] = address_in(self.asker.recv(512))
        return self._addresses[name]

    def connect(self, name: str = NAME) -> socket.socket:
        return self.connect_to(self.look_up(name))

    def connect_to(self, address: str) -> socket.socket:
        assert address.startswith("127.77.0.")
        return self.enter_context(socket.create_connection((address, self.port), PATIENCE))

    def report(self) -> TrafficReport:
        """Return all traffic so far."""
        self._report = self._report.merged(self.relay.take_report())
        return self._report

    def refusal(self) -> str:
        """Return the sentence of the only refusal."""
        ((_, sentence),) = self.report().refusals
        return sentence


def ping(link: socket.socket) -> None:
    """Check that an echo server answers. The relay's thread has then also had a turn."""
    link.sendall(b"?")
    assert link.recv(9) == b"?"


def fill(link: socket.socket) -> int:
    """Write until the buffers on the way are full, and return the number of bytes."""
    written = 0
    link.settimeout(0.05)
    try:
        while True:
            written += link.send(bytes(1 << 20))
    except TimeoutError:
        return written
    finally:
        link.settimeout(PATIENCE)
