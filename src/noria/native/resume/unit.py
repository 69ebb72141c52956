"""Let a native unit continue what an earlier run has begun: its attempts, checkpoint or prepaid order."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, TypeVar, cast

import msgspec

from noria.client.resume.errors import ResumeError
from noria.client.resume.identity.fingerprint import Fingerprint, digest_of
from noria.client.resume.old_keys import EQUAL_IDS, NUMBERED_PATHS
from noria.client.resume.record import ResultRecord
from noria.client.resume.stored import pack, unpack
from noria.client.resume.symbols import SetOrder
from noria.client.resume.tables import KeyedCall, ResumeTables
from noria.jail.protocol.calls import Call
from noria.market.requester.units import WorkUnit
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.native.files.details import EARLIER_MAX, KEPT_SECONDS
from noria.native.functions import NativeCall
from noria.native.identity.calls import is_covered
from noria.native.project.observed_history import ProjectHistory
from noria.native.project.observer import CallObserver, keeps_state
from noria.native.result import NativeResult
from noria.native.retries.record import AttemptRecord
from noria.native.values.returned import save_appendix
from noria.primitives.disk.storage_faults import is_disk_full
from noria.primitives.hashes import blake3
from noria.primitives.seals import seal, unseal
from noria.primitives.voice import warn

T = TypeVar("T")

MIXED: Final = Fingerprint({"the code between two attempts": b""})
"""Marks a result that two versions have worked on. Only ``changed="keep"`` reuses it."""
OTHER_FILES: Final = "input files that have changed since"
RUN_VARIABLE: Final = "NORIA_RUN"
UNCOVERED: Final = "a module that ran again in the call"


class ResumedUnit:
    """The link between a native unit and the resume folder: it chooses the nonce, and saves the result.

    It stands between the unit's future and its `ResultRecord`. The methods raise `ResumeError`. A unit that
    sees the project has a `history`. It `has_state` if an initializer or a pool keeps values for it.

    Attributes
    ----------
    attempts
        The unit's failed attempts, which give the same nonces in each run.
    is_prepaid
        Whether the job is detached.
    """

    def __init__(
        self,
        record: ResultRecord,
        sent: NativeCall | None,
        history: ProjectHistory | None,
        *,
        has_checkpoint: bool,
        has_state: bool,
    ) -> None:
        self._record = record
        self._run = run = record.run
        self.is_prepaid = run.withdraw is not None
        # A prepaid result may answer an earlier run's input, which numbered its classes differently.
        self._reader = record.reader if self.is_prepaid else None
        self._values = record.values if self.is_prepaid else ()
        self._is_command = sent is None
        record.describe(sent)
        begun = list(map(self._as_begun, record.calls))
        self._is_kept = any(old is not new for old, new in zip(begun, record.calls, strict=True))
        """Whether the unit continues work that another version of the code has begun."""
        work = b"".join(call.key + call.fingerprint.digest for call in begun)
        # The seed is the first attempt's nonce, and names the folder of the attempts. Stored folders and
        # miners' kept results depend on these exact bytes.
        seed: bytes = record.seed or blake3(b"%b %d %b" % (run.folder.id, record.shape == "each", work))
        began = record.calls[0].began
        if history is not None:
            seed = history.seed_for(seed, began, is_prepaid=self.is_prepaid)
        continued = {call.earlier.seed for call in record.calls if call.earlier is not None}
        if has_checkpoint or self.is_prepaid:
            continued = set(filter(self._may_continue, continued))
        while run.tables.is_mixed(seed) and seed not in continued:
            seed = blake3(seed)  # A fresh start must not find the other version's checkpoint or result.
        self._is_kept |= run.tables.is_mixed(seed)
        # A call whose result cannot be saved must not find an earlier run's result either.
        record.seed = os.urandom(len(seed)) if record.problem else seed
        self.attempts = self._attempts(record.seed)
        if history is not None:
            key, version = begun[0].key, begun[0].fingerprint.digest
            inherits = has_state or (sent is not None and keeps_state(sent.needed))
            observer = CallObserver(history, record.seed, key, version, began, inherits=inherits)
            observer.on_stale = record.on_stale
            self.attempts.observer = observer
        self._take_over_prepayments()
        self._has_other_files = False
        self._has_stored_pickles = False
        self._has_stored_details = False
        self._withdraw_replaced()
        if (self.is_prepaid or has_checkpoint) and not record.problem:
            if self._is_kept:
                run.tables.add_mixed(seed)
            run.tables.add_symbols(seed, record.symbols)
            run.tables.begin(begun, seed, is_paid=self.is_prepaid)
        if self._is_kept:
            record.calls = [replace(call, fingerprint=call.fingerprint | MIXED) for call in record.calls]

    def header(self, call: Call) -> Call:
        """Keep a call whose files have changed out of the jails of earlier runs.

        These outlive their script in a detached job, and may have cached the old contents by path. Calls with
        different variables never share a jail.
        """
        if not self._has_other_files:
            return call
        env = dict(call.env) | {RUN_VARIABLE: self._run.checks.run.hex()}
        return msgspec.structs.replace(call, env=tuple(sorted(env.items())))

    def as_first_sent(self, sent: NativeCall, seconds: int, secret: bytes) -> NativeCall:
        """Return the call with the payload by which a miner may know it. A prepaid one needs no payload."""
        self._has_stored_pickles = sent.outline is not None and not self.is_prepaid
        return as_first_sent(self._record, sent, seconds, secret) if self._has_stored_pickles else sent

    def note_details(self, details: bytes, seconds: int) -> list[bytes]:
        """Store the times of the unit's files, and return earlier ones. A prepaid order keeps its own."""
        self._has_stored_details = not (self.is_prepaid or self._record.problem)
        earlier = earlier_details(self._record, details)
        if self._has_stored_details:
            note_details(self._record, details, seconds)
        return earlier

    def note_order(self, unit: WorkUnit) -> None:
        """Prepare for the result of an attempt, which a later run may get."""
        self._run.open_units.add(self)
        if self.is_prepaid and not self._is_command:
            self._run.tables.add_symbols(unit.input_id, self._record.symbols)

    def decode(self, result: VerifiedResult, usual: Callable[[], T]) -> T:
        """Return a result's value or raise its exception: as `usual`, unless its input was another."""
        if self._reader is None or self._is_command:
            return usual()
        symbols = self._run.tables.symbols(result.input_id)
        if symbols is None:
            raise ResumeError(f"{self._run.folder.path} has lost the order of a result: run the script again")
        if symbols == self._record.symbols:
            return usual()
        self._record.symbols = symbols
        decoded = self._reader.decode(symbols, result, self._values, is_kept=self._is_kept, is_whole=True)
        return cast("T", decoded.value)

    def save(self, result: NativeResult, value: Any) -> None:
        """Commit a result whose files are written."""
        if not is_covered(result.log):
            self._record.problem = UNCOVERED
        if not self._record.problem:
            self._run.tables.with_room(lambda: self._save_appendix(result))
        self._record.save(result, value)
        if self.attempts.checkpoint is not None or self.attempts.is_marked:
            # The checkpoint and the mark are deleted next.
            self._run.folder.flush()

    def _save_appendix(self, result: NativeResult) -> None:
        folder = self._run.folder
        try:
            save_appendix(result.files, folder.private)
        except OSError as error:
            failure = ResumeError(f"{folder.path} cannot store a large result ({error}): check its disk")
            failure.is_disk_full = is_disk_full(error)
            raise failure from error

    def end(self, release: Callable[[], None] | None) -> None:
        """End the unit. `release` lets the miner forget its last result, once the folder is flushed."""
        run = self._run
        run.open_units.discard(self)
        # After a failure, the miner keeps the result.
        with suppress(ResumeError):
            if release is not None:
                if self.is_prepaid:
                    run.tables.end_prepayment((call.key for call in self._record.calls), self._record.seed)
                if self._has_stored_pickles or self._has_stored_details:
                    forget_sent(self._record)
                run.folder.after_flush(release)
            if not run.open_units:
                # The job may close now, and could then acknowledge nothing.
                run.folder.flush()

    def _as_begun(self, call: KeyedCall) -> KeyedCall:
        """Give a call that an earlier run left unfinished the fingerprint that it had then."""
        row = call.earlier
        if row is None or row.result is not None or row.fingerprint == call.fingerprint.digest:
            return call
        return replace(call, fingerprint=self._run.tables.fingerprint(row.fingerprint))

    def _may_continue(self, seed: bytes) -> bool:
        """Look for changes beyond the fingerprint. A checkpoint may even hold a position in a set."""
        run = self._run
        present = self._record.symbols
        if (begun := run.tables.symbols(seed)) is None:
            return True
        changes = [
            f"is from before a change to {each}"
            for each in begun.changes(present, is_on_miners=self.is_prepaid)
        ]
        if begun.is_reordered(present):
            changes.append("got a set in another order")
        if not changes:
            return True
        if run.changed not in ("keep", "rerun"):
            raise run.refusal(
                self._record.calls[0],
                f"{run.folder.path} has an unfinished call that {changes[0]}: pass "
                'changed="rerun" to start it anew, or changed="keep" to continue it',
            )
        run.tables.add_mixed(seed)
        return run.changed == "keep"

    def _attempts(self, seed: bytes) -> AttemptRecord:
        return AttemptRecord(self._run.folder.attempts(seed), seed)

    def _take_over_prepayments(self) -> None:
        """Refuse to pay again for calls that are prepaid in other units, unless the user asks for it."""
        for call in self._record.calls:
            if call.prepaid not in (b"", self._record.seed) and self._run.changed != "rerun":
                raise self._run.refusal(
                    call,
                    f"{self._run.folder.path} has these calls prepaid in other chunks: use the earlier "
                    'chunksize and items, or pass changed="rerun" to pay for them again',
                )
            if call.earlier is not None:
                # The calls may get further units, if this one shows that they cannot run together.
                call.earlier = call.earlier._replace(is_paid=False)

    def _withdraw_replaced(self) -> None:
        """With ``changed="rerun"``, cancel the prepaid calls that these replace. Otherwise warn of them."""
        run = self._run
        if run.withdraw is None:
            return
        calls = self._record.calls
        others = {key for call in calls for key in run.tables.with_other_files(call)} - run.asked
        self._has_other_files = bool(others)
        numbered = {call.numbered_key for call in calls if call.numbered_key}
        if run.changed != "rerun":
            reading_ids = {call.key for call in calls if run.old_keys.with_equal_ids(call.fingerprint)}
            for keys, cause in ((others, OTHER_FILES), (numbered, NUMBERED_PATHS), (reading_ids, EQUAL_IDS)):
                if self._prepaid_seeds(keys):
                    self._warn_of_obsolete(cause)
            return
        keys = {call.key for call in calls} | others | numbered
        for seed in self._prepaid_seeds(keys):
            run.withdraw(self._attempts(seed).nonce)
            run.tables.end_prepayment(keys, seed)

    def _prepaid_seeds(self, keys: set[bytes]) -> set[bytes]:
        seeds = {row.seed for key in keys for row in self._run.tables.rows(key) if row.is_paid}
        return seeds - {b"", self._record.seed}

    def _warn_of_obsolete(self, cause: str) -> None:
        assert self._reader is not None
        warn(
            f"{self._run.folder.path} has prepaid calls of {self._reader.name} with {cause}. Their results "
            'will not be used, and you pay for both versions: pass changed="rerun" to cancel the old calls '
            "that have not ended",
            RuntimeWarning,
        )


