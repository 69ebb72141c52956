"""The signer keys of a miner's seats. They derive from the account's key, so they need no backup."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.sending import TransactionSender
from noria.oracle.hub.calls import enlist_call
from noria.oracle.hub.views import read_miner_of, read_parameters, read_seat
from noria.primitives.hashes import blake3
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Hash32

TAG: Final = b"noria/oracle-signer/1"
KEYS_MAX: Final = 256


class NoSignerKey(ChainAccessError):
    """None of the miner's derived keys fits its seat."""

    is_final = True


@dataclass(frozen=True, slots=True)
class Signer:
    """The key that signs observations, and the sender of its transactions."""

    key: PrivateKey
    sender: TransactionSender

    @property
    def address(self) -> Address:
        """The signer's account."""
        return self.key.address


def signer_keys(account: PrivateKey, genesis_root: Hash32) -> Iterator[PrivateKey]:
    """Yield the keys of a miner's first seat and its later ones. The registry accepts each key only once."""
    for number in range(KEYS_MAX):
        yield PrivateKey(blake3(TAG + genesis_root + bytes([number]) + account.secret))


def key_of(account: PrivateKey, genesis_root: Hash32, signer: Address) -> PrivateKey:
    """Return the key of a seat's signer, or raise `NoSignerKey`."""
    for key in signer_keys(account, genesis_root):
        if key.address == signer:
            return key
    raise NoSignerKey(
        f"the seat's signer 0x{signer.hex()} was enlisted by another program: run `noria miner oracle leave`,"
        " and `noria miner oracle join` when the bond is back"
    )


async def enlistment(access: ChainAccess, account: PrivateKey) -> tuple[bytes, int]:
    """Return the call to the registry that gets a miner a seat, and the wei to send with it."""
    root = access.genesis_root
    miner = account.address
    seat = await read_seat(access, miner)
    if seat is not None:
        return enlist_call(root, miner, key_of(account, root, seat.signer)), 0
    _, key = await last_and_next_key(access, account)
    return enlist_call(root, miner, key), (await read_parameters(access)).reporter_bond_wei


async def last_and_next_key(access: ChainAccess, account: PrivateKey) -> tuple[PrivateKey | None, PrivateKey]:
    """Return the key of a miner's latest seat, if it ever had one, and the first unused key."""
    last = None
    for key in signer_keys(account, access.genesis_root):
        if await read_miner_of(access, key.address) is None:
            return last, key
        last = key
    raise NoSignerKey(f"this miner has had {KEYS_MAX} seats: use another account")
