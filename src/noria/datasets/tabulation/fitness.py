"""Check at `publish` that a file of records is fit for tables. Only the owner sees these refusals.

Later, no value may raise an error, and the noise hides a miscount from everybody. So this is the only moment
at which Noria can say that a table would be wrong.
"""

from __future__ import annotations

import re
import sqlite3
import tempfile
from collections import defaultdict
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final
from unicodedata import normalize

from noria._core import Cells
from noria.datasets.tables.forms import form_of, is_missing
from noria.datasets.tabulation.columns import SampleColumns
from noria.datasets.tabulation.number_checks import Misreading, NumberColumnCheck, check_decimal_mark
from noria.datasets.tabulation.rows import RecordRows, UnfitRecords, open_rows, plain

_SUMMARY: Final = re.compile(
    r"(?:grand |sub-?)?(?:totals?|totaal|totale|sum|summe|somme|gesamt|insgesamt|mean|average)\W*",
    re.IGNORECASE,
)
_PADDED_QUOTES: Final = re.compile(r'\s+".*"\s*')
_WHOLE_NUMBER: Final = re.compile(r"0*(\d+?)(?:[.,]0+)?")


@dataclass(frozen=True, slots=True)
class RecordFindings:
    """What the owner should judge: `doubts` need a look at the records, and `misreadings` a rule.

    `unusable` names the columns about which nobody can ask.
    """

    doubts: list[str]
    misreadings: list[Misreading]
    unusable: list[str] = field(default_factory=list)

    @property
    def warnings(self) -> list[str]:
        """The messages of all three."""
        return self.doubts + [each.message for each in self.misreadings] + self.unusable


def check_records(path: Path, sample: SampleColumns, person: str | None) -> RecordFindings:
    """Raise `UnfitRecords` unless a file holds one table, with one row for each person and clear numbers.

    `person` is the column that identifies a person, or None if each row is another person. The people are
    sorted in a temporary file, so the memory does not grow with their number.
    """
    with open_rows(path, list(sample.texts)) as rows, closing(sqlite3.connect("")) as people:
        try:
            return _check_rows(rows, sample, person, people)
        except sqlite3.OperationalError as error:
            if getattr(error, "sqlite_errorcode", None) != sqlite3.SQLITE_FULL:
                raise
            raise UnfitRecords("no space is left to sort its people: set TMPDIR to a larger disk") from error


def check_sample_rows(content: bytes, sample: SampleColumns) -> None:
    """Raise `UnfitRecords` unless researchers can try their questions on the sample with this content."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "sample")
        path.write_bytes(content)
        with open_rows(path, list(sample.texts), "the sample") as rows:
            for _ in rows.blocks:
                pass


def _check_rows(
    rows: RecordRows, sample: SampleColumns, person: str | None, people: sqlite3.Connection
) -> RecordFindings:
    _refuse_padded_quotes(sample)
    columns = [
        NumberColumnCheck(name, rows.positions[name], reader)
        for name, reader in sample.readers.items()
        if name != plain(person or "")
    ]
    identifying = None if person is None else _person_position(rows, person)
    labelling = min(rows.positions.values(), default=0) if identifying is None else identifying
    doubts = MiscountDetector(sample, rows, labelling)
    people.execute("CREATE TABLE people (person TEXT, row INTEGER)")
    first_row = rows.first_row
    last_row = 0
    for cells in rows.blocks:
        filled = cells.filled_rows()
        for column in columns:
            column.add(cells, filled, first_row)
        _refuse_summaries(cells, filled, first_row, rows, labelling)
        doubts.add(cells, filled, first_row)
        if identifying is not None:
            texts = cells.column(identifying)
            keys = ((_person_key(texts[row], first_row + row), first_row + row) for row in filled)
            people.executemany("INSERT INTO people VALUES (?, ?)", keys)
        last_row = first_row + filled[-1] if filled else last_row
        first_row += cells.height
    for row, problem in rows.gaps:
        if row >= rows.first_row:  # Titles are often merged.
            raise UnfitRecords(f"row {row:,} {problem}")
    if not last_row:
        raise UnfitRecords("it has no records: name the file that has them")
    query = "SELECT min(row), max(row) FROM people GROUP BY person HAVING count(*) > 1"
    if repeated := people.execute(query).fetchone():
        raise UnfitRecords(
            f"the rows {repeated[0]:,} and {repeated[1]:,} have the same person, and the noise hides "
            "only one row: keep one row for each person"
        )
    findings = RecordFindings(doubts.warnings, list(check_decimal_mark(columns, sample, rows.separator)))
    findings.unusable.extend(
        f"the header names several columns {name!a:.40}, so no question can use any of them: give each its "
        "own name, in the records and in the sample"
        for name in sample.repeated
    )
    for column in columns:
        findings.doubts.extend(column.finish(last_row))
        findings.misreadings.extend(column.misreadings())
    return findings


def _refuse_padded_quotes(sample: SampleColumns) -> None:
    """After a space, quotes are part of a cell's text, which then matches no level that a question lists."""
    for name, texts in sample.texts.items():
        if any(map(_PADDED_QUOTES.fullmatch, texts)):
            raise UnfitRecords(f"spaces stand before the quotes in {name!a:.40}: remove them")


