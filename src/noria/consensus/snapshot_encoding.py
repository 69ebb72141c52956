"""The encoding of a snapshot on its own, for peers and for the block store (protocol 4.3)."""

from __future__ import annotations

from noria.consensus.parameters import ChainParameters
from noria.consensus.weight import Snapshot, read_rows, row_fields
from noria.consensus.wire import Reader, integer_to_bytes
from noria.primitives import rlp


def encode_snapshot(snapshot: Snapshot) -> bytes:
    """Return ``rlp(epoch, rows)`` (protocol 4.3)."""
    return rlp.encode([integer_to_bytes(snapshot.epoch), row_fields(snapshot)])


def decode_snapshot(data: bytes, parameters: ChainParameters) -> Snapshot:
    """Decode a snapshot of at most ``MAX_MINERS`` rows, or raise `InvalidMessage` (protocol 4.3)."""
    reader = Reader.open(data, "snapshot", max_bytes=len(data))
    snapshot = read_rows(reader, parameters, reader.integer("epoch", 64))
    reader.close()
    return snapshot
