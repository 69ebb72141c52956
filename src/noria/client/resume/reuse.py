"""Turn stored units into the values of single calls, unless these must run again."""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeAlias

from noria.client.files.delivery.writer import PlaceWriter
from noria.client.files.output import saved_names
from noria.client.files.places import saved_paths, versions_in
from noria.client.files.report import UNOBSERVED, FileReport
from noria.client.random_streams import RandomStreams, RepeatedRandomNumbers
from noria.client.resume.checks import ReuseChecks
from noria.client.resume.edits import EditHistory
from noria.client.resume.errors import RunChanged
from noria.client.resume.option import Changed
from noria.client.resume.outputs import OutputTracker, bring_back_saved, path_digest
from noria.client.resume.reader import StoredResultDecoder
from noria.client.resume.report import AGAIN, ReuseReport
from noria.client.resume.symbols import SymbolTable
from noria.client.resume.tables import KeyedCall, ResumeTables, SavedUnitResult, Shape
from noria.client.resume.tier import ObservedProject
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.primitives.differences import Allowed, is_unallowed
from noria.work.errors import MalformedResult
from noria.work.files.manifest import EMPTY_FOLDER
from noria.work.files.source import ChunkUnavailable
from noria.work.reports import Prints

OPEN_BYTES_MAX: Final = 64 << 20
"""The size of the decoded chunks whose other calls may still come."""
DAMAGED: Final = "damage in the folder"
UNKNOWN_CODE: Final = "a class or function that cannot be found"
DELETED: Final = "missing files"
OUTDATED: Final = "changes in the project"
UNALLOWED: Final = "a difference that is not allowed"
REORDERED: Final = "another order of a set"

Neighbours: TypeAlias = Mapping[int, Sequence[object]]
"""The arguments of those calls of a stored unit that this run knows, by their positions in it."""
StoredReview: TypeAlias = Callable[[Collection[str], FileReport], None]
"""Gets the names of a stored unit's files and its report, and raises `FileNotSent` if it would fail now."""


class ReusedResult(NamedTuple):
    """A reused call's value, and the unit that computed it. `files` is None if they are only on disk."""

    value: Any
    result: VerifiedResult
    log: bytes
    files: dict[str, bytes] | None
    paths: dict[str, Path]
    report: FileReport
    printed: bytes | None
    """The call's standard output, if it ran with ``logs="stdout"``."""


