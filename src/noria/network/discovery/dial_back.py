"""The dial-back, in which a peer tests whether it can connect to the node that asks (protocol 8).

A request names only ports. The peer dials the IP address that it sees, so the request cannot direct it at
another machine. It reports success only if the handshake proves the peer ID of the node that asked.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from noria.consensus.wire import FieldOutOfRange, Reader, integer_to_bytes
from noria.network.config import Budget
from noria.network.discovery.peer_lists import SocketAddress, read_address, read_socket
from noria.network.discovery.probe import probe
from noria.network.errors import DialFailed, Refusal, TransportError, decoded
from noria.network.rate_limit import RateLimit
from noria.network.transport import Request, Transport
from noria.primitives import rlp

PORTS_MAX: Final = 2
DIAL_BACK_BYTES_MAX: Final = 32
PER_IP: Final = Budget(1 / 5, 6)
IN_TOTAL: Final = Budget(1, 24)
"""Requests served. Each takes at most two probes in a row, so this also bounds the concurrent probes."""


@dataclass(frozen=True, slots=True)
class DialBack:
    """The address that a peer dialled, and whether it reached the node there."""

    address: SocketAddress
    is_reached: bool


def encode_ports(ports: Sequence[int]) -> bytes:
    """Encode a request as an RLP list of one or two ports."""
    return rlp.encode([integer_to_bytes(port) for port in ports])


def decode_ports(data: bytes) -> list[int]:
    """Decode a request, or raise `InvalidMessage`."""
    reader = Reader.open(data, "dial-back request", max_bytes=DIAL_BACK_BYTES_MAX)
    ports = [reader.integer("port", 16, least=1)]
    while not reader.at_end and len(ports) < PORTS_MAX:
        ports.append(reader.integer("port", 16, least=1))
    reader.close()
    return ports


def encode_dial_back(result: DialBack) -> bytes:
    """Encode a response as the RLP list ``[address, 0 or 1]``."""
    return rlp.encode([result.address.packed, integer_to_bytes(int(result.is_reached))])


def decode_dial_back(data: bytes, ports: Sequence[int]) -> DialBack:
    """Decode the response to a request for `ports`, or raise `InvalidMessage`."""
    reader = Reader.open(data, "dial-back", max_bytes=DIAL_BACK_BYTES_MAX)
    address = read_socket(reader)
    reached = reader.integer("reached", 8)
    reader.close()
    if reached > 1 or address.scope is None or address.port not in ports:
        raise FieldOutOfRange(f"dial-back: result {reached} for {address} does not answer the request")
    return DialBack(address, bool(reached))


class DialBackServer:
    """Dials back the peers of a transport."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._per_ip = RateLimit(PER_IP)
        self._in_total = RateLimit(IN_TOTAL)

    async def answer(self, request: Request) -> bytes:
        """Try the requested ports in order. Raise `Refusal` for a malformed or excess request."""
        ports = decoded(decode_ports, request.data)
        asker = next((info for info in self._transport.peers() if info.peer == request.peer), None)
        seen = None if asker is None else read_address(asker.address)
        if seen is None:
            raise Refusal("not connected")
        if not (self._per_ip.take(seen.ip) and self._in_total.take()):
            raise Refusal("too many dial-backs: retry later")
        for port in ports:
            address = SocketAddress(seen.ip, port)
            try:
                async with probe(self._transport.config, address.text(request.peer)):
                    return encode_dial_back(DialBack(address, True))
            except DialFailed:
                continue
            except TransportError as error:
                raise Refusal(str(error)) from error
        return encode_dial_back(DialBack(SocketAddress(seen.ip, ports[0]), False))
