"""A jail's name server (RFC 1035). It answers listed names with stand-in addresses, and forwards nothing."""

from __future__ import annotations

import re
import struct
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from ipaddress import IPv4Address
from typing import Final

from noria.jail.connections.destinations import Destination
from noria.jail.connections.traffic import TrafficMeter
from noria.primitives.errors import Error
from noria.primitives.internet.names import is_public_name

NAMES_MAX: Final = 16_384
QUERY_BYTES_MAX: Final = 512
"""A header and the longest question need 271 bytes. Whatever follows the question is ignored."""
FIRST_STAND_IN: Final = IPv4Address("127.77.0.1")
NOT_LISTED: Final = "is not listed: add it to connect=, and ask the miners' owners to allow it"
_HEADER: Final = struct.Struct("!6H")
_LABEL_BYTES_MAX: Final = 63
_NAME_BYTES_MAX: Final = 255
_SHOWN_MAX: Final = 80
_IS_ANSWER: Final = 0x8000
_OPCODE: Final = 0x7800
_WANTS_RECURSION: Final = 0x0100
_IS_FINAL: Final = 0x0480
"""The flags "authoritative" and "recursion available". Without them, glibc takes no empty answer as final."""
_TYPE_A: Final = 1
_TYPE_PTR: Final = 12
_CLASS_INTERNET: Final = 1
_POINTER_TO_QUESTION: Final = 0xC000 | _HEADER.size
_TIME_TO_LIVE_SECONDS: Final = 3600


class _AnswerCode(IntEnum):
    """The response codes of DNS that this server uses."""

    SUCCESS = 0
    FORMAT_ERROR = 1
    NO_SUCH_NAME = 3


class MalformedQuery(Error, ValueError):
    """A datagram is not a standard query with one question."""


@dataclass(frozen=True, slots=True)
class NameQuery:
    """The question of a DNS query. `labels` are in lower case, and `question` has the original bytes."""

    labels: tuple[str, ...]
    record_type: int
    question: bytes

    @property
    def name(self) -> str | None:
        """The name, or None unless every resolver would read its text as these very labels."""
        name = ".".join(self.labels)
        is_valid = is_public_name(name) and not any("." in label for label in self.labels)
        return name if is_valid else None


def parse_query(datagram: bytes) -> NameQuery:
    """Return the question of an untrusted datagram, or raise `MalformedQuery`."""
    if len(datagram) < _HEADER.size:
        raise MalformedQuery("the header is incomplete")
    _, flags, questions, *_ = _HEADER.unpack_from(datagram)
    if flags & (_IS_ANSWER | _OPCODE) or questions != 1:
        raise MalformedQuery("this is not a standard query with one question")
    labels = []
    at = _HEADER.size
    while at < len(datagram) and (size := datagram[at]):
        # Larger sizes mark compression, for which the first name of a message has no use.
        if size > _LABEL_BYTES_MAX:
            raise MalformedQuery("a label is too long or compressed")
        labels.append(datagram[at + 1 : at + 1 + size].lower().decode("latin-1"))
        at += 1 + size
    name_end = at + 1
    question_end = name_end + 4
    if name_end - _HEADER.size > _NAME_BYTES_MAX or question_end > len(datagram):
        raise MalformedQuery("the question is too long or incomplete")
    record_type, record_class = struct.unpack_from("!HH", datagram, name_end)
    if record_class != _CLASS_INTERNET:
        raise MalformedQuery("the question is not about the internet")
    return NameQuery(tuple(labels), record_type, datagram[_HEADER.size : question_end])


class StandInNames:
    """A jail's name server: it gives each listed name a loopback address, which stands in for the real one.

    An address is never reused, because a program may keep it for as long as it likes.
    """

    def __init__(self, listed: Sequence[Destination], meter: TrafficMeter) -> None:
        self._listed = listed
        self._meter = meter
        self._addresses: dict[str, IPv4Address] = {}
        self._names: dict[str, str] = {}

    def name_at(self, address: str) -> str | None:
        """Return the name for which an address stands in, if any."""
        return self._names.get(address)

    def answer(self, datagram: bytes) -> bytes | None:
        """Return the answer to an untrusted datagram, or None if it deserves none."""
        try:
            query = parse_query(datagram)
        except MalformedQuery:
            # An answer to an answer could go round in circles.
            if len(datagram) < _HEADER.size or int.from_bytes(datagram[2:4]) & _IS_ANSWER:
                return None
            return _encode_answer(datagram, _AnswerCode.FORMAT_ERROR)
        name = self._admit(query)
        if name is None:
            return _encode_answer(datagram, _AnswerCode.NO_SUCH_NAME, query.question)
        # The name exists, but has only an IPv4 stand-in. An empty answer says so.
        if query.record_type != _TYPE_A:
            return _encode_answer(datagram, _AnswerCode.SUCCESS, query.question)
        record = struct.pack(
            "!HHHIH4s",
            _POINTER_TO_QUESTION,
            _TYPE_A,
            _CLASS_INTERNET,
            _TIME_TO_LIVE_SECONDS,
            4,
            self._addresses[name].packed,
        )
        return _encode_answer(datagram, _AnswerCode.SUCCESS, query.question, record)

    def _admit(self, query: NameQuery) -> str | None:
        """Give the queried name an address and return the name, or note why it is refused."""
        name = query.name
        if name is None:
            shown = ".".join(re.sub(r"[^a-z0-9_-]", "?", label) for label in query.labels)
            self._meter.refuse(shown[:_SHOWN_MAX] or ".", "is not a full domain name: correct it")
            return None
        if not any(entry.covers_name(name) for entry in self._listed):
            # Libraries look up the names of addresses unasked, and do without them.
            if query.record_type != _TYPE_PTR:
                self._meter.refuse(name, NOT_LISTED)
            return None
        if name not in self._addresses:
            if len(self._addresses) >= NAMES_MAX:
                self._meter.refuse(name, f"is one name too many: use at most {NAMES_MAX:,} different names")
                return None
            address = FIRST_STAND_IN + len(self._addresses)
            self._addresses[name] = address
            self._names[str(address)] = name
        return name


def _encode_answer(query: bytes, code: _AnswerCode, question: bytes = b"", record: bytes = b"") -> bytes:
    number, asked, *_ = _HEADER.unpack_from(query)
    flags = _IS_ANSWER | _IS_FINAL | (asked & (_OPCODE | _WANTS_RECURSION)) | code
    return _HEADER.pack(number, flags, 1 if question else 0, 1 if record else 0, 0, 0) + question + record
