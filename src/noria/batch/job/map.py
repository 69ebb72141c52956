"""Run the calls of a script's map on miners."""

from __future__ import annotations

from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import Any, Final

from noria.batch.folder import UnitFolder
from noria.batch.job.batch_job import stage_of
from noria.batch.job.outputs import OutputNotes
from noria.batch.map import MapRunner
from noria.batch.reporting import BatchProgress
from noria.batch.script import CallResult, decode_outcome, result_record
from noria.client.network_executor import Executor
from noria.client.network_futures import NetworkFuture
from noria.functions.capture.scripts import ScriptFunction
from noria.market.requester.errors import CallCancelled, NoAgreement, NoMachine, UnitRefused
from noria.primitives.addresses import checksum_address
from noria.work.guest.container import split
from noria.work.units.ids import BlobId, UnitId, blob_id, unit_id

IN_FLIGHT_MAX: Final = 512
"""Most calls queued or running at once."""


class ExecutorRunner(MapRunner):
    """Runs a map's calls on miners.

    Parameters
    ----------
    executor
        Executor that finds the miners, verifies their results and pays them.
    called
        The script function to call.
    receipts
        Folder for receipt files, or None to save none.
    fuel
        Highest fuel limit of a call.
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
        fuel: int,
        notes: OutputNotes,
        folder: UnitFolder,
    ) -> None:
        self._executor = executor
        self._called = called
        self._receipts = receipts
        self.fuel = fuel
        self._program = executor.program
        self.streams = executor.streams
        self.folder = folder
        # The lines take turns, but `LineMap` delivers their files.
        executor._dispatcher.calls.files.line = folder.line
        self._input_units: dict[BlobId, UnitId] = {}
        self._unit_ids: dict[Future[CallResult], UnitId] = {}
        self._record_units: dict[bytes, UnitId] = {}
        """The id in each record, by the id in its receipt."""
        self.job = executor.job
        self._notes = notes
        self._protection = executor.job.view().confidential
        self.in_flight_max = IN_FLIGHT_MAX
        self.failures = (NoAgreement, NoMachine, UnitRefused, CallCancelled)

    def start(self, archive: bytes, label: str = "") -> Future[CallResult]:
        """Queue the unit."""
        called = self._called
        sent = archive
        if self.streams.is_secret:
            # A line's record omits this key, so that the next run recognises the record.
            sent = called.compiled(called.keyed(archive, self.streams.next_key(b"line")))
        sent = self.folder.observed(sent)
        shared, _ = split(sent)
        decode = partial(decode_outcome, versions=called.versions)
        future = self._executor.submit_archive(called.name, sent, decode, shared, label=label)
        self._unit_ids[future] = self._input_units[blob_id(sent)] = self.unit_id(archive)
        return future

    def report(self, answer: CallResult, future: Future[CallResult]) -> dict[str, Any]:
        """Return the call's result record, including its cost and miners."""
        assert isinstance(future, NetworkFuture)
        receipt = future.receipt
        self._notes.note(receipt.unit_id)
        if self._receipts is not None:
            receipt.save(self._receipts / f"{receipt.unit_id.hex()}.json")
        assert future.settled is not None
        # A rerun has no archive. It is never sealed, so its receipt names the plain input.
        sent = future.settled.input_id
        unit = (
            self._unit_ids.pop(future, None)
            or self._input_units.get(sent)
            or unit_id(self.program, sent, self.fuel)
        )
        self._record_units[receipt.unit_id] = unit
        record = result_record(answer, future.fuel, unit.hex(), future.files) | {
            "cost_wei": str(future.cost),
            "miners": [checksum_address(miner) for miner in receipt.miners],
        }
        if self._protection:
            # `protected_results` expects the protection at the end of the record.
            record |= {"sealed_unit": receipt.unit_id.hex(), "confidential": self._protection}
        return record

    def take_void(self) -> set[str]:
        """Return the ids of the records that have become void since the last call."""
        reported = self._record_units
        return {reported.pop(unit).hex() for unit in self.job.void_units() if unit in reported}

    def banned_miners(self) -> set[str]:
        """Return the miners that this user has banned on the job's chain, in this job or before."""
        caught = {each.miner for each in self.job.view().assignments if each.state == "banned"}
        return caught | self.job.earlier_bans()

    def show(self, progress: BatchProgress, done: int, note: str) -> None:
        """Show the job's progress."""
        progress.update(done, note, stage_of(self.job))
