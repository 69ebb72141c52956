"""Links with delay, limited rates and loss, and what plain TCP achieves on them."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from tests.lab.machines import Machine

_CABLE: Final = (sys.executable, "-IS", str(Path(__file__).with_name("cable.py")))
_PIECE_BYTES: Final = 1 << 16


class Link(NamedTuple):
    """A machine's link to the switch. `loss` is the share of frames that each direction loses."""

    round_trip_ms: float
    up_mbit: float
    down_mbit: float
    loss: float = 0.0


LINKS: Final = {
    "thin": Link(80, 1, 1, 0.01),
    "weak": Link(80, 1.5, 8, 0.01),
    "home": Link(40, 10, 50),
    "far": Link(200, 100, 100),
}


@dataclass(frozen=True, slots=True)
class Meter:
    """Counts the bytes that a shaped link has delivered, with all headers."""

    switch: Machine
    near: str
    far: str

    def up(self) -> int:
        return self._received(self.far)

    def down(self) -> int:
        return self._received(self.near)

    def _received(self, device: str) -> int:
        lines = Path(f"/proc/{self.switch.pid}/net/dev").read_text().splitlines()
        counters = dict(line.strip().split(":") for line in lines[2:])
        return int(counters[device].split()[0])


@contextmanager
def splice(switch: Machine, machine: Machine, link: Link) -> Iterator[Meter]:
    """Put a slow cable between a machine's port and the switch's bridge. Connections stay open."""
    near, far, bridge = (f"{role}{machine.pid}" for role in ("near", "far", "splice"))
    command = switch.inside(*_CABLE, near, far, *map(str, link))
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as cable:
        assert cable.stdout.readline() == b"ready\n", "the cable cannot create its TAP devices"
        # The long queues keep the frames while the cable waits for a core.
        switch.ip(
            f"link add {bridge} up type bridge",
            f"link set dev {near} master {bridge} txqueuelen 10000 up",
            f"link set dev {far} master br0 txqueuelen 10000 up",
            f"link set dev {machine.name} master {bridge}",
        )
        try:
            yield Meter(switch, near, far)
        finally:
            switch.ip(f"link set dev {machine.name} master br0", f"link delete {bridge}")


def tcp_seconds(near: Machine, far: Machine, address: str, *, up: int = 1, down: int = 1) -> float:
    """Time a request of `up` bytes and its answer of `down` bytes, on an open connection to `far`."""

    def send(connection, size: int) -> None:
        for start in range(0, size, _PIECE_BYTES):
            connection.sendall(bytes(min(_PIECE_BYTES, size - start)))

    def receive(connection, size: int) -> None:
        while size:
            piece = connection.recv(_PIECE_BYTES)
            assert piece, "the connection has ended early"
            size -= len(piece)

    def answer() -> None:
        with listener.accept()[0] as connection:
            connection.settimeout(listener.gettimeout())
            receive(connection, up)
            send(connection, down)

    with ThreadPoolExecutor(1) as thread, far.socket() as listener, near.socket() as client:
        listener.bind((address, 0))
        listener.listen()
        client.connect(listener.getsockname())
        answering = thread.submit(answer)
        begin = time.monotonic()
        send(client, up)
        receive(client, down)
        answering.result()
        return time.monotonic() - begin
