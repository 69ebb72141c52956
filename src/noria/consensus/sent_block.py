"""The network message for a block: its encoding and the input of its certificate (protocol 4.5, 8)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from noria.consensus.blocks import BLOCK_BYTES_MAX
from noria.consensus.parameters import ChainParameters
from noria.consensus.wire import Reader
from noria.primitives import rlp

_OVERHEAD: Final = 16


@dataclass(frozen=True, slots=True)
class SentBlock:
    """An encoded block and its input; `None` if there is none, it is large or the sender omitted it."""

    block: bytes
    input: bytes | None


def sent_block_bytes_max(parameters: ChainParameters) -> int:
    """Return the maximum size of the message in bytes."""
    return BLOCK_BYTES_MAX + parameters.input_bytes_max + _OVERHEAD


def encode_sent_block(sent: SentBlock) -> bytes:
    """Return the message: ``[block]`` or ``[block, input]``."""
    return rlp.encode([sent.block] if sent.input is None else [sent.block, sent.input])


def decode_sent_block(data: bytes, parameters: ChainParameters) -> SentBlock:
    """Decode the message, leaving the block itself encoded.

    Raises
    ------
    InvalidMessage
        If the bytes are not a valid encoding.
    """
    reader = Reader.open(data, "sent block", max_bytes=sent_block_bytes_max(parameters))
    block = reader.blob("block", max_bytes=BLOCK_BYTES_MAX)
    found = None if reader.at_end else reader.blob("input", max_bytes=parameters.input_bytes_max)
    reader.close()
    return SentBlock(block, found)
