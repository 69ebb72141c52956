"""Completes the addresses of seeds with their peer ids."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from ipaddress import ip_address
from typing import Final

from noria.network.config import TransportConfig
from noria.network.discovery.probe import probe
from noria.network.errors import TransportError
from noria.network.names import resolve
from noria.node.group.invitation import PEER_PORT
from noria.node.storage.stored_chain import StoredChain
from noria.operate.network.publishing.signing import seed_owners
from noria.primitives.errors import BadArgument, OperationError

_HOST: Final = re.compile(
    r"(?:(?P<name>[A-Za-z0-9.-]+)|\[(?P<ip6>[0-9A-Fa-f:.]+)\])(?::(?P<port>[0-9]{1,5}))?"
)


async def complete_seeds(given: Sequence[str], chain: StoredChain, known: Sequence[str]) -> list[str]:
    """Return a multiaddress for each ``HOST[:PORT]``, with the founder that answers there.

    A multiaddress stays as it is. `known` holds the founders' addresses from the lobby, for the error.
    """
    return list(await asyncio.gather(*(_complete(text, chain, known) for text in given)))


async def _complete(text: str, chain: StoredChain, known: Sequence[str]) -> str:
    if text.startswith("/"):
        return text
    address = _multiaddress(text)
    config = TransportConfig(network=chain.genesis_root.hex(), agent="noria", hole_punching=False)
    founders = seed_owners(chain.spec)
    reason = "its name has no address"
    try:
        candidates = await resolve(address)
    except TransportError as error:
        candidates = []
        reason = error.cause
    for candidate in candidates:
        try:
            async with probe(config, candidate) as (_, peer):
                # Whoever answers at an address proves its peer id, but only the genesis vouches for one.
                if peer in founders:
                    return f"{address}/p2p/{peer}"
                reason = f"the node there, {peer}, is not a founder"
        except TransportError as error:
            reason = error.cause
    seen = {each.rpartition("/")[2]: each.partition("/p2p/")[0] for each in known}
    listed = ", ".join(f"{peer} (at {seen[peer]})" if peer in seen else peer for peer in founders)
    raise OperationError(
        f"no founder answers at --seed {text} ({reason}): start its node and open its port, or pass"
        f" --seed {address}/p2p/PEER_ID. The founders' peer ids are {listed}"
    )


def _multiaddress(text: str) -> str:
    found = _HOST.fullmatch(text)
    if found is None:
        raise BadArgument(f"--seed {text!r:.80} is not a host: pass one like seed.example.org:{PEER_PORT}")
    host = found["name"] or found["ip6"]
    try:
        kind = f"ip{ip_address(host).version}"
    except ValueError:
        kind = "dns"
    return f"/{kind}/{host}/tcp/{found['port'] or PEER_PORT}"
