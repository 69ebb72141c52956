"""Invent a public sample with the form of a data set."""

from __future__ import annotations

import random
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from noria._core import Cells, RowFinder
from noria.client.files.spellings import taken_for
from noria.datasets.errors import BadSample, DataError
from noria.datasets.sample import check_sample, list_files
from noria.datasets.samples.excerpt import Excerpt, placed_blocks
from noria.datasets.samples.people import People, doubt_headers, is_key
from noria.datasets.samples.values import ColumnInventor
from noria.datasets.samples.writing import Invented, can_write, write_file
from noria.datasets.tables.formats import refuse_unreadable
from noria.datasets.tables.reading import read_tables
from noria.datasets.tables.table import UnknownFormat

ROWS: Final = 100
ROWS_MIN: Final = 10
ROWS_MAX: Final = 10_000
FILES_MAX: Final = 32
"""The sample shows the files' names. In a larger folder they may well be those of people."""
ATTEMPTS: Final = 4
_BY_HAND: Final = "save the data as CSV or .xlsx, or write a sample yourself and give it with --sample"


@dataclass(frozen=True, slots=True)
class InventedSample:
    """A sample's files by the names of the data, their tables, and warnings for the owner."""

    files: dict[str, bytes]
    tables: dict[str, list[Invented]]
    warnings: list[str]

    def write(self, path: Path, *, as_folder: bool) -> None:
        """Write the one file, or a folder with all. Raise `OSError` if a file exists.

        Raises
        ------
        DataError
            If the disk takes two of the names for one.
        """
        for name, content in self.files.items():
            if as_folder and (clash := taken_for(path, name)):
                raise DataError(
                    f"the sample does not fit in {path}: {clash}; choose a folder on another disk"
                )
            target = path / name if as_folder else path
            target.parent.mkdir(parents=True, exist_ok=True)
            with target.open("xb") as file:
                file.write(content)


def invent_sample(data: Path, rows: int = ROWS, seed: int | None = None) -> InventedSample:
    """Invent `rows` records for each table of a file or folder.

    Give a `seed` only for a sample that stays private. Whoever knows it can see which of the drawn values
    were dropped because a record has them.

    Raises
    ------
    DataError
        If a file has a format that Noria cannot write, or no script can read.
    """
    files = list_files(data)
    for name, path in files.items():
        refuse_unreadable(name, path)
    if len(files) > FILES_MAX:
        raise DataError(
            f"a sample would show the names of all {len(files):,} files in {data}: join their tables, or "
            "write a sample yourself and give it with --sample"
        )
    excerpts = {name: _read(name, path) for name, path in files.items()}
    chance = random.SystemRandom() if seed is None else random.Random(seed)
    doubts = [doubt for name in files for excerpt in excerpts[name] for doubt in _doubts(name, excerpt)]
    for _ in range(ATTEMPTS):
        keys: dict[str, list[str]] = {}
        tables = {
            name: _invent(name, path, excerpts[name], rows, chance, keys) for name, path in files.items()
        }
        sample = InventedSample({name: write_file(name, tables[name]) for name in files}, tables, doubts)
        try:
            _check(data, sample)
        except BadSample as error:
            # An invented record can resemble a real one by bad luck.
            problem = str(error).split(". ")[0].split(": ")[0].split(", so a script")[0]
        else:
            return sample
    raise DataError(
        f"Noria cannot invent a sample of {data} ({problem}): write one, and give it with --sample"
    )


def _read(name: str, path: Path) -> list[Excerpt]:
    excerpts = []
    try:
        for table in read_tables(name, path):
            excerpt = Excerpt(table)
            for block, place in placed_blocks(table, path):
                excerpt.add(block, place)
            if not can_write(table):
                kind = table.layout.format if table.layout.is_flat else "nested records"
                raise DataError(f"Noria cannot invent a file like {path} ({kind}): {_BY_HAND}")
            excerpts.append(excerpt)
    except UnknownFormat as error:
        raise DataError(f"{error}: {_BY_HAND}") from None
    if not any(excerpt.places for excerpt in excerpts):
        raise DataError(f"{path} has no records: remove it from the data")
    return excerpts


def _invent(
    name: str,
    path: Path,
    excerpts: list[Excerpt],
    rows: int,
    chance: random.Random,
    keys: dict[str, list[str]],
) -> list[Invented]:
    """Invent a file's tables. `keys` has the people's numbers so far, so that the tables can be joined."""
    invented = []
    for excerpt, table in zip(excerpts, read_tables(name, path), strict=True):
        inventors = _inventors(excerpt, rows, chance) if excerpt.places else []
        finders = [RowFinder([index], Cells([each.offers]), 0) for index, each in enumerate(inventors)]
        for block in table.blocks:
            for finder in finders:
                finder.add(block.cells)
        columns = []
        for column, inventor, finder in zip(excerpt.table.columns, inventors, finders, strict=False):
            counts = dict(zip(inventor.offers, finder.counts(), strict=True))
            cells = inventor.choose(counts, is_key=is_key(column))
            columns.append(keys.setdefault(column, cells) if is_key(column) else cells)
        taken = [inventor.taken(cells) for inventor, cells in zip(inventors, columns, strict=True)]
        invented.append(Invented(excerpt.table, list(map(list, zip(*columns, strict=True))), taken))
    return invented


def _inventors(excerpt: Excerpt, rows: int, chance: random.Random) -> list[ColumnInventor]:
    people = People(excerpt)
    return [
        ColumnInventor(people.cells(column), excerpt.forms[column], people.shared(column), rows, chance)
        for column in range(len(excerpt.table.columns))
    ]


def _check(data: Path, sample: InventedSample) -> None:
    """Check the sample like any other. Its warnings do not concern an invented one."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "sample")
        sample.write(path, as_folder=data.is_dir())
        try:
            check_sample(data, path)
        except BadSample as error:
            raise BadSample(str(error).replace(str(path), "the sample")) from None


def _doubts(name: str, excerpt: Excerpt) -> list[str]:
    header = f"the sample takes the first line of {name} for a header: make sure that it is no record"
    return [header] * excerpt.table.is_header_doubtful + excerpt.doubts() + doubt_headers(excerpt)
