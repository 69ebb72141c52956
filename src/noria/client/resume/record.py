"""Save the result of one unit in the resume folder."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final, Literal

from noria.client.files.output import Content
from noria.client.files.report import FileReport
from noria.client.files.unit_files import UnitFiles
from noria.client.resume.outputs import content_digest
from noria.client.resume.reader import StoredResultDecoder
from noria.client.resume.report import SAVED, UNSAVED
from noria.client.resume.reuse import values_of
from noria.client.resume.run import ResumeSession
from noria.client.resume.stored import StoredResult, pack
from noria.client.resume.symbols import SymbolTable
from noria.client.resume.tables import KeyedCall, SavedUnitResult, Shape
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.primitives.hashes import blake3

MUTATED: Final = "items that changed during their map"


@dataclass(slots=True, eq=False)
class ResultRecord:
    """What is needed to save a running unit's result in the resume folder.

    The unit's `UnitFiles` holds it. The backend calls `describe` once the unit is encoded, and the future
    calls `save` before it completes.

    Attributes
    ----------
    values
        The arguments of the calls, until the unit is encoded.
    is_unchanged
        Says whether these still have the calls' keys and fingerprints.
    seed
        The seed from which a native unit's nonces are derived; empty in the sandbox. Unless it is given, it
        follows from the folder and the calls.
    on_stale
        What a native unit does with an earlier order's result if the project has changed since.
    problem
        Why the result must not be saved; empty if it may.
    """

    run: ResumeSession
    reader: StoredResultDecoder | None
    calls: list[KeyedCall]
    shape: Shape
    values: Sequence[object]
    is_unchanged: Callable[[], bool] | None = None
    symbols: SymbolTable = field(init=False)
    seed: bytes = b""
    on_stale: Literal["repeat", "refuse", "accept"] = "repeat"
    problem: str = ""
    _files: dict[str, bytes] = field(default_factory=dict)

    def attach(self, files: UnitFiles, *, waits: bool = False) -> None:
        """Attach this record to a unit, give its calls their random streams, and track its returned files.

        A call that `waits` for futures must `track_places` once their values have arrived.
        """
        deliver = files.deliver
        outputs = self.run.outputs
        calls = self.calls
        digests = self._files

        def deliver_and_note(returned: Mapping[str, Content], unit: bytes) -> None:
            if outputs is not None:
                digests.update(outputs.write(calls[0].key, returned, unit))
            elif deliver is not None:
                digests.update(dict.fromkeys(returned, b""))
                deliver(returned, unit)

        files.streams = list(map(self.run.stream, calls))
        files.deliver = deliver_and_note
        files.record = self
        if not waits:
            self.track_places(files)

    def track_places(self, files: UnitFiles) -> None:
        """Rewind the unit's files in the places of ``writes=``, and record its edits of them."""
        place = files.place
        edits = self.run.edits
        inputs = self.calls[0].inputs
        digests = self._files
        turn = files.turn
        if place is None or files.source is None or self.run.sees_project:
            return

        def name_and_place(placed: Mapping[str, Content], report: FileReport) -> None:
            digests.update(dict.fromkeys(placed, b""))
            place(placed, report)

        if edits is None or inputs is None:
            # ``noria job run`` logs the edits of its lines itself.
            files.place = name_and_place
            return

        def note_and_place(placed: Mapping[str, Content], report: FileReport) -> None:
            digests.update({name: content_digest(content) for name, content in placed.items()})
            had = inputs if turn is None else inputs.in_turn(turn.sent, turn.line.writer.places)
            placed = edits.note(had, placed)
            changes = replace(report.changes, permit=partial(edits.note_removals, had))
            place(placed, replace(report, changes=changes))

        if turn is not None:
            turn.pinned = frozenset(inputs.applied)
        files.source = inputs.rewound(files.source, edits.writer)
        files.place = note_and_place

    def describe(self, sent: object) -> None:
        """Build the symbol table of the encoded unit, and release the user's objects."""
        assert self.reader is not None
        self.symbols = self.reader.symbols(sent, self.values)
        if self.is_unchanged is not None and not self.is_unchanged():
            self.problem = MUTATED
        self.reader = None
        self.values = ()
        self.is_unchanged = None

    def save(self, result: VerifiedResult, value: Any) -> None:
        """Commit a result whose files are written, given its decoded value, or raise `ResumeError`."""
        run = self.run
        returned = self.calls[: len(values_of(self.shape, value, len(self.calls)))]
        if self.problem or not returned:
            run.report.add(UNSAVED.format(self.problem), len(returned))
            return
        digest = blake3(pack(self.symbols))
        run.tables.add_symbols(digest, self.symbols)
        calls = [call.key + call.fingerprint.digest for call in self.calls]
        checked = run.checks.of(result)
        stored = StoredResult.of(result)
        finished = SavedUnitResult(calls, self.shape, digest, self._files, checked, stored, str(result.cost))
        run.tables.finish(returned, self.seed, finished)
        run.report.add(SAVED, len(returned))
        if run.outputs is not None:
            for call in returned:
                run.outputs.finish(call.key, clears=True)
