"""One executor's use of a resume folder: it gives calls their keys, and notices changed functions.

An attribute named ``run`` holds a `ResumeSession`, except in `checks.py`, where it is that session's random
id. One run of a script (`program.ScriptRun`) may have several executors, and so several sessions.
"""

from __future__ import annotations

import os
import sys
import threading
import weakref
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, Final

from noria.client.files.executor_files import AnyPath, ExecutorFiles
from noria.client.random_streams import KEY_BYTES, RandomStreams
from noria.client.resume.checks import ReuseChecks
from noria.client.resume.edits import EditHistory
from noria.client.resume.errors import RunChanged
from noria.client.resume.folder import open_folder
from noria.client.resume.identity.fingerprint import Fingerprint
from noria.client.resume.old_keys import EQUAL_IDS, EQUAL_IDS_NOTICE, NUMBERED_NOTICE, NUMBERED_PATHS, OldKeys
from noria.client.resume.option import Changed
from noria.client.resume.outputs import OutputTracker, warn_of_stale
from noria.client.resume.program import counts_of_run, current_script_run
from noria.client.resume.report import AGAIN, ReuseReport
from noria.client.resume.reuse import StoredValues
from noria.client.resume.tables import CallRow, KeyedCall, ResumeTables, call_key
from noria.market.requester.lifecycle.warnings import ResultsCorrected
from noria.market.requester.machine_names import machine_name
from noria.market.requester.verification.policy import VerificationPolicy
from noria.primitives.hashes import blake3
from noria.primitives.voice import warn

if TYPE_CHECKING:
    from noria.market.requester.status import JobView

CHANGES_MAX: Final = 5
_COUNTING: Final = threading.Lock()
KEEP: Final = ', or changed="keep" if their results are still right'
NO_KEEP: Final = '. "keep" could mix them up, because only code or variables tell some of them apart'
NEW_NAME_NOTICE: Final = (
    "all calls of {name} will run, because the saved results belong to other functions or bound arguments: "
    "if you have only renamed it, restore its name to reuse them"
)


