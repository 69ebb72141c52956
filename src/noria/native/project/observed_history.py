"""Decide whether a stored result still fits the project, although calls have changed that themselves.

A result *holds* if the call would observe the same again, and if its own changes are still there. A sweep's
calls also see each other's outputs, so every change that a call makes is recorded as a `RecordedEdit`. An
edit is *later* for a call that was submitted before it, in a run in which the edit's own call was unfinished.
A call ignores later edits, as it did when it ran. Any other edit counts like the user's: it may be the output
of an earlier stage that has run again.

One counter, the *clock*, orders all submissions and edits of a folder. A *run* is one executor, and has the
number at which it began. A *seed* names one call's attempts, and so the nonces under which miners keep them.
"""

from __future__ import annotations

import os
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

import msgspec

from noria.client.files.delivery.transaction import finish_interrupted
from noria.client.resume.interrupted import bring_back_edited
from noria.client.resume.stored import pack, unpack
from noria.client.resume.tables import Change
from noria.jail.protocol.project import ProjectReport
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.native.project.disk import ProjectDisk
from noria.native.project.observations import ABSENT, PresentFiles, SeenPath, state_at
from noria.primitives.disk.databases import SharedDatabase
from noria.primitives.hashes import blake3
from noria.primitives.voice import Once
from noria.work.files.manifest import Folder

ROWS_MAX: Final = 16
"""The number of its last lines by which an edit is found in a table that was sorted or edited since."""
REPLICAS: Final = b"the replicas of run "
"""Begins the name of all runners of a run with replicas. Only one replica of each call reports."""

Spans: TypeAlias = dict[int, tuple[int, int]]
"""By the runs that have submitted a call: the clock at that time, and at the call's end."""


class ObservedAttempt(msgspec.Struct, array_like=True):
    """What one attempt has observed and changed.

    Attributes
    ----------
    version
        Identifies the call's code.
    since
        The clock when its call was submitted.
    listings
        The two digests of `ProjectHistory.digests` for each listed folder.
    edits
        The clock of its edit of each name. These names are not among the `seen` ones.
    inherits
        Whether it may have used what earlier calls have left in its runner.
    """

    seed: bytes
    version: bytes
    since: int
    seen: dict[bytes, SeenPath]
    listings: dict[bytes, tuple[bytes, bytes]]
    runner: bytes
    turn: int
    inherits: bool
    edits: dict[bytes, int] = {}


class RecordedEdit(msgspec.Struct, array_like=True):
    """One call's change of one name.

    Attributes
    ----------
    runs, began
        The runs that had submitted the call while it was unfinished, and the clock at the last submission.
    before, after
        The name's states. `after` is None until the change is made.
    keeps
        Whether it has built on the earlier content, and not replaced or removed that.
    rows
        The hashes of its last lines.
    """

    clock: int
    name: bytes
    call: bytes
    result: bytes
    runs: tuple[int, ...]
    began: int
    before: bytes
    keeps: bool
    is_append: bool
    rows: list[bytes]
    after: bytes | None = None


class _Period(NamedTuple):
    """The clocks of the first and the last of some edits, and the latest submission of their calls."""

    first: int
    last: int
    began: int


@dataclass(slots=True)
class _Lineage:
    """A summary of one name's edits, so that a check need not visit each row of a table.

    `unbroken_since` is the first edit after which nobody else has changed it, and `rows` counts the lines
    that calls have added from then on. `steps` has the states that edits have made of each state.
    """

    original: bytes
    state: bytes | None = None
    clock: int = 0
    unbroken_since: int = 0
    is_table: bool = False
    rows: Counter[bytes] = field(default_factory=Counter)
    steps: dict[bytes, list[bytes]] = field(default_factory=dict)
    changes: dict[tuple[int, ...], _Period] = field(default_factory=dict)
    replacements: dict[tuple[int, ...], _Period] = field(default_factory=dict)


