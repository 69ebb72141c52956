"""The calls of one ``submit`` or ``map``, as a resume folder knows them."""

from __future__ import annotations

import glob
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future
from contextlib import nullcontext
from functools import partial
from typing import Any, Final

import msgspec

from noria.client.files.output import FilesOnDisk
from noria.client.files.renaming import Renaming, unaliased
from noria.client.files.report import FileReport
from noria.client.files.unit_files import UnitFiles
from noria.client.graph.dependant import DependantFuture
from noria.client.notebook.futures import ShownFuture
from noria.client.resume.errors import RunChanged
from noria.client.resume.identity.fingerprint import Fingerprint
from noria.client.resume.identity.sandbox import SandboxIdentity
from noria.client.resume.reader import StoredResultDecoder
from noria.client.resume.reuse import Neighbours, ReusedResult, StoredReview
from noria.client.resume.run import ResumeSession
from noria.client.resume.stored import StoredResult
from noria.client.resume.tables import KeyedCall
from noria.client.resume.tier import ResumeTier
from noria.functions.captured import Arguments
from noria.market.call_usage import usage_in
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.primitives.hashes import blake3
from noria.primitives.text import log_text
from noria.primitives.types import Wei
from noria.primitives.voice import warn
from noria.work.files.manifest import EMPTY_FOLDER
from noria.work.files.source import FolderSource
from noria.work.units.logs import LOG_BYTES_MAX, marked


class ResumedFunction:
    """The function of one ``submit`` or ``map``, which gives its calls their keys and stored results.

    Raises
    ------
    RunChanged
        If the folder has results of another version.
    CannotTravel, UnencodableValue
        Here and in `keyed`, as in ``submit``.
    """

    def __init__(self, run: ResumeSession, tier: ResumeTier, fn: object) -> None:
        run.check_open()
        self.run = run
        self.identity = run.old_keys.identity(tier, fn)
        self.name = self.identity.name
        self.reader = StoredResultDecoder(tier, self.name, fn)
        bound, self._fingerprint = self.identity.call((), {})
        self._digest = blake3(f"{tier.name} {self.name} ".encode(errors="replace") + bound)
        run.admit(self.name, self._digest, self._fingerprint)

    def keyed(self, arguments: Arguments, files: FolderSource | None, renaming: Renaming) -> KeyedCall:
        """Count a call, and return its key and fingerprint."""
        digest, fingerprint = self.identity.call(*arguments)
        self.reader.note_sets(*arguments)
        folder = files.folder.id if files is not None and files.folder.entries else b""
        inputs = None
        if self.run.edits is not None and files is not None:
            inputs = self.run.edits.inputs(self._digest, digest, files.folder)
            folder = inputs.id
        present = folder
        if self.run.sees_project and (project := self.run.values.project):
            # A call keeps the key that it first had, because it may itself make or change a file that it
            # names. What it has observed decides whether its result is outdated.
            name = blake3(
                self._digest + digest + project.unserved_id(files.folder if files else EMPTY_FOLDER)
            )
            folder = self.run.folder.fact(f"files of {name.hex()}", folder)
        # A native call can draw in any library or program.
        may_draw = not isinstance(self.identity, SandboxIdentity) or self.identity.may_draw
        key = self.run.next_key(
            self._digest, blake3(self._digest + digest + folder), fingerprint, may_draw=may_draw
        )
        call = KeyedCall(self._digest, digest, key, fingerprint, folder, renaming, inputs=inputs)
        call.has_other_files = folder != present
        self.run.old_keys.add_numbered_key(call, self.identity, arguments, files)
        return call

    def unkeyed(self) -> KeyedCall:
        """Return a placeholder for a call that cannot be sent, and whose unit will report the error."""
        key = self.run.next_key(self._digest, self._digest, Fingerprint({}))
        return KeyedCall(self._digest, b"", key, self._fingerprint)

    def reused(
        self, call: KeyedCall, values: Sequence[object], kind: type[Future[Any]], files: UnitFiles
    ) -> Future[Any] | None:
        """Return a finished future with the properties of `kind`, or None if the call must run."""
        call.began = self.run.tick()
        self.run.look_up(self.name, call)
        try:
            review = partial(self.review, lambda: (files.inputs, files.renaming))
            reused = self.take(call, values, {0: values}, review)
        except FileExistsError as error:
            failed: DependantFuture[Any] = DependantFuture(kind)
            failed.abandon(error.with_traceback(None))
            return failed
        if reused is None:
            return None
        if files.prints is not None:
            files.prints.output.write(reused.printed, files.renaming)
        return ReusedFuture(reused, self.reader.tier, self.name)

    def take(
        self, call: KeyedCall, values: Sequence[object], neighbours: Neighbours, review: StoredReview
    ) -> ReusedResult | None:
        """See `StoredValues.take`."""
        try:
            return self.run.values.take(self.reader, call, values, neighbours, review)
        except RunChanged as error:
            raise self.run.refusal(call, str(error)) from None

    def review(
        self,
        files: Callable[[], tuple[FolderSource | None, Renaming]],
        written: Collection[str],
        stored: FileReport,
    ) -> None:
        """Judge a stored call's lookups like a new one's. The files that it has `written` have come later."""
        own = set(map(glob.escape, written))
        patterns = [one for one in stored.inputs([]) if unaliased(one) not in own]
        if patterns:
            review = self.run.lookups.review_of(self.name, self._digest, *files())
            report = FileReport(
                patterns, rooted=[one for one in stored.rooted if one not in own], is_observed=True
            )
            for category, text in review(written, report).items():
                warn(text, category, may_raise=False)


