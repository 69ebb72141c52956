"""The calls and results in a resume folder's database."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, TypeAlias

import msgspec

from noria.client.files.output import FULL_SECONDS, RETRY_SECONDS
from noria.client.files.renaming import UNCHANGED, Renaming
from noria.client.resume.checks import VerificationRecord
from noria.client.resume.errors import ResumeError
from noria.client.resume.folder import ResumeFolder
from noria.client.resume.identity.fingerprint import Fingerprint
from noria.client.resume.stored import StoredResult, pack, unpack
from noria.client.resume.symbols import SymbolTable
from noria.market.requester.lifecycle.warnings import MachineTrouble
from noria.primitives.disk.storage_faults import write_problem
from noria.primitives.hashes import blake3
from noria.primitives.voice import warn

if TYPE_CHECKING:
    from noria.client.resume.edits import CallInputs

SYMBOL_TABLES_MAX: Final = 64

Shape: TypeAlias = Literal["one", "each", "some"]
"""What a unit returns.

With ``"one"``, it is the value of its only call. With ``"each"``, it is the list of the values of a chunk of
fixed size. A chunk of automatic size may stop early, and has ``"some"``: it returns the list of the values so
far, and whether the next call has raised an exception.
"""
Change: TypeAlias = tuple[str, Sequence[Sequence[object]]]
"""A statement, and the values for each of its runs."""


class CallRow(NamedTuple):
    """A row of the table ``calls``: a call that has a `result`, or that a native unit has begun.

    `position` is its place in the stored unit. `seed` identifies the native unit until that has finished.
    """

    fingerprint: bytes
    result: int | None
    position: int
    seed: bytes
    is_paid: bool


@dataclass(slots=True)
class KeyedCall:
    """A call of this run, with the key and the fingerprint under which it is looked up and saved.

    Attributes
    ----------
    function, arguments
        The digests of its function's name and of its arguments.
    key
        Covers these, its files, and its count among equal calls.
    folder
        The id of its files; empty if it has none.
    renaming
        Its paths that have other names in the call.
    numbered_key
        The key that it had up to release 0.4.0 (see `old_keys.py`); empty if the folder has no such key.
    inputs
        With ``writes=``: its files, before and after its own earlier edit.
    began, has_other_files
        With the project view: the clock at its submission, and whether its key has earlier files than these.
    earlier
        What an earlier run has left for it.
    """

    function: bytes
    arguments: bytes
    key: bytes
    fingerprint: Fingerprint
    folder: bytes = b""
    renaming: Renaming = UNCHANGED
    numbered_key: bytes = b""
    inputs: CallInputs | None = None
    began: int = 0
    has_other_files: bool = False
    earlier: CallRow | None = field(default=None, init=False)

    @property
    def result(self) -> int | None:
        """The number of the stored result that may serve the call."""
        return None if self.earlier is None else self.earlier.result

    @property
    def prepaid(self) -> bytes:
        """The seed of an earlier run's unit that is paid and has not ended; empty if there is none."""
        return self.earlier.seed if self.earlier is not None and self.earlier.is_paid else b""


class SavedUnitResult(msgspec.Struct, frozen=True, array_like=True):
    """The stored result of a unit whose calls have returned.

    Attributes
    ----------
    calls
        The key and the fingerprint of each call, joined. They expose a damaged row of the table ``calls``.
    legend
        The digest of its `SymbolTable`, which the table ``shared`` holds.
    files
        The digests of its files, by the names that it gave them. They are empty if it had no ``output``.
    cost
        Its price in wei. The receipts of a joined command give that of the whole shared unit.
    """

    calls: list[bytes]
    shape: Shape
    legend: bytes
    files: dict[str, bytes]
    checked: VerificationRecord
    result: StoredResult
    cost: str | None = None


