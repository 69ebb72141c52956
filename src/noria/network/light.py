"""The name and limits of the protocol that carries `noria.light.messages`."""

from __future__ import annotations

from typing import Final

from noria.light.messages import ANSWER_BYTES_MAX, QUERY_BYTES_MAX
from noria.network.config import Budget, ProtocolSpec
from noria.network.topics import REQUEST_SECONDS
from noria.primitives.types import Hash32

PEER_QUERIES: Final = Budget(20, 200)
"""Queries that a node accepts from one peer."""
CLIENT_AGENT: Final = "noria-requester"
"""The name with which a light client introduces itself."""


def light_protocol(genesis_root: Hash32) -> ProtocolSpec:
    """Return the protocol with which nodes serve light clients."""
    name = f"/noria/{genesis_root.hex()[:16]}/light/1"
    return ProtocolSpec(name, QUERY_BYTES_MAX, ANSWER_BYTES_MAX, REQUEST_SECONDS, is_bulk=True)
