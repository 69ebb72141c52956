"""Read-only access to the state of the system contracts (protocol 4.1, 4.3, 5.1).

`noria.chain` implements `StateView` on the contract storage at one block. Tests implement it on plain data.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

from noria.primitives.errors import Error
from noria.primitives.types import (
    ADDRESS_BYTES,
    BLS_PUBLIC_KEY_BYTES,
    HASH_BYTES,
    Address,
    BlsPublicKey,
    Hash32,
)
from noria.work.units.batches import BatchCommitment


class InvalidState(Error, ValueError):
    """No sequence of valid blocks produces this state: the store or the contracts are damaged."""


@dataclass(frozen=True, slots=True)
class MinerRecord:
    """A registered miner (protocol 5.1).

    Parameters
    ----------
    miner
        The miner's account address.
    bls_key
        Its BLS key, which never changes.
    bond_wei
        Its bond, excluding unbonding amounts. These carry no weight from the next snapshot on.
    last_active_epoch
        Epoch of its latest included vote, registration or `wake` call.
    jailed_until_epoch
        First epoch in which it may propose and vote again; 0 if it was never jailed.
    slashed_epoch
        Epoch of its last full slash, which removed its grant and its credit up to that epoch.

    Raises
    ------
    InvalidState
        If a field is out of range or has the wrong length.
    """

    miner: Address
    bls_key: BlsPublicKey
    bond_wei: int
    last_active_epoch: int = 0
    jailed_until_epoch: int = 0
    slashed_epoch: int | None = None

    def __post_init__(self) -> None:
        if len(self.miner) != ADDRESS_BYTES or len(self.bls_key) != BLS_PUBLIC_KEY_BYTES:
            raise InvalidState(f"miner 0x{self.miner.hex()} with key 0x{self.bls_key.hex()}: wrong lengths")
        if min(self.bond_wei, self.last_active_epoch, self.jailed_until_epoch, self.slashed_epoch or 0) < 0:
            raise InvalidState(f"miner 0x{self.miner.hex()}: a number is negative")

    def jailed(self, epoch: int) -> bool:
        """Return whether the miner is barred from proposing and voting in an epoch (protocol 4.8)."""
        return epoch < self.jailed_until_epoch


@dataclass(frozen=True, slots=True)
class CreditEntry:
    """One entry of a miner's append-only credit ledger (protocol 4.3).

    Parameters
    ----------
    batch_root
        Root of the credited batch.
    epoch
        Epoch in which the batch was credited.
    cumulative
        The miner's total credit including this batch, in fuel.
    void
        Whether the court voided the batch. The entry stays, and a draw that selects it fails (protocol 5.5).

    Raises
    ------
    InvalidState
        If a field is out of range or has the wrong length.
    """

    batch_root: Hash32
    epoch: int
    cumulative: int
    void: bool = False

    def __post_init__(self) -> None:
        if len(self.batch_root) != HASH_BYTES or self.epoch < 0 or self.cumulative <= 0:
            raise InvalidState(
                f"credit 0x{self.batch_root.hex()} of epoch {self.epoch} up to {self.cumulative} is invalid"
            )


class StateView(Protocol):
    """The state after one block."""

    def miners(self) -> Iterable[MinerRecord]:
        """Return every registered miner, in any order (protocol 5.1)."""
        ...

    def miner(self, miner: Address) -> MinerRecord | None:
        """Return one registered miner (protocol 5.1)."""
        ...

    def credits(self, miner: Address) -> Sequence[CreditEntry]:
        """Return a miner's ledger, oldest first; epochs never fall, cumulative credit rises (protocol 4.3).

        Callers use binary search, so an implementation can load entries lazily.
        """
        ...

    def commitment(self, miner: Address, batch_root: Hash32) -> BatchCommitment | None:
        """Return the commitment of a batch credited to a miner (protocol 5.4).

        The root alone is ambiguous, because another miner may have committed a copy of it.
        """
        ...

    def voting_epochs_since(self, miner: Address, epoch: int) -> int:
        """Count the epochs after `epoch` in which a miner was in the voting set (protocol 4.3, 4.7).

        The count includes the state's own epoch. It need not be exact above ``LEAK``.
        """
        ...


@runtime_checkable
class SnapshotSource(StateView, Protocol):
    """A state that also supports the snapshots of the fork ``wages``, and reads ledgers in bulk."""

    def epoch(self) -> int:
        """Return the epoch of the block."""
        ...

    def final_epoch(self) -> int:
        """Return the epoch of the highest final checkpoint."""
        ...

    def has_wages(self) -> bool:
        """Return whether the block follows the fork ``wages``."""
        ...

    def credits_until(self, miners: Sequence[Address], epochs: Sequence[int]) -> Sequence[int]:
        """Return each miner's cumulative credit at the end of the corresponding epoch (protocol 4.3)."""
        ...