class _NoLock(nullcontext[None]):
    """A lock that does nothing, for a future that never changes. A real one would double its size."""

    def acquire(self) -> None:
        """Do nothing. `concurrent.futures.wait` calls this."""

    release = acquire


_NO_LOCK: Final[Any] = _NoLock()


class ReusedFuture(ShownFuture[Any]):
    """A finished future whose result comes from the resume folder.

    It has the properties of the executor's other futures. They describe the earlier run, except that `cost`
    is 0. A script may hold 100,000 of these, so they are kept small.
    """

    is_reused = True
    cost = Wei(0)
    attempts = 0
    checkpoint = None

    def __init__(self, reused: ReusedResult, tier: ResumeTier, name: str) -> None:
        super().__init__()
        # As objects, the receipts would be several times as large.
        self._stored = msgspec.msgpack.encode(StoredResult.of(reused.result))
        self._printed = reused.log
        self._files = reused.files
        self._tier = tier
        self._name = name
        self.fuel = reused.result.fuel
        self.seconds = reused.result.seconds
        self.paths = reused.paths
        self.set_result(reused.value)
        self._condition = _NO_LOCK

    @property
    def receipt(self) -> object:
        """The receipt of the unit that ran the call."""
        return self._tier.receipt(self._name, self._known())

    @property
    def peak_memory_bytes(self) -> int | None:
        """The most memory that the native unit held, or None."""
        result = self._known()
        return usage_in(result.log, result.program).peak_memory_bytes

    @property
    def cpu_seconds(self) -> float | None:
        """The processor time of the native unit, or None."""
        result = self._known()
        return usage_in(result.log, result.program).cpu_seconds

    @property
    def log(self) -> str:
        """The unit's printed output, with control characters escaped."""
        return log_text(marked(self._printed, LOG_BYTES_MAX).decode("utf-8", errors="replace"))

    @property
    def files(self) -> Mapping[str, bytes]:
        """The files that the call wrote, by path."""
        return FilesOnDisk(self.paths) if self._files is None else self._files

    def stop(self) -> bool:
        """Return False, because the call has ended."""
        return False

    def _known(self) -> VerifiedResult:
        return msgspec.msgpack.decode(self._stored, type=StoredResult).result(VerifiedResult)
