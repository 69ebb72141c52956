"""What a verified job sends to one miner next: the program, blobs, folders and orders. It does no I/O."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from noria.market import messages
from noria.market.messages import Order, Ordered
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.assignment.connection import MinerRefused
from noria.market.requester.assignment.folders import MinerFolders, blockers, source_of
from noria.market.requester.assignment.pace import ORDER_UNITS, Pace
from noria.market.requester.assignment.replicas import MinerReplicas
from noria.market.requester.assignment.runtimes import MinerRuntimes
from noria.market.requester.scheduling.links import AssignmentEvents
from noria.market.requester.units import Replica
from noria.work.files.manifest import Folder
from noria.work.files.source import ChunkUnavailable, FolderSource
from noria.work.units.ids import BlobId

if TYPE_CHECKING:
    from noria.market.requester.assignment.state import AssignmentState

REORDER_SECONDS: Final = 0.25
"""Delay before repeating an order that the miner refused temporarily."""
ROOM_CHECK_SECONDS: Final = 0.05
"""How often the sender looks for new work while a folder waits for room."""
PROGRAM_REUPLOADS: Final = 8
"""How often the program is uploaded again to a miner that reports it missing."""
ORDER_BYTES_MAX: Final = messages.MESSAGE_BYTES_MAX - (256 << 10)
UNIT_OVERHEAD_BYTES: Final = 256
ORDER_UPLOAD_BYTES: Final = 4 << 20
"""An order takes no further unit after this many bytes of new blobs. The miner can then begin, and it may
unpin the blobs of a unit that has not been ordered yet."""


class AssignmentOrders:
    """The sending half of an `AssignmentState`: it decides which upload or order the miner gets next.

    It does no I/O. An `OrderSender` sends what it returns, and hands back the answers.
    """

    def __init__(
        self,
        assignment: AssignmentState,
        channel: MinerChannel,
        replicas: MinerReplicas,
        pace: Pace,
        events: AssignmentEvents,
    ) -> None:
        self.channel = channel
        self.claimant = channel.claimant
        self.terms = channel.terms
        self.folders = MinerFolders(channel.clock)
        self.runtimes = MinerRuntimes(channel.clock)
        self._assignment = assignment
        self._replicas = replicas
        self._pace = pace
        self._events = events
        self._clock = channel.clock
        self.uploaded: set[bytes] = set()
        self._reuploads_left = PROGRAM_REUPLOADS
        self._order_at = 0.0

    def on_welcome(self) -> None:
        """Forget all uploads, because the miner may have restarted."""
        self.uploaded.clear()
        self.folders.on_welcome()
        self.runtimes.on_welcome()

    # ------------------------------------------------------------ folders

    def next_upload(self) -> FolderSource | None:
        """Return the folder to upload now, if any."""
        first = self.folders.first_waiting(self._replicas.to_order.values())
        source = None if first is None or self.folders.must_wait else source_of(first)
        return None if source is None or self.folders.objection(source.folder) else source

    def needs(self, folder: Folder) -> bool:
        """Return whether an upload should continue."""
        return not self.folders.objection(folder) and any(
            replica.state.folder == folder.id for replica in self._replicas.to_order.values()
        )

    def on_chunk(self, folder: Folder) -> None:
        """Record that the miner has stored a chunk."""
        self.folders.on_chunk(folder)
        self.channel.answered_at = self._clock()

    def on_folder_uploaded(self, folder: Folder, size: int) -> None:
        """Record that the miner has all chunks of a folder, after an upload of `size` bytes."""
        self.folders.on_uploaded(folder, self._replicas.all.values())
        replicas = [each for each in self._replicas.to_order.values() if each.state.folder == folder.id]
        self._events.on_uploaded(replicas, size)

    def on_no_room(self, folder: Folder, message: str) -> None:
        """Wait until the miner has room for a folder, and cancel the units that would block it for ever."""
        units = (each.state.unit for each in self._sent())
        is_held = any(unit and (unit.folder or any(part.blob for part in unit.parts)) for unit in units)
        self.folders.on_no_room(folder, message, is_held=is_held or bool(self._replicas.downloading))
        if (first := self.folders.first_waiting(self._replicas.to_order.values())) is not None:
            self._give_back(blockers(self._holders(), first))

    def _sent(self) -> list[Replica]:
        return [each for each in self._replicas.uncancelled() if each.number not in self._replicas.to_order]

    def _holders(self) -> list[Replica]:
        return [each for each in self._sent() if each.state.folder is not None]

    def on_unreadable(self, source: FolderSource, error: ChunkUnavailable) -> None:
        """Give up the replicas that wait for a file which has changed on this machine."""
        for replica in [each for each in self._replicas.to_order.values() if source_of(each) is source]:
            self._assignment.cancel(replica)
            self._events.on_unreadable(replica, error)
        self._events.fill()

    def return_refused(self) -> None:
        """Give back the replicas whose runtimes or folders the miner refuses. No order may be in flight."""
        if self.runtimes.problem:
            named = ((each, each.state.runtime) for each in self._replicas.to_order.values())
            self._give_back([each for each, runtime in named if runtime and self.runtimes.objection(runtime)])
        if self.folders.problem:
            sources = ((each, source_of(each)) for each in self._replicas.to_order.values())
            self._give_back(
                [each for each, source in sources if source and self.folders.objection(source.folder)]
            )

    def _give_back(self, replicas: list[Replica]) -> None:
        for replica in replicas:
            self._assignment.cancel(replica)
            self._events.on_returned(replica)
        if replicas:
            self._events.fill()

    # ------------------------------------------------------------ orders

    def order_delay(self) -> float | None:
        """Return the seconds to wait before the next order; None if there is nothing to order."""
        if self.runtimes.next_question() is not None:
            return 0.0
        if not self._replicas.to_order:
            return None
        if self.folders.must_wait and not self.folders.orderable(self._replicas.to_order.values()):
            return ROOM_CHECK_SECONDS
        if (backoff := self._order_at - self._clock()) > 0:
            return backoff
        if len(self._replicas.to_order) >= ORDER_UNITS and not any(
            replica.state.folder for replica in self._replicas.to_order.values()
        ):
            return 0.0
        return self._pace.batching_delay(len(self._replicas.all) - len(self._replicas.to_order))

    def next_replicas(self) -> list[Replica]:
        """Return the oldest queued replicas that fit in one order."""
        chosen: list[Replica] = []
        size = 0
        uploads: dict[BlobId, int] = {}
        # On a slow line, a large order would hold up the polls and the miner's first unit.
        window = self.channel.up.window
        for replica in self.folders.orderable(self._replicas.to_order.values())[: messages.UNITS_MAX]:
            if (unit := replica.state.unit) is None:
                self._replicas.forget(replica.number)
                continue
            size += UNIT_OVERHEAD_BYTES + sum(len(part.data) for part in unit.parts if part.blob is None)
            if (source := self.folders.inline_source(replica)) is not None:
                size += len(source.folder.manifest) + source.folder.size
            if chosen and size > min(ORDER_BYTES_MAX, window):
                break
            chosen.append(replica)
            uploads |= {blob: len(data) for blob, data in self.missing_blobs(replica)}
            if sum(uploads.values()) >= min(ORDER_UPLOAD_BYTES, window):
                break
        return chosen

    def missing_module(self) -> bytes | None:
        """Return the program if it must be uploaded before the next order."""
        return None if self.terms.program in self.uploaded else self.terms.module

    def missing_blobs(self, replica: Replica) -> Iterator[tuple[BlobId, bytes]]:
        """Yield the blobs to upload for a replica; none if its unit has ended."""
        for part in replica.state.unit.parts if replica.state.unit else ():
            if part.blob is not None and part.blob not in self.uploaded:
                yield part.blob, part.data

    def needs_blob(self, blob: BlobId) -> bool:
        """Return whether an upload should continue."""
        units = (replica.state.unit for replica in self._replicas.to_order.values())
        return any(part.blob == blob for unit in units if unit is not None for part in unit.parts)

    def on_blob_refused(self, replica: Replica, refusal: MinerRefused) -> bool:
        """Let a replica wait for room, or give it up at this miner; return False if the session must end."""
        is_busy_with_folders = refusal.name == "busy" and bool(self._holders())
        if refusal.name == "malformed":
            self._refuse(replica, str(refusal).removeprefix("malformed: "))
        elif refusal.name == messages.NO_ROOM or is_busy_with_folders:
            self._wait_for_room(replica)
        else:
            return False
        return True

    def _wait_for_room(self, replica: Replica) -> None:
        self._order_at = self._clock() + REORDER_SECONDS
        self._give_back(blockers(self._holders(), replica))
        if self.channel.to_acknowledge:
            self.channel.has_news.set()

    def _refuse(self, replica: Replica, message: str) -> None:
        if replica.number in self._replicas.to_order:
            self._on_unit_refused(replica, "input-too-large", message)
            self._events.fill()

    def on_uploaded(self, blob: bytes) -> None:
        """Record that the miner has the blob or program with this id."""
        self.uploaded.add(blob)

    def next_order(self, replicas: list[Replica]) -> Order | None:
        """Return the order for these replicas, up to one that needs an upload; None if it would be empty."""
        units = []
        for replica in replicas:
            if (unit := replica.state.unit) is not None and replica.number in self._replicas.to_order:
                files = self.folders.pack(replica)
                if files is None and not self.folders.is_ready(replica):
                    break
                parts = [part.message() for part in unit.parts]
                commits = replica.needs_commitment
                folder = replica.state.folder
                runtime = replica.state.runtime
                units.append(
                    messages.Unit(replica.number, unit.fuel_limit, parts, commits, folder, runtime, files)
                )
                replica.sent_at = self._clock()
        self._replicas.ordering = {unit.number for unit in units}
        return (
            Order(self.terms.job, self.claimant.index, units, self._assignment.next_voucher())
            if units
            else None
        )

    def on_ordered(self, order: Order, answer: Ordered) -> None:
        """Apply the miner's answer to an order."""
        self.channel.answered_at = self._clock()
        self._replicas.ordering.clear()
        refusals = {each.number: each for each in answer.refused}
        self._assignment.on_accepted(sum(unit.number not in refusals for unit in order.units))
        for unit in order.units:
            refusal = refusals.get(unit.number)
            self._replicas.to_order.pop(unit.number, None)
            if unit.number in self._replicas.to_cancel:
                if refusal is None:
                    # The cancellation may have overtaken the order, so send it again.
                    self.channel.has_news.set()
                else:
                    self._replicas.forget(unit.number)
            elif refusal is not None and unit.number in self._replicas.all:
                self._on_unit_refused(self._replicas.all[unit.number], refusal.reason, refusal.message)
            elif (replica := self._replicas.all.get(unit.number)) and replica.reveal_requested:
                # A miner that has restarted ignores a request that overtakes the repeated order.
                self._assignment.reveal(replica)
        if refusals:
            self._events.fill()

    def _on_unit_refused(self, replica: Replica, reason: str, message: str) -> None:
        if reason == "blob-missing":
            self.uploaded.clear()
        is_temporary = reason in ("full", "unpaid", "blob-missing")
        if (source := source_of(replica)) is not None:
            if reason in (messages.FOLDER_MISSING, messages.NO_ROOM):
                # The answer to the manifest tells what is missing, or whether to wait.
                self.folders.on_lost(replica)
                is_temporary = True
            elif reason == messages.FOLDER_REFUSED:
                self.folders.on_refused(source.folder, message)
                is_temporary = True
        if reason == messages.RUNTIME_REFUSED and replica.state.runtime is not None:
            self.runtimes.on_refused(replica.state.runtime, message)
            is_temporary = True
        if is_temporary or (reason == "program" and self.retry_program()):
            self._order_at = self._clock() + REORDER_SECONDS
            self._assignment.order(replica)
        elif reason in ("closing", "program"):
            self._assignment.on_miner_unable(replica, reason, message)
        else:
            # number-taken is not about the unit: its result was acknowledged before a disconnect, or the
            # miner is mistaken.
            self._replicas.forget(replica.number)
            self._assignment.on_not_run(replica, reason, message, refused=reason != "number-taken")

    def retry_program(self) -> bool:
        """Schedule another upload of the program; return False if that cannot help."""
        if self.terms.program in self.uploaded and self._reuploads_left:
            self._reuploads_left -= 1
            self.uploaded.discard(self.terms.program)
        return self.missing_module() is not None
