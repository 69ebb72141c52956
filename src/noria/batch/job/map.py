"""Run the calls of a script's map on miners."""

from __future__ import annotations

from collections import defaultdict
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import Any, Final

from noria.batch.folder import UnitFolder
from noria.batch.job.batch_job import stage_of
from noria.batch.job.outputs import OutputNotes
from noria.batch.reporting import BatchProgress
from noria.batch.script import CallResult, ScriptLine, decode_outcome
from noria.client.network_executor import Executor
from noria.client.network_futures import NetworkFuture
from noria.functions.capture.scripts import ScriptFunction
from noria.primitives.addresses import checksum_address
from noria.work.guest.container import split
from noria.work.units.ids import BlobId, blob_id

IN_FLIGHT_MAX: Final = 512
"""Most units queued or running at once."""


class PaidLines:
    """Orders a map's calls from miners, and knows who has run them and at what price.

    Parameters
    ----------
    executor
        Executor that finds the miners, verifies their results and pays them.
    called
        The script function to call.
    receipts
        Folder for receipt files, or None to save none.
    notes
        Learns of each result.
    folder
        The files that the executor gives to each call.
    """

    def __init__(
        self,
        executor: Executor,
        called: ScriptFunction,
        receipts: Path | None,
        notes: OutputNotes,
        folder: UnitFolder,
    ) -> None:
        self._executor = executor
        self._called = called
        self._receipts = receipts
        self._folder = folder
        # The lines take turns, but `LineMap` delivers their files.
        executor._dispatcher.calls.files.line = folder.line
        self._input_units: dict[BlobId, str] = {}
        self._record_units: defaultdict[bytes, list[str]] = defaultdict(list)
        """The ids in the records, by the id in their receipt."""
        self.job = executor.job
        self._notes = notes
        self._protection = executor.job.view().confidential

    def start(self, line: ScriptLine, archive: bytes) -> Future[CallResult]:
        """Queue the unit."""
        called = self._called
        streams = self._executor.streams
        if streams.is_secret:
            # A line's record omits this key, so that the next run recognises the record.
            archive = called.compiled(called.keyed(archive, streams.next_key(b"line")))
        sent = self._folder.observed(archive)
        shared, _ = split(sent)
        decode = partial(decode_outcome, versions=called.versions)
        self._input_units[blob_id(sent)] = line.unit
        return self._executor.submit_archive(called.name, sent, decode, shared, label=line.label(called.name))

    def unit_of(self, rerun: NetworkFuture[Any]) -> str:
        """Return the id of the record that a rerun corrects, or the rerun's own if that is unknown."""
        assert rerun.settled is not None
        # A rerun is never sealed, so its receipt names the plain input.
        return self._input_units.get(rerun.settled.input_id) or rerun.receipt.unit_id.hex()

    def payment(self, future: Future[CallResult], unit: str) -> dict[str, Any]:
        """Save the receipt of the record with the id `unit`, and return the record's cost and miners."""
        assert isinstance(future, NetworkFuture)
        receipt = future.receipt
        self._notes.note(receipt.unit_id)
        if self._receipts is not None:
            receipt.save(self._receipts / f"{receipt.unit_id.hex()}.json")
        self._record_units[receipt.unit_id].append(unit)
        record = {
            "cost_wei": str(future.cost),
            "miners": [checksum_address(miner) for miner in receipt.miners],
        }
        if self._protection:
            # `protected_results` expects the protection at the end of the record.
            record |= {"sealed_unit": receipt.unit_id.hex(), "confidential": self._protection}
        return record

    def take_void(self) -> set[str]:
        """Return the ids of the records that have become void since the last call."""
        return {each for unit in self.job.void_units() for each in self._record_units.pop(unit, ())}

    def banned_miners(self, since: float | None = None) -> set[str]:
        """Return the miners that this job has caught, and those of `JobHandle.earlier_bans`."""
        caught = {each.miner for each in self.job.view().assignments if each.state == "banned"}
        return caught | self.job.earlier_bans(since)

    def show(self, progress: BatchProgress, done: int, note: str) -> None:
        """Show the job's progress."""
        progress.update(done, note, stage_of(self.job))
