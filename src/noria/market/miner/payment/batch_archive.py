"""Build batches from receipts and archive them for work certificates (protocol 4.5, 5.5)."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Sequence, Set
from typing import Final

import msgspec
import structlog

from noria.chain.certificates.work_archive import ArchivedUnit, WorkArchive
from noria.chain.certificates.work_quota import WorkQuotaExceeded
from noria.market.messages import BlobPart, BytesPart
from noria.market.miner.storage.inputs import blob_sizes
from noria.market.miner.storage.journal import MinerJournal
from noria.market.miner.storage.journal_records import AssignmentRecord, ReceiptRecord
from noria.market.miner.storage.uploads import UploadStore
from noria.market.miner.units import ReceiptSigner
from noria.primitives.errors import Error
from noria.primitives.types import Hash32
from noria.work.blobs.errors import BlobStoreError
from noria.work.units.batches import BATCH_RECEIPTS_MAX, Batch, build_batch
from noria.work.units.ids import BlobId, ProgramId, UnitId
from noria.work.units.receipts import Receipt, status_of

_PARTS: Final = msgspec.msgpack.Decoder(list[BytesPart | BlobPart])
_log = structlog.get_logger(__name__)


class NotArchived(Error):
    """Archiving a batch failed, so the miner must not let blocks show its receipts."""


class BatchArchive:
    """Builds batches from the journal and stores those that blocks may show in the work archive.

    Parameters
    ----------
    work
        The archive from which the miner builds the certificates of its blocks.
    """

    def __init__(
        self, journal: MinerJournal, uploads: UploadStore, work: WorkArchive, signer: ReceiptSigner
    ) -> None:
        self._journal = journal
        self._uploads = uploads
        self._work = work
        self._signer = signer

    async def build(
        self, assignment: AssignmentRecord, first: int, count: int
    ) -> tuple[Batch, list[ReceiptRecord]]:
        """Return the batch of `count` receipts from index `first`, and their journal records."""
        records = await self._journal.receipts(assignment.id, first, count)
        return await asyncio.to_thread(self._build, assignment, records), records

    def _build(self, assignment: AssignmentRecord, records: Sequence[ReceiptRecord]) -> Batch:
        signer = self._signer
        return build_batch(
            [
                Receipt(
                    genesis_root=signer.genesis_root,
                    job=assignment.job,
                    k=assignment.k,
                    miner=signer.key.address,
                    index=record.index,
                    unit_id=UnitId(Hash32(record.unit)),
                    output_id=BlobId(Hash32(record.output_id)),
                    status=status_of(record.status),
                    fuel=record.fuel,
                    weight=record.weight,
                )
                for record in records
            ]
        )

    async def awaited_inputs(self, assignment: AssignmentRecord, first: int) -> dict[bytes, tuple[int, int]]:
        """Return the blobs that the receipts from index `first` need, each with its size and last index."""
        found: dict[bytes, tuple[int, int]] = {}
        while records := await self._journal.receipts(assignment.id, first, BATCH_RECEIPTS_MAX):
            for record in records:
                sizes = blob_sizes(_PARTS.decode(record.parts)) if record.parts else {}
                found |= {blob: (size, record.index) for blob, size in sizes.items()}
            first = records[-1].index + 1
        return found

    def has(self, root: Hash32) -> bool:
        """Return whether a batch is archived. Reads the disk."""
        return self._work.has(root)

    async def store(
        self, assignment: AssignmentRecord, batch: Batch, records: Sequence[ReceiptRecord]
    ) -> None:
        """Archive a batch with the inputs of its weighted units.

        Raises
        ------
        NotArchived
            If the archive has no room for the batch, or reading an input or writing fails.
        """
        program = ProgramId(Hash32(assignment.program))
        units = [ArchivedUnit(program, BlobId(Hash32(record.input)), record.fuel_limit) for record in records]
        try:
            await asyncio.to_thread(self._work.keep, batch, units, self._inputs(records))
        except (OSError, BlobStoreError, ValueError, WorkQuotaExceeded) as error:
            raise NotArchived(f"cannot archive batch {batch.commitment.root.hex()}: {error}") from error

    def _inputs(self, records: Iterable[ReceiptRecord]) -> Iterator[tuple[bytes, ...]]:
        """Yield the inputs lazily, because together they may not fit in memory."""
        blobs: dict[bytes, bytes] = {}
        for record in records:
            parts = []
            for part in _PARTS.decode(record.parts) if record.parts else ():
                if isinstance(part, BytesPart):
                    parts.append(part.data)
                    continue
                if part.blob not in blobs:
                    if len(blobs) >= 8:
                        blobs.clear()
                    blobs[part.blob] = self._uploads.read(BlobId(Hash32(part.blob)))
                parts.append(blobs[part.blob])
            yield tuple(parts)

    def roots(self) -> list[Hash32]:
        """Return the roots of the archived batches. Reads the disk."""
        return self._work.roots()

    def forget(self, roots: Set[Hash32]) -> None:
        """Delete batches that no certificate can select. Blocks on the disk."""
        for root in roots:
            self._work.forget(root)
        if roots:
            _log.info("batches_forgotten", count=len(roots))
