"""Writes the next version of a network file."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from noria.execution.spec.chain_spec import SpecError
from noria.execution.spec.upgrades import Upgrade, cancelled, scheduled, upgrades_of
from noria.network.config import TransportConfig
from noria.network.discovery.probe import probe
from noria.network.errors import TransportError
from noria.network.joining.network_file import NetworkFile, NetworkFileError, encode_file, parse_draft
from noria.network.names import resolve
from noria.node.group.invitation import PEER_PORT
from noria.node.storage.stored_chain import StoredChain
from noria.operate.miner.folder import saved_settings
from noria.operate.network.publishing.signing import FileSigner, seed_owners
from noria.primitives.errors import BadArgument, OperationError


@dataclass(frozen=True, slots=True, kw_only=True)
class FileChanges:
    """The options of `noria network publish`. An empty list or None keeps the previous file's value."""

    urls: Sequence[str] = ()
    seeds: Sequence[str] = ()
    rpc_urls: Sequence[str] = ()
    contact: str | None = None
    upgrade_seconds: int | None = None
    cancels_upgrade: bool = False
    serial: int | None = None
    is_halted: bool = False


def next_draft(signer: FileSigner, path: Path, changes: FileChanges) -> NetworkFile:
    """Return the draft that follows the newer of the published file and the one at `path`.

    If nothing changes, return that file itself, so that a repeated command keeps its signatures.
    """
    old = _previous(signer, path)
    if old is None and not (changes.urls and changes.seeds):
        raise BadArgument("the first file needs --url, and --seed with the host name of each founder")
    known = saved_settings(signer.folder).bootstrap
    seeds = asyncio.run(complete_seeds(changes.seeds, signer.chain, known))
    text_for = partial(
        signer.text_for,
        urls=changes.urls or (old.urls if old else ()),
        seeds=seeds or (old.seeds if old else ()),
        rpc_urls=changes.rpc_urls or (old.rpc_urls if old else ()),
        contact=(old.contact if old else "") if changes.contact is None else changes.contact,
        upgrades=_upgrades(signer, old, changes),
    )
    is_newest = old is not None and old.serial >= signer.known_serial
    if old and is_newest and changes.serial in (None, old.serial) and text_for(old.serial) == old.text:
        return old
    serial = changes.serial or max(signer.known_serial, old.serial if old else 0) + 1
    try:
        return parse_draft(encode_file(text_for(serial), {}), signer.chain.genesis_root)
    except NetworkFileError as error:
        raise BadArgument(f"{path} was not written, because {error}") from error


def _previous(signer: FileSigner, path: Path) -> NetworkFile | None:
    """Return the file whose values the next one keeps."""
    found = signer.read(path) if path.exists() else None
    if found is None or (signer.current is not None and found.serial <= signer.current.serial):
        return signer.current
    if not found.missing_signatures:
        signer.current = found
    elif signer.key.address not in found.signatures:
        # `publish` does not ask, so it must not sign values that nobody here has reviewed.
        raise BadArgument(f"{path} is another founder's draft: run `noria network sign`, or use another path")
    return found


def _upgrades(signer: FileSigner, old: NetworkFile | None, changes: FileChanges) -> Sequence[Upgrade]:
    """Return the new schedule. The flags affect only forks that have not begun."""
    if changes.upgrade_seconds is None and not changes.cancels_upgrade:
        return old.upgrades if old else ()
    chain = signer.chain
    if signer.current is not None and signer.current.unsupported is not None:
        raise BadArgument(f"this Noria lacks {signer.current.unsupported}: install the newest version")
    spec = signer.current.spec if signer.current else cancelled(chain.spec, chain.spec.timestamp)
    begun_until = chain.newest_seconds if changes.is_halted else int(time.time())
    if changes.upgrade_seconds is None:
        return upgrades_of(cancelled(spec, begun_until))
    try:
        upgrades = upgrades_of(scheduled(spec, changes.upgrade_seconds, begun_until))
    except SpecError as error:
        raise BadArgument(f"--upgrade-at: {error}") from error
    if not upgrades or upgrades[-1].seconds != changes.upgrade_seconds:
        raise BadArgument(
            f"--upgrade-at: {spec.name} has all forks of this Noria: install the new version first"
        )
    return upgrades


# Completes the addresses of seeds with their peer ids.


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
