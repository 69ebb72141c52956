"""A miner's host for native calls: whom it serves, which units it takes, and who reads their results."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress

from noria.bindings.access import ChainAccessError
from noria.bindings.market.values import Job
from noria.market.messages import (
    NOT_MEMBER,
    PIECE_BYTES_MAX,
    UNIT_NUMBERS_MAX,
    BytesPart,
    NativeOffer,
    Read,
    Refused,
    Shape,
    Unit,
)
from noria.market.miner.admission import Declined, input_bytes
from noria.market.miner.assignment import Assignment
from noria.market.miner.storage.uploads import UploadStore
from noria.native.calls import PROGRAM, Call, InvalidCall, split_input
from noria.native.gpus.devices import sizes_of
from noria.native.machine import Machine, MachineSettings
from noria.native.miner.kept import KeptResults, Key
from noria.native.miner.runs import CallOrder, Runs, load_parts
from noria.native.shapes import price_lack, shape_lack
from noria.primitives.addresses import checksum_address
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import Address, Hash32
from noria.work.blobs.errors import BlobStoreError
from noria.work.files.manifest import folder_program
from noria.work.files.source import ChunkUnavailable
from noria.work.results.decode import MalformedResult
from noria.work.units.ids import BlobId, blob_id, unit_id


class Host:
    """Implements `noria.market.miner.native.NativeHost`. Its creator closes the machine and the uploads.

    Parameters
    ----------
    members
        A fixed list of accounts, or the chain's test for a member, which may raise `ChainAccessError`.
    """

    def __init__(
        self,
        machine: Machine,
        settings: MachineSettings,
        uploads: UploadStore,
        kept: KeptResults,
        members: frozenset[Address] | Callable[[Address], Awaitable[bool]],
    ) -> None:
        self._machine = machine
        self._settings = settings
        self._shapes = (Shape(settings.cores, settings.memory_bytes, sizes_of(settings.gpus)),)
        self._kept = kept
        self._members = members
        self.uploads = uploads
        self.on_change: Callable[[], None] = lambda: None
        self._runs = Runs(machine, settings, uploads, kept, lambda: self.on_change())
        self._owners: set[int] = set()
        self._tasks = BackgroundTasks("native host")

    async def close(self) -> None:
        """End all calls. The kept results stay."""
        await self._runs.close()
        await self._tasks.stop()
        await self._kept.close()

    @property
    def load(self) -> int:
        """The cores that calls take from the sandbox."""
        return self._runs.load()

    @property
    def reserved_bytes(self) -> int:
        """The memory that the running calls reserve."""
        return sum(running.call.memory_bytes for running in self._runs.running.values())

    def has_storage(self, account: Address) -> bool:
        """Return whether the kept results leave room for another call of an account."""
        return self._kept.has_room(account)

    def set_waiting(self, is_waiting: bool, *, only_for_gpus: bool = False) -> None:
        """Record whether an ordered unit waits for cores."""
        self._runs.set_waiting(is_waiting, only_for_gpus=only_for_gpus)

    def status(self) -> dict[str, object]:
        """Return the totals and the activity for the RPC."""
        calls = self._runs.running.values()
        return {
            "cores": self._settings.cores,
            "memoryBytes": self._settings.memory_bytes,
            "pythons": self._machine.pythons,
            "running": len(calls),
            "orphans": sum(not running.orders for running in calls),
            "reservedCores": self.load,
            "gpus": len(self._settings.gpus),
            "reservedGpus": len(self._runs.reserved_gpus),
            "kept": len(self._kept.results),
            "keptBytes": self._kept.size,
        }

    # ------------------------------------------------------------ members

    async def _is_member(self, account: Address) -> bool:
        members = self._members
        return account in members if isinstance(members, frozenset) else await members(account)

    async def check_member(self, account: Address) -> None:
        """Raise `Declined` with the remedy unless the miner serves an account."""
        if await self._is_member(account):
            return
        name = checksum_address(account)
        if isinstance(self._members, frozenset):
            raise Declined(
                NOT_MEMBER, f"this miner serves a fixed list: its owner can add {name} to --native-for"
            )
        raise Declined(
            NOT_MEMBER, f"the account is not a member: a founder can run `noria network admit {name}`"
        )

    async def expel(self, accounts: Iterable[Address]) -> set[Address]:
        """Return the accounts that are known to be no members, and end their orphans."""
        expelled = set()
        for account in {*accounts, *(Address(requester) for requester, _ in self._runs.running)}:
            with suppress(ChainAccessError):
                if not await self._is_member(account):
                    expelled.add(account)
        for key in [key for key in self._runs.running if key[0] in expelled]:
            self._runs.kill(key, "its requester is no member")
        return expelled

    async def offer(self, account: Address, command: str) -> NativeOffer:
        """Return the offer for a member."""
        has_command = bool(command) and await asyncio.to_thread(self._machine.has_command, command)
        keys = [key for key, running in self._runs.running.items() if running.call.is_resumable]
        keys += [
            key for key, kept in self._kept.results.items() if kept.is_resumable and not kept.is_acknowledged
        ]
        units = [unit for requester, unit in keys if requester == account][:UNIT_NUMBERS_MAX]
        settings = self._settings
        pythons = self._machine.pythons[:64]
        storage_bytes = min(settings.storage_bytes, self.uploads.share_bytes)
        return NativeOffer(
            settings.cores,
            settings.memory_bytes,
            storage_bytes,
            pythons,
            has_command,
            units,
            shapes=self._shapes if settings.gpus else (),
            gpus=len(settings.gpus),
            gpu_cores=settings.gpu_cores if settings.gpus else 0,
        )

    # ------------------------------------------------------------ orders

    async def prepare(self, assignment: Assignment, unit: Unit) -> CallOrder | Refused:
        """Check and identify a unit whose input is stored and within the limits."""
        try:
            call = _header_of(unit)
            pieces = await load_parts(self.uploads, unit.parts)
        except InvalidCall as error:
            return Refused(unit.number, "machine", str(error))
        except BlobStoreError as error:
            return Refused(
                unit.number, "machine", f"a part of the input cannot be read: {type(error).__name__}"
            )
        lack, input_id = await asyncio.to_thread(lambda: (self._lack(call), blob_id(b"".join(pieces))))
        if lack:
            return Refused(unit.number, "machine", f"this miner {lack}")
        program = PROGRAM if unit.folder is None else folder_program(PROGRAM, BlobId(Hash32(unit.folder)))
        name = unit_id(program, input_id, unit.fuel_limit)
        self._owners.add(assignment.record.id)
        return CallOrder(self._runs, assignment.job.requester, name, call, input_id, input_bytes(unit))

    def _lack(self, call: Call) -> str:
        """Return why this machine can never run a call; empty if it can. Reads the disk."""
        settings = self._settings
        if lack := shape_lack(self._shapes, call) or price_lack(settings.gpu_cores, call):
            return lack
        if call.python and call.python not in self._machine.pythons:
            return f"has no Python {call.python}"
        # A program with a path may be one of the call's files.
        if call.command and "/" not in call.command[0] and not self._machine.has_command(call.command[0]):
            return f"has no command {call.command[0][:100]!r}"[:400]
        return ""

    # ------------------------------------------------------------ results

    async def read(self, account: Address, unit: bytes, read: Read) -> bytes:
        """Return a piece of a kept output or one chunk of its files, or raise `Declined`."""
        kept = self._kept.results.get((account, unit))
        if kept is None:
            raise Declined("machine", f"this miner has lost the result of unit {read.number}")
        try:
            if read.chunk is None:
                return await asyncio.to_thread(self._kept.piece, kept, read.offset, PIECE_BYTES_MAX)
            data = await asyncio.to_thread(self._kept.chunk, kept, BlobId(Hash32(read.chunk)))
        except (OSError, MalformedResult, ChunkUnavailable) as error:
            raise Declined("machine", f"the result cannot be read: {type(error).__name__}") from None
        if data is None:
            raise Declined("malformed", f"the files of unit {read.number} have no chunk {read.chunk.hex()}")
        return data

    def acknowledge(self, job: Job, units: Iterable[bytes]) -> None:
        """Let `sweep` delete results that their requester has saved."""
        for unit in units:
            if (kept := self._kept.results.get((job.requester, unit))) is not None and kept.is_paid:
                # A requester may acknowledge a replica before it has the other, and die before it saves both.
                kept.is_spare = kept.is_resumable and job.replicas > 1
                kept.is_acknowledged = not kept.is_spare
                self._kept.save((job.requester, unit))

    def sweep(self, assignments: Sequence[Assignment]) -> None:
        """Delete the results that are due, and end the idle jails of jobs that are over."""
        needed: set[Key] = set()
        for each in assignments:
            units = [unit.native.unit for unit in each.units.values() if unit.native is not None]
            needed.update((each.job.requester, unit) for unit in units)
            if not each.closing:
                needed.update((each.job.requester, result.unit) for result in each.results.values())
        running = {each.record.id for each in assignments if not each.closing}
        self._kept.sweep(running, needed, {each.job.requester for each in assignments if each.queued})
        for owner in self._owners - running:
            self._tasks.spawn(asyncio.to_thread(self._machine.release, owner))
        self._owners &= running


def _header_of(unit: Unit) -> Call:
    """Return the call that a unit orders, or raise `InvalidCall`."""
    first = unit.parts[0] if unit.parts else None
    if not isinstance(first, BytesPart) or int.from_bytes(first.data[:4], "little") != len(first.data) - 4:
        raise InvalidCall("the first part of a native unit is inline, and is exactly its header")
    call, _ = split_input(first.data)
    if unit.sealed or unit.fuel_limit != call.fuel_limit:
        raise InvalidCall(f"this native unit needs the fuel limit {call.fuel_limit} and no result commitment")
    return call
