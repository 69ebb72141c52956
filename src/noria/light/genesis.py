"""The anchor of genesis, which follows from the chain specification alone."""

from __future__ import annotations

import tempfile
from collections import Counter
from contextlib import closing
from typing import Final

from noria._core import Engine, Header
from noria.consensus.lottery import genesis_randomness
from noria.consensus.payloads import decode_payload_header
from noria.consensus.rules import chain_rules
from noria.consensus.validity import ChainRules
from noria.consensus.votes.messages import Checkpoint
from noria.consensus.weight import Snapshot, SnapshotRow, bond_grant, bond_weight_limit
from noria.execution.spec.chain_spec import ChainSpec
from noria.light.anchors import Anchor
from noria.primitives.types import Address, Hash32

GENESIS_STORE_BYTES: Final = 1 << 30


def genesis_header(genesis: bytes) -> Header:
    """Return the first header of the chain whose `ChainSpec.engine_json` is `genesis`."""
    with (
        tempfile.TemporaryDirectory(prefix="noria-genesis-") as store,
        closing(Engine(store, genesis, sync=False, max_bytes=GENESIS_STORE_BYTES)) as engine,
    ):
        return engine.head


def genesis_root_of(spec: ChainSpec) -> Hash32:
    """Return the hash that identifies a specification's chain."""
    return chain_rules(spec, genesis_header(spec.engine_json())).genesis_root


def genesis_anchor(rules: ChainRules, spec: ChainSpec, header_rlp: bytes) -> Anchor:
    """Return the anchor of epoch 0. ``header_rlp`` is the header that an engine built from ``spec``."""
    credits = Counter[Address]()
    for batch in spec.genesis_work:
        credits[batch.miner] += batch.weight
    rows = []
    for miner in sorted(spec.miners, key=lambda miner: miner.address):
        credit = credits[miner.address]
        grant = miner.grant + (bond_grant(spec.parameters, miner.bond) if rules.snapshot_has_wages(0) else 0)
        if weight := min(credit, bond_weight_limit(spec.parameters, miner.bond)) + grant:
            rows.append(SnapshotRow(miner.address, miner.bls_key, 0, credit, weight, grant))
    root = rules.genesis_root
    payload = decode_payload_header(header_rlp)
    snapshot = Snapshot(0, tuple(rows))
    return Anchor(Checkpoint(0, root), 0, payload, header_rlp, snapshot, genesis_randomness(root), b"")