class ProjectHistory:
    """The observations and edits of a folder's calls, in the tables of `noria.client.resume.schema`.

    Any thread may call `tick`, `reuse` and `seed_for`. For the other methods it must hold `lock`. They raise
    the database's error. Listings leave out the paths in `own`, which Noria
    itself writes. `with_room` repeats a write while the disk is full.
    """

    def __init__(
        self,
        database: SharedDatabase,
        disk: ProjectDisk,
        own: Iterable[Path],
        with_room: Callable[[Callable[[], None]], None] = lambda write: write(),
    ) -> None:
        self.files = PresentFiles(disk)
        self.lock = threading.RLock()
        self.base = Path.cwd()
        self.sent_entries = lru_cache(4)(lambda folder: self.files.sent_entries(folder, self.base))
        self.unserved_id: Callable[[Folder], bytes] = lru_cache(4)(self._unserved_id)
        self.told = Once()
        self.missed: Callable[[ProjectReport], str] = lambda _: ""
        """Describes the missed file for which a call would fail now."""
        self.importers: set[bytes] = set()
        """The runners that have imported a module through the view, whose variables they keep."""
        self._database = database
        self._with_room = with_room
        self._own = {self.files.name(Path(os.path.realpath(path))) for path in own}
        clocks = "select max(clock) from project_edits union select max(ended) from project_spans"
        self.run = self._clock = max(int(clock or 0) for (clock,) in database.query(clocks)) + 1
        self._reuses: list[tuple[bytes, int, int, int, bool]] = []
        """Spans that are not stored yet. They matter only once this run has made an edit."""
        self._edits: dict[int, RecordedEdit] = {}
        self._latest: dict[tuple[bytes, bytes], RecordedEdit] = {}
        """By call and name."""
        self._edited_in: dict[bytes, set[bytes]] = {}
        self._creations: dict[bytes, dict[tuple[int, ...], _Period]] = {}
        """By folder: the edits that have added or removed a name."""
        self._listings: dict[bytes, tuple[object, set[bytes]]] = {}
        self._lines: tuple[bytes, Counter[bytes]] = b"", Counter()
        self._runners: dict[bytes, tuple[int, int, dict[bytes, object]]] = {}
        self._lineages: dict[bytes, _Lineage] = {}
        # The edits that a killed run has begun can be judged only once they are complete.
        finish_interrupted([Path(root) for root in disk.roots.values()])
        self._load()

    def tick(self) -> int:
        """Return the clock for a submission or an edit. All calls of a map share one."""
        with self.lock:
            self._clock += 1
            return self._clock

    def has_observed(self, result: VerifiedResult) -> bool:
        """Return whether a stored result has seen the project."""
        return bool(
            self._database.query("select 1 from project_observations where result = ?", result_name(result))
        )

    def reuse(self, result: VerifiedResult, began: int) -> dict[str, Path] | None:
        """Return a result's files by its call's names; None unless it holds for a submission at `began`."""
        with self.lock:
            found = self.observation(result_name(result))
            if found is None or not self._holds(found, began):
                return None
            if self.missed(self.files.misses(found.seen, found.listings)):
                return None
            self._reuses.append((found.seed, self.run, began, began, False))
            paths = filter(Path.is_file, (Path(self.files.real(name)) for name in found.edits))
            return {os.path.relpath(path, self.base): path for path in paths}

    def observation(self, result: bytes) -> ObservedAttempt | None:
        """Return what a finished call has observed; None if that is unknown or damaged."""
        query = "select value from project_observations where result = ? and kind = 'result'"
        rows = self._database.query(query, result)
        return unpack(rows[0][0], ObservedAttempt) if rows else None

    def seed_for(self, seed: bytes, began: int, *, is_prepaid: bool) -> bytes:
        """Return the first seed from this one on that has no outdated result or checkpoint.

        A prepaid call keeps its seed until it has ended, because it is known by that at its miner.
        """
        with self.lock:
            seeds = [seed]
            while self.spans(seeds[-1]):
                seeds.append(blake3(b"outdated " + seeds[-1]))
            query = "select value from project_observations where seed = ? and kind != ''"
            for each in seeds:
                if is_prepaid and self.open_runs(each):
                    return each
            for each in seeds:
                found = [unpack(value, ObservedAttempt) for (value,) in self._database.query(query, each)]
                if all(one is not None and self._holds(one, began) for one in found):
                    return each
            return seeds[-1]

    def spans(self, seed: bytes) -> Spans:
        """Return when a call was submitted."""
        rows = self._database.query("select run, began, ended from project_spans where seed = ?", seed)
        return {run: (began, ended) for run, began, ended in rows}

    def open_runs(self, seed: bytes) -> tuple[int, ...]:
        """Return the runs that have submitted a call which has not ended since."""
        query = "select run from project_spans where seed = ? and is_open order by run"
        return tuple(run for (run,) in self._database.query(query, seed))

    def write(self, *changes: Change) -> None:
        """Commit changes together."""

        def commit() -> None:
            with self._database.transaction() as database:
                database.executemany(
                    "insert or ignore into project_spans values (?, ?, ?, ?, ?)", self._reuses
                )
                for statement, rows in changes:
                    database.executemany(statement, rows)

        self._with_room(commit)
        self._reuses = []

    # ------------------------------------------------------------ observations

    def changed_input(self, found: ObservedAttempt, began: int) -> bytes | None:
        """Return a name that a call would find changed, if it were submitted at `began`."""
        spans = {self.run: (began, began)} | self.spans(found.seed)
        for name, seen in found.seen.items():
            if not self.files.matches(name, seen):
                lineage = self._lineages.get(name)
                is_edited = lineage is not None and lineage.clock > found.since
                if not (lineage and is_edited and _are_later(lineage.changes, spans, found.since)):
                    return name
                if lineage.state != self.files.state(name):
                    return name
        for name, (whole, unedited) in found.listings.items():
            present = self.digests(name, self._listing(name), found.since)
            are_later = _are_later(self._creations.get(name, {}), spans, found.since)
            if present[0] != whole and not (present[1] == unedited and are_later):
                return name
        return None

    def digests(self, folder: bytes, names: set[bytes], since: int) -> tuple[bytes, bytes]:
        """Hash a folder's names as they are, and without what calls have added and removed.

        The second digest also covers the earlier outputs that somebody else has removed or restored.
        """
        lineages = self._lineages
        start = b"" if folder == b"." else folder + b"/"
        names = {name for name in names if start + name not in self._own}
        edited = {name: lineages[start + name] for name in self._edited_in.get(folder, ())}
        unedited = names.difference(edited).union(name for name, one in edited.items() if one.original)
        old = {name: one for name, one in edited.items() if one.clock < since}
        unedited.update(b"/" + name for name, one in old.items() if bool(one.state) != (name in names))
        return blake3(b"\0".join(sorted(names))), blake3(b"\0".join(sorted(unedited)))

    def _holds(self, found: ObservedAttempt, began: int) -> bool:
        for name in self._lineages.keys() & found.edits.keys():
            bring_back_edited(Path(self.files.real(name)), self._lineages[name].steps, state_at)
        query = "select value from project_observations where seed = ? and kind = 'checkpoint'"
        attempts = [unpack(value, ObservedAttempt) for (value,) in self._database.query(query, found.seed)]
        for each in (found, *attempts):
            if each is None or self.changed_input(each, began) or not self.has_runner(each, began):
                return False
        edits = map(self._edits.get, found.edits.values())
        spans = {self.run: (began, began)} | self.spans(found.seed) if found.edits else {}
        return all(edit is not None and self.is_there(edit, spans) for edit in edits)

    def has_runner(self, found: ObservedAttempt, began: int) -> bool:
        """Check the earlier calls of a call's runner, without repeating that for each call of a sweep."""
        if not found.inherits:
            return True
        needed = found.turn
        if found.runner.startswith(REPLICAS):
            needed = self.turns_of(found.runner)
        turns, checked_at, signs = self._runners.get(found.runner, (0, began, {}))
        if checked_at != began and any(self.files.sign(name) != sign for name, sign in signs.items()):
            turns, signs = 0, {}
        query = "select value from project_observations where runner = ? and turn = ?"
        while turns < needed:
            rows = self._database.query(query, found.runner, turns)
            if not rows or (earlier := unpack(rows[0][0], ObservedAttempt)) is None:
                break
            signs |= {name: self.files.sign(name) for name in (*earlier.seen, *earlier.listings)}
            if self.changed_input(earlier, began):
                break
            turns += 1
        self._runners[found.runner] = turns, began, signs
        return turns >= needed

    def turns_of(self, runner: bytes) -> int:
        """Return the number of a runner's recorded attempts."""
        return int(
            self._database.query("select count(*) from project_observations where runner = ?", runner)[0][0]
        )

    def _listing(self, folder: bytes) -> set[bytes]:
        sign = self.files.sign(folder)
        if self._listings.get(folder, (None,))[0] != sign:
            self._listings[folder] = sign, self.files.listing(folder)
        return self._listings[folder][1]

    def _unserved_id(self, folder: Folder) -> bytes:
        """Hash those files of a call that no observation covers, because the view does not serve them."""
        entries = self.sent_entries(folder).items()
        return blake3(pack([one for name, one in entries if not self.files.is_served(name)]))

    # ------------------------------------------------------------ edits

    def latest_edit(self, call: bytes, name: bytes) -> RecordedEdit | None:
        """Return a call's last edit of a name."""
        return self._latest.get((call, name))

    def is_there(self, edit: RecordedEdit, spans: Spans) -> bool:
        """Return whether a name still has an edit, or only a call that ran beside it has replaced that."""
        lineage = self._lineages[edit.name]
        state = self.files.state(edit.name)
        if state == edit.after and not lineage.is_table:
            return True
        is_intact = state == lineage.state and edit.clock >= lineage.unbroken_since
        # A script that has waited for the call may have read the file before the next call replaced it.
        if is_intact and _are_later(lineage.replacements, spans, edit.clock + 1, is_beside=True):
            return True
        if not (lineage.is_table and edit.rows):
            return False
        if self._lines[0] != state:
            self._lines = state, Counter(map(row_hash, self.files.lines(edit.name)))
        # Calls that have run again may have added equal lines.
        others = lineage.rows if edit.clock < lineage.unbroken_since else Counter()
        return all(self._lines[1][row] > others[row] for row in edit.rows)

    def settle(self, edits: Sequence[RecordedEdit], *, is_made: bool) -> Change:
        """Complete stored edits from the disk. Unless they are surely made, drop those without effect."""
        rows = []
        for edit in edits:
            if edit.is_append and is_made:
                self.files.note_append(edit.name)
            edit.after = self.files.state(edit.name)
            is_kept = is_made or edit.after != edit.before
            rows.append((edit.clock, pack(edit if is_kept else None)))
            if is_kept:
                self._add(edit)
        return "replace into project_edits values (?, ?)", rows

    def _load(self) -> None:
        unsettled = []
        for (value,) in self._database.query("select value from project_edits order by clock"):
            if (edit := unpack(value, RecordedEdit)) is not None and edit.after is None:
                unsettled.append(edit)
            elif edit is not None:
                self._add(edit)
        if unsettled:
            self.write(self.settle(unsettled, is_made=False))

    def _add(self, edit: RecordedEdit) -> None:
        lineage = self._lineages.setdefault(edit.name, _Lineage(edit.before))
        if edit.before != lineage.state:
            lineage.unbroken_since = edit.clock
            lineage.rows = Counter()
        lineage.state, lineage.clock = edit.after, edit.clock
        lineage.steps.setdefault(edit.before, []).append(edit.after or ABSENT)
        lineage.is_table |= edit.is_append
        lineage.rows.update(edit.rows)
        folder, _, name = edit.name.rpartition(b"/")
        self._edited_in.setdefault(folder or b".", set()).add(name)
        if edit.before != edit.after:
            _extend(lineage.changes, edit)
            if not edit.keeps:
                _extend(lineage.replacements, edit)
            if ABSENT in (edit.before, edit.after):
                _extend(self._creations.setdefault(folder or b".", {}), edit)
        self._edits[edit.clock] = self._latest[edit.call, edit.name] = edit


def result_name(result: VerifiedResult) -> bytes:
    """Return the name of a result's observation. The output covers its report."""
    return blake3(result.unit_id + blake3(result.output))


def row_hash(line: bytes) -> bytes:
    """Return the hash by which a line of a table is recognised."""
    return blake3(line.rstrip())[:8]


def _extend(periods: dict[tuple[int, ...], _Period], edit: RecordedEdit) -> None:
    first, _, began = periods.get(edit.runs, (edit.clock, 0, 0))
    periods[edit.runs] = _Period(first, edit.clock, max(began, edit.began))


def _are_later(
    periods: Mapping[tuple[int, ...], _Period], spans: Spans, since: int, *, is_beside: bool = False
) -> bool:
    """Return whether all edits from the clock `since` on are later for the call with these spans.

    With `is_beside`, their calls must also have been submitted before it ended.
    """

    def is_later(period: _Period, began: int, ended: int) -> bool:
        return began <= max(period.first, since) and not (is_beside and period.began > ended)

    return all(
        period.last < since or any(is_later(period, *spans[run]) for run in runs if run in spans)
        for runs, period in periods.items()
    )
