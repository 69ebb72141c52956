"""The connection to one miner: dialling, rate-limited requests, and transfers of large data in pieces."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, Protocol, TypeVar

from noria.market.access import MinerContact
from noria.market.messages import (
    PIECE_BYTES_MAX,
    MalformedWorkMessage,
    Piece,
    Put,
    Read,
    Result,
    Stored,
    WorkAnswer,
    WorkRequest,
    decode_answer,
    encode_message,
)
from noria.market.requester.claim_checks import Claimant, InvalidClaim
from noria.market.requester.errors import closed_port, plain_text
from noria.network.errors import PeerNotConnected, RequestRefused, TransportError
from noria.network.peers import PeerId, PeerInfo
from noria.network.retry import RequestSender, request_with_retry
from noria.primitives.staggered import AllFailed, first_success
from noria.work.ids import BlobId, ProgramId

Answer = TypeVar("Answer")

REQUESTS_PER_SECOND: Final = 300.0
REQUESTS_AT_ONCE: Final = 300.0
"""Both limits are below a miner's limits per peer (`noria.market.protocol.WORK_LIMITS`)."""
DIAL_SECONDS: Final = 5.0
ANSWER_SECONDS: Final = 6.0
"""Timeout for an answer, on top of the time that the request asks the miner to wait."""
INPUT_KIND = "input"
PROGRAM_KIND = "program"
_TCP_ADDRESS: Final = re.compile(r"/(?:ip[46]|dns[46]?)/([\w.:-]{1,253})/tcp/([0-9]{1,5})", re.ASCII)


class WorkTransport(RequestSender, Protocol):
    """The part of a transport that a requester needs."""

    @property
    def peer_id(self) -> PeerId:
        """The local peer's id."""
        ...

    async def dial(self, address: str) -> PeerId:
        """Connect to an address and return the peer that answers."""
        ...

    def peers(self) -> Sequence[PeerInfo]:
        """Return the connected peers."""
        ...


class MinerRefused(Exception):
    """A miner refused a request.

    Attributes
    ----------
    name
        One of the refusal names in ``docs/market.md``.
    """

    def __init__(self, name: str, message: str) -> None:
        super().__init__(f"{name}: {message}" if message else name)
        self.name = name


class NotReachable(Exception):
    """The miner cannot be reached now; the message gives the reason."""


async def dial_miner(transport: WorkTransport, contact: MinerContact) -> PeerId:
    """Connect to a miner's peer, trying its addresses with staggered starts.

    Raises
    ------
    NotReachable
        If no address leads to that peer. The message names the machines and ports.
    """

    def is_connected() -> bool:
        return any(info.peer == contact.peer for info in transport.peers())

    async def dial(address: str) -> None:
        if (match := _TCP_ADDRESS.fullmatch(address)) is None:
            raise NotReachable(f"{plain_text(address)} is not a TCP address")
        host, port = match.groups()
        try:
            async with asyncio.timeout(DIAL_SECONDS):
                peer = await transport.dial(address)
        except TimeoutError:
            raise NotReachable(closed_port(host, port, f"no answer within {DIAL_SECONDS:g} s")) from None
        except TransportError as error:
            reason = str(error).removeprefix(f"{address}: ").partition(" (os error")[0]
            raise NotReachable(closed_port(host, port, plain_text(reason) or "the dial failed")) from None
        if peer != contact.peer:
            raise NotReachable(f"another node than the miner's answers at {host} on port {port}")

    if not is_connected():
        # The swarm dials a named peer at one address at a time. Omit the name, and check it afterwards.
        addresses = dict.fromkeys(address.partition("/p2p/")[0] for address in contact.addresses)
        try:
            await first_success(list(addresses), dial, NotReachable)
        except AllFailed as failed:
            if not is_connected():
                raise NotReachable(str(failed) or "the node knows no address of the miner") from None
    return PeerId(contact.peer)


