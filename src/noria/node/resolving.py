"""Resolves the host names in bootstrap addresses."""

from __future__ import annotations

from collections.abc import Sequence

import structlog

from noria.network.errors import DialFailed
from noria.network.names import resolve
from noria.node.errors import InvalidConfiguration

_log = structlog.get_logger(__name__)


async def resolved(addresses: Sequence[str]) -> tuple[str, ...]:
    """Resolve addresses such as ``/dns4/example.org/tcp/30400``, and leave IP addresses unchanged.

    Log and skip the names that do not resolve.

    Raises
    ------
    InvalidConfiguration
        If ``addresses`` is not empty and no usable address remains.
    """
    found: list[str] = []
    reason = ""
    for address in addresses:
        try:
            found += await resolve(address)
        except DialFailed as error:
            reason = str(error)
            _log.warning("bootstrap_name_unknown", address=address, reason=reason)
    if addresses and not found:
        raise InvalidConfiguration(
            f"bootstrap: {addresses[0]} cannot be resolved ({reason}): check the name and this machine's"
            " network, or give an address like /ip4/192.0.2.1/tcp/30400"
        )
    return tuple(found)
