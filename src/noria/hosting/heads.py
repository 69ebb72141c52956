"""Heads, terms and draws: what hosts sign, with the digests that ``Hosting.vy`` checks.

A *lease* is the contract's hash of the chain, the application and its first hosts. A reset makes a new one.
``docs/protocol/hosting.md`` gives the rules.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import cached_property, lru_cache
from typing import Annotated, Final, TypeAlias

import msgspec
from msgspec import Meta, Struct

from noria.bindings.typed_data import signer_of
from noria.primitives.errors import Error
from noria.primitives.hashes import blake3, keccak256
from noria.primitives.types import ZERO_ADDRESS, ZERO_HASH, Address, Hash32, Signature

SEATS: Final = 3
WRITE_BYTES_MAX: Final = (2 << 20) + (64 << 10)
UPDATE_BYTES_MAX: Final = 256

Word: TypeAlias = Annotated[Hash32, Meta(min_length=32, max_length=32)]
Number: TypeAlias = Annotated[int, Meta(ge=0, lt=1 << 62)]
Host: TypeAlias = Annotated[Address, Meta(min_length=20, max_length=20)]
Members: TypeAlias = Annotated[tuple[Host, ...], Meta(min_length=2, max_length=SEATS)]
Signatures: TypeAlias = Annotated[
    dict[Host, Annotated[Signature, Meta(max_length=65)]], Meta(max_length=SEATS)
]

signer: Final = lru_cache(maxsize=1024)(signer_of)
"""`signer_of` with a cache, because messages repeat their signatures."""


class InvalidCertificate(Error, ValueError):
    """The bytes are not a head that all its members have signed."""


class OtherLease(InvalidCertificate):
    """The head is of another draw. Hosts show the earlier one until a reset is final."""


class Roots(Struct, frozen=True, array_like=True):
    """The folder ids of a position, and the owner's encoded update. All are zero at first."""

    version: Word = ZERO_HASH
    state: Word = ZERO_HASH
    start_state: Word = ZERO_HASH
    start_time: Number = 0
    update: Annotated[bytes, Meta(max_length=UPDATE_BYTES_MAX)] = b""


class Write(Struct, frozen=True, array_like=True, dict=True):
    """A visitor's request or an owner's encoded update, with the gateway's Unix time and random bytes.

    With neither, the write is empty.
    """

    time: Number
    nonce: Annotated[bytes, Meta(min_length=16, max_length=16)]
    request: Annotated[bytes, Meta(max_length=WRITE_BYTES_MAX)] = b""
    update: Annotated[bytes, Meta(max_length=UPDATE_BYTES_MAX)] = b""

    @cached_property
    def stamp(self) -> Hash32:
        """The write's identity: 8 bytes of time and 24 of a hash. A history holds each stamp at most once."""
        return Hash32(self.time.to_bytes(8) + blake3(msgspec.msgpack.encode(self))[:24])

    def seal(self, response: bytes) -> Hash32:
        """Return the hash of a response. The nonce keeps a public head from confirming a guess."""
        return blake3(self.nonce + response)


class Head(Struct, frozen=True, array_like=True, dict=True):
    """An application after one write. The first member leads, and `counter` rises across terms.

    `write` is the write's stamp, `response` its sealed response, and `recent` the hash of the latest stamps.
    If the leader has refused the write, `refusal` is an HTTP status and the roots are the parent's.
    """

    lease: Word
    members: Members
    term: Word = ZERO_HASH
    counter: Number = 0
    parent: Word = ZERO_HASH
    time: Number = 0
    roots: Roots = Roots()
    write: Word = ZERO_HASH
    response: Word = ZERO_HASH
    refusal: Annotated[int, Meta(ge=0, le=599)] = 0
    recent: Word = ZERO_HASH

    @property
    def body(self) -> Hash32:
        """The hash of all fields, which the contract takes as one word."""
        return blake3(msgspec.msgpack.encode(self))

    @cached_property
    def hash(self) -> Hash32:
        """What the members sign."""
        return _digest(b"noria/app/head/1", self.lease, self.time, *padded(self.members), self.body)


class Certificate(Struct, frozen=True, array_like=True):
    """A head with the signatures of some members. With all of them, the head is confirmed."""

    head: Head
    signatures: Signatures = {}

    def has(self, member: Address) -> bool:
        """Return whether a valid signature of `member` is present."""
        return member in self.signatures and signer(self.head.hash, self.signatures[member]) == member

    @property
    def is_confirmed(self) -> bool:
        """Whether all members, who are distinct, have signed."""
        members = self.head.members
        return len(set(members)) == len(members) and all(map(self.has, members))

    def answers(self, write: Write, response: bytes) -> bool:
        """Return whether the head applies or refuses `write` with this response. A refusal's is empty."""
        return (self.head.write, self.head.response) == (write.stamp, write.seal(response))

    def encode(self) -> bytes:
        """Return at most 1 KiB."""
        return msgspec.msgpack.encode(self)

    @classmethod
    def checked(cls, data: bytes, lease: Hash32, seats: Collection[Address]) -> Certificate:
        """Decode a confirmed head of `lease` with two seated members, or raise `InvalidCertificate`.

        One of the two is honest, and has checked the term and the other members.
        """
        try:
            found = msgspec.msgpack.decode(data, type=cls)
        except (msgspec.DecodeError, RecursionError) as error:
            raise InvalidCertificate(f"the head is malformed: {error}"[:200]) from None
        if found.head.lease != lease:
            raise OtherLease("the head is not from this application's hosts")
        if sum(host in seats for host in found.head.members) < 2:
            raise InvalidCertificate("the head is not from this application's hosts")
        if not found.is_confirmed:
            raise InvalidCertificate("the head lacks a member's signature")
        return found


class Term(Struct, frozen=True, array_like=True, dict=True):
    """The members from the head `first` on. Term 0 has all three hosts, and every later one has two."""

    lease: Word
    members: Members
    number: Number = 0
    previous: Word = ZERO_HASH
    first: Word = ZERO_HASH

    @cached_property
    def hash(self) -> Hash32:
        """The lease for term 0. Otherwise, what the two members sign to start the term."""
        if self.number == 0:
            return self.lease
        return _digest(b"noria/app/change/1", self.previous, *self.members, self.first)


class Change(Struct, frozen=True, array_like=True):
    """The next term, with the signatures of one or both of its members."""

    term: Term
    signatures: Signatures


def draw_digest(term: Hash32, draws: int, evicted: Address) -> Hash32:
    """Return what a term's two members sign to draw the third seat, after `draws` earlier draws."""
    return _digest(b"noria/app/draw/1", term, draws, evicted)


def padded(members: Sequence[Address]) -> tuple[Address, ...]:
    """Return members as the contract's ``address[3]``."""
    return (*members, ZERO_ADDRESS)[:SEATS]


def _digest(tag: bytes, *words: bytes | int) -> Hash32:
    encoded = (word.to_bytes(32) if isinstance(word, int) else word.rjust(32, b"\0") for word in words)
    return keccak256(keccak256(tag) + b"".join(encoded))
