"""The name and limits of the work protocol, which carries `noria.market.messages`."""

from __future__ import annotations

from typing import Final

from noria.market.messages import MESSAGE_BYTES_MAX, WORK_SECONDS
from noria.network.config import Budget, ProtocolSpec, TransportLimits
from noria.primitives.types import Hash32

UNLIMITED_BYTES: Final = Budget(1e12, 1e12)
"""The highest read rate that the transport accepts. No line reaches it."""
WORK_LIMITS: Final = TransportLimits(
    connection_bytes=UNLIMITED_BYTES,
    peer_requests=Budget(1_000, 2_000),
    peer_requests_open=32,
    validation_seconds=10.0,
)
"""Transport limits for miners and requesters. Polling for results needs more requests than chain sync.

A requester reads only from peers that it has dialled. A node takes its read rate from its settings.
"""
OUTSTANDING_MAX: Final = 60
"""Most unreleased units that a job orders from an ordinary miner.

It lies a little below the number of unpaid units at which the miner stops starting them.
"""
LARGE_WINDOW: Final = 3_072
"""The `Welcome.window` of a large miner. It starts two units per worker, and its workers may change."""


def units_ahead(workers: int, window: int) -> int:
    """Return how many units of one job a miner starts before it is paid, given its `Welcome`."""
    if window < LARGE_WINDOW:
        return OUTSTANDING_MAX
    return max(OUTSTANDING_MAX, min(2 * workers, LARGE_WINDOW))


def work_protocol(genesis_root: Hash32) -> ProtocolSpec:
    """Return the protocol of a chain's market, for `noria.network.config.TransportConfig`."""
    name = f"/noria/{genesis_root.hex()[:16]}/work/1"
    return ProtocolSpec(name, MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX, WORK_SECONDS, is_bulk=True)
