"""Proves the snapshots that a block's descendants need from the states before it (protocol 4.3, 4.7).

Server and client run the same contract calls. The block's state therefore decides both which snapshots the
client gets and which roots they must have.
"""

from __future__ import annotations

from typing import Final

from noria._core import CallResult, CallVerifier, Engine, InvalidProof
from noria.chain.consensus_chain import ConsensusChain
from noria.consensus.snapshot_encoding import decode_snapshot, encode_snapshot
from noria.consensus.weight import Snapshot, snapshot_root
from noria.execution.consensus_state import ConsensusState
from noria.execution.spec.chain_spec import ChainSpec
from noria.node.sync.checkpoint.messages import SnapshotProof
from noria.primitives.hashes import keccak256
from noria.primitives.types import Hash32

WITNESS_BYTES_MAX: Final = 1 << 20


def needed_roots(state: ConsensusState, *, has_pairs: bool = False) -> dict[int, Hash32]:
    """Return the roots of the snapshots that later blocks can use but later states do not give, by epoch.

    These are the proposers of the state's epoch and the next, the voters of its open tallies, and the voters
    after every checkpoint that is final or can still become so. `has_pairs` adds the expired voters, whose
    consent a group's proposers need.
    """
    epoch = state.randomness.epoch
    final = state.finalised.epoch
    epochs = {epoch, epoch + 1, final, state.justified.epoch}
    for tally in state.open_tallies:
        epochs |= {*tally.voting_epochs, tally.target.epoch, max(tally.source.epoch, final)}
        if has_pairs and tally.pair:
            epochs.update(tally.pair)
    # Genesis gives epoch 0, whose root a chain that started late has never stored.
    return {each: state.snapshot_root(each) for each in sorted(epochs) if each}


def prove_snapshots(chain: ConsensusChain, payload_hash: Hash32) -> SnapshotProof | None:
    """Return the proof for a final payload, or `None` if a snapshot is pruned. May raise `UnknownBlock`."""
    calls = _RecordedCalls(chain.execution.engine)
    state = ConsensusState(calls, payload_hash, chain.rules.parameters.leak_epochs)
    # A folder that releases up to 0.6.0 have pruned lacks a group's expired voters.
    for has_pairs in (chain.rules.is_group, False):
        epochs = needed_roots(state, has_pairs=has_pairs)
        snapshots = [encode_snapshot(each) for each in map(chain.snapshot, epochs) if each is not None]
        if len(snapshots) == len(epochs):
            return SnapshotProof(snapshots, sorted(calls.nodes), sorted(calls.codes))
    return None


def check_snapshots(
    spec: ChainSpec, genesis_root: Hash32, header: bytes, proof: SnapshotProof
) -> dict[int, Snapshot]:
    """Return the snapshots of a trusted payload header by epoch. Raises `InvalidProof`, `InvalidMessage`."""
    calls = _ProvenCalls(spec, header, proof)
    state = ConsensusState(calls, keccak256(header), spec.parameters.leak_epochs)
    roots = needed_roots(state)
    if spec.is_group and len(proof.snapshots) > len(roots):
        roots = needed_roots(state, has_pairs=True)
    snapshots = [decode_snapshot(each, spec.parameters) for each in proof.snapshots]
    if [snapshot_root(genesis_root, each) for each in snapshots] != list(roots.values()):
        raise InvalidProof(f"the snapshots are not those of epochs {list(roots)} in the checkpoint's state")
    return dict(zip(roots, snapshots, strict=True))


class _RecordedCalls:
    """A reader of contracts that also collects the trie nodes and code that prove its results."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self.nodes: set[bytes] = set()
        self.codes: set[bytes] = set()

    def call(self, block_hash: bytes, request: bytes, *, gas_cap: int) -> CallResult:
        engine = self._engine
        nodes, codes = engine.call_witness(block_hash, request, gas_cap=gas_cap, max_bytes=WITNESS_BYTES_MAX)
        self.nodes.update(nodes)
        self.codes.update(codes)
        return engine.call(block_hash, request, gas_cap=gas_cap)


class _ProvenCalls:
    """A reader of contracts that has no state, and executes each call on a proof against a trusted header."""

    def __init__(self, spec: ChainSpec, header: bytes, proof: SnapshotProof) -> None:
        self._verifier = CallVerifier(spec.engine_json())
        self._proof = proof
        self._header = header

    def call(self, block_hash: bytes, request: bytes, *, gas_cap: int) -> CallResult:
        proof = self._proof
        return self._verifier.call(self._header, request, proof.nodes, proof.codes, gas_cap=gas_cap)
