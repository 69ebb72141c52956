"""Alarms: a miner's signed warning that a block's work certificate is false (protocol 4.5).

An alarm proves nothing. It only makes a node check the block. Two rules limit abuse: a node forwards one
outstanding alarm of each signer, and it ignores the signer of a false alarm for ``LEAK`` epochs. Each node
applies these rules on the basis of its own checks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final, TypeVar

from noria.consensus.parameters import ChainParameters
from noria.consensus.signatures import SignatureScheme
from noria.consensus.votes.messages import UnknownVoter, WrongVoteSignature
from noria.consensus.weight import Snapshot
from noria.consensus.wire import Reader
from noria.primitives import rlp
from noria.primitives.types import (
    ADDRESS_BYTES,
    BLS_SIGNATURE_BYTES,
    HASH_BYTES,
    Address,
    BlsSignature,
    Hash32,
)

ALARM_TAG: Final = b"noria/alarm/1"
ALARM_BYTES_MAX: Final = HASH_BYTES + ADDRESS_BYTES + BLS_SIGNATURE_BYTES + 8
ALARM_SIGNERS_MAX: Final = 4096
"""Maximum number of signers in each of the two tables of an `AlarmRecord`."""

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Alarm:
    """A miner's signed warning about one block."""

    block_root: Hash32
    miner: Address
    signature: BlsSignature


@dataclass(frozen=True, slots=True)
class AlarmRecord:
    """A node's record of alarm signers (protocol 4.5).

    Attributes
    ----------
    outstanding
        For each signer, the block whose check its alarm triggered, until that check finishes.
    ignored
        For each signer of a false alarm, the first epoch in which the node accepts its alarms again.
    """

    outstanding: Mapping[Address, Hash32] = field(default_factory=dict)
    ignored: Mapping[Address, int] = field(default_factory=dict)


def alarm_message(genesis_root: Hash32, block_root: Hash32) -> bytes:
    """Return the message that an alarm signs (protocol 4.5)."""
    return ALARM_TAG + genesis_root + block_root


def check_alarm(scheme: SignatureScheme, genesis_root: Hash32, snapshot: Snapshot, alarm: Alarm) -> None:
    """Verify an alarm's signer and signature (protocol 4.5).

    Raises
    ------
    UnknownVoter, WrongVoteSignature
        If the signer is not in the snapshot, or the signature is invalid.
    """
    row = snapshot.row(alarm.miner)
    if row is None:
        raise UnknownVoter(f"miner 0x{alarm.miner.hex()} has no weight in epoch {snapshot.epoch}")
    if not scheme.verify(row.bls_key, alarm_message(genesis_root, alarm.block_root), alarm.signature):
        raise WrongVoteSignature(f"the alarm's signature does not belong to miner 0x{alarm.miner.hex()}")


def has_raised_false_alarm(record: AlarmRecord, miner: Address, epoch: int) -> bool:
    """Return whether a node disregards all alarms of a miner in an epoch (protocol 4.5)."""
    return record.ignored.get(miner, 0) > epoch


def reason_to_ignore(
    record: AlarmRecord, alarm: Alarm, epoch: int, is_pending: Callable[[Hash32], bool]
) -> str | None:
    """Return the reason not to forward an alarm, or `None` if the node should forward it (protocol 4.5).

    Parameters
    ----------
    epoch
        The current epoch.
    is_pending
        Returns whether a block's check is queued or running. A dropped check may never finish, so it must not
        block the signer's later alarms.
    """
    name = "0x" + alarm.miner.hex()
    if has_raised_false_alarm(record, alarm.miner, epoch):
        return f"{name} has raised a false alarm"
    earlier = record.outstanding.get(alarm.miner, alarm.block_root)
    if earlier != alarm.block_root and is_pending(earlier):
        return f"an alarm of {name} is outstanding"
    return None


def record_alarm(record: AlarmRecord, alarm: Alarm) -> AlarmRecord:
    """Return the record after an alarm has triggered a check (protocol 4.5)."""
    return replace(record, outstanding=_with(record.outstanding, [(alarm.miner, alarm.block_root)]))


def record_false_alarms(
    parameters: ChainParameters, record: AlarmRecord, miners: Iterable[Address], epoch: int
) -> AlarmRecord:
    """Return a record that ignores `miners` for ``LEAK`` epochs from `epoch` on (protocol 4.5)."""
    until = epoch + parameters.leak_epochs
    return replace(record, ignored=_with(record.ignored, [(miner, until) for miner in miners]))


def record_check(
    parameters: ChainParameters, record: AlarmRecord, block_root: Hash32, *, is_right: bool, epoch: int
) -> tuple[AlarmRecord, tuple[Address, ...]]:
    """Return the record after a certificate check, and the signers of false alarms (protocol 4.5).

    Parameters
    ----------
    block_root
        Root of the checked block.
    is_right
        Whether the check confirmed the certificate. False if it refuted it or reached no verdict.
    epoch
        The current epoch.
    """
    signers = tuple(miner for miner, root in record.outstanding.items() if root == block_root)
    if not signers:
        return record, ()
    rest = {miner: root for miner, root in record.outstanding.items() if root != block_root}
    record = replace(record, outstanding=rest)
    return (record_false_alarms(parameters, record, signers, epoch), signers) if is_right else (record, ())


def encode_alarm(alarm: Alarm) -> bytes:
    """Return an alarm's RLP: block root, miner, signature."""
    return rlp.encode([alarm.block_root, alarm.miner, alarm.signature])


def decode_alarm(data: bytes) -> Alarm:
    """Decode an alarm.

    Raises
    ------
    InvalidMessage
        If the bytes are not a valid encoding.
    """
    reader = Reader.open(data, "alarm", max_bytes=ALARM_BYTES_MAX)
    alarm = Alarm(
        Hash32(reader.fixed("block_root", HASH_BYTES)),
        Address(reader.fixed("miner", ADDRESS_BYTES)),
        BlsSignature(reader.fixed("signature", BLS_SIGNATURE_BYTES)),
    )
    reader.close()
    return alarm


def _with(entries: Mapping[Address, T], new: Iterable[tuple[Address, T]]) -> Mapping[Address, T]:
    """Return a copy with the new entries, dropping the oldest ones beyond the limit."""
    found = {**entries, **dict(new)}
    for miner in list(found)[: max(0, len(found) - ALARM_SIGNERS_MAX)]:
        del found[miner]
    return found