# Let a later run send a unit's pickles again, although its own have their sets in another order.
#
# A miner finds a running call or a kept result by the unit's id, which hashes the payload. A set of strings
# has another order in each process, so the resume folder keeps such pickles until their unit has ended. A
# jail runs them with the user's files and secrets, so they are sealed with a key that the folder does not
# hold.
#
# The same tables keep the times of a unit's files. These need no seal, because a later run uses them only to
# find a unit that a miner has already. See `noria.native.files.details`.


DETAILS_SUFFIX: Final = b" details"
"""Follows a unit's seed in the rows for its details."""


class _SentPickles(msgspec.Struct, frozen=True, array_like=True):
    """The digests of a unit's pickled pieces, and the orders of the sets in them."""

    digests: list[bytes]
    sets: tuple[SetOrder, ...]


def as_first_sent(record: ResultRecord, sent: NativeCall, seconds: int, secret: bytes) -> NativeCall:
    """Return a call with the pickles of an earlier run's unfinished unit, or else store its own.

    `seconds` is its time limit. The earlier pickles serve only where their result would be reused too.
    """
    if sent.outline is None or record.problem:
        return sent
    tables = record.run.tables
    key = blake3(b"noria sent pickles" + secret)
    head = sent.pieces[: sent.outline.head_pieces]
    # The seed does not cover the sources, the numbers of the classes in a result, or code that has changed
    # since a checkpoint.
    context = digest_of(
        (
            record.seed,
            record.shape,
            record.symbols.names,
            [call.fingerprint.digest for call in record.calls],
            [blake3(piece) for piece in head],
            [value.name for value in sent.values],
            sent.outline.facts,
        )
    )
    rows = tables.query("select cast(sealed as blob) from sent where seed = ?", record.seed)
    earlier = unpack(unseal(key, rows[0][0], context), _SentPickles) if rows else None
    if earlier is not None:
        symbols = msgspec.structs.replace(record.symbols, sets=earlier.sets)
        pickles = [_piece(tables, digest) for digest in earlier.digests]
        if list(map(blake3, pickles)) == earlier.digests and not symbols.is_reordered(record.symbols):
            record.symbols = symbols
            return replace(sent, pieces=(*head, *pickles))
    pieces = [(blake3(piece), piece) for piece in sent.pieces[len(head) :]]
    digests: list[bytes] = [digest for digest, _ in pieces]
    sealed = seal(key, pack(_SentPickles(digests, record.symbols.sets)), context)
    now = int(time.time())
    tables.write(
        ("delete from sent where seed = ? or expiry < ?", [(record.seed, now)]),
        ("insert into sent values (?, ?, ?)", [(record.seed, now + seconds + KEPT_SECONDS, sealed)]),
        ("insert or ignore into sent_pieces values (?, ?)", [(record.seed, digest) for digest in digests]),
        ("insert or ignore into pieces values (?, ?)", pieces),
    )
    return sent


