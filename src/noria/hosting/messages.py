"""The protocol ``/noria/<chain>/app/1``: what gateways, owners and hosts ask of a host, in MessagePack.

A request is a `Call`. The docstring of its body names the answer, and says who may ask. A host that does not
act raises `noria.network.errors.Refusal`. The schema bounds every number and length.
"""

from __future__ import annotations

from typing import Annotated, Final, TypeAlias, TypeVar

import msgspec
from msgspec import Meta

from noria.network.config import MEBIBYTE
from noria.primitives.errors import Error
from noria.primitives.hashes import blake3, keccak256
from noria.primitives.types import Address, Hash32
from noria.work.files.manifest import MANIFEST_BYTES_MAX
from noria.work.units.ids import BlobId

REQUEST_BYTES_MAX: Final = 2 * MEBIBYTE + (32 << 10)
"""A visitor's HTTP request, with its headers."""
RESPONSE_BYTES_MAX: Final = 16 * MEBIBYTE
CHUNKS_MAX: Final = 64
"""Most chunks in one message."""
CHUNKS_BYTES_MAX: Final = MANIFEST_BYTES_MAX
"""Most bytes of chunks in one message."""
RESCUED_MAX: Final = 16
"""Most rescued states in one answer. A lost branch leaves one or two on a host."""
FIRST_BATCH_BYTES: Final = 256 << 10
"""Bytes of chunks in a message while the line's speed is unknown. They take two seconds at 1 Mbit/s."""
PIECE_BYTES_MAX: Final = 128 << 10
"""Most bytes of a large write in one answer. A note behind them waits a second at 1 Mbit/s."""
WRITE_STOP_SECONDS: Final = 120
"""The longest `StopWrites`. It is how long a killed command keeps visitors from writing."""

_T = TypeVar("_T")
_Hash: TypeAlias = Annotated[Hash32, Meta(min_length=32, max_length=32)]
_Id: TypeAlias = Annotated[BlobId, Meta(min_length=32, max_length=32)]
_Ids: TypeAlias = Annotated[tuple[_Id, ...], Meta(max_length=CHUNKS_MAX)]
_Number: TypeAlias = Annotated[int, Meta(ge=0, le=2**63 - 1)]
_Signature: TypeAlias = Annotated[bytes, Meta(max_length=65)]
_Small: TypeAlias = Annotated[bytes, Meta(max_length=4096)]
_Text: TypeAlias = Annotated[str, Meta(max_length=4096)]


class MalformedAppMessage(Error, ValueError):
    """The bytes are not a message of the hosting protocol."""


class _AppMessage(msgspec.Struct, frozen=True, forbid_unknown_fields=True, tag=True, array_like=True):
    """The base of all messages. A subclass's name is its tag on the wire."""

    pass


class Visit(_AppMessage, frozen=True):
    """Anybody: run a visitor's HTTP request at a Unix time. The answer is a `Response`.

    If it ``is_read``, the host never writes, and answers with status 409 if the run changes the state.
    ``floor`` is the term and counter of the newest head that the gateway has seen. With ``at``, the hash of a
    head of the last minute, the host repeats a read there.
    """

    request: Annotated[bytes, Meta(max_length=REQUEST_BYTES_MAX)]
    time: _Number
    nonce: Annotated[bytes, Meta(min_length=16, max_length=16)]
    floor: tuple[_Number, _Number] = (0, 0)
    at: _Hash | None = None
    is_read: bool = False


class Response(_AppMessage, frozen=True):
    """An application's HTTP response, and the encoded confirmed head that it belongs to.

    A read has the host's ``signature`` of `read_digest`. A write has none: its head covers the response. If
    ``status`` is not 0, the host answers in the application's place, with a reason as the unsigned ``data``.
    ``is_stale`` says that no head has been confirmed lately.
    """

    data: Annotated[bytes, Meta(max_length=RESPONSE_BYTES_MAX)]
    confirmed: _Small = b""
    signature: _Signature = b""
    status: Annotated[int, Meta(ge=0, le=599)] = 0
    is_stale: bool = False


class Report(_AppMessage, frozen=True):
    """Anybody: a member has signed this response hash for a read at ``visit.at``. The answer is empty."""

    visit: Visit
    response: _Hash
    signature: _Signature


class GetChunks(_AppMessage, frozen=True):
    """The owner or a seated host, or anybody for a static site's version. The answer is `Chunks`.

    A manifest is the chunk with its folder's id.
    """

    ids: _Ids


class GetPatches(_AppMessage, frozen=True):
    """A seated host or the owner: as `GetChunks`, but the answer has each chunk as a patch of its base.

    The answer is empty if the host lacks the first chunk.
    """

    ids: _Ids
    bases: Annotated[tuple[_Id | None, ...], Meta(max_length=CHUNKS_MAX)]


class Chunks(_AppMessage, frozen=True):
    """The first of the chunks asked for, as many as fit. As a call, the owner uploads offered chunks."""

    chunks: Annotated[tuple[bytes, ...], Meta(max_length=CHUNKS_MAX)]


