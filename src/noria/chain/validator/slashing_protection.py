"""Slashing protection: records votes and proposals on disk before sending (protocol 4.7, invariant 6).

The record is one small file that is replaced atomically. A node that cannot write it stops signing.
"""

from __future__ import annotations

import threading
from dataclasses import replace
from pathlib import Path
from typing import Final

from noria.consensus.votes.messages import (
    SIGNED_VOTE_BYTES_MAX,
    SignedVote,
    decode_signed_vote,
    encode_signed_vote,
)
from noria.consensus.votes.voting import SigningRecord, record_proposal, record_vote
from noria.consensus.wire import InvalidMessage, Reader, integer_to_bytes
from noria.primitives import rlp
from noria.primitives.disk.files import write_atomically
from noria.primitives.disk.storage_faults import StorageFault
from noria.primitives.hashes import blake3
from noria.primitives.types import ADDRESS_BYTES, HASH_BYTES, Address, Hash32

JOURNAL_TAG: Final = b"noria/journal/1"
JOURNAL_BYTES_MAX: Final = SIGNED_VOTE_BYTES_MAX + 256


class SlashingProtectionError(StorageFault):
    """The signing record is unusable, so the miner must not sign. The message gives the remedy."""


class SigningRecordDamaged(SlashingProtectionError):
    """The file is corrupt."""


class SigningRecordForeign(SlashingProtectionError):
    """The file belongs to another miner or chain."""


class SlashingProtection:
    """The durable signing record of one miner on one chain. Thread-safe.

    Parameters
    ----------
    path
        The record's file, created if missing.
    genesis_root, miner
        The chain and the miner that the file must belong to.
    new_from
        The first slot and epoch that are safe to sign for. Used only if the file is missing, because the
        miner's earlier signatures are then unknown. With `None`, call `create` before signing.

    Attributes
    ----------
    exists
        Whether the file exists.
    record
        The last vote, the highest source epoch and the highest proposed slot.
    last_vote
        The last signed vote, which the node resends after a restart.
    first_vote_epoch
        The earliest target epoch that the miner may vote for.

    Raises
    ------
    SigningRecordDamaged, SigningRecordForeign
        If the file is corrupt, or belongs to another miner or chain.
    SlashingProtectionError
        If the file cannot be read or written.
    """

    def __init__(
        self, path: Path, genesis_root: Hash32, miner: Address, *, new_from: tuple[int, int] | None = (0, 0)
    ) -> None:
        self.path = path
        self._genesis_root = genesis_root
        self._miner = miner
        self.record = SigningRecord()
        self.last_vote: SignedVote | None = None
        self.first_vote_epoch = 0
        # Held from reading the record until replacing it, so that no write loses an earlier one.
        self._lock = threading.Lock()
        try:
            data = path.read_bytes() if path.exists() else None
        except OSError as error:
            raise SlashingProtectionError(f"{path} cannot be read: {error.strerror}") from error
        self.exists = data is not None
        if data is not None:
            self._read(data)
        elif new_from is not None:
            self.create(new_from)

    def create(self, new_from: tuple[int, int]) -> None:
        """Write the missing file with the first safe slot and epoch, or raise `SlashingProtectionError`."""
        assert not self.exists
        slot, self.first_vote_epoch = new_from
        self._write(replace(self.record, proposed_slot=max(slot - 1, 0)), None)
        self.exists = True

    @property
    def is_new(self) -> bool:
        """Whether the record has had no vote since it was created late or found to be a copy."""
        return self.first_vote_epoch > self._voted_epoch

    @property
    def _voted_epoch(self) -> int:
        return 0 if self.last_vote is None else self.last_vote.vote.target.epoch

    def doubt_last_vote(self) -> None:
        """Make the record new until its next vote. It forgets nothing. Raises `SlashingProtectionError`."""
        with self._lock:
            self.first_vote_epoch = max(self.first_vote_epoch, self._voted_epoch + 1)
            self._write(self.record, self.last_vote)

    def propose(self, slot: int) -> None:
        """Record a slot before signing its block.

        Raises
        ------
        WouldBeSlashable
            If the miner may have signed a block for this slot or a later one.
        SlashingProtectionError
            If the write fails. The caller must not sign the block.
        """
        with self._lock:
            self._write(record_proposal(self.record, slot), self.last_vote)

    def vote(self, vote: SignedVote) -> None:
        """Record a vote before sending it.

        Raises
        ------
        WouldBeSlashable
            If the vote conflicts with an earlier one.
        SlashingProtectionError
            If the write fails. The caller must not send the vote.
        """
        with self._lock:
            self._write(record_vote(self.record, vote.vote), vote)

    def _read(self, data: bytes) -> None:
        try:
            reader = Reader.open(data, "journal", max_bytes=JOURNAL_BYTES_MAX)
            tag = reader.blob("tag", max_bytes=len(JOURNAL_TAG))
            root = reader.fixed("genesis_root", HASH_BYTES)
            miner = reader.fixed("miner", ADDRESS_BYTES)
            source = reader.integer("source_epoch", 64)
            proposed = reader.integer("proposed_slot", 64)
            first = reader.integer("first_vote_epoch", 64)
            vote = reader.blob("vote", max_bytes=SIGNED_VOTE_BYTES_MAX)
            check = reader.fixed("check", HASH_BYTES)
            reader.close()
            last = decode_signed_vote(vote) if vote else None
        except InvalidMessage as error:
            raise SigningRecordDamaged(f"{self.path} is damaged ({error}): {_ADVICE}") from error
        if tag != JOURNAL_TAG or check != blake3(data[:-HASH_BYTES]):
            raise SigningRecordDamaged(f"{self.path} is damaged: {_ADVICE}")
        if root != self._genesis_root or miner != self._miner:
            raise SigningRecordForeign(
                f"{self.path} is the journal of miner 0x{miner.hex()} on chain 0x{root.hex()}, not of"
                f" 0x{self._miner.hex()} on 0x{self._genesis_root.hex()}: use another folder"
            )
        self.record = SigningRecord(last.vote if last else None, source, proposed)
        self.last_vote = last
        self.first_vote_epoch = first

    def _write(self, record: SigningRecord, vote: SignedVote | None) -> None:
        fields: list[rlp.RlpItem] = [
            JOURNAL_TAG,
            self._genesis_root,
            self._miner,
            integer_to_bytes(record.source_epoch),
            integer_to_bytes(record.proposed_slot),
            integer_to_bytes(self.first_vote_epoch),
            encode_signed_vote(vote) if vote else b"",
        ]
        # The checksum covers all preceding bytes, including the list prefix.
        unchecked = rlp.encode([*fields, bytes(HASH_BYTES)])[:-HASH_BYTES]
        try:
            write_atomically(self.path, unchecked + blake3(unchecked), sync="folder")
        except OSError as error:
            raise SlashingProtectionError(
                f"{self.path} cannot be written: {error.strerror}; the miner will not sign"
            ) from error
        self.record = record
        self.last_vote = vote


_ADVICE: Final = (
    "restore it from this machine, or remove it and let the miner miss an epoch before it votes again"
)
