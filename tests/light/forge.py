"""Anchors and steps with any miners, on real state tries, and peers that serve them."""

import functools
import json
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import replace

from noria._core import Engine
from noria.consensus.bitfield import bits_of
from noria.consensus.headers import BlockHeader, SignedHeader
from noria.consensus.validity import ChainRules
from noria.consensus.votes.messages import AggregatedVote, Checkpoint, Vote, encode_votes, vote_message
from noria.consensus.votes.voting_sets import VotingSet
from noria.consensus.weight import Snapshot, SnapshotRow, snapshot_root
from noria.execution.spec.chain_spec import dev_spec
from noria.execution.spec.parameters import DEVNET
from noria.execution.system_contracts import CONSENSUS
from noria.light.anchors import Anchor, anchor_slots, encode_anchor, pair_slots, read_anchor
from noria.light.steps import Step, encode_finality, finality_slots
from tests.chain.harness import key
from tests.consensus.world import FAKE

ROOT, ZERO = b"\x07" * 32, bytes(32)
RULES = ChainRules(ROOT, 0, DEVNET, frozenset(), FAKE)
EPOCH = DEVNET.epoch_slots
"""Slots, and also seconds."""
FORKED = replace(RULES, handover_seconds=5 * EPOCH - 1)
"""Rules under which the checkpoints from epoch 5 on have pairs."""
Rows = tuple[SnapshotRow, ...]


def miners(weights: Mapping[int, int] | Iterable[int]) -> Rows:
    """The rows of numbered miners. Each has weight 1 by default."""
    pairs = weights.items() if isinstance(weights, Mapping) else [(number, 1) for number in weights]
    return tuple(SnapshotRow(n.to_bytes(20, "big"), key(n).public_key, 0, w, w, 0) for n, w in pairs)


FOUR, STRANGERS = miners(range(4)), miners(range(90, 94))


@functools.cache
def _genesis_json() -> dict:
    return json.loads(dev_spec([], 0).engine_json())


@functools.cache
def state(snapshot: Snapshot, voting_set: Snapshot, finalised: int) -> tuple[bytes, bytes, list, list]:
    """The hash and RLP of a payload header with this state, and the proofs for an anchor and its step."""
    first, second = anchor_slots(snapshot.epoch), finality_slots(voting_set.epoch)
    words = {
        first[0]: snapshot_root(ROOT, snapshot),
        second[0]: snapshot_root(ROOT, voting_set),
        second[1]: finalised.to_bytes(32, "big"),
    }
    return _proven(words, first, second)


def _proven(words: Mapping[bytes, bytes], *slots: Sequence[bytes]) -> tuple:
    storage = {f"0x{slot.hex()}": f"0x{word.hex()}" for slot, word in words.items() if any(word)}
    alloc = {f"0x{CONSENSUS.hex()}": {"balance": "0x0", "nonce": "0x1", "code": "0x00", "storage": storage}}
    genesis = json.dumps({**_genesis_json(), "alloc": alloc}).encode()
    with tempfile.TemporaryDirectory() as folder, closing(Engine(folder, genesis, sync=False)) as engine:
        head = engine.head
        return head.hash, head.rlp(), *(engine.state_proof(head.hash, CONSENSUS, s) for s in slots)


def signed_by(rows: Rows, positions: Sequence[int], vote: Vote) -> AggregatedVote:
    signatures = [FAKE.sign(rows[i].bls_key, vote_message(ROOT, vote)) for i in positions]
    return AggregatedVote(vote, bits_of(positions), FAKE.aggregate(signatures))


def step(
    epoch: int,
    rows: Rows = FOUR,
    *,
    voters: Rows | None = None,
    groups: Sequence[Sequence[int]] | None = None,
    voting_epoch: int | None = None,
    finalised: int | None = None,
    slot: int | None = None,
    branch: bytes = ZERO,
) -> Step:
    """An unchecked step. `groups` lists the signers of each aggregate; by default all sign one."""
    voters, slot = voters or rows, slot or epoch * EPOCH - 1
    snapshot = Snapshot(slot // EPOCH + 1, rows)
    voting_set = Snapshot(epoch - 1 if voting_epoch is None else voting_epoch, voters)
    finalised = max(epoch - 2, 0) if finalised is None else finalised
    payload_hash, payload, nodes, more = state(snapshot, voting_set, finalised)
    header = BlockHeader(slot, branch, bytes(20), bytes(96), ZERO, ZERO, ZERO, payload_hash)
    anchor = read_anchor(
        RULES, encode_anchor(epoch, SignedHeader(header, bytes(96)), payload, snapshot, nodes)
    )
    vote = Vote(anchor.checkpoint, Checkpoint(epoch + 1, ZERO))
    groups = [range(len(voters))] if groups is None else groups
    votes = tuple(signed_by(voters, group, vote) for group in groups)
    return Step(anchor, VotingSet((voting_set,)), votes, encode_finality(anchor, voting_set, more, votes))


def paired_step(
    epoch: int,
    sets: Mapping[int, Rows],
    rows: Rows = FOUR,
    *,
    pair: tuple[int, int] | None = None,
    signers: Sequence[int] | None = None,
) -> Step:
    """An unchecked step under `FORKED`, whose state has the roots of `sets`. By default they are its pair."""
    rear, front = pair or sets
    snapshot, voters = Snapshot(epoch, rows), tuple(Snapshot(*each) for each in sets.items())
    words = {anchor_slots(each.epoch)[0]: snapshot_root(ROOT, each) for each in (snapshot, *voters)}
    # The source lies further back than one epoch, so the checkpoint inherits its pair.
    words[pair_slots()[0]] = (1 << 128 | rear << 64 | front).to_bytes(32, "big")
    payload_hash, payload, nodes = _proven(words, anchor_slots(epoch) + pair_slots((rear, front)))
    header = BlockHeader(epoch * EPOCH - 1, ZERO, bytes(20), bytes(96), ZERO, ZERO, ZERO, payload_hash)
    encoded = encode_anchor(epoch, SignedHeader(header, bytes(96)), payload, snapshot, nodes, voters)
    anchor, voting_set = read_anchor(FORKED, encoded), VotingSet(voters or (snapshot,))
    vote = Vote(anchor.checkpoint, Checkpoint(epoch + 1, ZERO))
    votes = (signed_by(voting_set.rows, signers or range(len(voting_set.rows)), vote),)
    return Step(anchor, voting_set, votes, encode_votes(votes))


def with_votes(made: Step, *votes: AggregatedVote) -> Step:
    (voters,) = made.voting_set.snapshots
    nodes = state(made.anchor.snapshot, voters, max(made.anchor.checkpoint.epoch - 2, 0))[3]
    return replace(made, votes=votes, finality=encode_finality(made.anchor, voters, nodes, votes))


def genesis() -> Anchor:
    return replace(step(1).anchor, checkpoint=Checkpoint(0, ROOT), slot=0, encoded=b"")