@dataclass(frozen=True, slots=True)
class _DecodedUnit:
    """A decoded unit, with the values that no call has taken yet."""

    finished: SavedUnitResult
    symbols: SymbolTable
    result: VerifiedResult
    values: dict[int, Any]
    log: bytes
    files: dict[str, bytes] | None
    report: FileReport
    prints: Prints | None
    has_changes: bool
    draws: list[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class _ReuseRejection:
    """The reason why the calls of a stored unit must run again."""

    reason: str


class StoredValues:
    """Hands out the stored results of single calls, or counts the reason why a call must run again.

    A stored unit may hold many calls. It is decoded once, and its other values are cached, however this run
    groups and orders its calls. Thread-safe. A native executor sets `project` if calls see that, or have.
    """

    def __init__(
        self,
        tables: ResumeTables,
        checks: ReuseChecks,
        outputs: OutputTracker | None,
        writer: PlaceWriter | None,
        edits: EditHistory | None,
        report: ReuseReport,
        changed: Changed,
        streams: RandomStreams,
        allowed: Allowed,
    ) -> None:
        self.project: ObservedProject | None = None
        self._verdict: tuple[object, dict[str, Path] | None] = None, None
        """The last answer of `project`, which the other calls of a chunk share."""
        self._tables = tables
        self._checks = checks
        self._outputs = outputs
        self._writer = writer
        self._edits = edits
        self._report = report
        self._changed = changed
        self._streams = streams
        self._allowed = allowed
        self._lock = threading.RLock()
        self._open: OrderedDict[int, _DecodedUnit] = OrderedDict()
        self._open_bytes = 0
        self._rejections: dict[int, _ReuseRejection] = {}

    def take(
        self,
        reader: StoredResultDecoder,
        call: KeyedCall,
        values: Sequence[object],
        neighbours: Neighbours,
        review: StoredReview,
    ) -> ReusedResult | None:
        """Return the stored result of a call with these arguments, or None if it must run.

        Raises
        ------
        FileExistsError
            If the user has edited one of its files in ``output``, or two calls write one file.
        RunChanged
            If it ran with another secret, time zone or build of a package, and ``changed`` is not set.
        """
        row = call.earlier
        if row is None or row.result is None:
            return None
        is_kept = row.fingerprint != call.fingerprint.digest
        with self._lock:
            unit = self._rejections.get(row.result) or self._pop(row.result)
            try:
                with call.renaming.restoring(self._allowed):
                    unit = unit or self._decode(reader, row.result, neighbours, review, is_kept=is_kept)
            except Warning as error:
                if not is_unallowed(error):
                    raise
                unit = _ReuseRejection(UNALLOWED)
            if isinstance(unit, _ReuseRejection):
                self._rejections[row.result] = unit
                return self._refuse(unit.reason)
            finished = unit.finished
            # Rows have no checksum, so the unit's own list of calls must confirm the row.
            if row.position not in unit.values or finished.calls[row.position] != call.key + row.fingerprint:
                return self._refuse(DAMAGED)
            value = unit.values.pop(row.position)
            self._keep(row.result, unit)
            in_project = self._in_project(call, unit.result)
        if in_project is None:
            return self._refuse(OUTDATED)
        if not is_kept and reader.is_reordered(unit.symbols, values):
            return self._refuse(REORDERED)
        if (paths := self._restore_files(call, unit)) is None:
            return self._refuse(DELETED)
        try:
            # Otherwise each run would accept one more call with the same numbers.
            for number, draw in enumerate(unit.draws):
                self._streams.check_draw(self._allowed, reader.name, (row.result, number), *draw)
        except RepeatedRandomNumbers:
            return self._refuse(UNALLOWED)
        self._report.add_reused(is_kept=is_kept or unit.has_changes)
        printed = unit.prints[row.position] if unit.prints and row.position < len(unit.prints) else None
        return ReusedResult(
            value, unit.result, unit.log, unit.files, in_project | paths, unit.report, printed
        )

    def _in_project(self, call: KeyedCall, result: VerifiedResult) -> dict[str, Path] | None:
        """Return a result's files in the project, or None if it is outdated."""
        if self.project is None:
            return {}
        if self._verdict[0] != (asked := (call.result, call.began, call.has_other_files)):
            if self.project.has_observed(result):
                self._verdict = asked, self.project.reuse(result, call.began)
            else:
                self._verdict = asked, None if call.has_other_files else {}
        return self._verdict[1]

    def clear(self) -> None:
        """Free the values that no call has taken."""
        with self._lock:
            self._open.clear()
            self._open_bytes = 0

    def _restore_files(self, call: KeyedCall, unit: _DecodedUnit) -> dict[str, Path] | None:
        """Return the paths of a result's files once they are on the disk, or None if one is lost."""
        key = call.key
        places = self._writer.places if self._writer else None
        files = unit.files or {}
        placed, others = places.split(files) if places else ({}, files)
        digests = unit.finished.files
        placed_digests, other_digests = places.split(digests) if places else ({}, digests)
        code = {name: places.path(name) for name in places.renamed(placed_digests)} if places else {}
        own = {name for name, path in code.items() if path_digest(path) == digests[name]}
        paths = saved_paths(placed_digests, None, places, own)
        edits = self._edits
        superseded = edits.superseded(call.inputs) if edits and call.inputs else set()
        sent = call.inputs.present if call.inputs else EMPTY_FOLDER
        for name in paths.keys() - superseded - versions_in(sent).keys():
            bring_back_saved(paths[name], digests[name])
        lost = [
            name for name in paths if name not in superseded and path_digest(paths[name]) != digests[name]
        ]
        if lost and not placed:
            return None
        if edits and call.inputs and not edits.may_restore(call.inputs, dict.fromkeys(paths) | placed):
            return None
        if self._outputs is not None:
            if others:
                self._outputs.write(key, others, unit.result.unit_id)
            elif not self._outputs.holds(key, other_digests):
                return None
            # Another executor may yet reuse another version of this call. A sandbox's files can be restored
            # from the folder, but native ones cannot, so those are not moved away.
            self._outputs.finish(key, clears=unit.files is not None)
            paths |= {name: self._outputs.path / saved for name, saved in saved_names(other_digests).items()}
        if self._writer is None:
            return paths
        due = {name: placed[name] for name in lost}
        removed_later = {name for name in superseded if name not in versions_in(sent)}
        if not self._writer.reserve(placed_digests.keys() - due - removed_later, versions_in(sent)):
            due = {name: file for name, file in placed.items() if name not in superseded}
            if not due:
                return None
        if due:
            report = unit.report
            self._writer.write(key, sent, due, FileReport(fresh=report.fresh.difference(report.inputs([]))))
        removed = edits.removals_to_repeat(call.inputs) if edits and call.inputs else frozenset()
        self._writer.repeat(sent, replace(unit.report.changes, permit=removed.intersection))
        return paths

    def _refuse(self, reason: str) -> ReusedResult | None:
        self._report.add(AGAIN.format(reason))
        return None

    def _decode(
        self,
        reader: StoredResultDecoder,
        number: int,
        neighbours: Neighbours,
        review: StoredReview,
        *,
        is_kept: bool,
    ) -> _DecodedUnit | _ReuseRejection:
        finished = self._tables.finished(number)
        if finished is None or (symbols := self._tables.symbols(finished.legend)) is None:
            return _ReuseRejection(DAMAGED)
        result = finished.result.result(VerifiedResult)
        if reason := self._checks.rerun_reason(finished.checked, result):
            return _ReuseRejection(reason)
        arguments = [value for position in sorted(neighbours) for value in neighbours[position]]
        changes = [] if is_kept else reader.changes(symbols, result, arguments)
        if changes and self._changed is None:
            raise RunChanged(
                f"the resume folder has calls of {reader.name} from before a change to {', '.join(changes)}: "
                'pass changed="rerun" to run them again, or changed="keep" if their results are still right'
            )
        if changes and self._changed == "rerun":
            return _ReuseRejection(f"a change to {changes[0]}")
        is_whole = len(neighbours) == len(finished.calls)
        try:
            decoded = reader.decode(symbols, result, arguments, is_kept=is_kept, is_whole=is_whole)
            has_view = self.project is not None and self.project.has_observed(result)
            report = UNOBSERVED if has_view else reader.tier.file_report(result)
            review(finished.files, report)
        except MalformedResult:
            return _ReuseRejection(UNKNOWN_CODE)
        except ChunkUnavailable:
            return _ReuseRejection(DAMAGED)
        values = values_of(finished.shape, decoded.value, len(finished.calls))
        return _DecodedUnit(
            finished,
            symbols,
            result,
            dict(enumerate(values)),
            decoded.log,
            decoded.files,
            report,
            decoded.prints,
            bool(changes),
            decoded.draws,
        )

    def _pop(self, number: int) -> _DecodedUnit | None:
        if unit := self._open.pop(number, None):
            self._open_bytes -= len(unit.result.output)
        return unit

    def _keep(self, number: int, unit: _DecodedUnit) -> None:
        while self._open_bytes > OPEN_BYTES_MAX:
            self._pop(next(iter(self._open)))
        if unit.values:
            self._open[number] = unit
            self._open_bytes += len(unit.result.output)


def values_of(shape: Shape, value: Any, calls: int) -> list[Any]:
    """Return the values of a unit's leading calls; none if the miner's answer has another shape."""
    if shape == "one":
        return [value]
    if shape == "some":
        value = value[0] if type(value) is tuple and [*map(type, value)] == [list, bool] else None
    return value if type(value) is list and len(value) <= calls else []
