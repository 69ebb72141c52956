"""Import the ``.noria-run`` folders in which each line had a file of its own.

Such a folder has ``lines/KEY`` with each line's latest ending, ``attempts/KEY`` with its `AttemptRecord`, and
``project`` with the tables of a `ProjectHistory`. These are deleted only once the resume folder has their
contents on the disk, and every step may be repeated, so a killed import begins again. Lines keep their
nonces, so their prepaid calls and the results that miners have kept are still found.
"""

from __future__ import annotations

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Final

import msgspec

from noria.batch.native.detached import FILE
from noria.batch.native.record import read_value
from noria.client.files.output import saved_names
from noria.client.resume.checks import VerificationRecord
from noria.client.resume.folder import ResumeFolder
from noria.client.resume.identity.fingerprint import Fingerprint
from noria.client.resume.outputs import path_digest
from noria.client.resume.stored import StoredResult, pack, unpack
from noria.client.resume.tables import KeyedCall, SavedUnitResult, finishing
from noria.jail.protocol.calls import PROGRAM
from noria.jail.protocol.outputs import pack_output
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.native.project.observed_history import ObservedAttempt, result_name
from noria.native.retries.record import STARTED, STATE
from noria.primitives.disk.files import sync_folder
from noria.primitives.disk.storage_faults import writing
from noria.primitives.hashes import blake3
from noria.work.files.manifest import EMPTY_FOLDER
from noria.work.units.ids import BlobId, UnitId
from noria.work.units.receipts import Status

ATTEMPT: Final = "the first attempt of line "
FAILURE: Final = "the failure of line "
"""With a line's key, these name the facts that hold its imported count of calls, and its failed `Ending`."""
_VERSION: Final = Fingerprint({})


class _OldEnding(msgspec.Struct):
    """`observed` names a call's observation of the project, and `saved` its files in the output folder."""

    attempt: int
    cost_wei: str | None
    log: str
    stdout: bytes = b""
    files: tuple[str, ...] = ()
    error: str | None = None
    observed: bytes = b""
    saved: tuple[str, ...] = ()


class _OldRun(msgspec.Struct):
    """The attempt with which a detached run began each line, unless that is 0."""

    first_attempts: dict[str, int] = {}


class _OldAttempts(msgspec.Struct):
    seed: bytes


def keyed_line(key: str) -> KeyedCall:
    """Return the call under which a resume folder stores the line with this key."""
    return KeyedCall(b"line", key.encode(), key.encode(), _VERSION)


def import_lines(folder: ResumeFolder) -> None:
    """Move the lines of a locked folder into its database, if it has any, or raise `OperationError`."""
    lines = folder.path / "lines"
    if not lines.is_dir():
        return
    detached = read_value(folder.path / FILE, _OldRun)
    with writing(folder.path):
        for attempts in folder.path.glob("attempts/*"):
            _move_attempts(attempts, folder)
        with folder.database.transaction() as database:
            if (project := folder.path / "project").exists():
                _copy_history(project, database)
            for path in lines.iterdir():
                if "." in path.name or (ending := read_value(path, _OldEnding)) is None:
                    continue
                key = path.name
                database.execute("replace into facts values (?, ?)", (ATTEMPT + key, ending.attempt + 1))
                if ending.error is None:
                    _add_result(database, key, ending, folder.path.parent)
                elif detached and ending.attempt >= detached.first_attempts.get(key, 0):
                    database.execute("replace into facts values (?, ?)", (FAILURE + key, path.read_bytes()))
        folder.flush()
        # The database goes before its log, without which it would be older than its copy.
        for path in sorted(folder.path.glob("project*")):
            path.unlink()
        shutil.rmtree(folder.path / "attempts", ignore_errors=True)
        shutil.rmtree(lines)
        sync_folder(folder.path)


def _move_attempts(attempts: Path, folder: ResumeFolder) -> None:
    state = read_value(attempts / STATE, _OldAttempts)
    if state is not None or (attempts / STARTED).exists():
        target = folder.attempts(state.seed if state else (attempts / STARTED).read_bytes())
        target.parent.mkdir(0o700, exist_ok=True)
        if not target.exists():
            attempts.rename(target)
            sync_folder(target.parent)


def _copy_history(path: Path, database: sqlite3.Connection) -> None:
    with closing(sqlite3.connect(path)) as old:
        tables = {name for (name,) in old.execute("select name from sqlite_schema")}
        for table in tables & {"project_spans", "project_observations", "project_edits"}:
            for row in old.execute(f"select * from {table}"):
                if table == "project_observations" and (found := unpack(row[-1], ObservedAttempt)):
                    # Only the same version of a call may skip an edit that it has made before.
                    found.version = _VERSION.digest
                    row = *row[:-1], pack(found)
                database.execute(f"replace into {table} values ({', '.join('?' * len(row))})", row)


def _add_result(database: sqlite3.Connection, key: str, ending: _OldEnding, output_dir: Path) -> None:
    call = keyed_line(key)
    unit = blake3(f"{key} {ending.attempt}".encode())
    output = pack_output(ending.stdout, EMPTY_FOLDER)
    facts = Status.OK, output, 0, ending.log.encode(), (), False, 0.0, None
    result = StoredResult(UnitId(unit), PROGRAM, BlobId(unit), 0, *facts)
    files = dict.fromkeys(ending.saved if ending.observed else ending.files, b"")
    unchecked = VerificationRecord(b"", 0, 0, 0)
    finished = SavedUnitResult(
        [call.key + _VERSION.digest], "one", b"", files, unchecked, result, ending.cost_wei
    )
    for statement, rows in finishing([call], b"", finished):
        database.executemany(statement, rows)
    for name in saved_names(files).values():
        if digest := path_digest(output_dir / name):
            database.execute("replace into outputs values (?, ?, ?, ?, '')", (name, call.key, digest, unit))
    # Its edits still name the observation by the unit that has really run.
    alias = "select ?, seed, kind, x'', 0, value from project_observations where result = ?"
    named = result_name(result.result(VerifiedResult))
    database.execute(f"replace into project_observations {alias}", (named, ending.observed))
