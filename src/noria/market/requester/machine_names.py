"""What a person reads for a miner's address, a node's peer id and a member's account.

Messages arise deep inside a job, where nothing may be awaited. So the process keeps one table of names, which
`noria.account.machines` fills. A machine declares its own name, so the table serves only to be read by
people: no call is ever placed by it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from noria.primitives.addresses import checksum_address, parse_address
from noria.primitives.types import Address

SHORT_CHARACTERS: Final = 10
"""A short address has ``0x`` and eight digits."""

_shown: dict[Address, str] = {}
_people: dict[Address, str] = {}
_peers: dict[str, Address] = {}


def machine_name(miner: Address) -> str:
    """Return the text that stands for a miner in a message.

    In a group, that is ``ws3``, or ``ws3 (0x1a2B3c4D)`` if the name alone could mislead, or ``0x1a2B3c4D``
    if the machine has never told its name. Any other miner has its whole address, because a stranger could
    forge a short one.
    """
    return _shown.get(miner) or checksum_address(miner)


def machine_of(address: str) -> str:
    """Return the `machine_name` for an address in a snapshot, or the text itself if no name is known."""
    with suppress(ValueError):
        return _shown.get(parse_address(address), address)
    return address


def peer_name(peer: str) -> str:
    """Return the `machine_name` for the peer id of a group's node, or the id if no name is known."""
    return _shown.get(_peers[peer], peer) if peer in _peers else peer


def person_name(account: Address) -> str:
    """Return what a group calls the holder of an account, or else its whole address."""
    return _people.get(account) or machine_name(account)


def short_address(miner: Address) -> str:
    """Return the beginning of an address, as `noria network status` prints it."""
    return checksum_address(miner)[:SHORT_CHARACTERS]


def show_people(names: Mapping[Address, str]) -> None:
    """Set the names of the holders of accounts. They must be printable."""
    _people.update(names)


def show_peers(peers: Mapping[Address, str]) -> None:
    """Set the peer ids of a group's miners. Any miner can register another's, so a shared one has no name."""
    counts = Counter(peers.values())
    for miner, peer in peers.items():
        if counts[peer] == 1:
            _peers[peer] = miner
        else:
            _peers.pop(peer, None)


def show_names(names: Mapping[Address, str]) -> None:
    """Set the names of all machines of one group. They must be printable; an unknown one is empty."""
    folded = [name.casefold() for name in names.values()]
    for miner, name in names.items():
        if not name:
            _shown[miner] = short_address(miner)
        elif folded.count(name.casefold()) > 1 or _may_mislead(name):
            _shown[miner] = f"{name} ({short_address(miner)})"
        else:
            _shown[miner] = name


def _may_mislead(name: str) -> bool:
    """Return whether a name could pass for an address, for another name, or for words of a message."""
    return name.casefold().startswith("0x") or not name.isascii() or " " in name