class ResumeSession:
    """One executor's use of a resume folder: it counts calls, looks them up, and notices changed code.

    It holds the folder until `close`, or until it is collected. Any thread may call the methods.

    Parameters
    ----------
    resume, changed
        The executor's options.
    files, streams
        The executor's files and random streams.
    policy
        How its job checks results; None on this machine.

    Attributes
    ----------
    withdraw
        Set by an executor that prepays its units: cancels an earlier run's unit, given its nonce.
    view
        Set by an executor that may have audits: returns its job's snapshot.
    banned_notice
        After `close`: says that reused results came from a miner that is now banned; empty if none did.
    open_units
        The native units that have not ended.
    asked
        With `withdraw`: the keys of the calls that this executor has made.
    keys
        The key of each future of ``submit``.
    origins
        With ``writes=``: what identifies the call of each such future, whatever the places hold.

    Raises
    ------
    ResumeError
        If the folder cannot be used.
    """

    def __init__(
        self,
        resume: AnyPath,
        changed: Changed,
        files: ExecutorFiles,
        streams: RandomStreams,
        policy: VerificationPolicy | None,
    ) -> None:
        self.changed = changed
        self.folder = open_folder(resume)
        self._unlock = weakref.finalize(self, self.folder.close)
        # Calls may still end while the interpreter exits.
        self._unlock.atexit = False
        self.tables = ResumeTables(self.folder)
        self.old_keys = OldKeys(self.folder, self.tables)
        self.checks = ReuseChecks(self.folder, policy)
        self.report = ReuseReport(os.fspath(resume))
        weakref.finalize(self, self.report.say)
        self.script = current_script_run()
        self.script.executors += 1
        self.outputs: OutputTracker | None = None
        if files.output is not None:
            superseded = self.folder.private / "superseded"
            self.outputs = OutputTracker(files.output, superseded, self.tables, self.script, self.report)
            self.outputs.replaces_all = changed == "rerun"
            self.outputs.watch(self.folder.id)
        self.sees_project = files.project is not None
        writer = None if self.sees_project else files.writer
        self.edits = (
            EditHistory(self.folder, self.tables, self.old_keys, writer, self.report, self.script.id)
            if writer
            else None
        )
        self.lookups = files.lookups
        self.values = StoredValues(
            self.tables,
            self.checks,
            self.outputs,
            writer,
            self.edits,
            self.report,
            changed,
            streams,
            files.allowed,
        )
        self.withdraw: Callable[[bytes], object] | None = None
        self.view: Callable[[], JobView | None] = lambda: None
        self.banned_notice = ""
        self.open_units: set[object] = set()
        self.asked: set[bytes] = set()
        self.keys: weakref.WeakKeyDictionary[Future[Any], bytes] = weakref.WeakKeyDictionary()
        self.origins: weakref.WeakKeyDictionary[Future[Any], bytes] = weakref.WeakKeyDictionary()
        # Without a seed, the folder keeps its first salt. A later run thus repeats its streams, while
        # executors with other folders draw other numbers.
        salt = streams.next_key(b"resume")
        self._salt = salt if streams.is_seeded else self.folder.fact("salt", salt)
        self._owner = os.getpid()
        self._is_seeded = streams.is_seeded
        self._counts = Counter[bytes]()
        """By a call's digest: how often this executor has made it."""
        self._run_counts = counts_of_run(self.folder.id)
        self._functions: set[bytes] = set()
        self._stored_functions = self.tables.paid_functions()
        self._unused_functions = self._stored_functions - self.script.functions
        self._refusals: dict[bytes, str] = {}
        self._is_interrupted = False

    def check_open(self) -> None:
        """Raise `RuntimeError` after `close` or in a forked process."""
        if os.getpid() != self._owner:
            raise RuntimeError(
                f"this executor belongs to process {self._owner}; create a new one after a fork"
            )
        if not self._unlock.alive:
            raise RuntimeError("cannot schedule new futures after shutdown")

    def admit(self, name: str, function: bytes, fingerprint: Fingerprint) -> None:
        """Raise `RunChanged` at the first use of a changed function, even if its arguments are new."""
        if function in self._refusals:
            raise RunChanged(self._refusals[function])
        # The name of a lambda does not say whether it is the same function.
        is_checked = self.changed is None and function not in self._functions and "<lambda>" not in name
        if is_checked:
            forms = [fingerprint, *self.old_keys.with_equal_ids(fingerprint)]
            if former := self.tables.replaced_version(function, forms):
                raise RunChanged(self._change(name, function, fingerprint, former))
        self._functions.add(function)
        self.tables.add_version(function, fingerprint)
        self._note_new_name(name, function)

    def _note_new_name(self, name: str, function: bytes) -> None:
        """Say once that a function may be a renamed one: it has no results, while an unused one has."""
        self.script.functions.add(function)
        self._unused_functions.discard(function)
        if self._unused_functions and function not in self._stored_functions:
            self._unused_functions.clear()
            self.report.announce(NEW_NAME_NOTICE.format(name=name))

    def next_key(
        self, function: bytes, call: bytes, fingerprint: Fingerprint, *, may_draw: bool = False
    ) -> bytes:
        """Return a key that covers a call's digest, and how often that came before.

        If the call `may_draw` unseeded numbers, earlier executors count too, so that it gives a new sample.
        """
        with _COUNTING:
            total, first = self._run_counts.get(call, (0, fingerprint.digest))
            self._run_counts[call] = total + 1, first
            count = total if may_draw and not self._is_seeded else self._counts[call]
            self._counts[call] += 1
        # Equal calls with different fingerprints, such as closures from a loop, differ only in their order.
        # ``changed="keep"`` could swap their results, so `look_up` will refuse it.
        if first != fingerprint.digest:
            self.tables.add_variants(function)
        return call_key(call, count + 1)

    def tick(self) -> int:
        """Return the value of `KeyedCall.began` for the calls that are submitted now."""
        return self.values.project.tick() if self.values.project else 0

    def stream(self, call: KeyedCall) -> bytes:
        """Return the key of a call's random stream. It must not depend on which other calls run."""
        return blake3(self._salt + call.key)[:KEY_BYTES]

    def look_up(self, name: str, call: KeyedCall) -> None:
        """Find what earlier runs have left for a call, or raise `RunChanged`."""
        if self.outputs is not None:
            self.script.keys.add(call.key)
        if self.withdraw is not None:
            self.asked.add(call.key)
        rows = self.tables.rows(call.key)
        if call.numbered_key and self.tables.rows(call.numbered_key):
            self._replace_numbered(call, is_new=not rows)
        equal = (row for row in rows if row.fingerprint == call.fingerprint.digest)
        # A unit that another version has continued belongs to neither version, even if the change is undone.
        call.earlier = next((row for row in equal if not self.tables.is_mixed(row.seed)), None)
        if self.changed == "rerun" or (call.earlier is not None and self._is_progress(call.earlier)):
            return
        # This version has nothing worth keeping. If another version has, the user must decide about it.
        call.earlier = next(filter(self._is_progress, rows), None)
        if call.earlier is None or (self.changed == "keep" and not self.tables.has_variants(call.function)):
            return
        unchanged = {former.digest for former in self.old_keys.with_equal_ids(call.fingerprint)}
        if any(row.fingerprint in unchanged for row in rows):
            self._replace_equal_ids(call)
            return
        message = self._change(name, call.function, call.fingerprint, call.earlier.fingerprint)
        raise self.refusal(call, message)

    def refusal(self, call: KeyedCall, message: str) -> RunChanged:
        """Return a `RunChanged`, and have `admit` raise it at every later use of the function.

        The refused call has been counted. A second try would therefore get a new key, and run as a new call.
        """
        self._refusals[call.function] = message
        return RunChanged(message)

    def interrupt(self) -> None:
        """Note that running calls and audits are stopped, and let no result wait for room on the disk."""
        self._is_interrupted = True
        self.script.is_whole = False
        self.tables.abandon()

    def close(self) -> None:
        """Conclude after the last call, and unlock the folder."""
        if not self._unlock.alive or os.getpid() != self._owner:
            return
        if sys.exception() is not None:
            self.script.is_whole = False
        if sys.exception() is not None or self._is_interrupted:
            self._uncount()
        self.script.executors -= 1
        try:
            banned = self.checks.conclude(self.view(), is_interrupted=self._is_interrupted)
            stale = self.outputs.conclude() if self.outputs else []
        finally:
            self._unlock()
            self.values.clear()
            self.report.say()
        if banned:
            self.banned_notice = (
                f"this run has reused results of {machine_name(banned[0])}, which is now banned: run the "
                "script again to replace them"
            )
            warn(self.banned_notice, ResultsCorrected, may_raise=False)
        warn_of_stale(stale, "another version of these calls, which no longer write such files")

    def _uncount(self) -> None:
        """Take back this executor's calls, so that a script which tries again gets their results."""
        with _COUNTING:
            for call, count in self._counts.items():
                total, first = self._run_counts.pop(call)
                if total > count:
                    self._run_counts[call] = total - count, first

    def _replace_numbered(self, call: KeyedCall, *, is_new: bool) -> None:
        """Tell why a call does not get what an older release has stored, and let it displace those files."""
        if is_new:
            self.report.announce(NUMBERED_NOTICE)
            self.report.add(AGAIN.format(NUMBERED_PATHS))
        if self.outputs is not None:
            self.outputs.inherit(call.key, call.numbered_key)

    def _replace_equal_ids(self, call: KeyedCall) -> None:
        """Let an unchanged call of release 0.4.0 run again, and tell why."""
        call.earlier = None
        self.report.announce(EQUAL_IDS_NOTICE)
        self.report.add(AGAIN.format(EQUAL_IDS))
        if self.outputs is not None:
            # Calls that use the new result get new keys, and must be able to replace their files.
            self.outputs.replaces_all = True

    def _is_progress(self, row: CallRow) -> bool:
        """Return whether a row stands for a result, a prepayment or a checkpoint.

        A call that has only failed has none of these, so its function may be corrected without `RunChanged`.
        """
        return row.is_paid or any(self.folder.attempts(row.seed).glob("checkpoint-*"))

    def _change(self, name: str, function: bytes, fingerprint: Fingerprint, former: bytes) -> str:
        changes = fingerprint.changes(self.tables.fingerprint(former)) or ["the code between two attempts"]
        keep = NO_KEEP if self.tables.has_variants(function) else KEEP
        more = f" and {len(changes) - CHANGES_MAX:,} more" if len(changes) > CHANGES_MAX else ""
        return (
            f"{self.folder.path} has calls of {name} from before a change to "
            f'{", ".join(changes[:CHANGES_MAX])}{more}: pass changed="rerun" to run them again{keep}'
        )