def earlier_details(record: ResultRecord, details: bytes) -> list[bytes]:
    """Return the other details with which earlier runs have sent a unit."""
    tables = record.run.tables
    query = "select digest from sent_pieces where seed = ? and digest != ? limit ?"
    rows = tables.query(query, record.seed + DETAILS_SUFFIX, blake3(details), EARLIER_MAX)
    return [_piece(tables, digest) for (digest,) in rows]


def note_details(record: ResultRecord, details: bytes, seconds: int) -> None:
    """Store the details of a unit with a time limit of `seconds`."""
    tables = record.run.tables
    seed = record.seed + DETAILS_SUFFIX
    digest = blake3(details)
    now = int(time.time())
    tables.write(
        ("delete from sent where expiry < ?", [(now,)]),
        ("insert or ignore into sent values (?, ?, x'')", [(seed, now + seconds + KEPT_SECONDS)]),
        ("insert or ignore into sent_pieces values (?, ?)", [(seed, digest)]),
        ("insert or ignore into pieces values (?, ?)", [(digest, details)]),
    )


def forget_sent(record: ResultRecord) -> None:
    """Delete the pickles and the details of a unit that has ended."""
    seeds = [(record.seed,), (record.seed + DETAILS_SUFFIX,)]
    record.run.tables.write(("delete from sent where seed = ?", seeds))


def _piece(tables: ResumeTables, digest: bytes) -> bytes:
    rows = tables.query("select cast(data as blob) from pieces where digest = ?", digest)
    return bytes(rows[0][0]) if rows else b""
