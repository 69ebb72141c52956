"""The calls of one ``submit`` or ``map``, as a resume folder knows them."""

from __future__ import annotations

import glob
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from typing import Any

from noria.client.files.renaming import Renaming, unaliased
from noria.client.files.report import FileReport
from noria.client.files.unit_files import UnitFiles
from noria.client.graph.dependant import DependantFuture
from noria.client.resume.future import ReusedFuture
from noria.client.resume.identity.fingerprint import NORIA, Fingerprint, FunctionIdentity
from noria.client.resume.identity.released import BootstrapIdentity
from noria.client.resume.numbered_paths import numbered_arguments, numbered_folder
from noria.client.resume.reader import StoredResultDecoder
from noria.client.resume.reuse import ReusedResult
from noria.client.resume.run import ResumeSession
from noria.client.resume.tables import KeyedCall, ResumeTables
from noria.client.resume.tier import ResumeTier
from noria.functions.captured import Arguments
from noria.primitives.hashes import blake3
from noria.primitives.voice import warn
from noria.work.files.source import FolderSource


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
        self.identity = _identity_in(run.tables, tier, fn)
        self.name = self.identity.name
        self.reader = StoredResultDecoder(tier, self.name, fn)
        bound, self._fingerprint = self.identity.call((), {})
        self._digest = blake3(f"{tier.name} {self.name} ".encode(errors="replace") + bound)
        run.admit(self.name, self._digest, self._fingerprint)

    def keyed(self, arguments: Arguments, files: FolderSource | None, renaming: Renaming) -> KeyedCall:
        """Count a call, and return its key and fingerprint."""
        digest, fingerprint = self.identity.call(*arguments)
        folder = files.folder.id if files is not None and files.folder.entries else b""
        inputs = None
        if self.run.edits is not None and files is not None:
            inputs = self.run.edits.inputs(self._digest, digest, files.folder)
            folder = inputs.id
        key = self.run.next_key(self._digest, blake3(self._digest + digest + folder), fingerprint)
        call = KeyedCall(self._digest, digest, key, fingerprint, folder, renaming, inputs=inputs)
        if renaming.names and self.run.tables.has_numbered_paths:
            former = self.numbered_digest(arguments, files, renaming) + numbered_folder(files, renaming)
            call.numbered_key = self.run.next_numbered_key(blake3(self._digest + former))
            # The old names mixed up only paths that existed. A call without such a path has a correct result
            # under its old key, and keeps that key.
            if renaming.names.keys().isdisjoint(renaming.existing) and self.run.tables.rows(
                call.numbered_key
            ):
                call.key = call.numbered_key
                call.numbered_key = b""
        return call

    def numbered_digest(self, arguments: Arguments, files: FolderSource | None, renaming: Renaming) -> bytes:
        """Return the digest that arguments had with `numbered_paths`."""
        return self.identity.call(*numbered_arguments(arguments, files, renaming))[0]

    def unkeyed(self) -> KeyedCall:
        """Return a placeholder for a call that cannot be sent, and whose unit will report the error."""
        key = self.run.next_key(self._digest, self._digest, Fingerprint({}))
        return KeyedCall(self._digest, b"", key, self._fingerprint)

    def reused(
        self, call: KeyedCall, values: Sequence[object], kind: type[Future[Any]], files: UnitFiles
    ) -> Future[Any] | None:
        """Return a finished future with the properties of `kind`, or None if the call must run."""
        self.run.look_up(self.name, call)
        try:
            reused = self.run.values.take(self.reader, call, values, {0: values})
        except FileExistsError as error:
            failed: DependantFuture[Any] = DependantFuture(kind)
            failed.abandon(error.with_traceback(None))
            return failed
        if reused is None:
            return None
        self.review(reused, lambda: (files.inputs, files.renaming))
        if files.prints is not None:
            files.prints.output.write(reused.printed, files.renaming)
        return ReusedFuture(reused, self.reader.tier, self.name)

    def review(self, reused: ReusedResult, files: Callable[[], tuple[FolderSource | None, Renaming]]) -> None:
        """Warn if a reused call has missed a file that this machine has. Its own files have come later."""
        own = set(map(glob.escape, reused.paths))
        patterns = [one for one in reused.report.inputs([]) if unaliased(one) not in own]
        if patterns:
            review = self.run.lookups.review_of(self.name, self._digest, *files())
            report = FileReport(
                patterns, rooted=[one for one in reused.report.rooted if one not in own], is_observed=True
            )
            for category, text in review(reused.paths, report).items():
                warn(text, category, may_raise=False)


def _identity_in(tables: ResumeTables, tier: ResumeTier, fn: object) -> FunctionIdentity:
    """Return the identity under which release 0.4.0 has stored a function, or else its present one."""
    present = tier.identity(fn)
    released = tier.old_identity(fn, present) or present
    for digest in tables.bootstraps:
        identity = BootstrapIdentity(released, digest)
        if tables.has_version(identity.call((), {})[1]):
            return identity
    # Calls that may read their worker's id run again, but only their old form shows that they are unchanged.
    if released is not present and not tables.has_version(present.call((), {})[1]):
        for former in tables.with_equal_ids(released.call((), {})[1]):
            if tables.has_version(former):
                return BootstrapIdentity(released, former.parts[NORIA])
    return present
