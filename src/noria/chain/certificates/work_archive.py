"""The receipts and inputs that a miner needs for its work certificates (protocol 4.5, 5.5).

Each batch has two files. ``….inputs`` holds the deduplicated parts of all inputs, because the units of one
map share most of their input. ``….batch`` holds the receipts and the location of each input. The archive
writes it last, so a batch is either complete or absent.

A large part has its own file in the folder ``….parts``. It is a hard link to the file of the same name in
``shared``, so all batches of a data set use one copy.

A quota only refuses new batches. It never deletes one, because the miner would lose the slots that draw it.
"""

from __future__ import annotations

import os
import threading
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, TypeAlias

from noria.chain.certificates.work_quota import WorkQuota, WorkReservation
from noria.consensus.certificates.certificate import Certificate
from noria.consensus.wire import FieldOutOfRange, InvalidMessage, Reader, TooManyItems, integer_to_bytes
from noria.primitives import rlp
from noria.primitives.disk.files import atomic_file, sync_folder
from noria.primitives.errors import Error
from noria.primitives.hashes import blake3
from noria.primitives.types import HASH_BYTES, Hash32
from noria.work.units.batches import BATCH_BYTES_MAX, BATCH_RECEIPTS_MAX, Batch, BatchError, decode_batch
from noria.work.units.ids import BlobId, ProgramId, blob_id
from noria.work.units.receipts import ReceiptError, check_unit

PARTS_MAX: Final = 16
"""Maximum number of parts per input."""
_INPUT_BYTES_MAX: Final = 64 << 20
_PACKED_BYTES_MAX: Final = 256 << 10
"""Longest part in the file ``….inputs``."""
_PIECE_BYTES_MAX: Final = HASH_BYTES + 1
_UNIT_BYTES_MAX: Final = 2 * (HASH_BYTES + 1) + 9 + 8 + PARTS_MAX * _PIECE_BYTES_MAX
_FILE_BYTES_MAX: Final = BATCH_BYTES_MAX + BATCH_RECEIPTS_MAX * _UNIT_BYTES_MAX + 32
_BATCHES_HELD: Final = 16
_PARTS_SHARED: Final = 1024
"""Number of recently used input parts that are tracked for deduplication while writing a batch."""

Piece: TypeAlias = tuple[int, int] | Hash32
"""The (begin, end) byte range of a part in ``….inputs``, or the hash of a large part."""


class WorkArchiveError(Error):
    """Base class for errors that prevent the miner from building a certificate."""


class BatchMissing(WorkArchiveError):
    """The archive lacks a batch that is credited to this miner."""


class BatchDamaged(WorkArchiveError):
    """A batch file is corrupt or does not match its name."""


class ArchivedInputMissing(WorkArchiveError):
    """An input is missing or does not match its receipt."""


@dataclass(frozen=True, slots=True)
class ArchivedUnit:
    """The program, input id and fuel limit behind a receipt's unit id."""

    program: ProgramId
    input_id: BlobId
    fuel_limit: int


@dataclass(frozen=True, slots=True)
class ArchivedBatch:
    """A batch with each receipt's unit and the pieces of its input, in receipt order."""

    batch: Batch
    units: tuple[ArchivedUnit, ...]
    pieces: tuple[tuple[Piece, ...], ...]