class Offer(_AppMessage, frozen=True):
    """The owner: keep a version or a backup's state for an hour. The answer is `Missing`."""

    manifest: Annotated[bytes, Meta(max_length=MANIFEST_BYTES_MAX)]


class Missing(_AppMessage, frozen=True):
    """The chunks of an offered folder that the host lacks."""

    ids: tuple[_Id, ...]


class Install(_AppMessage, frozen=True):
    """The owner: apply an encoded signed update, whose folders are uploaded. The answer is a `Response`.

    Its status is 202 while the update is still open. The same call to the same host then goes on waiting.
    """

    update: _Small


class StopWrites(_AppMessage, frozen=True):
    """The owner: refuse visitors' writes in this lease for so many seconds from now.

    The answer is a `Response`. If the hosts are quick enough, it has a head that was confirmed afterwards.
    """

    lease: _Hash
    seconds: Annotated[int, Meta(ge=0, le=WRITE_STOP_SECONDS)] = WRITE_STOP_SECONDS


class GetLogs(_AppMessage, frozen=True):
    """The owner or a seated host: the entries after a number, or with 0 the last. The answer is `Logs`."""

    after: _Number = 0


class Logs(_AppMessage, frozen=True):
    """Entries of one host's log, oldest first: a rising number, the Unix time and the untrusted text."""

    entries: tuple[tuple[_Number, _Number, bytes], ...]


class GetStatus(_AppMessage, frozen=True):
    """Anybody. The answer is `Status`, whose problem only the owner and the hosts get in full."""


class Status(_AppMessage, frozen=True):
    """What a host knows of an application.

    ``confirmed`` is its newest confirmed head, or empty. ``versions`` are the encoded signed updates of the
    versions that it keeps, newest first. ``fuel`` is its use so far, and ``problem`` its last failure.
    ``pending`` is a newer head that it has signed, which the others may have confirmed.
    """

    confirmed: _Small
    members: Annotated[tuple[Address, ...], Meta(max_length=3)]
    versions: Annotated[tuple[_Small, ...], Meta(max_length=8)]
    state_bytes: _Number
    fuel: _Number
    problem: _Text = ""
    pending: _Small = b""


class Replicate(_AppMessage, frozen=True):
    """A seated host: messages of the replication rules. The answer is empty."""

    data: bytes


class PackedNote(_AppMessage, frozen=True):
    """A seated host: the data of `Replicate`, compressed.

    The dictionary is the sender's last such note, whose hash begins with ``base``, unless that is empty.
    """

    base: Annotated[bytes, Meta(max_length=8)]
    data: bytes


class GetWrite(_AppMessage, frozen=True):
    """A seated host: a piece of the request of a write that a note has named. The answer is those bytes."""

    stamp: _Hash
    offset: _Number
    size_bytes: Annotated[int, Meta(ge=1, le=PIECE_BYTES_MAX)]


class GetRescued(_AppMessage, frozen=True):
    """Any account: its own data from lost branches. The answer is `Rescued`, or with `ids` it is `Chunks`."""

    ids: _Ids = ()


class RescuedState(msgspec.Struct, frozen=True):
    """The encoded signed update and the state that a lease had at a Unix time."""

    lease: _Hash
    update: _Small
    state: _Id
    time: Annotated[int, Meta(ge=0, le=1 << 33)]


class Rescued(_AppMessage, frozen=True):
    """The states that a host has rescued last, oldest first."""

    states: Annotated[tuple[RescuedState, ...], Meta(max_length=RESCUED_MAX)]


Body: TypeAlias = (
    Visit
    | Report
    | GetChunks
    | GetPatches
    | Chunks
    | Offer
    | Install
    | StopWrites
    | GetLogs
    | GetStatus
    | Replicate
    | PackedNote
    | GetWrite
    | GetRescued
)


class Call(_AppMessage, frozen=True):
    """A request about an application. An owner or a host adds its signature of `caller_digest`."""

    name: Annotated[str, Meta(max_length=40)]
    body: Body
    caller: _Signature = b""


def caller_digest(genesis_root: Hash32, peer: str) -> Hash32:
    """Return what an account signs to let its own peer ID call hosts in its name."""
    return keccak256(b"noria/app/caller/1" + genesis_root + peer.encode())


def read_digest(head: Hash32, visit: Visit, response: Hash32) -> Hash32:
    """Return what a member signs for a read, from the head's hash and the BLAKE3 hash of the response."""
    asked = blake3(visit.request) + visit.time.to_bytes(8) + visit.nonce
    return keccak256(b"noria/app/read/1" + head + asked + response)


def encode(message: object) -> bytes:
    """Serialise a call or an answer."""
    return msgspec.msgpack.encode(message)


def decode(data: bytes, kind: type[_T]) -> _T:
    """Decode a peer's call or answer, or raise `MalformedAppMessage`."""
    try:
        return msgspec.msgpack.decode(data, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise MalformedAppMessage(f"invalid message: {error}"[:200]) from None
