"""Find room for the blobs and folders of the units in one order."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import ExitStack

from noria.market.inline_folders import unpack_inline
from noria.market.messages import FOLDER_MISSING, FOLDER_REFUSED, NO_ROOM, InlineFolder, Refused, Unit
from noria.market.miner.admission import Declined, check_blobs, inline_bytes
from noria.market.miner.assignment import Assignment
from noria.market.miner.storage.folders import HeldFolder
from noria.market.miner.storage.inputs import blob_sizes
from noria.market.miner.storage.uploads import UploadStore
from noria.work.files.manifest import InvalidFolder
from noria.work.files.source import FolderSource


class OrderInputs:
    """The blobs and folders that the units of one order need, held until the stack `uses` closes.

    Each unit gets all that it needs, or nothing. If the order as a whole exceeds the quota, its first units
    therefore still run, and make room for the others.

    Parameters
    ----------
    check_takes_folders
        Raises `Declined` if the order's units cannot have files.
    """

    def __init__(
        self,
        uploads: UploadStore,
        assignment: Assignment,
        check_takes_folders: Callable[[], None],
        uses: ExitStack,
    ) -> None:
        self._opened: dict[bytes | None, HeldFolder] = {}
        self._unpacked: dict[bytes | None, FolderSource] = {}
        self._uploads = uploads
        self._assignment = assignment
        self._check_takes_folders = check_takes_folders
        self._uses = uses
        self._declined: dict[bytes, Declined] = {}
        """The folders that did not open. Each attempt takes a pass over all chunks."""

    async def hold(self, unit: Unit) -> Refused | None:
        """Pin a unit's blobs and open its folder, or return the reason to refuse it unless it is repeated."""
        if self._assignment.has_seen(unit.number):
            # A repeated unit needs nothing, unless the requester acknowledges its failure meanwhile.
            reason = "blob-missing" if unit.folder is None else FOLDER_MISSING
            return Refused(unit.number, reason, "the unit's inputs are not held: order it again")
        with ExitStack() as own:
            try:
                refused = await self._hold_blobs(unit, own) or await self._open_folder(unit, own)
            except Declined as declined:
                if declined.kind not in (NO_ROOM, "malformed"):
                    raise
                # Clients wait after ``no-room`` only for a folder, but after ``full`` for any unit.
                refused = self._check_fits(unit) or Refused(unit.number, "full", declined.explanation)
            if refused is None:
                self._uses.push(own.pop_all())
            return refused

    async def sync(self, units: Sequence[Unit], lacks: Sequence[Refused | None]) -> list[Refused | None]:
        """Put the held inputs of a detached job on disk. Return `lacks`, with refusals if that fails."""
        orders = self._assignment.orders
        assert orders is not None
        held = [unit for unit, lack in zip(units, lacks, strict=True) if lack is None]
        if not held:
            return list(lacks)
        blobs = {blob for unit in held for blob in blob_sizes(unit.parts)}
        journal_bytes = sum(map(inline_bytes, held))
        for folder in (each.source.folder for each in self._opened.values()):
            if not orders.has_manifest(folder.id):
                blobs.update(folder.chunks)
                journal_bytes += len(folder.manifest)
        try:
            await self._uploads.sync(blobs, journal_bytes)
        except Declined as declined:
            pairs = zip(units, lacks, strict=True)
            return [lack or Refused(unit.number, declined.kind, declined.explanation) for unit, lack in pairs]
        return list(lacks)

    def folder_of(self, unit: Unit) -> HeldFolder | FolderSource | None:
        """Return the open folder or the inline files of a unit that `hold` has accepted."""
        return self._opened.get(unit.folder) if unit.files is None else self._unpacked.get(unit.folder)

    async def _hold_blobs(self, unit: Unit, own: ExitStack) -> Refused | None:
        sizes = {}
        for blob, declared in blob_sizes(unit.parts).items():
            size = await self._uploads.hold(self._assignment.record.id, blob, declared)
            if size is None:
                break
            sizes[blob] = size
            own.enter_context(self._assignment.inputs.in_use(blob))
        return check_blobs(unit, sizes)

    async def _open_folder(self, unit: Unit, own: ExitStack) -> Refused | None:
        if unit.files is not None:
            return self._unpack(unit, unit.files)
        if unit.folder is None or unit.folder in self._opened:
            return None
        if unit.folder not in self._declined:
            try:
                self._check_takes_folders()
                held = await self._uploads.open_folder(self._assignment.record.id, unit.folder)
            except Declined as declined:
                if declined.kind not in (FOLDER_MISSING, FOLDER_REFUSED, NO_ROOM):
                    raise
                self._declined[unit.folder] = declined
            else:
                own.enter_context(held.in_use())
                self._opened[unit.folder] = held
                return None
        reason = self._declined[unit.folder]
        too_large = self._check_fits(unit) if reason.kind == NO_ROOM else None
        return too_large or Refused(unit.number, reason.kind, reason.explanation)

    def _unpack(self, unit: Unit, files: InlineFolder) -> Refused | None:
        try:
            self._check_takes_folders()
            self._unpacked[unit.folder] = unpack_inline(files, unit.folder)
        except Declined as declined:
            return Refused(unit.number, declined.kind, declined.explanation)
        except InvalidFolder as error:
            return Refused(unit.number, FOLDER_REFUSED, f"the inline files are invalid: {str(error)!a:.400}")
        return None

    def _check_fits(self, unit: Unit) -> Refused | None:
        """Return a refusal if a unit would lack room even after all others have ended."""
        problem = self._uploads.excess(self._assignment.record.id, blob_sizes(unit.parts), unit.folder)
        return Refused(unit.number, "input-too-large", problem) if problem else None