def _person_position(rows: RecordRows, person: str) -> int:
    for column, position in rows.positions.items():
        if plain(column) == plain(person):
            return position
    raise UnfitRecords(f"its sample has no column {person!a:.40}, or has it twice: correct the rule person")


def _person_key(cell: str, row: int) -> str:
    """Return what stays of a person's number in any program: ``007``, ``7`` and ``7.0`` are one person."""
    if is_missing(cell):
        raise UnfitRecords(f"row {row:,} names no person: fill the cell, or remove the row")
    text = normalize("NFKC", cell).strip().casefold()
    number = _WHOLE_NUMBER.fullmatch(text)
    return number[1] if number else text


def _refuse_summaries(
    cells: Cells, filled: list[int], first_row: int, rows: RecordRows, position: int
) -> None:
    """Refuse a repeated header, and a row whose label calls it a total. Either would count as a person."""
    names = {index: column.strip() for column, index in rows.positions.items()}
    labels = cells.column(position)
    for row in filled:
        label = labels[row].strip()
        if label == names[position] and all(cells.row(row)[n].strip() == name for n, name in names.items()):
            raise UnfitRecords(f"row {first_row + row:,} repeats the header: remove it")
        if _SUMMARY.fullmatch(label):
            raise UnfitRecords(
                f"row {first_row + row:,} is labelled as a total or a mean: remove it, or give the table a "
                "column that identifies each person, and declare that"
            )


# Signs that records may be miscounted, which only their owner can judge. No message quotes a record.
#
# ``Aa`` and ``aa`` can be two genotypes, and a person's value can equal the sum of all others. So these are
# warnings, where `fitness` refuses.


_ORNAMENTS: Final = re.compile(
    r"""[\u0300-\u036f\u00ad\u200b-\u200d\s]|[.,;:'’"_](?!\d)|(?<=[^\W\d])-(?=[^\W\d])"""
)
"""Accents, blanks and punctuation. The marks of ``A+``, ``A-`` and ``1.5`` have a meaning, and stay."""
_BOOLEANS: Final = {"TRUE": "true", "True": "true", "FALSE": "false", "False": "false"}
"""Counting takes these for one text."""
_DIGIT: Final = re.compile(r"\d")


class MiscountDetector:
    """Warns of records that spell a category otherwise than the sample, and of rows that may be totals.

    `labelling` is the position of the column that identifies a person, or else of the first column.
    """

    def __init__(self, sample: SampleColumns, rows: RecordRows, labelling: int) -> None:
        self._positions = rows.positions
        self._labelling = labelling
        self._spellings = {
            name: _spellings(texts) for name, texts in sample.texts.items() if form_of(texts).kind == "text"
        }
        self._others = {rows.positions[name] for name in self._spellings} - {labelling}
        label = next(name for name, position in rows.positions.items() if position == labelling)
        self._has_digits = all(_DIGIT.search(text) for text in sample.texts[label] if not is_missing(text))
        if self._has_digits:
            self._spellings.pop(label, None)  # Identifiers are no categories.
        self.warnings: list[str] = []

    def add(self, cells: Cells, filled: list[int], first_row: int) -> None:
        """Look at a block. Each column gets at most one warning."""
        for name, known in list(self._spellings.items()):
            texts = cells.column(self._positions[name])
            for text in dict.fromkeys(texts):
                if others := known.get(_skeleton(text), set()) - {_spelling(text)}:
                    self.warnings.append(
                        f"row {first_row + texts.index(text):,} spells the sample's {min(others)!r:.40} of "
                        f"{name!r:.40} in another way, and tables count each spelling apart: if they mean "
                        "the same, write them alike"
                    )
                    del self._spellings[name]
                    break
        if self._has_digits:
            self._find_summary(cells, filled, first_row)

    def _find_summary(self, cells: Cells, filled: list[int], first_row: int) -> None:
        labels = cells.column(self._labelling)
        for row in filled:
            if _DIGIT.search(labels[row]) or is_missing(labels[row]):
                continue
            values = cells.row(row)
            if all(is_missing(values[position]) for position in self._others):
                self.warnings.append(
                    f"row {first_row + row:,} looks like a summary, with a word for a label and no other "
                    "text: remove it unless it is a person's row"
                )
                self._has_digits = False
                return


def _spellings(texts: tuple[str, ...]) -> dict[str, set[str]]:
    """Return a column's strings, grouped by what remains without case, accents and punctuation."""
    spellings = defaultdict(set)
    for text in texts:
        if not is_missing(text) and (skeleton := _skeleton(text)):
            spellings[skeleton].add(_spelling(text))
    return spellings


def _spelling(text: str) -> str:
    text = plain(text)
    return _BOOLEANS.get(text, text)


def _skeleton(text: str) -> str:
    """Return what all spellings of a text share. Full-width letters become plain ones."""
    return _ORNAMENTS.sub("", normalize("NFKD", text).casefold())
