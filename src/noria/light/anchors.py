"""Anchors: a checkpoint with the facts that its root proves (protocol 4.9).

``anchor = rlp(epoch, signed header, payload header, rows, [[trie node]…], [[rows]…])``

The last field lists the snapshots that can finalise the checkpoint. It exists from the fork ``handover`` on.
If the verifier knows of the fork, the checkpoint's epoch selects the format, and a sender cannot choose it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from noria import _core
from noria.consensus.headers import SignedHeader, block_root, read_signed_header, signed_header_fields
from noria.consensus.lottery import Randomness
from noria.consensus.payloads import HEADER_BYTES_MAX, PayloadHeader, decode_payload_header
from noria.consensus.slots import epoch_of
from noria.consensus.validity import ChainRules
from noria.consensus.votes.finality import checkpoint_pair
from noria.consensus.votes.messages import Checkpoint
from noria.consensus.votes.voting_sets import Pair, live_epochs
from noria.consensus.weight import Snapshot, read_rows, row_fields, snapshot_root
from noria.consensus.wire import Reader, integer_to_bytes
from noria.execution.consensus_state import unpack_pair
from noria.execution.system_contracts import CONSENSUS, artifact
from noria.light.checkpoints import EPOCH_BITS
from noria.light.errors import FalseProof, as_false_proof
from noria.primitives import rlp
from noria.primitives.hashes import keccak256
from noria.primitives.types import ZERO_HASH, Hash32

ANCHOR_BYTES_MAX: Final = 24 << 20
"""Enough for three snapshots of 65,536 miners."""
NODES_MAX: Final = 512
NODE_BYTES_MAX: Final = 532
"""The size of a full branch node."""
_PAIR_VARIABLES: Final = ("justified_pair", "_justified", "_finalised")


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
    pair
        The epochs whose miners vote on links from the checkpoint; `None` for genesis and before ``handover``.
    voters
        The pair's snapshots, oldest first, except those that are too old to vote or have no stored root.
    proves_handover
        Whether the block's state holds a pair, which shows the fork to a verifier whose rules lack it.
    """

    checkpoint: Checkpoint
    slot: int
    payload: PayloadHeader
    payload_rlp: bytes = field(repr=False)
    snapshot: Snapshot = field(repr=False)
    randomness: Randomness
    encoded: bytes = field(repr=False, compare=False)
    pair: Pair | None = None
    voters: tuple[Snapshot, ...] = field(default=(), repr=False)
    proves_handover: bool = False

    @property
    def keys_epoch(self) -> int:
        """The epoch from which the anchor's age counts."""
        return min(self.snapshot.epoch, self.checkpoint.epoch)


def has_pair(rules: ChainRules, epoch: int) -> bool:
    """Return whether the anchor and the step of an epoch follow the fork ``handover``."""
    return rules.handover_epoch is not None and epoch >= max(rules.handover_epoch, 1)


def storage_slots(snapshot_epochs: Sequence[int], *variables: str) -> list[bytes]:
    """Return the slots in ``Consensus`` of some snapshots' roots and of the first word of each variable."""
    # Forks only append storage, so this layout also fits older states.
    layout = artifact("Consensus.handover").storage
    table = layout["snapshot_root"].to_bytes(32, "big")
    roots = [keccak256(table + epoch.to_bytes(32, "big")) for epoch in snapshot_epochs]
    return [*roots, *(layout[name].to_bytes(32, "big") for name in variables)]


def anchor_slots(snapshot_epoch: int) -> list[bytes]:
    """Return the storage slots that every anchor proves."""
    return storage_slots([snapshot_epoch], "_eta", "_running")


def pair_slots(voting_epochs: Sequence[int] = ()) -> list[bytes]:
    """Return the storage slots that prove a checkpoint's pair, and the roots of these snapshots."""
    return storage_slots(voting_epochs, *_PAIR_VARIABLES)


def encode_anchor(
    epoch: int,
    header: SignedHeader,
    payload_rlp: bytes,
    snapshot: Snapshot,
    nodes: Sequence[bytes],
    voters: Sequence[Snapshot] | None = None,
) -> bytes:
    """Encode an anchor. ``nodes`` prove `anchor_slots` in the block's state, and `pair_slots` with voters."""
    proof: rlp.RlpItem = [[node] for node in nodes]
    fields: list[rlp.RlpItem] = [
        integer_to_bytes(epoch),
        signed_header_fields(header),
        payload_rlp,
        row_fields(snapshot),
        proof,
    ]
    if voters is not None:
        fields.append([[] if each.rows == snapshot.rows else [row_fields(each)] for each in voters])
    return rlp.encode(fields)


