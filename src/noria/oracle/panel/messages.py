"""The requests to a reporter, in MessagePack. The schema bounds every number and length."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Final, Self, TypeAlias

import msgspec
from msgspec import Meta

from noria.oracle.observation import OBSERVATION_BYTES, SignedObservation, error_value, is_number, text_value
from noria.oracle.panel.protocol import REQUEST_BYTES_MAX
from noria.oracle.terms import TEXT_BYTES_MAX
from noria.primitives.errors import Error
from noria.primitives.types import Hash32

TIME_MAX: Final = 2**63 - 1

RoundKey: TypeAlias = tuple[Hash32, int]
"""A question and a time."""
_Hash: TypeAlias = Annotated[Hash32, Meta(min_length=32, max_length=32)]
_Time: TypeAlias = Annotated[int, Meta(ge=0, le=TIME_MAX)]


class MalformedOracleMessage(Error, ValueError):
    """The bytes are not a message of the oracle protocol."""


@dataclass(frozen=True, slots=True)
class Statement:
    """A signed observation, with the text or the error's reason if its value is a hash."""

    signed: SignedObservation
    text: bytes = b""

    def encode(self) -> bytes:
        """Return the observation, followed by the text."""
        return self.signed.encode() + self.text

    @classmethod
    def decode(cls, data: bytes) -> Self:
        """Decode a statement without checking its signature, or raise `MalformedOracleMessage`."""
        if not OBSERVATION_BYTES <= len(data) <= OBSERVATION_BYTES + TEXT_BYTES_MAX:
            raise MalformedOracleMessage(f"an observation cannot have {len(data)} bytes")
        signed = SignedObservation.decode(data[:OBSERVATION_BYTES])
        text = data[OBSERVATION_BYTES:]
        value = signed.value
        if value != text_value(text) and not (value == error_value(text) if text else is_number(value)):
            raise MalformedOracleMessage("the value is neither a number nor the hash of its text")
        return cls(signed, text)


class Submit(msgspec.Struct, frozen=True, forbid_unknown_fields=True, tag="submit"):
    """Hands the sender's own encoded `Statement` to a collector. The response is empty."""

    question: _Hash
    time: _Time
    statement: bytes


class GetStatement(msgspec.Struct, frozen=True, forbid_unknown_fields=True, tag="statement"):
    """Asks for the reporter's encoded `Statement`. A refusal says why it has none."""

    question: _Hash
    time: _Time


class GetRecord(msgspec.Struct, frozen=True, forbid_unknown_fields=True, tag="record"):
    """Asks for the bytes of a record."""

    record: _Hash


OracleRequest: TypeAlias = Submit | GetStatement | GetRecord
_REQUESTS: Final[msgspec.msgpack.Decoder[OracleRequest]] = msgspec.msgpack.Decoder(OracleRequest)


def encode_request(request: OracleRequest) -> bytes:
    """Serialise a request."""
    return msgspec.msgpack.encode(request)


def decode_request(data: bytes) -> OracleRequest:
    """Decode a peer's request, or raise `MalformedOracleMessage`."""
    if len(data) > REQUEST_BYTES_MAX:
        raise MalformedOracleMessage(f"the request has {len(data)} bytes; the limit is {REQUEST_BYTES_MAX}")
    try:
        return _REQUESTS.decode(data)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise MalformedOracleMessage(f"invalid request: {error}") from None
