"""Hole punching in the lab, with transports and with raw sockets."""

from __future__ import annotations

import select
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from noria._core import Network
from noria.network.transport import Request, Transport
from tests.lab.machines import Machine
from tests.lab.wiring import Lab
from tests.network.settings import ECHO, config, seed

RELAY_IP: Final = "10.77.0.11"
PORT: Final = 30400
RAW_PORT: Final = 30500
"""Routers remember ports, so raw sockets use others than the transports."""


async def _echo(request: Request) -> bytes:
    return request.data


def transport_on(machine: Machine, number: int, *, listens: bool = True) -> Transport:
    """Start an echoing transport in this process whose sockets belong to a machine."""
    settings = config(listen=(f"/ip4/0.0.0.0/tcp/{PORT}",) if listens else (), peers_wanted=0)
    node = Transport(machine.call(lambda: Network(seed(number), settings.encode())), settings)
    node.serve(ECHO, _echo)
    return node


@asynccontextmanager
async def reserved(server: Machine, home: Machine) -> AsyncIterator[tuple[Transport, Transport]]:
    """Run a relay on the machine at `RELAY_IP`, and a miner that has a reservation there."""
    async with transport_on(server, 1) as relay, transport_on(home, 2) as miner:
        address = f"/ip4/{RELAY_IP}/tcp/{PORT}/p2p/{relay.peer_id}"
        relay.relay_for([miner.peer_id], [address])
        await miner.reserve(address)
        yield relay, miner


def raw_punch(lab: Lab, one: Machine, other: Machine, seconds: float = 1.5) -> bool:
    """Return whether two homes connect by dialling each other's router, in either order."""
    for port, order in enumerate([(one, other), (other, one)], RAW_PORT):
        targets = [lab.router_of(home).administer("hostname", "-I").split()[0] for home in reversed(order)]
        with order[0].socket() as first, order[1].socket() as second:
            for end, target in zip((first, second), targets, strict=True):
                end.setblocking(False)
                end.bind(("0.0.0.0", port))
                end.connect_ex((target, port))
            if all(_connects(end, seconds) for end in (first, second)):
                return True
    return False


def _connects(end: socket.socket, seconds: float) -> bool:
    waiting = select.poll()
    waiting.register(end, select.POLLOUT)
    return waiting.poll(seconds * 1000) == [(end.fileno(), select.POLLOUT)]
