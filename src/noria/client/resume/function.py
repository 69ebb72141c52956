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
from noria.client.resume.identity.fingerprint import Fingerprint
from noria.client.resume.reader import StoredResultDecoder
from noria.client.resume.reuse import ReusedResult
from noria.client.resume.run import ResumeSession
from noria.client.resume.tables import KeyedCall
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
        self.identity = run.old_keys.identity(tier, fn)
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