def anchor_epoch(encoded: bytes) -> int:
    """Return the epoch of a valid anchor without decoding the rest."""
    return Reader.open(encoded, "anchor", max_bytes=ANCHOR_BYTES_MAX).integer("epoch", EPOCH_BITS)


def read_anchor(rules: ChainRules, encoded: bytes, *, learns_fork: bool = False) -> Anchor:
    """Decode an anchor and check that its parts belong to its root, or raise `FalseProof`.

    Anyone can invent a consistent anchor. Compare its checkpoint with a trusted one, or verify a step.

    ``learns_fork`` also accepts a pair if the rules lack ``handover``. A sender gains nothing by that: on a
    chain without the fork, the pair names only sets that the old format would let it choose.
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
        nodes = read_nodes(reader)
        root, eta, running = proven_words(payload.state_root, nodes, anchor_slots(snapshot.epoch))
        check_root(rules, snapshot, root)
        pair = None
        voters: tuple[Snapshot, ...] = ()
        proves_handover = False
        may_have_pair = learns_fork and rules.handover_epoch is None
        if has_pair(rules, epoch) or (may_have_pair and not reader.at_end):
            stored_pair, *_ = proven_words(payload.state_root, nodes, pair_slots())
            proves_handover = stored_pair != ZERO_HASH
            pair = proven_pair(payload.state_root, nodes, epoch)
            roots = proven_roots(payload.state_root, nodes, live_epochs(rules.parameters, pair, epoch + 1))
            voters = _read_voters(rules, reader.list("voters"), roots, snapshot)
        reader.close()
    checkpoint = Checkpoint(epoch, block_root(rules.genesis_root, header))
    randomness = Randomness(block_epoch, Hash32(eta), Hash32(running))
    return Anchor(
        checkpoint,
        header.slot,
        payload,
        payload_rlp,
        snapshot,
        randomness,
        encoded,
        pair,
        voters,
        proves_handover,
    )


def _read_voters(
    rules: ChainRules, reader: Reader, roots: Mapping[int, bytes], newest: Snapshot
) -> tuple[Snapshot, ...]:
    """Read one snapshot for each root. An empty item stands for the rows of ``newest``."""
    voters = []
    for epoch, root in roots.items():
        item = reader.list(f"the snapshot of epoch {epoch}")
        snapshot = Snapshot(epoch, newest.rows) if item.at_end else read_rows(item, rules.parameters, epoch)
        item.close()
        check_root(rules, snapshot, root)
        voters.append(snapshot)
    reader.close()
    return tuple(voters)


def read_nodes(reader: Reader) -> list[bytes]:
    """Read the trie nodes of a proof."""
    items = reader.lists("nodes", max_items=NODES_MAX)
    return [item.blob("node", max_bytes=NODE_BYTES_MAX) for item in items]


def proven_words(state_root: bytes, nodes: Sequence[bytes], slots: Sequence[bytes]) -> list[bytes]:
    """Return the values of `storage_slots`, or raise `InvalidProof`."""
    _, words = _core.verify_state_proof(state_root, CONSENSUS, slots, nodes)
    return words


def proven_pair(state_root: bytes, nodes: Sequence[bytes], epoch: int) -> Pair:
    """Return a checkpoint's pair. Its block precedes its tally, so the state holds only its source's pair."""
    word, justified, finalised = map(int.from_bytes, proven_words(state_root, nodes, pair_slots()))
    stored = unpack_pair(word)
    return checkpoint_pair(None if stored is None else Pair(*stored), justified, finalised, epoch)


def proven_roots(state_root: bytes, nodes: Sequence[bytes], epochs: Sequence[int]) -> dict[int, bytes]:
    """Return the stored roots of some snapshots. A chain that started late has none for epoch 0."""
    roots = proven_words(state_root, nodes, storage_slots(epochs))
    return {epoch: root for epoch, root in zip(epochs, roots, strict=True) if root != ZERO_HASH}


def check_root(rules: ChainRules, snapshot: Snapshot, root: bytes) -> None:
    """Raise `FalseProof` unless a snapshot has the proven root."""
    if root != snapshot_root(rules.genesis_root, snapshot):
        raise FalseProof(f"the miners of epoch {snapshot.epoch} are not those that the state records")
