"""Anchors: a checkpoint with the facts that its root proves (protocol 4.9).

``anchor = rlp(epoch, signed header, payload header, rows, [[trie node]…])``
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from noria import _core
from noria.consensus.headers import SignedHeader, block_root, read_signed_header, signed_header_fields
from noria.consensus.lottery import Randomness
from noria.consensus.payloads import HEADER_BYTES_MAX, PayloadHeader, decode_payload_header
from noria.consensus.slots import epoch_of
from noria.consensus.validity import ChainRules
from noria.consensus.votes import Checkpoint
from noria.consensus.weight import Snapshot, read_rows, row_fields, snapshot_root
from noria.consensus.wire import Reader, integer_to_bytes
from noria.execution.system_contracts import CONSENSUS, artifact
from noria.light.checkpoints import EPOCH_BITS
from noria.light.errors import FalseProof, as_false_proof
from noria.primitives import rlp
from noria.primitives.hashes import keccak256
from noria.primitives.types import Hash32

ANCHOR_BYTES_MAX: Final = 8 << 20
"""Enough for 65,536 miners."""
NODES_MAX: Final = 512
NODE_BYTES_MAX: Final = 532
"""The size of a full branch node."""


@dataclass(frozen=True, slots=True)
class Anchor:
    """A checkpoint's block. Whoever trusts `checkpoint` can trust the other fields.

    Attributes
    ----------
    slot, payload, payload_rlp, randomness
        The block's slot, its payload header, and the lottery's randomness after it.
    snapshot
        The newest snapshot whose root the block's state holds: that of the epoch after the block's. This is
        the checkpoint's epoch, unless whole epochs without blocks lie between them.
    encoded
        The bytes that `read_anchor` reads; empty for genesis.
    """

    checkpoint: Checkpoint
    slot: int
    payload: PayloadHeader
    payload_rlp: bytes = field(repr=False)
    snapshot: Snapshot = field(repr=False)
    randomness: Randomness
    encoded: bytes = field(repr=False, compare=False)

    @property
    def keys_epoch(self) -> int:
        """The epoch from which the anchor's age counts."""
        return min(self.snapshot.epoch, self.checkpoint.epoch)


def storage_slots(snapshot_epoch: int, *variables: str) -> list[bytes]:
    """Return the slots in ``Consensus`` of a snapshot's root and of the first word of each variable."""
    layout = artifact("Consensus").storage
    root = keccak256(layout["snapshot_root"].to_bytes(32, "big") + snapshot_epoch.to_bytes(32, "big"))
    return [root, *(layout[name].to_bytes(32, "big") for name in variables)]


def anchor_slots(snapshot_epoch: int) -> list[bytes]:
    """Return the storage slots that an anchor proves."""
    return storage_slots(snapshot_epoch, "_eta", "_running")


def encode_anchor(
    epoch: int, header: SignedHeader, payload_rlp: bytes, snapshot: Snapshot, nodes: Sequence[bytes]
) -> bytes:
    """Encode an anchor. ``nodes`` prove `anchor_slots` in the block's state."""
    proof: rlp.RlpItem = [[node] for node in nodes]
    return rlp.encode(
        [integer_to_bytes(epoch), signed_header_fields(header), payload_rlp, row_fields(snapshot), proof]
    )


def read_anchor(rules: ChainRules, encoded: bytes) -> Anchor:
    """Decode an anchor and check that its parts belong to its root, or raise `FalseProof`.

    Anyone can invent a consistent anchor. Compare its checkpoint with a trusted one, or verify a step.
    """
    with as_false_proof():
        reader = Reader.open(encoded, "anchor", max_bytes=ANCHOR_BYTES_MAX)
        epoch = reader.integer("epoch", EPOCH_BITS)
        fields = reader.list("header")
        header = read_signed_header(fields).header
        fields.close()
        block_epoch = epoch_of(rules.parameters, header.slot)
        if block_epoch >= epoch:
            raise FalseProof(f"the block of slot {header.slot} does not precede epoch {epoch}")
        payload_rlp = reader.blob("payload header", max_bytes=HEADER_BYTES_MAX)
        payload = decode_payload_header(payload_rlp)
        if payload.block_hash != header.payload_hash:
            raise FalseProof(f"the payload header does not belong to the block of slot {header.slot}")
        snapshot = read_rows(reader, rules.parameters, block_epoch + 1)
        eta, running = read_proof(rules, reader, payload, snapshot, anchor_slots(snapshot.epoch))
        reader.close()
    checkpoint = Checkpoint(epoch, block_root(rules.genesis_root, header))
    randomness = Randomness(block_epoch, Hash32(eta), Hash32(running))
    return Anchor(checkpoint, header.slot, payload, payload_rlp, snapshot, randomness, encoded)


def read_proof(
    rules: ChainRules, reader: Reader, payload: PayloadHeader, snapshot: Snapshot, slots: Sequence[bytes]
) -> list[bytes]:
    """Read a proof of `storage_slots`, check the snapshot against it, and return the variables."""
    items = reader.lists("nodes", max_items=NODES_MAX)
    nodes = [item.blob("node", max_bytes=NODE_BYTES_MAX) for item in items]
    _, (root, *values) = _core.verify_state_proof(payload.state_root, CONSENSUS, slots, nodes)
    if root != snapshot_root(rules.genesis_root, snapshot):
        raise FalseProof(f"the miners of epoch {snapshot.epoch} are not those that the state records")
    return values
