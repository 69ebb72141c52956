"""The name and limits of the protocol that carries `noria.hosting.messages`."""

from __future__ import annotations

from typing import Final

from noria.network.config import MEBIBYTE, ProtocolSpec
from noria.primitives.types import Hash32

CALL_SECONDS: Final = 120.0
_ENVELOPE_BYTES: Final = 64 << 10


def app_protocol(genesis_root: Hash32) -> ProtocolSpec:
    """Return the protocol of a chain's hosts. A call has room for a manifest, an answer for a response."""
    name = f"/noria/{genesis_root.hex()[:16]}/app/1"
    return ProtocolSpec(
        name, 8 * MEBIBYTE + _ENVELOPE_BYTES, 16 * MEBIBYTE + _ENVELOPE_BYTES, CALL_SECONDS, is_bulk=True
    )
