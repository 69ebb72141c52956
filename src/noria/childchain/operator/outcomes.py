"""Finds the transactions that ended differently when the operator ran them again in new blocks."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator

from noria._core import Engine
from noria.primitives.hashes import keccak256


def changed_outcomes(engine: Engine, old_blocks: Iterable[bytes], new_blocks: Iterable[bytes]) -> list[str]:
    """Return the hashes of the transactions that are in both runs of blocks, with another status or logs."""
    before = dict(_outcomes(engine, old_blocks))
    return [name for name, outcome in _outcomes(engine, new_blocks) if before.get(name, outcome) != outcome]


def _outcomes(engine: Engine, blocks: Iterable[bytes]) -> Iterator[tuple[str, bytes]]:
    """Yield each transaction's hash and a digest of its outcome, because the logs can be large."""
    for block_hash in blocks:
        for receipt in json.loads(engine.block_receipts_json(block_hash) or b"[]"):
            logs = [(log["address"], log["topics"], log["data"]) for log in receipt["logs"]]
            yield receipt["transactionHash"], keccak256(json.dumps([receipt["status"], logs]).encode())
