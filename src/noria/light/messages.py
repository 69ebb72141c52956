"""The queries of light clients and the answers of nodes, in MessagePack (``docs/guide/light-client.md``).

A query that has a provable answer names its block by payload hash. A node either answers for exactly that
block or refuses, so lag and reorganisations never make an honest answer look false.
"""

from __future__ import annotations

import json
from typing import Annotated, Final, TypeVar, cast

import msgspec
from msgspec import Meta

from noria.consensus.headers import SIGNED_HEADER_BYTES_MAX
from noria.consensus.payloads import HEADER_BYTES_MAX
from noria.consensus.wire import InvalidMessage
from noria.execution.mempool.rules import TRANSACTION_BYTES_MAX

QUERY_BYTES_MAX: Final = TRANSACTION_BYTES_MAX + 4_096
ANSWER_BYTES_MAX: Final = 16 << 20
WITNESS_BYTES_MAX: Final = 4 << 20
CALL_GAS: Final = 2**24
"""Gas limit of a call. Both sides must use the same, or they could read different parts of the state."""
PAGE_HEADERS: Final = 256
CODES_KNOWN_MAX: Final = 32
PENDING_MAX: Final = 64
LOGS_MAX: Final = 10_000
LOG_BLOCKS_MAX: Final = 100_000
NOT_REACHED: Final = "this node has not reached the checkpoint"
"""The refusal of a node whose chain has none of the roots in `GetHeaders`."""
HEAD_ONLY: Final = bytes(32)
"""As the first root of `GetHeaders`, asks only for the head's header, if the last root is canonical."""

_Hash = Annotated[bytes, Meta(min_length=32, max_length=32)]
_Address = Annotated[bytes, Meta(min_length=20, max_length=20)]
_Number = Annotated[int, Meta(ge=0, le=2**62)]
_Text = Annotated[str, Meta(max_length=256)]
_Items = Annotated[list[bytes], Meta(max_length=65_536)]


class Message(msgspec.Struct, frozen=True, array_like=True, tag=True, forbid_unknown_fields=True):
    """Base class of all queries and answers. On the wire, each is an array of its class name and fields."""


class GetHeaders(Message, frozen=True, tag="GetHandoverHeaders"):
    """Asks for the `Headers` after the first canonical root. The node waits while its head is `seen`."""

    roots: Annotated[list[_Hash], Meta(max_length=32)]
    seen: _Hash | None = None


class Headers(Message, frozen=True):
    """Consecutive signed headers, with the node's head and suggested tip. Only the headers are provable."""

    headers: Annotated[
        list[Annotated[bytes, Meta(max_length=SIGNED_HEADER_BYTES_MAX)]], Meta(max_length=PAGE_HEADERS)
    ]
    head: _Hash
    height: _Number
    tip: _Number


class GetPayload(Message, frozen=True):
    """Asks for a `Payload`."""

    block: _Hash


class Payload(Message, frozen=True):
    """The RLP of a payload's header."""

    header: Annotated[bytes, Meta(max_length=HEADER_BYTES_MAX)]


class GetAccount(Message, frozen=True):
    """Asks for the `Witness` of an account and some of its storage."""

    block: _Hash
    address: _Address
    slots: Annotated[list[_Hash], Meta(max_length=16)]


class GetCall(Message, frozen=True):
    """Asks for the `Witness` of a call, without the codes whose hashes the client lists."""

    block: _Hash
    sender: _Address
    to: _Address
    data: bytes
    value: _Hash
    known_codes: Annotated[list[_Hash], Meta(max_length=CODES_KNOWN_MAX)]

    def request(self) -> bytes:
        """Return the call object for the engine."""
        fields = {"from": self.sender, "to": self.to, "data": self.data}
        texts = {name: "0x" + value.hex() for name, value in fields.items()}
        return json.dumps(texts | {"value": hex(int.from_bytes(self.value))}).encode()


class Witness(Message, frozen=True):
    """Trie nodes and codes. It holds no result: the client computes that."""

    nodes: _Items
    codes: _Items


class GetBody(Message, frozen=True):
    """Asks for a `Body`."""

    block: _Hash


class Body(Message, frozen=True):
    """A block's transactions and receipts, encoded as in the header's two tries."""

    transactions: _Items
    receipts: _Items


class GetPending(Message, frozen=True):
    """Asks for an account's `Pending` transactions from a nonce on."""

    address: _Address
    nonce: _Number


class Pending(Message, frozen=True):
    """Signed transactions from the latest blocks and the mempool."""

    transactions: Annotated[list[bytes], Meta(max_length=PENDING_MAX)]


class Send(Message, frozen=True):
    """Submits a transaction, and asks for `Sent`."""

    transaction: bytes


class Sent(Message, frozen=True):
    """The reason for a rejection; empty if the transaction is in the mempool or on the chain."""

    rejection: _Text


class GetContact(Message, frozen=True):
    """Asks for a `Contact`."""

    miner: _Address


class Contact(Message, frozen=True):
    """Unsigned multiaddresses, for a miner that publishes no card."""

    addresses: Annotated[list[_Text], Meta(max_length=8)]


class GetLogs(Message, frozen=True):
    """Asks for `Logs`, as ``eth_getLogs`` does."""

    addresses: Annotated[list[_Address], Meta(min_length=1, max_length=16)]
    topics: Annotated[list[Annotated[list[_Hash], Meta(max_length=16)] | None], Meta(max_length=4)]
    first: _Number
    last: _Number


class Logs(Message, frozen=True):
    """Unproven events (contract, topics, data, block, transaction), and the node's oldest block."""

    logs: Annotated[
        list[tuple[_Address, Annotated[tuple[_Hash, ...], Meta(max_length=4)], bytes, _Number, _Hash]],
        Meta(max_length=LOGS_MAX),
    ]
    first_block: _Number


Query = GetHeaders | GetPayload | GetAccount | GetCall | GetBody | GetPending | Send | GetContact | GetLogs
Answer = TypeVar("Answer", bound=Message)


def encode_message(message: Message) -> bytes:
    """Encode a query or an answer."""
    return msgspec.msgpack.encode(message)


def decode_query(data: bytes) -> Query:
    """Decode a query, or raise `InvalidMessage`."""
    return cast("Query", _decode(data, Query))


def decode_answer(data: bytes, kind: type[Answer]) -> Answer:
    """Decode an answer of the expected kind, or raise `InvalidMessage`."""
    return cast("Answer", _decode(data, kind))


def _decode(data: bytes, kind: object) -> object:
    try:
        return msgspec.msgpack.decode(data, type=kind)
    except (msgspec.DecodeError, ValueError) as error:
        raise InvalidMessage(f"the message is malformed: {error}") from None
