"""Refuse or remove the parts of a sample's file that a person does not see in its cells."""

from __future__ import annotations

import re
import tempfile
import zipfile
from contextlib import closing
from pathlib import Path
from typing import IO, Final

from openpyxl.reader.strings import read_string_table

from noria.datasets.errors import BadSample
from noria.datasets.tables import typed
from noria.datasets.tables.reading import unpacked

_PARTS: Final = {
    "comments": re.compile(r"comments?[^/]*\.xml$", re.IGNORECASE),
    "a pivot table with a copy of its source": re.compile(r"/pivotCache/"),
    "links with values of other workbooks": re.compile(r"/externalLinks/|/model/"),
    "charts, pictures or text boxes": re.compile(r"/(charts|media|drawings|embeddings)/|thumbnail"),
    "tracked changes": re.compile(r"/revisions/"),
    "macros": re.compile(r"vbaProject"),
}


def refuse_hidden(path: Path, kind: str) -> None:
    """Raise `BadSample` if a readable file of this format has such a part."""
    with unpacked(path) as (stream, _):
        found = _in_xlsx(stream) if kind == typed.XLSX else _in_xls(stream) if kind == typed.XLS else ""
    if found:
        raise BadSample(
            f"{path} has {found}, where real records can hide: paste only its values into a new workbook, "
            "or let `noria data sample` invent the sample"
        )


def _in_xlsx(stream: IO[bytes]) -> str:
    archive = zipfile.ZipFile(stream)
    if "xl/workbook.xml" not in archive.namelist():
        return "a workbook inside an archive"
    with closing(typed.open_xlsx(stream)) as book:
        used = set()
        for sheet in book.worksheets:
            if sheet.sheet_state != "visible":
                return f"the hidden sheet {sheet.title!r}"
            sheet.reset_dimensions()
            used |= {value for row in sheet.iter_rows(values_only=True) for value in row}
    for what, pattern in _PARTS.items():
        if any(map(pattern.search, archive.namelist())):
            return what
    if typed.STRINGS in archive.namelist():
        with archive.open(typed.STRINGS) as strings:
            if any(text.strip() and text not in used for text in read_string_table(strings)):
                return "texts of deleted cells"
    return ""


def _in_xls(stream: IO[bytes]) -> str:
    for sheet in typed.open_xls(stream).sheets():
        if sheet.visibility:
            return f"the hidden sheet {sheet.name!r}"
        if sheet.cell_note_map:
            return "comments"
    return ""


def public_bytes(path: Path, kind: str) -> bytes:
    """Return a sample's file. A database is rebuilt, because its free space keeps deleted rows."""
    if kind != typed.SQLITE:
        return path.read_bytes()
    with tempfile.TemporaryDirectory() as folder, closing(typed.open_sqlite(path)) as database:
        copy = Path(folder, "sample")
        database.execute("VACUUM INTO ?", (str(copy),))
        return copy.read_bytes()
