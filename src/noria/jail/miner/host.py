"""A miner's host for native calls: whom it serves, which units it takes, and who reads their results."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Hashable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace

from noria.bindings.access import ChainAccessError
from noria.bindings.market.values import Job
from noria.jail.connections.destinations import InvalidDestination, check_canonical
from noria.jail.driver.hosting import NO_CONSENT, DriverRefused, Drivers
from noria.jail.driver.order import DriverOrder
from noria.jail.gpus.devices import sizes_of
from noria.jail.machine import Machine, MachineSettings
from noria.jail.miner.installations import software_of
from noria.jail.miner.kept import KeptResult, KeptResults, Key
from noria.jail.miner.places import (
    NO_MACHINE,
    ClusterTotals,
    MachineCluster,
    MachineProfile,
    largest_shapes,
    not_allowed,
    places_for,
    unfit_reason,
)
from noria.jail.miner.runs import CallOrder, Runs, load_parts
from noria.jail.protocol.calls import PROGRAM, Call, InvalidCall, split_input
from noria.jail.protocol.shapes import price_lack
from noria.market.messages import (
    NOT_MEMBER,
    PIECE_BYTES_MAX,
    UNIT_NUMBERS_MAX,
    AskScript,
    BytesPart,
    NativeOffer,
    NativeUse,
    Refused,
    ScriptAnswer,
    Scripts,
    Shape,
    Unit,
)
from noria.market.miner.admission import Declined, input_bytes
from noria.market.miner.assignment import Assignment
from noria.market.miner.grants import Grants, refusal
from noria.market.miner.native import OrphanCall
from noria.market.miner.scheduling.timeline import Stay
from noria.market.miner.storage.uploads import UploadStore
from noria.market.miner.unit_scheduler import JOIN_BYTES_MAX
from noria.primitives.addresses import checksum_address
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.types import Address, Hash32
from noria.work.blobs.errors import BlobStoreError
from noria.work.errors import MalformedResult
from noria.work.files.manifest import folder_program
from noria.work.files.source import ChunkUnavailable
from noria.work.units.ids import BlobId, joined_blob_id, unit_id


class Host:
    """The miner's service for native calls: it makes offers, checks orders and serves kept results.

    It implements `noria.market.miner.native.NativeHost`. Its creator closes the machine and the uploads.

    Parameters
    ----------
    members
        A fixed list of accounts, or the chain's test for a member, which may raise `ChainAccessError`.
    grants
        The grants with which the accounts of drivers count as their owners.
    """

    def __init__(
        self,
        machine: Machine | MachineCluster,
        settings: MachineSettings,
        uploads: UploadStore,
        kept: KeptResults,
        members: frozenset[Address] | Callable[[Address], Awaitable[bool]],
        grants: Grants | None = None,
    ) -> None:
        self._machine = machine
        self._settings = settings
        self._kept = kept
        self._members = members
        self._grants = grants
        self.uploads = uploads
        self.on_change: Callable[[], None] = lambda: None
        self._runs = Runs(machine, settings, uploads, kept, lambda: self.on_change())
        self._owners: set[int] = set()
        self._drivers: Drivers | None = None
        self._service_bytes = 0
        self._tasks = BackgroundTasks("native host")

    def add_drivers(self, drivers: Drivers) -> None:
        """Take submitted scripts too. The caller closes them."""
        self._drivers = drivers
        drivers.on_change = self._share_memory
        self._share_memory()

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
    def is_preparing(self) -> bool:
        """Whether a call that has its cores still waits for its packages or its GPU."""
        calls = self._runs.running.values()
        return any(each.run is not None and each.run.note and not each.is_waiting for each in calls)

    @property
    def reserved_bytes(self) -> int:
        """The memory that the running calls and services reserve."""
        calls = sum(running.call.memory_bytes for running in self._runs.running.values())
        return calls + self._settings.memory_bytes - self._runs.memory_bytes

    @property
    def script_bytes(self) -> int:
        """The size of the submitted scripts' files."""
        return self._drivers.size_bytes if self._drivers else 0

    @property
    def whole(self) -> Shape:
        """What calls may have of the miner's own machine."""
        return Shape(self._settings.cores, self._runs.memory_bytes, tuple(sizes_of(self._settings.gpus)))

    @property
    def free(self) -> Shape:
        """What the calls leave of the miner's own machine."""
        return self._runs.free

    @property
    def use(self) -> NativeUse:
        """The memory and the GPUs of the miner's machines, and what the running calls reserve of them."""
        totals = self._totals()
        calls = self._runs.placed
        used_bytes = sum(call.memory_bytes for call in calls)
        return NativeUse(totals.memory_bytes, used_bytes, totals.gpus, sum(call.gpus for call in calls))

    def _totals(self) -> ClusterTotals:
        return ClusterTotals.of([place for place in self._places() if place.seconds > 0])

    def weight(self, shape: Shape) -> int:
        """Return the cores that a call takes from others, by reserving either them or their memory."""
        cores = self._settings.cores
        return min(cores, max(shape.cores, shape.memory_bytes * cores // max(1, self._runs.memory_bytes), 1))

    def stays(self) -> dict[Hashable, Stay]:
        """Return the calls that have a part of the miner's own machine, by the names of their runs."""
        return self._runs.stays()

    def evict(self, key: Hashable) -> None:
        """End a running call at no cost, so that its client orders it again."""
        self._runs.evict(key, "it has stayed too long in room that is reserved for an earlier call")

    def reserve(self, memory_bytes: int) -> None:
        """Leave this much of the own machine's memory to services. Running calls go on."""
        self._service_bytes = memory_bytes
        self._share_memory()

    def _share_memory(self) -> None:
        """Offer what services and drivers leave, so that no call waits for the script that has sent it."""
        taken = self._service_bytes + (self._drivers.memory_bytes if self._drivers else 0)
        self._runs.memory_bytes = max(self._settings.memory_bytes - taken, 0)
        self.on_change()

    def has_storage(self, account: Address) -> bool:
        """Return whether the kept results leave room for another call of an account."""
        return self._kept.has_room(account)

    def set_waiting(self, is_waiting: bool, *, only_for_gpus: bool = False) -> None:
        """Record whether an ordered unit waits for cores."""
        self._runs.set_waiting(is_waiting, only_for_gpus=only_for_gpus)

    def orphans(self) -> list[OrphanCall]:
        """Return the running calls that have no order."""
        calls = [
            OrphanCall(running.job, requester, running.call.cores, running.begun_seconds)
            for (requester, _), running in self._runs.running.items()
            if not running.orders
        ]
        return calls + self._orderless_drivers()

    def _orderless_drivers(self) -> list[OrphanCall]:
        return self._drivers.orphans() if self._drivers else []

    def end_orphans(self, job: int) -> None:
        """End the calls that a job has left running."""
        if self._drivers is not None:
            self._drivers.end_job(job)
        for key, running in list(self._runs.running.items()):
            if running.job == job and not running.orders:
                self._runs.kill(key, "the machine's owner has ended its job")

    def status(self) -> dict[str, object]:
        """Return the totals and the activity for the RPC."""
        calls = [running for running in self._runs.running.values() if not running.is_waiting]
        totals = self._totals()
        return {
            "cores": totals.cores,
            "memoryBytes": totals.memory_bytes,
            "pythons": totals.pythons,
            "condaChannels": sorted(self._settings.conda_channels),
            "running": len(calls),
            "orphans": sum(not running.orders for running in calls) + len(self._orderless_drivers()),
            "reservedCores": self.load,
            "gpus": totals.gpus,
            "reservedGpus": sum(call.gpus for call in self._runs.placed),
            "kept": len(self._kept.results),
            "keptBytes": self._kept.size,
        }

    # ------------------------------------------------------------ members

    async def serves(self, account: Address) -> bool:
        """Return whether an account may run native code here, or raise `ChainAccessError`."""
        if self._grants is None:
            return await self._is_listed(account)
        return await self._grants.resolve(self._is_listed, account)

    async def serves_directly(self, account: Address) -> bool:
        """Like `serves`, but never for a driver, which may leave nothing behind that outlives its grant."""
        is_driver = self._grants is not None and account in self._grants
        return not is_driver and await self._is_listed(account)

    async def _is_listed(self, account: Address) -> bool:
        members = self._members
        return account in members if isinstance(members, frozenset) else await members(account)

    async def check_member(self, account: Address) -> None:
        """Raise `Declined` with the remedy unless the miner serves an account."""
        if await self.serves(account):
            return
        if self._grants is not None and (problem := await self._grants.problem(account)):
            raise refusal(problem)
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
                if not await self.serves(account):
                    expelled.add(account)
        for key in [key for key in self._runs.running if key[0] in expelled]:
            self._runs.kill(key, "its requester is no member")
        return expelled

    async def offer(self, account: Address, command: str, connect: tuple[str, ...] = ()) -> NativeOffer:
        """Return the offer for a member whose calls need the destinations `connect`.

        Raises
        ------
        Declined
            If the list is malformed, or the miner expects no machine.
        """
        try:
            check_canonical(connect)
        except InvalidDestination as error:
            raise Declined("malformed", str(error)) from None
        keys = [key for key, running in self._runs.running.items() if running.call.is_resumable]
        keys += [
            key for key, kept in self._kept.results.items() if kept.is_resumable and not kept.is_acknowledged
        ]
        present = set(keys)
        keys += [own for (own, _), shared in self._runs.shared.items() if shared in present]
        units = [unit for requester, unit in keys if requester == account][:UNIT_NUMBERS_MAX]
        settings = self._settings
        if units:
            # A kept result needs no time. A client that passed over this miner would pay for it again.
            places = [replace(place, seconds=math.inf) for place in self._places()]
        elif not (places := [place for place in self._places() if place.seconds > 0]):
            raise Declined("machine", f"this miner {NO_MACHINE}")
        missing: tuple[str, ...] = ()
        if connect:
            # Coverage compares each pair of entries for each machine, which takes long in a large cluster.
            places, missing = await asyncio.to_thread(
                places_for, places, settings.connections.allowed, connect
            )
        has_command = bool(command) and await asyncio.to_thread(
            any, (one.has_command(command) for one in places)
        )
        totals = ClusterTotals.of(places)
        has_agents = isinstance(self._machine, MachineCluster)
        return NativeOffer(
            totals.cores,
            totals.memory_bytes,
            min(settings.storage_bytes, self.uploads.share_bytes),
            totals.pythons,
            has_command,
            units,
            shapes=largest_shapes(places) if totals.gpus or has_agents else (),
            gpus=totals.gpus,
            gpu_cores=settings.gpu_cores if totals.gpus else 0,
            has_agents=has_agents,
            connect=connect,
            missing=missing,
            has_project=any(place.has_project for place in places),
        )

    def _places(self) -> list[MachineProfile]:
        machine = self._machine
        if isinstance(machine, MachineCluster):
            return machine.places()
        own = self._settings
        memory_bytes = self._runs.memory_bytes
        gpus = sizes_of(own.gpus)
        return [
            MachineProfile(
                own.cores,
                memory_bytes,
                machine.pythons,
                machine.has_command,
                gpus,
                allowed=machine.allowed,
                has_project=machine.has_project,
            )
        ]

    # ------------------------------------------------------------ orders

    async def prepare(
        self, assignment: Assignment, unit: Unit, stored_input: BlobId | None = None
    ) -> CallOrder | DriverOrder | Refused:
        """Check and identify a unit whose input is stored and within the limits."""
        try:
            call = _header_of(unit)
            pieces = [] if stored_input and not call.driver else await load_parts(self.uploads, unit.parts)
        except InvalidCall as error:
            return Refused(unit.number, "machine", str(error))
        except BlobStoreError as error:
            return Refused(
                unit.number, "machine", f"a part of the input cannot be read: {type(error).__name__}"
            )
        places = self._places()

        def inspect() -> tuple[str, BlobId]:
            problem = "" if call.driver else unfit_reason(places, call)
            return problem, stored_input or joined_blob_id(pieces)

        # A turn in another thread takes longer than hashing a little data. A command is sought on the disk.
        is_quick = not call.command and len(places) == 1 and sum(map(len, pieces)) <= JOIN_BYTES_MAX
        problem, input_id = inspect() if is_quick else await asyncio.to_thread(inspect)
        program = PROGRAM if unit.folder is None else folder_program(PROGRAM, BlobId(Hash32(unit.folder)))
        name = unit_id(program, input_id, unit.fuel_limit)
        if call.driver:
            try:
                if self._drivers is None:
                    raise DriverRefused(NO_CONSENT)
                # A restored order has passed this check, and the node may not have caught up yet.
                if not stored_input and not await self.serves_directly(assignment.job.requester):
                    raise DriverRefused("takes no script from a script: submit it from your own machine")
                driver = self._drivers.accept(assignment, unit.number, name, call, pieces[1:])
            except DriverRefused as error:
                return Refused(unit.number, "machine", f"this miner {error}")
            return DriverOrder(driver, name, input_id, input_bytes(unit))
        order = CallOrder(self._runs, assignment.job.requester, name, call, input_id, input_bytes(unit))
        if not isinstance(self._machine, MachineCluster):
            order.software = software_of(assignment.record.id, call)
        self._runs.adopt(order)
        self._forget_if_distrusted(order.key)
        problem = problem or price_lack(self._settings.gpu_cores, call)
        if call.connect and (missing := self._settings.connections.allowed.missing(call.connect)):
            problem = not_allowed(missing)
        # A known call needs no new jail. Its machine may have left, or the owner have shortened the list.
        needs_no_machine = order.is_known and (
            isinstance(self._machine, MachineCluster) or bool(call.connect)
        )
        if problem and not needs_no_machine:
            return Refused(unit.number, "machine", f"this miner {problem}")
        self._owners.add(assignment.jail_owner)
        return order

    def _forget_if_distrusted(self, key: Key) -> None:
        """Delete an unpaid result from an agent that is no longer trusted, so that its call runs again."""
        kept = self._kept.results.get(key)
        if kept is None or kept.ticket is None or kept.is_paid:
            return
        if not isinstance(self._machine, MachineCluster) or self._machine.is_distrusted(kept.ticket):
            self._kept.delete(key)

    # ------------------------------------------------------------ submitted scripts

    def script_offer(self) -> Scripts | None:
        """Return what the miner offers to drivers; None if it takes none."""
        return self._drivers.offer() if self._drivers else None

    def script_names(self) -> dict[int, str]:
        """Return the name of each living driver, by the number of its outer job."""
        return self._drivers.names() if self._drivers else {}

    async def answer_script(self, owner: Address, request: AskScript) -> ScriptAnswer:
        """Serve a request that the owner of drivers has signed, or raise `Declined`."""
        if self._drivers is None:
            raise Declined("no-script", f"this miner {NO_CONSENT}")
        return await self._drivers.answer(owner, request)

    # ------------------------------------------------------------ results

    async def read_output(self, account: Address, unit: bytes, offset: int, size: int) -> bytes:
        """Return up to `size` bytes of a kept output, or raise `Declined`."""
        return await self._read((account, unit), lambda kept: self._kept.piece(kept, offset, size))

    async def read_chunks(self, account: Address, unit: bytes, chunks: Sequence[bytes]) -> bytes:
        """Return the joined chunks of a kept result's files, or raise `Declined`."""

        def join(kept: KeptResult) -> bytes:
            found = []
            size = 0
            for chunk in chunks:
                if (data := self._kept.chunk(kept, BlobId(Hash32(chunk)))) is None:
                    raise Declined("malformed", f"the unit's files have no chunk {chunk.hex()}")
                found.append(data)
                size += len(data)
                if size > PIECE_BYTES_MAX:
                    raise Declined("malformed", f"one answer holds at most {PIECE_BYTES_MAX} bytes of chunks")
            return b"".join(found)

        return await self._read((account, unit), join)

    async def _read(self, key: Key, read: Callable[[KeptResult], bytes]) -> bytes:
        if (kept := self._kept.results.get(key)) is None:
            raise Declined("machine", "this miner has lost the result")
        try:
            return await asyncio.to_thread(read, kept)
        except (OSError, MalformedResult, ChunkUnavailable) as error:
            raise Declined("machine", f"the result cannot be read: {type(error).__name__}") from error

    def acknowledge(self, job: Job, units: Iterable[bytes]) -> None:
        """Let `sweep` delete results that their requester has saved."""
        for unit in units:
            if (kept := self._kept.results.get((job.requester, unit))) is not None and kept.is_paid:
                # A requester may acknowledge a replica before it has the other, and die before it saves both.
                kept.is_spare = kept.is_resumable and job.replicas > 1
                kept.is_acknowledged = not kept.is_spare
                self._kept.save((job.requester, unit))

    def sweep(self, assignments: Sequence[Assignment]) -> None:
        """Delete the results that are due, and end the idle jails of programs that are over."""
        needed: set[Key] = set()
        for each in assignments:
            units = [unit.native.unit for unit in each.units.values() if unit.native is not None]
            needed.update((each.job.requester, unit) for unit in units)
            if not each.closing:
                needed.update((each.job.requester, result.unit) for result in each.results.values())
        running = {each.record.id for each in assignments if not each.closing}
        self._kept.sweep(running, needed, {each.principal for each in assignments if each.queued})
        known = self._runs.running.keys() | self._kept.results.keys() if self._runs.shared else set()
        self._runs.shared = {own: shared for own, shared in self._runs.shared.items() if shared in known}
        # A program asks for its last batch when it has ended, even if its job lingers.
        owners = {
            each.jail_owner for each in assignments if not each.closing and (each.units or not each.flush)
        }
        self._runs.installations.sweep(owners)
        for owner in self._owners - owners:
            self._tasks.spawn(asyncio.to_thread(self._machine.release, owner))
        self._owners &= owners


def _header_of(unit: Unit) -> Call:
    """Return the call that a unit orders, or raise `InvalidCall`."""
    first = unit.parts[0] if unit.parts else None
    if not isinstance(first, BytesPart) or int.from_bytes(first.data[:4], "little") != len(first.data) - 4:
        raise InvalidCall("the first part of a native unit is inline, and is exactly its header")
    call, _ = split_input(first.data)
    if unit.sealed or unit.fuel_limit != call.fuel_limit:
        raise InvalidCall(f"this native unit needs the fuel limit {call.fuel_limit} and no result commitment")
    return call
