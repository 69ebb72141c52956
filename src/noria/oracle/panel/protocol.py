"""The name and limits of the protocol that carries `noria.oracle.panel.messages`."""

from __future__ import annotations

from typing import Final

from noria.network.config import ProtocolSpec
from noria.primitives.types import Hash32

REQUEST_BYTES_MAX: Final = 2_048
RESPONSE_BYTES_MAX: Final = 1 << 20
"""Room for the largest record."""
REQUEST_SECONDS: Final = 5.0


def oracle_protocol(genesis_root: Hash32) -> ProtocolSpec:
    """Return the protocol of a chain's panel. Only reporters serve it, but any node may ask them."""
    name = f"/noria/{genesis_root.hex()[:16]}/oracle/1"
    return ProtocolSpec(name, REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX, REQUEST_SECONDS)
