"""The host names under which a submitted script reaches its group.

Its jail has no network, only a relay. A name stands for a peer, and the node chooses the address, so the
script can never choose one. The names lie in a reserved domain, which no name server knows.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Final

MEMBERS_SUFFIX: Final = ".member.noria.example"
MEMBERS_PORT: Final = 30400
"""The port inside the jail. A member's real port may be any."""
MEMBERS_ENTRY: Final = f"*{MEMBERS_SUFFIX}:{MEMBERS_PORT}"
"""The relay's entry that covers all these names."""


def label_of(peer: str) -> str:
    """Return the first part of a peer's name. The peer id itself would not do, because DNS ignores case."""
    return sha256(peer.encode()).hexdigest()[:32]


def member_address(peer: str) -> str:
    """Return the multiaddress of a peer inside the jail."""
    return f"/dns4/{label_of(peer)}{MEMBERS_SUFFIX}/tcp/{MEMBERS_PORT}/p2p/{peer}"
