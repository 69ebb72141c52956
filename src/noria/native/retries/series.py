"""The attempts of one call. Each is an ordinary paid unit."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec

from noria.client.files.inputs.details import with_details, with_present
from noria.functions.capture.large.stored import StoredValue
from noria.functions.results.decode import has_exited
from noria.jail.protocol.calls import FOLDER_BYTES_MAX, FUEL_PER_CORE_SECOND, PROGRAM, Call, pack_header
from noria.jail.protocol.outputs import has_folder, is_checkpoint, split_output, without_details, without_kept
from noria.market.requester.machine_wish import MachineWish
from noria.market.requester.units import Part, UnitProject, WorkUnit
from noria.native.bootstrap.misses import BROKEN, HOLE
from noria.native.connections.repeats import warn_of_repeat
from noria.native.files.details import CallDetails
from noria.native.joining.own_unit import joinable_unit_type
from noria.native.reports import CallReport
from noria.native.result import NativeResult
from noria.native.retries.outcome import has_failed, is_late, miners_of
from noria.native.retries.record import AttemptRecord
from noria.primitives.errors import InvalidOption
from noria.primitives.types import Address
from noria.work.errors import MalformedResult
from noria.work.files.manifest import EMPTY_FOLDER, Folder
from noria.work.files.source import FolderSource
from noria.work.guest.container import parse_raised
from noria.work.guest.decoder import MalformedValue
from noria.work.reports import split_prints
from noria.work.units.receipts import Receipt, Status

if TYPE_CHECKING:
    from noria.native.future import NativeFuture
    from noria.native.local import LocalJob
    from noria.native.project.frozen import FrozenProject
    from noria.native.thread import NativeJobThread

STALLS_MAX: Final = 2
"""One attempt without progress may have met a busy machine, or a slow start."""


@dataclass(slots=True, eq=False)
class AttemptSeries:
    """Orders a call's attempts, which differ only in their nonces and checkpoints.

    Attributes
    ----------
    call, payload, folder
        The header, the rest of the input, and the user's files.
    kind, label, is_next, secrets, retry_of, wish, failed_on, project
        See `WorkUnit`.
    values
        The large values in `folder`, whose files last only as long as these objects.
    details
        The times and execute bits of the user's files, if there are any.
    is_stuck
        Whether the last attempt has reached its time limit or its signal without a new checkpoint.
    frozen, sent
        What a detached call gets in place of a `project`, and the last attempt's files from this run.
    join
        Takes the unit in place of the job, if the call may share one.
    """

    job: NativeJobThread | LocalJob
    record: AttemptRecord
    retries: int
    call: Call
    payload: tuple[Part, ...]
    folder: FolderSource | None
    kind: Hashable
    label: str
    is_next: bool = False
    values: tuple[StoredValue, ...] = ()
    secrets: tuple[str, ...] = field(default=(), repr=False)
    retry_of: Receipt | None = None
    failed_on: tuple[Address, ...] = ()
    details: CallDetails | None = None
    is_stuck: bool = False
    wish: MachineWish = field(default_factory=MachineWish)
    join: Callable[..., None] | None = None
    project: UnitProject | None = None
    frozen: FrozenProject | None = None
    sent: Folder = EMPTY_FOLDER

    def order(self, future: NativeFuture[Any], *, is_bounded: bool = True) -> None:
        """Queue the next attempt, now or in the call's turn. See `JobThread.add`."""
        future.series = self
        future.record = self.record
        future.queue(partial(self._start, future, is_bounded))

    def _start(self, future: NativeFuture[Any], is_bounded: bool, has_waited: bool) -> None:
        if has_waited:
            self.join = None
            self._renew(future)
        call = msgspec.structs.replace(self.call, nonce=self.record.nonce)
        files = self._files()
        if call.checkpoint and files is not None and has_folder(files.folder, call.checkpoint_path):
            # The final slash tells the miner that a file cannot replace this checkpoint.
            call = msgspec.structs.replace(call, checkpoint=f"{call.checkpoint_path}/")
        detailed = files
        self.sent = files.folder if files else EMPTY_FOLDER
        if self.frozen is not None:
            files, detailed = None, self._with_project(self.frozen, files)
        elif files is not None and self.details is not None:
            detailed = self.details.added_to(files)
        unit = self.job.priced_unit(call, partial(self._unit, future, files, detailed))
        future.priced_cores = unit.fuel_limit // (call.seconds * FUEL_PER_CORE_SECOND)
        if future.resumed is not None:
            future.resumed.note_order(unit)
        if future.attempts:
            warn_of_repeat(call, f"a call of {future.function_name} has failed, and retries= runs it again")
        elif self.record.was_begun:
            event = f"an earlier run has begun a call of {future.function_name}, but has saved no result"
            warn_of_repeat(call, f"{event}. Unless a miner has kept it, it runs again")
        future.canceller = self.job.stop_unit
        future.unit = unit
        # The earlier calls that are still queued must reach the line before a later one gets its turn.
        unit.is_next = unit.is_next and not has_waited
        add = self.join or self.job.add
        add(unit, future, is_bounded=is_bounded or has_waited)

    def _with_project(self, frozen: FrozenProject, files: FolderSource | None) -> FolderSource | None:
        """Return a detached attempt's folder. One that an earlier run has ordered needs no new copy."""
        if (ordered := frozen.book.folder_of(self.record.nonce)) is not None:
            return ordered if ordered.folder.entries else None
        assert self.record.observer is not None
        details = self.details.present if self.details else b""
        files, details = frozen.added_to(files, details, self.call.project, self.record.observer.began)
        self.sent = files.folder
        return with_details(files, details, FOLDER_BYTES_MAX)

    def _renew(self, future: NativeFuture[Any]) -> None:
        """Take the versions that the call's turn has found, with their times."""
        assert future.turn is not None
        if self.folder is None:
            return
        self.folder = future.turn.renewed(self.folder)
        if self.details is not None:
            present = future.turn.present_in(self.folder.folder)
            self.details = CallDetails(with_present(self.details.present, present))

    def _unit(
        self, future: NativeFuture[Any], files: FolderSource | None, detailed: FolderSource | None, call: Call
    ) -> WorkUnit:
        """Return an attempt's unit, whose `detailed` folder has its `files` and their present times."""
        unit_type = WorkUnit if self.join is None else joinable_unit_type(self.payload)
        unit = unit_type(
            PROGRAM,
            (Part(pack_header(call), None), *self.payload),
            call.fuel_limit,
            on_result=future.receive,
            on_error=future.on_error,
            on_start=partial(self._begin, future) if call.connect else future.begin,
            on_wait=future.wait_again,
            kind=self.kind,
            is_next=self.is_next or future.attempts > 0,
            label=self.label,
            retry_of=self.retry_of,
            failed_on=self.failed_on,
            folder=detailed,
            secrets=self.secrets,
            wish=self.wish,
            project=self.project,
        )
        if files is not None and self.details is not None:
            unit.earlier_folders = partial(self.details.earlier_folders, files)
        return unit

    def _begin(self, future: NativeFuture[Any]) -> bool:
        """Begin an attempt with destinations, and leave a mark from which a later run learns of it."""
        # The order book of a detached job knows more exactly which calls run again.
        is_prepaid = future.resumed is not None and future.resumed.is_prepaid
        if not future.begin():
            return False
        if not is_prepaid:
            self.record.note_start()
        return True

    def has_failed(self, result: NativeResult) -> bool:
        """Return whether an attempt has raised, crashed or reached a limit."""
        return has_failed(self.call, result)

    def note_failure(self, result: NativeResult, report: CallReport) -> bool:
        """Record a failed attempt with its checkpoint, and return whether another is due.

        Raises
        ------
        OSError, ChunkUnavailable
            If this machine cannot store them.
        """
        checkpoint = self._new_checkpoint(result)
        self.is_stuck = bool(self.call.checkpoint) and is_late(result, report) and not checkpoint
        stalls = self.record.stalls + 1 if self.is_stuck else 0
        is_due = self.record.retried < self.retries and stalls < STALLS_MAX and _may_pass(result, report)
        self.record.note_failure(checkpoint, result.log, is_final=not is_due, stalls=stalls)
        self.retry_of = result.replicas[0].receipt if result.replicas else None
        # An attempt that has saved progress shows that its machine can run the call.
        self.failed_on = () if checkpoint else (*self.failed_on, *miners_of(result))
        return is_due

    def _new_checkpoint(self, result: NativeResult) -> FolderSource | None:
        if result.files is None:
            return None
        returned = replace(result.files, folder=without_kept(result.files.folder, self.call))
        if not is_checkpoint(returned.folder, self.call):
            return None
        given = self._files()
        name = self.call.checkpoint_path
        before = [] if given is None else without_details(given.folder.entries, name)
        # New times alone are no progress, and neither is the empty folder with which a call starts.
        return None if without_details(returned.folder.entries, name) == before else returned

    def _files(self) -> FolderSource | None:
        """Return the user's files, in which the latest checkpoint replaces a file or folder of its name."""
        own = self.folder if self.folder is not None and self.folder.folder.entries else None
        name = self.call.checkpoint_path
        for each in own.folder.entries if own is not None and name else ():
            if self.call.checkpoint.startswith(f"{each.path}/"):
                raise InvalidOption(
                    "checkpoint", f"needs a folder {each.path!r}, but the call gets such a file"
                )
        checkpoint = self.record.checkpoint
        if checkpoint is None or not is_checkpoint(checkpoint.folder, self.call):
            return own
        if own is None:
            return checkpoint
        others = [each for each in own.folder.entries if not _overlaps(each.path, name)]
        folder = Folder([*others, *checkpoint.folder.entries], bytes_max=FOLDER_BYTES_MAX)
        return FolderSource(folder, {**own.places, **checkpoint.places}, kept=own.kept)


def _overlaps(path: str, checkpoint: str) -> bool:
    """Return whether an entry is the checkpoint, lies in it, or is an empty folder above it."""
    one = f"{path.removesuffix('/')}/"
    other = f"{checkpoint}/"
    return one.startswith(other) or other.startswith(one)


def _may_pass(result: NativeResult, report: CallReport) -> bool:
    """Return whether another attempt could succeed. A value that cannot be sent now never can."""
    if result.status != Status.OK:
        return result.status != Status.OUTPUT_LIMIT
    if report.missed(HOLE, BROKEN):
        return False
    stdout = split_output(result.output)[0]
    try:
        stdout = split_prints(stdout)[1]
        # Handlers of the signal often end with ``sys.exit(0)``, but the function has no result yet.
        is_finished = has_exited(stdout) and not report.is_signalled
        return parse_raised(stdout[9:]).kind != "noria:UnencodableValue" and not is_finished
    except (MalformedValue, MalformedResult):
        return False