class ResumeTables:
    """The queries on a resume folder's database. Any thread may call them, and they raise `ResumeError`."""

    def __init__(self, folder: ResumeFolder) -> None:
        self._folder = folder
        self.query = folder.database.query
        self.symbols = lru_cache(SYMBOL_TABLES_MAX)(partial(_read_symbols, folder))
        self._abandoned = threading.Event()

    def rows(self, key: bytes) -> list[CallRow]:
        """Return a call's row for each fingerprint, the latest first."""
        columns = "fingerprint, result, position, seed, is_paid"
        rows = self.query(f"select {columns} from calls where key = ? order by rowid desc", key)
        return list(map(CallRow._make, rows))

    def finished(self, result: int) -> SavedUnitResult | None:
        """Return a stored unit, or None if it is damaged."""
        rows = self.query("select finished from results where id = ?", result)
        return unpack(rows[0][0], SavedUnitResult) if rows else None

    def fingerprint(self, digest: bytes) -> Fingerprint:
        """Return a stored fingerprint. A damaged one has no parts."""
        return Fingerprint(unpack(_shared(self._folder, digest), dict[str, bytes]) or {})

    def replaced_version(self, function: bytes, forms: Sequence[Fingerprint]) -> bytes | None:
        """Return a function's latest fingerprint if it has paid calls, and all the given ones are new."""
        versions = self.query("select fingerprint from versions where function = ? order by rowid", function)
        if not versions or any((form.digest,) in versions for form in forms):
            return None
        paid = self.query("select 1 from calls where function = ? and is_paid = 1 limit 1", function)
        return bytes(versions[-1][0]) if paid else None

    def paid_functions(self) -> set[bytes]:
        """Return the functions that have a result or a prepaid call."""
        paid = "select 1 from calls where calls.function = versions.function and is_paid = 1"
        return {
            function for (function,) in self.query(f"select function from versions where exists ({paid})")
        }

    def has_version(self, fingerprint: Fingerprint) -> bool:
        """Return whether a function has been used with this fingerprint."""
        return bool(self.query("select 1 from versions where fingerprint = ?", fingerprint.digest))

    def add_version(self, function: bytes, fingerprint: Fingerprint) -> None:
        """Note that a function is used in this version."""
        row = function, fingerprint.digest
        if not self.query("select 1 from versions where function = ? and fingerprint = ?", *row):
            self.write(("insert or ignore into versions values (?, ?)", [row]), _sharing({fingerprint}))

    def has_variants(self, function: bytes) -> bool:
        """Return whether one run has made equal calls with different fingerprints, as closures do."""
        return bool(self.query("select 1 from variants where function = ?", function))

    def add_variants(self, function: bytes) -> None:
        """Note that a function has variants."""
        if not self.has_variants(function):
            self.write(("insert or ignore into variants values (?)", [(function,)]))

    def add_symbols(self, digest: bytes, symbols: SymbolTable) -> None:
        """Store a symbol table under a digest."""
        if _shared(self._folder, digest) != (packed := pack(symbols)):
            self.write(("replace into shared values (?, ?)", [(digest, packed)]))
            self.symbols.cache_clear()

    def begin(self, calls: Sequence[KeyedCall], seed: bytes, *, is_paid: bool) -> None:
        """Note the calls of a native unit that is prepaid, or that may leave a checkpoint."""
        rows = [(call.key, call.fingerprint.digest, call.function, seed, is_paid) for call in calls]
        statement = "replace into calls values (?, ?, ?, null, 0, ?, ?)"
        self.write((statement, rows), _sharing({call.fingerprint for call in calls}))

    def with_other_files(self, call: KeyedCall) -> list[bytes]:
        """Note a call that is being prepaid, and return the keys of earlier ones that differ only in files.

        Later ones do not count, because a script may itself rewrite a file between two calls.
        """
        name = call.function + call.arguments
        self.write(("insert or ignore into prepaid values (?, ?, ?)", [(call.key, name, call.folder)]))
        own = "select rowid from prepaid where key = ?"
        query = f"select key from prepaid where call = ? and folder != ? and rowid < ({own})"
        return [key for (key,) in self.query(query, name, call.folder, call.key)]

    def is_mixed(self, seed: bytes) -> bool:
        """Return whether another version of its function has continued a unit from `begin`."""
        return bool(seed and self.query("select 1 from mixed where seed = ?", seed))

    def add_mixed(self, seed: bytes) -> None:
        """Note that another version continues a unit."""
        self.write(("insert or ignore into mixed values (?)", [(seed,)]))

    def end_prepayment(self, keys: Iterable[bytes], seed: bytes) -> None:
        """Note that a unit from `begin` has failed or was withdrawn."""
        rows = [(key, seed) for key in keys]
        self.write(("update calls set is_paid = 0 where key = ? and seed = ?", rows))

    def finish(self, calls: Sequence[KeyedCall], seed: bytes, finished: SavedUnitResult) -> None:
        """Store a unit as the result of these calls."""
        self.write(*finishing(calls, seed, finished))

    def write(self, *changes: Change) -> None:
        """Commit changes together, `with_room`, and ask for a flush."""

        def commit() -> None:
            with self._folder.database.transaction() as database:
                for statement, rows in changes:
                    database.executemany(statement, rows)

        self.with_room(commit)
        self._folder.after_flush(lambda: None)

    def with_room(self, write: Callable[[], None]) -> None:
        """Write to the resume folder, or raise `ResumeError`. On a full disk, wait up to an hour for room."""
        end = time.monotonic() + FULL_SECONDS
        while True:
            try:
                return write()
            except ResumeError as error:
                may_pass = error.is_disk_full or write_problem(self._folder.private)
                if not may_pass or self._abandoned.is_set():
                    raise
                # An error would lose a paid result.
                warn(f"calls wait, because {error}", MachineTrouble, may_raise=False)
            if time.monotonic() > end:
                self.abandon()
            self._abandoned.wait(RETRY_SECONDS)

    def abandon(self) -> None:
        """Stop waiting for room on the disk."""
        self._abandoned.set()


def call_key(call: bytes, count: int) -> bytes:
    """Return the key of a call with this digest, which has now come `count` times."""
    return blake3(b"%b %d" % (call, count))


def finishing(calls: Sequence[KeyedCall], seed: bytes, finished: SavedUnitResult) -> list[Change]:
    """Return the changes that store a unit as the result of these calls."""
    rows = [(call.key, call.fingerprint.digest, call.function, at) for at, call in enumerate(calls)]
    return [
        ("delete from calls where key = ? and seed = ?", [(call.key, seed) for call in calls if seed]),
        ("insert into results (finished) values (?)", [(pack(finished),)]),
        ("replace into calls values (?, ?, ?, (select max(id) from results), ?, x'', 1)", rows),
        _sharing({call.fingerprint for call in calls}),
    ]


def _sharing(fingerprints: set[Fingerprint]) -> Change:
    rows = [(each.digest, pack(each.parts)) for each in fingerprints]
    return "insert or ignore into shared values (?, ?)", rows


def _shared(folder: ResumeFolder, digest: bytes) -> object:
    rows = folder.database.query("select value from shared where digest = ?", digest)
    return rows[0][0] if rows else None


def _read_symbols(folder: ResumeFolder, digest: bytes) -> SymbolTable | None:
    return unpack(_shared(folder, digest), SymbolTable)