class WorkArchive:
    """A folder with the batches of one miner. Thread-safe.

    Parameters
    ----------
    folder
        The archive's folder, created if missing.
    durable
        Whether stored batches survive a power cut.
    quota_bytes
        Limit for all batches; see `WorkQuota`. With it, opening reads the whole folder and deletes the
        remains of interrupted writes, so no other process may use the folder.
    """

    def __init__(self, folder: Path, *, durable: bool = True, quota_bytes: int | None = None) -> None:
        self._folder = folder / "batches"
        self._folder.mkdir(parents=True, exist_ok=True)
        self._shared = folder / "shared"
        self._durable = durable
        self._held: OrderedDict[Hash32, ArchivedBatch] = OrderedDict()
        self._lock = threading.Lock()
        self._quota = WorkQuota(quota_bytes)
        if quota_bytes is not None:
            self._quota.count(folder)
            self._delete_remains()

    def _delete_remains(self) -> None:
        """Free the room that belongs to no complete batch, which nothing would ever `forget`."""
        for path in [*self._folder.glob("*.partial"), *self._folder.glob("*.parts/*.partial")]:
            self._quota.delete(path)
        for path in [*self._folder.glob("*.inputs"), *self._folder.glob("*.parts")]:
            if not path.with_suffix(".batch").exists():
                self._delete_inputs(path)
        self._delete_unused_parts(path.name for path in self._shared.glob("*"))

    @property
    def used_bytes(self) -> int:
        """The bytes that count against the quota. Without a quota, the number has no meaning."""
        return self._quota.used_bytes

    def keep(self, batch: Batch, units: Sequence[ArchivedUnit], inputs: Iterable[Sequence[bytes]]) -> None:
        """Store a batch and its inputs until `forget` deletes them.

        Parameters
        ----------
        batch, units
            The receipts, and their units in the same order.
        inputs
            Each unit's input, split into parts that units may share. Pass no parts for a unit without weight,
            because no draw can select it. Nor need its entry in `units` match, as with a unit that has a
            folder.

        Raises
        ------
        ReceiptError
            If a unit with weight does not match its receipt.
        WorkQuotaExceeded, OSError
            If the batch does not fit, or a write fails. Nothing of it then stays.
        """
        root = batch.commitment.root
        for receipt, unit in zip(batch.receipts, units, strict=True):
            if receipt.weight:
                check_unit(receipt, unit.program, unit.input_id, unit.fuel_limit)
        reservation = WorkReservation(batch.commitment.weight)
        try:
            pieces = self._write_inputs(root, inputs, reservation)
            self._write(self._path(root), [_encode(batch, units, pieces)], reservation)
        except BaseException:
            with suppress(OSError):
                if not self.has(root):
                    self.forget(root)
            raise

    def forget(self, root: Hash32) -> None:
        """Delete a batch that has left the credit window."""
        with self._lock:
            self._held.pop(root, None)
        self._quota.delete(self._path(root))
        self._delete_inputs(self._path(root))

    def _delete_inputs(self, sibling: Path) -> None:
        """Delete the inputs of a batch, given the path of any of its files."""
        self._quota.delete(sibling.with_suffix(".inputs"))
        folder = sibling.with_suffix(".parts")
        names = [path.name for path in folder.glob("*")]
        with suppress(OSError):
            for name in names:
                self._quota.delete(folder / name)
            folder.rmdir()
        self._delete_unused_parts(names)

    def _delete_unused_parts(self, names: Iterable[str]) -> None:
        for name in names:
            with suppress(FileNotFoundError):
                if (self._shared / name).stat().st_nlink == 1:
                    self._quota.delete(self._shared / name)

    def has(self, root: Hash32) -> bool:
        """Return whether the archive contains a batch."""
        return self._path(root).exists()

    def roots(self) -> list[Hash32]:
        """Return the roots of all stored batches, sorted."""
        return sorted(Hash32(bytes.fromhex(path.stem)) for path in self._folder.glob("*.batch"))

    def certificate(self, batch_root: Hash32, weight_offset: int) -> tuple[Certificate, bytes]:
        """Return the certificate for a drawn receipt, and its whole input. See `certificate_with_parts`."""
        certificate, parts = self.certificate_with_parts(batch_root, weight_offset)
        return certificate, b"".join(parts)

    def certificate_with_parts(
        self, batch_root: Hash32, weight_offset: int
    ) -> tuple[Certificate, list[bytes]]:
        """Return the certificate for a drawn receipt, and the parts of its input (protocol 4.5).

        Raises
        ------
        BatchMissing, BatchDamaged, ArchivedInputMissing
            If the receipt or its input is unavailable.
        """
        entry = self._batch(batch_root)
        proof = entry.batch.proof_at_weight(weight_offset)
        position = proof.receipt.index - entry.batch.commitment.first_index
        unit = entry.units[position]
        return (
            Certificate(proof, unit.program, unit.input_id, unit.fuel_limit),
            self._input(batch_root, unit, entry.pieces[position]),
        )

    def _batch(self, root: Hash32) -> ArchivedBatch:
        with self._lock:
            held = self._held.get(root)
        if held is None:
            held = self._read(root)
            with self._lock:
                self._held[root] = held
                while len(self._held) > _BATCHES_HELD:
                    self._held.popitem(last=False)
        return held

    def _read(self, root: Hash32) -> ArchivedBatch:
        path = self._path(root)
        try:
            data = path.read_bytes()
        except OSError as error:
            raise BatchMissing(
                f"batch {root.hex()} is not in {self._folder}: the miner loses the slots that draw it"
            ) from error
        try:
            reader = Reader.open(data, "batch", max_bytes=_FILE_BYTES_MAX)
            batch = decode_batch(reader.blob("receipts", max_bytes=BATCH_BYTES_MAX))
            rows = [_read_unit(row) for row in reader.lists("units", max_items=BATCH_RECEIPTS_MAX)]
            reader.close()
        except (InvalidMessage, BatchError, ReceiptError) as error:
            raise BatchDamaged(f"{path} is damaged: {error}") from error
        if batch.commitment.root != root or len(rows) != batch.commitment.count:
            raise BatchDamaged(f"{path} does not contain the batch that it is named after")
        return ArchivedBatch(batch, tuple(unit for unit, _ in rows), tuple(pieces for _, pieces in rows))

    def _input(self, root: Hash32, unit: ArchivedUnit, pieces: Sequence[Piece]) -> list[bytes]:
        path = self._inputs_path(root)
        try:
            with path.open("rb") as file:
                parts = [
                    os.pread(file.fileno(), piece[1] - piece[0], piece[0])
                    if isinstance(piece, tuple)
                    else (self._parts_path(root) / piece.hex()).read_bytes()
                    for piece in pieces
                ]
        except OSError as error:
            raise ArchivedInputMissing(
                f"{error.filename or path} cannot be read: the miner loses the slots that draw its inputs"
            ) from error
        if blob_id(b"".join(parts)) != unit.input_id:
            raise ArchivedInputMissing(f"{path} does not hold input {unit.input_id.hex()}: it is damaged")
        return parts

    def _write_inputs(
        self, root: Hash32, inputs: Iterable[Sequence[bytes]], reservation: WorkReservation
    ) -> list[tuple[Piece, ...]]:
        """Write the deduplicated input parts and return the pieces of each input."""
        ranges: OrderedDict[Hash32, Piece] = OrderedDict()
        found: list[tuple[Piece, ...]] = []

        def parts() -> Iterator[bytes]:
            end = 0
            for entry in inputs:
                pieces = []
                for part in entry:
                    name = blake3(part)
                    if name in ranges:
                        ranges.move_to_end(name)
                    elif len(part) > _PACKED_BYTES_MAX:
                        ranges[name] = name
                        self._write_large_part(self._parts_path(root) / name.hex(), part, reservation)
                    else:
                        ranges[name] = (end, end + len(part))
                        end += len(part)
                        yield part
                    if len(ranges) > _PARTS_SHARED:
                        ranges.popitem(last=False)
                    pieces.append(ranges[name])
                found.append(tuple(pieces))

        self._write(self._inputs_path(root), parts(), reservation)
        return found

    def _write_large_part(self, path: Path, part: bytes, reservation: WorkReservation) -> None:
        """Link a part to its shared copy. If that fails, write a new copy for later batches to share."""
        shared = self._shared / path.name
        for folder in (path.parent, self._shared):
            folder.mkdir(exist_ok=True)
        with suppress(OSError):
            if shared.read_bytes() == part:
                self._quota.link(path, shared)
                if self._durable:
                    sync_folder(path.parent)
                return
        self._write(path, [part], reservation)
        with suppress(OSError):
            self._quota.delete(shared)
            self._quota.link(shared, path)

    def _write(self, path: Path, pieces: Iterable[bytes], reservation: WorkReservation) -> None:
        with (
            self._quota.writing(path, reservation) as reserve,
            atomic_file(path, sync="folder" if self._durable else "nothing") as file,
        ):
            for piece in pieces:
                reserve(len(piece))
                file.write(piece)

    def _path(self, root: Hash32) -> Path:
        return self._folder / f"{root.hex()}.batch"

    def _inputs_path(self, root: Hash32) -> Path:
        return self._folder / f"{root.hex()}.inputs"

    def _parts_path(self, root: Hash32) -> Path:
        return self._folder / f"{root.hex()}.parts"


