"""The local address and ports, and the test whether another machine's port is open."""

from __future__ import annotations

import asyncio
import os
import re
import socket
from typing import Final

from noria.node.group.errors import GroupError
from noria.node.lasting_ports import listen_on_free_port
from noria.primitives.system.interfaces import main_address

EVERYWHERE: Final = "0.0.0.0"
DIAL_SECONDS: Final = 4.0
ONE_REACHABLE: Final = (
    "only one member accepts connections: while it is off, laptops reach no miner, and the other members may "
    "lose each other. Forward a second member's port for peers in its router, or open it in its firewall"
)


def machine_name() -> str:
    """Return this machine's host name, reduced to characters that are safe to print."""
    return re.sub(r"[^A-Za-z0-9_-]", "", socket.gethostname().partition(".")[0])[:64] or "machine"


def own_address() -> str:
    """Return the IPv4 address of the interface with the widest route, or raise `GroupError`."""
    if address := main_address():
        return address
    raise GroupError("this machine has no IPv4 address: connect it to a network, or pass --address")


def listen(host: str, port: int, option: str) -> socket.socket:
    """Open a listening socket, or raise a `GroupError` that names the command-line `option` for the port."""
    try:
        return socket.create_server((host, port)) if port else listen_on_free_port(host)
    except OSError as error:
        raise GroupError(
            f"this machine cannot listen on port {port} of {host} ({reason_of(error)}): stop the program "
            f"that uses the port, or pass another {option} or --host"
        ) from error


def reason_of(error: BaseException) -> str:
    """Describe a failed connection in a few words."""
    if isinstance(error, TimeoutError):
        return "no answer"
    if isinstance(error, OSError) and error.errno:
        return (os.strerror(error.errno) if error.errno > 0 else str(error.strerror)).lower()
    return str(error)[:100]


async def start_beacon(listener: socket.socket, peer_id: str) -> asyncio.Server:
    """Answer each connection with a peer id, so that others can test the port before the node exists."""

    def greet(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(peer_id.encode())
        writer.close()

    return await asyncio.start_server(greet, sock=listener)


async def port_problem(host: str, port: int, beacon: str = "") -> str | None:
    """Return why a port cannot be reached or does not send the peer id `beacon`; None if it works."""
    try:
        async with asyncio.timeout(DIAL_SECONDS):
            reader, writer = await asyncio.open_connection(host, port)
            try:
                if await reader.readexactly(len(beacon)) == beacon.encode():
                    return None
            finally:
                writer.close()
    except OSError as error:
        return reason_of(error)
    except EOFError:
        pass
    return "another program answers"
