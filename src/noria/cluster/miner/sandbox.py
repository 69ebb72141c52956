"""A sandbox unit as a fleet's work: its order, its files and the checks of its result."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

from noria._core import attachments
from noria.cluster.messages import (
    INLINE_BYTES_MAX,
    PIECE_BYTES,
    UNIT_RESULTS,
    WRITES_MAX,
    BadReport,
    File,
    ProgramRefused,
    Prompts,
    UnitOrder,
    decode,
    encode,
)
from noria.cluster.miner.places import WorkLease
from noria.cluster.miner.work import AttemptFailed, ResourceNeed, read_folder
from noria.cluster.run_unit import run_unit
from noria.market.miner.model_offers import OfferedModel
from noria.market.miner.streams import STREAM_BYTES_MAX, StreamContradicted
from noria.primitives.types import FUEL_MAX
from noria.work.files.source import ChunkUnavailable
from noria.work.pool.handle import OnOutput, model_seconds
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status
from noria.work.workers import MachineFailure, Outcome, ProgramMissing, ProgramSource, UnitFuture, UnitPool

OUTPUT_BYTES_MAX: Final = 64 << 20
ATTEMPT_SECONDS: Final = 5400.0
"""A pool's time for loading a program and running a unit."""


@dataclass(frozen=True, slots=True)
class ServedProgram:
    """The files of a program that agents may fetch: its module and blobs, each with its path or content."""

    module: File
    blobs: tuple[File, ...] | None
    contents: dict[bytes, Path | bytes]

    @classmethod
    def of(cls, source: ProgramSource) -> ServedProgram:
        """Read the list from the disk, or raise `ProgramMissing`."""
        contents: dict[bytes, Path | bytes] = {source.id: source.module or source.path}
        blobs = None
        try:
            size = len(source.module) or source.path.stat().st_size
            if source.blobs is not None:
                listed = attachments(source.module or source.path.read_bytes())
                blobs = tuple(File(blob, length) for _, blob, length in listed)
                contents |= {blob.id: source.blobs / blob.id.hex() for blob in blobs}
        except OSError as error:
            raise ProgramMissing(f"program {source.id.hex()} cannot be read: {error.strerror}") from error
        return cls(File(source.id, size), blobs, contents)


class SandboxWork:
    """One sandbox unit as a fleet's work: it makes an agent's order, and checks the result.

    It implements `noria.cluster.miner.work.FleetWork`.

    Attributes
    ----------
    lease
        The latest attempt, or None if there was none.
    """

    put_bytes_max = OUTPUT_BYTES_MAX

    def __init__(
        self,
        unit: UnitFuture[Any],
        model: OfferedModel | None,
        local: UnitPool,
        files_of: Callable[[ProgramSource], Awaitable[ServedProgram]],
    ) -> None:
        self.unit = unit
        self.account = unit.account
        self.on_log = unit.on_log
        self.lease: WorkLease | None = None
        self.need = ResourceNeed()
        if model is not None:
            self.need = ResourceNeed(
                memory_bytes=model.context_bytes, model=str(model.source.path), model_bytes=model.file_bytes
            )
        self.marks = frozenset({hash(unit.program.id), hash(unit.folder and unit.folder.folder.id)})
        self.seconds_max = ATTEMPT_SECONDS
        if unit.reuse is not None:
            self.marks |= unit.reuse.marks
            self.seconds_max += model_seconds(unit.fuel_limit)
        self._local = local
        self._files_of = files_of
        self._contents: dict[bytes, Path | bytes] = {}
        self._fuel_max = min(unit.fuel_limit, FUEL_MAX)
        self._stream = None if unit.on_output is None else CheckedStream(self._deliver, self._fuel_max)

    async def run_here(self, lease: WorkLease) -> Outcome:
        """Run the unit in the miner's own pool."""
        self._begin(lease)
        unit = self.unit
        copy = UnitFuture(
            unit.program,
            unit.input,
            unit.fuel_limit,
            lambda outcome: outcome,
            on_output=lease.on_write,
            on_log=None if self.on_log is None else lease.log,
            folder=unit.folder,
            reuse=unit.reuse,
        )
        try:
            outcome = await run_unit(self._local, copy)
        except ChunkUnavailable:
            raise
        except MachineFailure as error:
            raise AttemptFailed(str(error)) from error
        return self._end(lease, outcome)

    async def order(self, lease: WorkLease) -> bytes:
        """Describe the unit, and list the files that the agent may fetch."""
        self._begin(lease)
        unit = self.unit
        files = await self._files_of(unit.program)
        self._contents = files.contents
        input: bytes | File = unit.input
        if len(unit.input) > INLINE_BYTES_MAX:
            input = File(await asyncio.to_thread(blob_id, unit.input), len(unit.input))
            self._contents = files.contents | {input.id: unit.input}
        manifest = None
        if unit.folder is not None:
            manifest = File(unit.folder.folder.id, len(unit.folder.folder.manifest))
        prompts = None
        if (reuse := unit.reuse) is not None:
            model_bytes = self.need.memory_bytes + self.need.model_bytes
            prompts = Prompts(reuse.requester, reuse.cache_bytes, reuse.marks, model_bytes)
        order = UnitOrder(
            program=files.module,
            blobs=files.blobs,
            input=input,
            fuel_limit=unit.fuel_limit,
            manifest=manifest,
            prompts=prompts,
            is_streamed=self._stream is not None,
            is_logged=self.on_log is not None,
        )
        return encode(order)

    async def read(self, lease: WorkLease, name: bytes, offset: int) -> bytes:
        """Return a piece of the program, the input or the folder."""
        content = self._contents.get(name)
        if content is None:
            return await read_folder(self.unit.folder, name, offset)
        if isinstance(content, Path):
            return await asyncio.to_thread(_read_piece, content, offset)
        return content[offset : offset + PIECE_BYTES]

    async def accept(self, lease: WorkLease, result: bytes) -> Outcome:
        """Return an outcome for which the miner can sign a valid receipt."""
        found = decode(UNIT_RESULTS, result)
        if isinstance(found, ProgramRefused):
            # An invalid program is refused for all requesters, so only the miner's own sandbox may say so.
            await run_unit(self._local, UnitFuture(self.unit.program, b"", 0, lambda outcome: outcome))
            raise AttemptFailed("an agent could not load the program")
        if found.fuel > self._fuel_max or (
            found.status == Status.OUT_OF_FUEL and found.fuel != self._fuel_max
        ):
            raise BadReport(f"it reported {found.status.name} with {found.fuel} of {self._fuel_max} fuel")
        # An agent cannot claim more time than the miner has observed.
        seconds = min(found.seconds, lease.seconds)
        output = found.output
        if isinstance(output, File):
            output = await asyncio.to_thread(_read_output, lease.file, output)
        outcome = Outcome(found.status, output, found.log, found.fuel, seconds, b"", found.reused_tokens)
        return self._end(lease, outcome)

    def _begin(self, lease: WorkLease) -> None:
        self.lease = lease
        if not self.unit.running() and not self.unit.set_running_or_notify_cancel():
            raise asyncio.CancelledError
        if self._stream is not None:
            lease.on_write = self._stream.restart()

    def _end(self, lease: WorkLease, outcome: Outcome) -> Outcome:
        if self._stream is not None:
            self._stream.check(outcome)
        if lease.attempt > 1 and outcome.log:
            # A short run sends no live log, but a reader of the lost run's log waits for its end.
            lease.log(0, outcome.log)
        return outcome

    def _deliver(self, offset: int, data: bytes, fuel: int) -> None:
        unit = self.unit
        if (on_output := unit.on_output) is not None and not unit.is_stopping:
            unit.streamed_bytes += len(data)
            on_output(offset, data, fuel)


