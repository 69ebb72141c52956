"""Bindings of `FeedMirror`, the copy of a main-chain feed on a child chain."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from noria.bindings.access import CallReverted, ChainAccess
from noria.execution.contract import Contract
from noria.execution.system_contracts import artifact
from noria.oracle.hub.state import Round
from noria.oracle.terms import FeedDefinition
from noria.primitives.addresses import checksum_address, create2_address
from noria.primitives.errors import Error
from noria.primitives.types import ADDRESS_BYTES, ZERO_HASH, Address

_MIRROR: Final = Contract("FeedMirror")


class MirrorError(Error):
    """A mirror cannot be deployed, verified or updated."""


def creation_code(feed: FeedDefinition) -> bytes:
    """Return the code that creates a feed's mirror."""
    return bytes.fromhex(artifact("FeedMirror").creation_bytecode[2:]) + feed.encode()


def deployment(feed: FeedDefinition) -> bytes:
    """Return the data of a creating transaction whose new account in turn creates the mirror with CREATE2.

    A contract's code does not show what its constructor has stored. An address from CREATE2 does, and a child
    has no factory for it.
    """
    code = creation_code(feed)
    launcher = (
        f"5f 61{len(code):04x}"  # salt 0, size
        "80 6014 5f 39"  # CODECOPY(0, 20, size)
        "5f 5f f5"  # CREATE2(0, 0, size, salt)
        "6012 57 5f 5f fd"  # REVERT if it has failed
        "5b 00"  # STOP
    )
    return bytes.fromhex(launcher) + code


def mirror_address(creator: Address, feed: FeedDefinition) -> Address:
    """Return a mirror's address. `creator` is the account that the transaction of `deployment` creates."""
    return create2_address(creator, ZERO_HASH, creation_code(feed))


def update_call(
    anchored_at: int, header: bytes, account_proof: Sequence[bytes], storage_proof: Sequence[bytes]
) -> bytes:
    """Prove the feed's round in the anchor of the child's last block with the time `anchored_at`."""
    return _MIRROR.encode("update", anchored_at, header, account_proof, storage_proof)


async def read_mirror(child: ChainAccess, mirror: Address) -> Round | None:
    """Return a mirror's newest round, however old it is."""
    word = int.from_bytes((await child.call(mirror, _MIRROR.encode("latest_word")))[:32])
    return Round.from_word(word) if word else None


async def verify_mirror(child: ChainAccess, mirror: Address, feed: FeedDefinition) -> None:
    """Raise `MirrorError` unless the address proves that it is a genuine mirror of this feed."""
    with suppress(CallReverted):
        creator = Address((await child.call(mirror, _MIRROR.encode("creator")))[-ADDRESS_BYTES:])
        if len(creator) == ADDRESS_BYTES and mirror_address(creator, feed) == mirror:
            return
    raise MirrorError(
        f"{checksum_address(mirror)} is not a mirror of the feed {checksum_address(feed.address)}: "
        "check the address and the child, or deploy a mirror of your own"
    )
