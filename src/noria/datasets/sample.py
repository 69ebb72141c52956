"""Check that a sample has the form of its data, and none of its records."""

from __future__ import annotations

import codecs
import gzip
import io
import re
import zipfile
import zlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import chain, islice
from pathlib import Path
from typing import Final
from xml.etree import ElementTree

from noria.client.files.trees import scan
from noria.datasets.errors import DataError
from noria.datasets.listing import SAMPLE_BYTES_MAX, check_names
from noria.primitives.disk.files import sha256_of
from noria.work.files.manifest import FOLDER_BYTES_MAX
from noria.work.functions import CannotTravel

LINE_MAX: Final = 1 << 20
"""A longer line is compared in pieces."""
TEXT_BYTES_MAX: Final = 64 << 20
"""The most text that stays in memory: the unpacked sample, or the shared strings of a workbook."""
TITLES_MAX: Final = 5

_TABLE: Final = re.compile(r"\.(csv|tsv|tab)(\.gz)?$|\.xls[xm]$", re.IGNORECASE)
_NESTED: Final = re.compile(r"\.((geo)?json|xml|ya?ml|html?)(\.gz)?$", re.IGNORECASE)
_MAGICS: Final = {
    b"\xd0\xcf\x11\xe0": "an .xls or encrypted workbook",
    b"PAR1": "Parquet",
    b"SQLite format 3": "SQLite",
    b"%PDF": "PDF",
}
_MARKS: Final = {
    codecs.BOM_UTF8: "utf-8-sig",
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
_ASCII, _LEGACY = "ASCII", "a code page such as cp1252"
_SEPARATORS: Final = ",;\t|"
_PLAIN: Final = str.maketrans(";\t|.", ",,,,", "\"' \r\n\ufeff")
"""Makes a record look the same under all separators, quotes and decimal marks."""
_LOOSE: Final = str.maketrans(",-/:", "    ", "0")


class BadSample(DataError):
    """A sample holds a real record, or a script that works on it could fail on the data."""


def list_files(path: Path) -> dict[str, Path]:
    """Return a file or a folder's visible files by the names that a script opens, or raise `DataError`."""
    real = path.resolve()
    try:
        tree = scan(real, real, FOLDER_BYTES_MAX)
    except CannotTravel as error:
        raise DataError(str(error)) from None
    files = {name[1:] or path.name: Path(file.real) for name, file in tree.files.items() if file.version}
    if not tree.size:
        raise DataError(f"{path} is empty: name a file or a folder with records")
    check_names(files)
    return dict(sorted(files.items()))


def check_sample(data: Path, sample: Path) -> tuple[dict[str, bytes], list[str]]:
    """Return the sample's files under the names of the data, and warnings for the owner.

    Raises
    ------
    DataError
        If the sample shares a line with the data other than a header, or has another format or encoding.
    """
    real = {name: _File(name, path) for name, path in list_files(data).items()}
    given = list_files(sample)
    if sheet := next((name for name in real if name.lower().endswith(".ods")), None):
        raise BadSample(f"the sandbox has no reader for {sheet}: save it as .xlsx, and the sample too")
    if data.is_dir() != sample.is_dir():
        raise BadSample(f"{data} is a {'folder' if data.is_dir() else 'file'}: give such a sample too")
    if (size := sum(path.stat().st_size for path in given.values())) > SAMPLE_BYTES_MAX:
        raise BadSample(f"{sample} is larger than {SAMPLE_BYTES_MAX >> 20} MiB: keep fewer records")
    names = given if data.is_dir() else real
    fakes = {name: _File(name, path) for name, path in zip(names, given.values(), strict=True)}
    _refuse_shared(list(real.values()), list(fakes.values()))
    notes = [file.note for file in chain(fakes.values(), real.values()) if file.note]
    if size > 2 * sum(file.path.stat().st_size for file in real.values()):
        notes.insert(
            0, f"the public sample {sample} is larger than {data}: if you swapped them, share nothing"
        )
    for name in fakes.keys() & real.keys():
        notes += _compare_forms(real[name], fakes[name])
    if others := sorted(fakes.keys() ^ real.keys()):
        notes.append(f"only the sample or only the data has {others[0]}: a script may fail on the other")
    return {name: file.path.read_bytes() for name, file in fakes.items()}, notes[:10]


@dataclass(slots=True)
class _File:
    """A file of the data or of the sample. Reading its `records` finds out the other attributes."""

    name: str
    path: Path
    form: str = "text"
    encoding: str = ""
    header: list[str] = field(default_factory=list)
    note: str = ""

    def records(self) -> Iterator[tuple[int, str, bool]]:
        """Yield each line with content: its number, its plain form, and whether it may be a header."""
        try:
            for part in self._parts():
                lines = ((n, line) for n, line in enumerate(part, 1) if any(map(str.isalnum, line)))
                first = list(islice(lines, TITLES_MAX))
                header = [line for _, line in first[: self._header_length([line for _, line in first])]]
                self.header = self.header or header
                for index, (number, line) in enumerate(chain(first, lines)):
                    yield number, line.translate(_PLAIN).strip(","), index < len(header)
        except (OSError, EOFError, ValueError, LookupError, SyntaxError, zipfile.BadZipFile, zlib.error):
            raise BadSample(f"{self.path} is damaged or unreadable: save it again") from None

    def _header_length(self, lines: list[str]) -> int:
        """Count the header, and the titles above it, which have one cell."""
        widths = [len(_cells(line)) for line in lines]
        if not lines or lines[0].lstrip().startswith(("{", "[")):
            return 0
        if not _TABLE.search(self.name):
            return int(widths[0] > 1)
        return next((index for index, width in enumerate(widths) if width > 1), 0) + 1

    def _parts(self) -> Iterator[Iterator[str]]:
        """Yield the lines of a text, or of each sheet."""
        with self.path.open("rb") as file:
            is_packed = file.peek(2).startswith(b"\x1f\x8b")
            stream = gzip.GzipFile(fileobj=file) if is_packed else file
            head = stream.read(4096)
            stream.seek(0)
            self.encoding = _encoding(head)
            if head.startswith(b"PK\x03\x04"):
                yield from self._sheets(zipfile.ZipFile(stream))
            elif head.startswith(tuple(_MAGICS)) or not self.encoding:
                self._skip(next((_MAGICS[each] for each in _MAGICS if head.startswith(each)), "binary"))
            elif _NESTED.search(self.name):
                # Invented and real records share lines such as `"sex": "f",`.
                self._skip("nested text")
            else:
                yield self._lines(stream)
        self.form += ", packed with gzip" * is_packed

    def _skip(self, form: str) -> None:
        self.form, self.encoding = form, ""
        self.note = f"Noria cannot compare the records of {self.path} ({form}): make sure that none is shared"

    def _lines(self, stream: io.BufferedReader | gzip.GzipFile) -> Iterator[str]:
        is_narrow, is_cut = self.encoding in (_ASCII, "utf-8-sig"), False
        with io.TextIOWrapper(stream, "latin-1" if is_narrow else self.encoding, "replace") as text:
            while line := text.readline(LINE_MAX):
                # The edge of a piece may lie inside a character.
                is_cut = is_cut or len(line) == LINE_MAX
                if is_narrow and not line.isascii():
                    data = line.encode("latin-1")
                    try:
                        line = data.decode("utf-8-sig")
                        self.encoding = "utf-8" if self.encoding == _ASCII else self.encoding
                    except UnicodeDecodeError:
                        line = data.decode("cp1252", "backslashreplace")
                        self.encoding = self.encoding if is_cut else _LEGACY
                is_cut = not line.endswith("\n")
                yield line

    def _sheets(self, book: zipfile.ZipFile) -> Iterator[Iterator[str]]:
        sizes = {each.filename: each.file_size for each in book.infolist()}
        self.encoding, shared = "", "xl/sharedStrings.xml"
        if "xl/workbook.xml" not in sizes or sizes.get(shared, 0) > TEXT_BYTES_MAX:
            return self._skip("an .xlsx workbook" if "xl/workbook.xml" in sizes else "a zip archive")
        self.form = "an .xlsx workbook"
        texts = (
            ["".join(item.itertext()) for item in _elements(book, shared, "si")] if shared in sizes else []
        )

        def text(cell: ElementTree.Element) -> str:
            value = cell.findtext("{*}v") or "".join(cell.itertext())
            return texts[int(value)] if cell.get("t") == "s" and value else value

        for name in sorted(filter(re.compile(r"xl/worksheets/[^/]+\.xml").fullmatch, sizes)):
            yield ("\t".join(map(text, row)) for row in _elements(book, name, "row"))
        return None


def _elements(book: zipfile.ZipFile, name: str, tag: str) -> Iterator[ElementTree.Element]:
    """Yield the elements with this tag, and forget each afterwards."""
    parents: list[ElementTree.Element] = []
    with book.open(name) as stream:
        for event, element in ElementTree.iterparse(stream, ("start", "end")):
            if event == "start":
                parents.append(element)
            elif parents.pop().tag.endswith("}" + tag) and parents:
                yield element
                parents[-1].remove(element)


def _encoding(head: bytes) -> str:
    """Return the encoding as far as the first bytes show it; empty if they are no text."""
    if marked := next((name for mark, name in _MARKS.items() if head.startswith(mark)), None):
        return marked
    for name, zeros, letters in (("utf-16-le", 1, 0), ("utf-16-be", 0, 1)):
        if 0 not in head[letters:64:2] and head[zeros:64:2].count(0) > len(head[:64]) // 3:
            return name
    return "" if len(re.findall(rb"[\0-\x08\x0e-\x19]", head)) * 50 > len(head) else _ASCII


def _cells(line: str) -> list[str]:
    return [cell for each in re.split(f"[{_SEPARATORS}]", line) if (cell := each.strip("\"' \n"))]


def _loose(line: str) -> str:
    """Ignore what a spreadsheet changes in a record: capitals, zeros and the order within dates."""
    return " ".join(sorted(line.casefold().translate(_LOOSE).split()))


def _refuse_shared(real: list[_File], fakes: list[_File]) -> None:
    known: dict[str, tuple[_File, int, bool]] = {}
    size = 0
    for fake in fakes:
        for number, line, is_header in fake.records():
            if (size := size + len(line) + 100) > TEXT_BYTES_MAX:
                raise BadSample(f"{fake.path} has too many lines for a sample: keep fewer records")
            if line not in known or not is_header:
                known[line] = fake, number, is_header
    similar = {_loose(line): found for line, found in known.items() if len(line) > 16 and not found[2]}
    sizes = {fake.path.stat().st_size for fake in fakes} - {0}
    copies = {sha256_of(fake.path): fake.path for fake in fakes}
    for file in real:
        for number, line, is_header in file.records():
            if line not in known:
                if found := similar.get(_loose(line)):
                    fake, place, _ = found
                    where = f"line {place} of {fake.path} resembles line {number} of {file.path}"
                    fake.note = f"{where}: share the sample only if its records are invented"
                continue
            fake, place, is_sample_header = known[line]
            where = f"line {place} of {fake.path} is line {number} of {file.path}"
            if not (is_header and is_sample_header):
                raise BadSample(f"{where}, and everybody can read the sample: write an invented record there")
            if number > 1 or re.search(r"(^|,)-?\d+(,|$)", line) or not _TABLE.search(file.name):
                fake.note = fake.note or f"{where}: make sure that it is a header, and no record"
        if file.path.stat().st_size in sizes and (copy := copies.get(sha256_of(file.path))):
            raise BadSample(f"{copy} is a copy of {file.path}: give a sample of invented records")


def _compare_forms(real: _File, fake: _File) -> list[str]:
    """Refuse a sample that a script must read differently from the data, and warn of other columns."""
    risk = "so a script that works on the sample could fail on the data"
    if real.form != fake.form:
        raise BadSample(f"{real.path} is {real.form} and {fake.path} is {fake.form}, {risk}: save both alike")
    pair = real.encoding, fake.encoding
    if len(set(pair)) > 1 and pair not in ((_ASCII, "utf-8"), ("utf-8", _ASCII), (_ASCII, _LEGACY)):
        hint = ", with a letter such as é in a record" * (real.encoding == _LEGACY)
        raise BadSample(
            f"{real.path} is in {real.encoding} and {fake.path} in {fake.encoding}, {risk}: save the sample "
            f"in the data's encoding{hint}"
        )
    if not (real.header and fake.header):
        return []
    ours, theirs = (max(_SEPARATORS, key=file.header[-1].count) for file in (real, fake))
    if ours != theirs and _TABLE.search(real.name):
        raise BadSample(f"{real.path} has {ours!r} between cells and {fake.path} {theirs!r}, {risk}: use one")
    is_alike = len(real.header) == len(fake.header) and _cells(real.header[-1]) == _cells(fake.header[-1])
    return [] if is_alike else [f"{fake.path} has another header than {real.path}, {risk}"]