def _read_piece(path: Path, offset: int) -> bytes:
    with path.open("rb") as file:
        return os.pread(file.fileno(), PIECE_BYTES, offset)


def _read_output(path: Path | None, expected: File) -> bytes:
    output = b"" if path is None else path.read_bytes()
    if File(blob_id(output), len(output)) != expected:
        raise BadReport("its output is incomplete or damaged")
    return output


class _StreamPrefix:
    """The size, fuel and hash of a stream's writes so far. It does not keep their bytes."""

    def __init__(self) -> None:
        self.size = 0
        self.fuel = 0
        self.writes = 0
        self.hash = sha256()

    def add(self, data: bytes, fuel: int) -> None:
        self.size += len(data)
        self.fuel = fuel
        self.writes += 1
        self.hash.update(data)

    def summary(self) -> tuple[bytes, int]:
        return self.hash.digest(), self.fuel

    def leads_to(self, outcome: Outcome) -> bool:
        if outcome.fuel < self.fuel:
            return False
        # A failed unit's output is its log.
        return (
            outcome.status != Status.OK or sha256(outcome.output[: self.size]).digest() == self.hash.digest()
        )


class CheckedStream:
    """The streamed output of a unit across its attempts. It delivers each write once.

    A retry starts from the first byte. Its writes are only hashed until it has caught up with what was
    delivered.

    An attempt that contradicts itself raises `BadReport`. One that contradicts the delivered output raises
    `StreamContradicted`, because either machine may be wrong, and that output cannot be taken back.
    """

    def __init__(self, deliver: OnOutput, fuel_limit: int) -> None:
        self._deliver = deliver
        self._fuel_limit = fuel_limit
        self._delivered = _StreamPrefix()
        self._attempt = _StreamPrefix()

    def restart(self) -> OnOutput:
        """Begin an attempt, and return the receiver of its writes."""
        self._attempt = _StreamPrefix()
        return self._write

    def check(self, outcome: Outcome) -> None:
        """Check that an outcome continues the writes."""
        if not self._attempt.leads_to(outcome):
            raise BadReport("its result contradicts the output that it streamed")
        if not self._delivered.leads_to(outcome):
            raise _difference()

    def _write(self, offset: int, data: bytes, fuel: int) -> None:
        attempt = self._attempt
        if not data or offset + len(data) > STREAM_BYTES_MAX:
            return
        if offset != attempt.size or attempt.writes >= WRITES_MAX:
            raise BadReport("it streamed a write that does not continue the output")
        if not attempt.fuel <= fuel <= self._fuel_limit:
            raise BadReport("it streamed a write with impossible fuel")
        attempt.add(data, fuel)
        if offset == self._delivered.size:
            self._delivered.add(data, fuel)
            self._deliver(offset, data, fuel)
        elif attempt.size >= self._delivered.size and attempt.summary() != self._delivered.summary():
            raise _difference()


def _difference() -> StreamContradicted:
    return StreamContradicted("two machines of this miner gave different output: discard what was streamed")