def _encode(batch: Batch, units: Sequence[ArchivedUnit], pieces: Sequence[Sequence[Piece]]) -> bytes:
    fields: list[rlp.RlpItem] = [
        [
            unit.program,
            unit.input_id,
            integer_to_bytes(unit.fuel_limit),
            [field for piece in entry for field in _fields(piece)],
        ]
        for unit, entry in zip(units, pieces, strict=True)
    ]
    return rlp.encode([batch.encode(), fields])


def _fields(piece: Piece) -> list[bytes]:
    return [integer_to_bytes(number) for number in piece] if isinstance(piece, tuple) else [piece]


def _read_unit(row: Reader) -> tuple[ArchivedUnit, tuple[Piece, ...]]:
    unit = ArchivedUnit(
        ProgramId(Hash32(row.fixed("program", HASH_BYTES))),
        BlobId(Hash32(row.fixed("input", HASH_BYTES))),
        row.integer("fuel_limit", 64),
    )
    listed = row.list("pieces")
    pieces: list[Piece] = []
    while not listed.at_end:
        if len(pieces) == PARTS_MAX:
            raise TooManyItems(f"batch: an input in more than {PARTS_MAX} pieces")
        first = listed.blob("piece", max_bytes=HASH_BYTES)
        if len(first) == HASH_BYTES:
            pieces.append(Hash32(first))
            continue
        begin = int.from_bytes(first)
        end = listed.integer("end", 48)
        if not 0 <= end - begin <= _INPUT_BYTES_MAX:
            raise FieldOutOfRange(f"batch: an input's piece from {begin} to {end}")
        pieces.append((begin, end))
    return unit, tuple(pieces)


def archived_unit(program: ProgramId, input: bytes, fuel_limit: int) -> ArchivedUnit:
    """Return the archive entry for a unit."""
    return ArchivedUnit(program, blob_id(input), fuel_limit)
