"""Write invented tables in the layout of the data."""

from __future__ import annotations

import io
import json
import math
import zipfile
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime

import openpyxl

from noria.datasets.samples.values import InventedColumn
from noria.datasets.tables.delimited import ASCII
from noria.datasets.tables.forms import is_missing
from noria.datasets.tables.reading import PACKINGS, TEXT
from noria.datasets.tables.records import ARRAY, LINES
from noria.datasets.tables.table import FileLayout, StreamedTable
from noria.datasets.tables.typed import XLSX


@dataclass(frozen=True, slots=True)
class InventedTable:
    """Invented rows for a table of the data. `share` is the part of its rows that was counted."""

    table: StreamedTable
    rows: list[list[str]]
    columns: list[InventedColumn]
    share: float


def can_write(table: StreamedTable) -> bool:
    """Return whether `write_file` knows a table's format."""
    layout = table.layout
    is_member = layout.packing == "zip" and (bool(table.name) or layout.format == XLSX)
    return layout.format in (TEXT, XLSX, LINES, ARRAY) and layout.is_flat and not is_member


def write_file(name: str, tables: list[InventedTable]) -> bytes:
    """Return the file with these tables, which a script opens as `name`."""
    layout = tables[0].table.layout
    content = _workbook(tables) if layout.format == XLSX else _encoded(tables[0])
    stream = io.BytesIO()
    if layout.packing == "zip":
        with zipfile.ZipFile(stream, "w") as archive:
            archive.writestr(zipfile.ZipInfo(layout.member), content, zipfile.ZIP_DEFLATED)
    elif layout.packing:
        with PACKINGS[layout.packing][1](stream, "wb") as packed:
            packed.write(content)
    return stream.getvalue() or content


def _encoded(invented: InventedTable) -> bytes:
    layout = invented.table.layout
    write = _delimited if layout.format == TEXT else _json
    text = write(invented).replace("\n", layout.line_end)
    return text.encode("utf-8" if layout.encoding == ASCII else layout.encoding)


def _delimited(invented: InventedTable) -> str:
    table = invented.table
    layout = table.layout
    lines = [_title(title, layout) for title in table.titles]
    header = [table.columns] if table.has_header else []
    for row in header + invented.rows:
        cells = zip(row, table.quoted, strict=False)
        lines.append(layout.separator.join(_cell(cell, layout, is_quoted=quoted) for cell, quoted in cells))
    return "\n".join(lines) + "\n"


def _cell(text: str, layout: FileLayout, *, is_quoted: bool) -> str:
    """Quote as the data does. The `csv` module cannot decide that for each column."""
    needs_quotes = layout.separator and any(mark in text for mark in (layout.separator, '"', "\n"))
    if needs_quotes or (is_quoted and not is_missing(text)) or (layout.separator == " " and not text):
        return '"' + text.replace('"', '""') + '"'
    return text


def _title(title: str, layout: FileLayout) -> str:
    """Keep a title's place, but not its words."""
    if title.lower().startswith("sep=") or not title.strip(layout.separator + " "):
        return title
    padding = title[len(title.rstrip(layout.separator)) :]
    return ("# Invented records" if title.startswith("#") else "Invented_records") + padding


def _json(invented: InventedTable) -> str:
    table = invented.table
    records = (dict(zip(table.columns, _typed(table, row), strict=True)) for row in invented.rows)
    lines = [json.dumps(record, ensure_ascii=False, default=str) for record in records]
    if table.layout.format == LINES:
        return "\n".join(lines) + "\n"
    return "[\n" + ",\n".join(lines) + "\n]\n"


def _workbook(tables: list[InventedTable]) -> bytes:
    book = openpyxl.Workbook()
    book.remove(book.active)
    for invented in tables:
        table = invented.table
        sheet = book.create_sheet(table.name)
        for title in table.titles:
            sheet.append([_title(title, table.layout) or None])
        if table.has_header:
            sheet.append([name or None for name in table.columns])
        for row in invented.rows:
            sheet.append(_typed(table, row))
        for cell in (cell for row in sheet.iter_rows() for cell in row):
            if cell.data_type == "f":
                # openpyxl would save a string that begins with "=" as a formula.
                cell.data_type = "s"
            elif isinstance(cell.value, float):
                # It would also save 12.0 as 12, which a script then reads as an integer.
                cell.value = repr(cell.value)
                cell.data_type = "n"
    book.save(stream := io.BytesIO())
    return stream.getvalue()


def _typed(table: StreamedTable, row: list[str]) -> list[object]:
    types = table.types + [str] * len(row)
    return [(cell or None) if kind is str else _value(cell) for cell, kind in zip(row, types, strict=False)]


def _value(cell: str) -> object:
    for read in (int, float, datetime.fromisoformat, {"True": True, "False": False, "": None}.__getitem__):
        with suppress(ValueError, KeyError):
            value = read(cell)
            # Neither a workbook nor JSON has a number for NaN or infinity.
            return cell if isinstance(value, float) and not math.isfinite(value) else value
    return cell
