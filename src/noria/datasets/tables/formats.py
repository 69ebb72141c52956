"""Refuse the files for which a script has no reader."""

from __future__ import annotations

import re
import zipfile
from pathlib import Path
from typing import IO, Final

from noria.datasets.errors import BadSample
from noria.datasets.tables.reading import COMPOUND, HEAD_BYTES, ZIP, naming, unpacked

_PANDAS: Final = 'convert it on this machine, as with `pandas.{}(FILE).to_csv("data.csv", index=False)`'
_EXPORT: Final = "export its tables as CSV"
_SAVE: Final = "save it as .xlsx, without a password"
_REPACK: Final = "unpack it, or pack it with gzip"
_FORMATS: Final = (
    ("Parquet", rb"PAR[1E](?![ -~]{12})", r"\.(parquet|pq)$", _PANDAS.format("read_parquet")),
    ("Arrow", rb"ARROW1\0|FEA1\0", r"\.(feather|arrows?)$", _PANDAS.format("read_feather")),
    ("ORC", rb"ORC(?![ -~\r\n\t]{12})", r"\.orc$", _PANDAS.format("read_orc")),
    ("SPSS", rb"\$FL[23]@", r"\.(z?sav|por)$", _PANDAS.format("read_spss")),
    ("HDF5", rb"\x89HDF|MATLAB 7\.3", r"\.(h5|hdf5?|h5ad)$", _EXPORT),
    ("Avro", rb"Obj\x01", r"\.avro$", _EXPORT),
    ("R", rb"RD[AXB][23]\n|X\n\0\0\0", r"\.(rds|rda|rdata|fst|qs)$", "export it with `write.csv`"),
    ("Access", rb"\0\x01\0\0Standard ", r"\.(mdb|accdb)$", _EXPORT),
    ("DuckDB", rb".{8}DUCK[\0-\x7f]\0", r"\.duckdb$", _EXPORT),
    ("dBase or JMP", None, r"\.(dbf|jmp)$", _EXPORT),
    ("DICOM", rb".{128}DICM", r"\.dcm$", "export its values as CSV, and its images as PNG"),
    ("such a spreadsheet", None, r"\.(ods|numbers|xlsb)$", _SAVE),
    (
        "such an archive",
        rb"7z\xbc\xaf|Rar!\x1a|\x28\xb5\x2f\xfd|\x04\x22\x4d\x18",
        r"\.(7z|rar|zst|lz4)$",
        _REPACK,
    ),
)
"""A name, the first bytes, the file names and the remedy."""


def refuse_unreadable(name: str, path: Path) -> None:
    """Raise `DataError` if the sandbox's packages cannot read a file, or a file in this archive."""
    with naming(path), unpacked(path) as (stream, _):
        found = _lacking_reader(name, stream)
    if found:
        raise BadSample(f"the sandbox has no reader for {name} ({found[0]}): {found[1]}")


def _lacking_reader(name: str, stream: IO[bytes], *, is_member: bool = False) -> tuple[str, str] | None:
    head = stream.read(HEAD_BYTES)
    for what, magic, names, remedy in _FORMATS:
        if (magic and re.match(magic, head, re.DOTALL)) or re.search(names, name.lower()):
            return what, remedy
    if head.startswith(COMPOUND) and not name.lower().endswith(".xls"):
        return "an encrypted or old Office file", _SAVE
    if not head.startswith(ZIP) or is_member:
        return None
    archive = zipfile.ZipFile(stream)
    if {"xl/workbook.bin", "content.xml"} & set(archive.namelist()):
        return "such a spreadsheet", _SAVE
    for member in archive.infolist():
        if member.flag_bits & 1 or member.compress_type not in (0, 8, 12, 14):
            return "an encrypted or unusual archive", _REPACK
        with archive.open(member) as inner:
            if "xl/workbook.xml" not in archive.NameToInfo and (
                found := _lacking_reader(member.filename, inner, is_member=True)
            ):
                return found
    return None