class Connection:
    """A connection to a miner.

    Parameters
    ----------
    transport
        The requester's peer-to-peer transport.
    protocol
        Name of the work protocol.
    clock
        Returns monotonic time in seconds.

    Attributes
    ----------
    pieces
        Number of transferred pieces of large inputs and outputs.
    """

    def __init__(
        self, transport: WorkTransport, protocol: str, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._transport = transport
        self._protocol = protocol
        self._clock = clock
        self._peer: PeerId | None = None
        self.pieces = 0
        self._tokens = REQUESTS_AT_ONCE
        self._filled_at = clock()

    async def connect(self, contact: MinerContact) -> None:
        """Connect to the miner's peer, or raise `NotReachable`."""
        self._peer = await dial_miner(self._transport, contact)

    def disconnected(self) -> None:
        """Mark the connection as lost."""
        self._peer = None

    async def ask(self, request: WorkRequest, kind: type[Answer], *, timeout_seconds: float) -> Answer:
        """Send a request and return the answer.

        Raises
        ------
        MinerRefused
            If the miner refused the request.
        NotReachable
            If the miner did not answer.
        MalformedWorkMessage
            If the answer is malformed or not of type `kind`.
        """
        if self._peer is None:
            raise NotReachable("not connected")
        await self._throttle()
        try:
            data = await request_with_retry(
                self._transport,
                self._peer,
                self._protocol,
                encode_message(request),
                timeout_seconds=timeout_seconds,
            )
        except RequestRefused as error:
            name, _, message = str(error).partition(":")
            raise MinerRefused(name.strip()[:40], message.strip()[:300]) from None
        except PeerNotConnected as error:
            self._peer = None
            raise NotReachable(str(error)) from None
        except TransportError as error:
            raise NotReachable(str(error)) from None
        answer: WorkAnswer = decode_answer(data)
        if not isinstance(answer, kind):
            raise MalformedWorkMessage(f"the answer is a {type(answer).__name__}, not a {kind.__name__}")
        self.pieces += isinstance(answer, Stored | Piece)
        return answer

    async def _throttle(self) -> None:
        now = self._clock()
        grown = self._tokens + (now - self._filled_at) * REQUESTS_PER_SECOND
        self._tokens, self._filled_at = min(REQUESTS_AT_ONCE, grown) - 1.0, now
        if self._tokens < 0:
            with suppress(TimeoutError):
                await asyncio.sleep(-self._tokens / REQUESTS_PER_SECOND)


async def put_blob(
    connection: Connection,
    claimant: Claimant,
    blob: BlobId | ProgramId,
    data: bytes,
    piece_seconds: float,
    kind: str = INPUT_KIND,
) -> None:
    """Upload an input blob or a program, skipping the bytes that the miner already has.

    Raises
    ------
    InvalidClaim
        If the miner reports impossible progress.
    """
    answer = await connection.ask(
        Put(claimant.job, claimant.k, blob, kind, len(data), 0), Stored, timeout_seconds=piece_seconds
    )
    pieces = 0
    while not answer.complete:
        have = answer.have
        if have > len(data) or pieces > len(data) // PIECE_BYTES_MAX + 8:
            raise InvalidClaim(f"it reported {have} of a blob's {len(data)} bytes and kept asking for more")
        pieces += 1
        piece = data[have : have + PIECE_BYTES_MAX]
        answer = await connection.ask(
            Put(claimant.job, claimant.k, blob, kind, len(data), have, piece),
            Stored,
            timeout_seconds=piece_seconds,
        )


async def fetch_output(
    connection: Connection, claimant: Claimant, result: Result, piece_seconds: float
) -> bytes:
    """Download an output that is too large for one message. The caller checks its hash.

    Raises
    ------
    InvalidClaim
        If a piece is empty or too long.
    """
    output = bytearray()
    while len(output) < result.output_bytes:
        piece = await connection.ask(
            Read(claimant.job, claimant.k, result.number, len(output)), Piece, timeout_seconds=piece_seconds
        )
        if not piece.data or len(output) + len(piece.data) > result.output_bytes:
            raise InvalidClaim(f"the output of unit {result.number} does not have the announced length")
        output += piece.data
    return bytes(output)
