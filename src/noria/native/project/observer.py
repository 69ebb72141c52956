"""Record what one call observes and changes, and refuse a result that a miner has kept of other files."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from importlib.machinery import all_suffixes
from itertools import accumulate
from typing import Final

from msgspec.structs import replace

from noria.client.files.errors import FileNotWritten
from noria.client.files.output import Streamed
from noria.client.resume.stored import pack
from noria.client.resume.tables import Change
from noria.jail.protocol.project import PathChange, ProjectReport
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.native.image.reducers import CACHED
from noria.native.project.disk import is_normal
from noria.native.project.observations import ABSENT, UNKNOWN, SeenPath, version_of_entry
from noria.native.project.observed_history import (
    REPLICAS,
    ROWS_MAX,
    ObservedAttempt,
    ProjectHistory,
    RecordedEdit,
    result_name,
    row_hash,
)
from noria.primitives.errors import Error
from noria.primitives.voice import tell, warn
from noria.work.files.manifest import EMPTY_FOLDER, Folder

TABLE_BYTES_MAX: Final = 4 << 20
"""A larger output is not searched for its lines."""
GONE: Final = ("move", "remove")
MODULE_SUFFIXES: Final = (*map(os.fsencode, all_suffixes()), b".so")
STALE: Final = (
    "calls that an earlier run has ordered run again, because files such as {!r} have changed since"
)
AGAIN: Final = (
    "{!r} still has the earlier edit of a call that has run again after a change: to keep only the new one, "
    "reset that file and run once more"
)


class CallObserver:
    """The link between one call's attempts and a `ProjectHistory`. The methods raise the database's error.

    Parameters
    ----------
    seed
        That of its attempts, from `ProjectHistory.seed_for`.
    call, version
        Name the call in every run, whatever its files hold, and its present code.
    began
        The clock when it was submitted.
    inherits
        Whether it may use what earlier calls have left in its runner. See `keeps_state`.

    Attributes
    ----------
    sent, has_checkpoint
        Set them before `examine`: the attempt's own files, and whether the call saves a checkpoint.
    result
        The name of its last attempt's observation.
    stale
        A name that has changed since an earlier run ordered that attempt; empty if it may be taken.
    on_stale
        ``repeat`` runs the call again after such an attempt, and ``refuse`` ends it, and leaves the attempt
        where it is. With ``accept``, the user has asked for the result of the earlier order.
    """

    def __init__(
        self,
        history: ProjectHistory,
        seed: bytes,
        call: bytes,
        version: bytes,
        began: int,
        *,
        inherits: bool = False,
    ) -> None:
        self.result = b""
        self.stale = ""
        self.sent = EMPTY_FOLDER
        self.has_checkpoint = False
        self.on_stale = "repeat"
        self._history = history
        self._call = call
        self.began = began
        self._found = ObservedAttempt(seed, version, began, {}, {}, b"", 0, inherits)
        self._inherits = inherits
        self._changes: dict[bytes, PathChange | None] = {}
        self._rows: dict[bytes, list[bytes]] = {}
        with history.lock:
            spans = history.spans(seed)
            # If an earlier run has ordered the call, a miner may answer with what that order has computed.
            earlier = (spans[run][0] for run in history.open_runs(seed))
            self._ordered_at = min(earlier, default=began) if spans else None
            span = seed, history.run, began, began, True
            history.write(("replace into project_spans values (?, ?, ?, ?, ?)", [span]))

    def examine(
        self,
        result: VerifiedResult,
        report: ProjectReport,
        contents: Mapping[bytes, Streamed],
        *,
        has_failed: bool,
    ) -> ProjectReport:
        """Record an attempt, and return its report without the edits that the project already has."""
        history = self._history
        sent = self.sent
        self.stale = ""
        with history.lock:
            self.result = result_name(result)
            self._changes = self._changed_names(report.changes)
            self._found = found = self._observed(report, sent, is_replicated=len(result.replicas) > 1)
            self.stale = "" if self.on_stale == "accept" else self._stale_name(report, sent)
            self._ordered_at = None
            # What a failed attempt has seen counts for the result of those that continue its work.
            history.write(
                self._row("checkpoint" if has_failed and self.has_checkpoint and not self.stale else "")
            )
            if self.stale and self.on_stale == "repeat" and history.told.claim(STALE):
                tell(STALE.format(self.stale))
            if has_failed or self.stale:
                return report
            written = [
                (name, one) for name, one in self._changes.items() if one and one.kind in ("file", "append")
            ]
            self._rows = {name: _rows_of(contents[one.source]) for name, one in written}
            found.edits = {name: clock for name, one in written if (clock := self._made(name, one))}
        made = {self._changes.pop(name) for name in found.edits}
        return replace(report, changes=[one for one in report.changes if one not in made]) if made else report

    @contextmanager
    def changing(self, arrivals: Iterable[str]) -> Iterator[None]:
        """End the call with the changes that are made meanwhile. Their intention is stored first.

        `arrivals` may have further paths than the report, which come from a checkpoint's folder.
        """
        history = self._history
        with history.lock:
            further = (PathChange(os.fsencode(path), "file") for path in arrivals)
            runs = history.open_runs(self._found.seed)
            edits = []
            for name, change in (self._changed_names(list(further)) | self._changes).items():
                before = history.files.state(name)
                if change is not None or before == ABSENT:
                    kind = change.kind if change else "folder"
                    keeps = kind in ("append", "touch") or (kind == "file" and bool(change and change.needs))
                    facts = self._call, self.result, runs, self.began, before, keeps, kind == "append"
                    edits.append(RecordedEdit(history.tick(), name, *facts, self._rows.get(name, [])))
            self._found.edits |= {edit.name: edit.clock for edit in edits}
            if rows := [(edit.clock, pack(edit)) for edit in edits]:
                history.write(("insert into project_edits values (?, ?)", rows), self._row("result"))
            try:
                yield
            except BaseException:
                history.write(history.settle(edits, is_made=False))
                raise
            history.write(history.settle(edits, is_made=True), self._row("result"), self._ending())

    def note_failure(self) -> None:
        """Note that the call has failed for good. The error that says so matters more than this record."""
        with self._history.lock, suppress(Error):
            self._history.write(self._ending())

    def _ending(self) -> Change:
        statement = "update project_spans set ended = ?, is_open = 0 where seed = ? and is_open"
        return statement, [(self._history.tick(), self._found.seed)]

    def _row(self, kind: str) -> Change:
        found = self._found
        row = self.result, found.seed, kind, found.runner, found.turn, pack(found)
        return "replace into project_observations values (?, ?, ?, ?, ?, ?)", [row]

    def _changed_names(self, changes: Sequence[PathChange]) -> dict[bytes, PathChange | None]:
        """Return each served name's change, and None for the folders above them, which may be new."""
        files = self._history.files
        removals = [PathChange(one.source, "remove") for one in changes if one.kind == "move"]
        named = {files.name(one.path): one for one in (*removals, *changes)}
        served = {name: one for name, one in named.items() if files.is_served(name)}
        above = {step for name in served for step in _steps(name)[:-1] if files.is_served(step)}
        return dict.fromkeys(sorted(above)) | served

    def _observed(self, report: ProjectReport, sent: Folder, *, is_replicated: bool) -> ObservedAttempt:
        history = self._history
        files = history.files
        changed = {name for name, one in self._changes.items() if one and one.kind not in ("touch", "folder")}
        gone = (one.source if one.kind == "move" else one.path for one in report.changes if one.kind in GONE)
        changed.update(map(files.name, gone))
        seen = {
            name: one
            for name, one in files.observe(report, history.sent_entries(sent)).items()
            if changed.isdisjoint(_steps(name)) and name not in self._changes
        }
        if report.is_partial or len(report.names) != len(report.listed):
            seen[b"."] = SeenPath(UNKNOWN)
        since = self._ordered_at or self.began
        listed = (
            one for one in zip(report.listed, report.names, strict=False) if is_normal(os.fsdecode(one[0]))
        )
        listings = {
            name: history.digests(name, set(names), since)
            for path, names in listed
            if files.is_served(name := files.name(path)) and changed.isdisjoint(_steps(name))
        }
        if any(one.chunks and name.endswith(MODULE_SUFFIXES) for name, one in seen.items()):
            history.importers.add(report.runner)
        runner, turn = report.runner, report.turn
        inherits = bool(runner) and (self._inherits or runner in history.importers)
        if is_replicated:
            runner = b"%b%d" % (REPLICAS, history.run)
            turn = history.turns_of(runner)
        return ObservedAttempt(
            self._found.seed, self._found.version, since, seen, listings, runner, turn, inherits
        )

    def _stale_name(self, report: ProjectReport, sent: Folder) -> str:
        """Compare what an earlier run's order has observed with what this run's would find."""
        if self._ordered_at is None:
            return ""
        history = self._history
        entries = history.sent_entries(sent)
        looked = (
            (history.files.name(path), version)
            for path, version in report.looked
            if is_normal(os.fsdecode(path))
        )
        # The script may have changed a file since this run has sent it.
        as_sent = {
            name for name, version in looked if name in entries and version_of_entry(entries[name]) == version
        }
        seen = {name: one for name, one in self._found.seen.items() if name not in as_sent}
        found = replace(self._found, seen=seen)
        name = history.changed_input(found, self.began) or (
            not history.has_runner(found, self.began) and b"."
        )
        return os.fsdecode(name or b"")

    def _made(self, name: bytes, change: PathChange) -> int:
        """Return the clock of the call's earlier edit that stands for a change, or 0 if this must be made."""
        history = self._history
        edit = history.latest_edit(self._call, name)
        if edit is None or not (change.kind == "append" or change.needs):
            return 0
        earlier = history.observation(edit.result)
        if earlier is None or not history.is_there(edit, history.spans(earlier.seed)):
            return 0
        rows = self._rows[name]
        if change.kind == "append" and rows and edit.rows[-len(rows) :] == rows:
            return edit.clock
        if earlier.version == self._found.version and not history.changed_input(earlier, self.began):
            return edit.clock
        if history.told.claim(AGAIN):
            warn(AGAIN.format(os.fsdecode(name)), FileNotWritten, may_raise=False)
        return 0


def keeps_state(code: Sequence[object]) -> bool:
    """Return whether a runner may keep what these functions and classes have loaded for a later call.

    Each call gets the script's own variables anew, but caches and the variables of modules stay.
    """
    return any(type(one) is CACHED or getattr(one, "__module__", None) != "__main__" for one in code)


def _rows_of(content: Streamed) -> list[bytes]:
    lines = b"".join(content.pieces()).split(b"\n") if content.size <= TABLE_BYTES_MAX else []
    return list(map(row_hash, deque(filter(bytes.strip, lines), ROWS_MAX)))


def _steps(name: bytes) -> list[bytes]:
    return list(accumulate(name.split(b"/"), lambda above, step: above + b"/" + step))
