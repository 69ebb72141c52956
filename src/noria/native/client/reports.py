"""Read the lines that the jail adds to a call's log. A miner can write anything there."""

from __future__ import annotations

import base64
import json
import re
import zlib
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

from noria.client.files.outside import script_name
from noria.client.files.report import NOTES_BYTES_MAX, UNOBSERVED, FileReport
from noria.native.bootstrap.chunks import LAST
from noria.native.bootstrap.lookups import PATTERNS_MAX, SOUGHT
from noria.native.bootstrap.misses import MISSED, REPORT_BYTES_MAX, TEXT_MAX
from noria.native.jail.worker import GONE, IN_PLACE, LOST
from noria.native.notes import DROPPED, REFUSED, SIGNALLED, UNDELIVERED
from noria.work.results.decode import printable

LOSSES_MAX: Final = 4
KEPT_BYTES_MAX: Final = 32 << 10
_LOSS: Final = re.compile(rf"\n{LOST}(.{{1,300}})(?=\n)".encode())
_SOUGHT: Final = re.compile(rf'\n{SOUGHT}(\[".*"\])\n'.encode())
_NOTES: Final = re.compile(rf"\n{SOUGHT}([\w+/=]+)\n".encode())
_GONE: Final = re.compile(rf"\n{GONE}([\w+/=]+)\n".encode())
_MISSED: Final = re.compile(rf"\n{MISSED}(\[.{{0,{REPORT_BYTES_MAX}}}\])\n".encode())
_LAST: Final = re.compile(rf"\n{LAST}([0-9]{{1,9}}) ([0-9]{{1,9}})\n".encode())
_REPORT: Final = re.compile(rf"(?:\A|\n)(?:{SOUGHT}|{MISSED}|{LAST}|{IN_PLACE}).*\n".encode())
_SHELL_LOOKUP: Final = re.compile(
    r"""(?:>>\s*|(?:test|\[)\s+(?:!\s+)?-[defrs]\s+)["']?([\w./-]+)(?![\w./$-])"""
)
_SHELL_PATTERN: Final = re.compile(r"(?<!\S)(?=[\w./-]*\*)(?=[*./-]*\w)[\w./*-]+(?![^\s;|)])")


class Miss(NamedTuple):
    """Something that a call asked for and did not get. `noria.native.bootstrap.misses` lists the kinds."""

    kind: str
    name: str
    reason: str


def misses(log: bytes) -> list[Miss]:
    """Return what a call has missed."""
    found: list[Miss] = []
    for line in _MISSED.findall(log):
        with suppress(ValueError, TypeError, RecursionError):
            rows = [Miss(*row) for row in json.loads(line)]
            if all(type(text) is str for row in rows for text in row):
                found += [Miss(*(printable(text[:TEXT_MAX]) for text in row)) for row in rows]
    return list(dict.fromkeys(found))


def refusals(log: bytes) -> list[Miss]:
    """Return the names to which the relay has refused a call's connections."""
    return [miss for miss in misses(log) if miss.kind == REFUSED]


def undelivered(log: bytes) -> list[Miss]:
    """Return the destinations that may lack some of the bytes that a call has written to them."""
    return [miss for miss in misses(log) if miss.kind == UNDELIVERED]


def only_reports(log: bytes) -> bytes:
    """Return the distinct lines that say what a call has missed or looked for, up to a limit."""
    lines = [found[0] for found in _MISSED.finditer(log)]
    if patterns := list(dict.fromkeys(file_report(log).sought))[:PATTERNS_MAX]:
        lines.append(f"\n{SOUGHT}{json.dumps(patterns)}\n".encode())
    kept = b""
    for line in dict.fromkeys(lines):
        if len(kept) + len(line) <= KEPT_BYTES_MAX:
            kept += line
    return kept


def without_reports(log: bytes) -> bytes:
    """Return a log, or a part from the start of a line, without the lines that only the client reads."""
    return _REPORT.sub(b"", log) if b"noria: " in log else log


def is_written_in_place(log: bytes) -> bool:
    """Return whether a failed call's checkpoint was not renamed, so that nothing proves it complete."""
    return f"\n{IN_PLACE}\n".encode() in log


def is_signalled(log: bytes) -> bool:
    """Return whether an attempt got its signal before the time limit."""
    return f"\n{SIGNALLED}\n".encode() in log


def lists_dropped_files(log: bytes) -> bool:
    """Return whether the miner of a failed attempt with a checkpoint is newer than release 0.4.0."""
    return any(miss.kind == DROPPED for miss in misses(log))


def losses(log: bytes) -> list[str]:
    """Return the reasons why files may be missing."""
    return [one.decode(errors="replace") for one in _LOSS.findall(log)[-LOSSES_MAX:]]


def file_report(log: bytes, command: Sequence[str] = ()) -> FileReport:
    """Return what a call has done to files. Of a shell, only its text is known."""
    patterns: list[str] = []
    if len(command) > 2 and command[0].endswith("sh") and command[1].endswith("c"):
        patterns += _SHELL_LOOKUP.findall(command[2]) + _SHELL_PATTERN.findall(command[2])
    for line in _SOUGHT.findall(log):
        with suppress(ValueError, RecursionError):
            patterns += [one for one in json.loads(line) if type(one) is str and one.isprintable()]
    report = UNOBSERVED if command else FileReport.parse(_notes(_NOTES, log))
    sought = [*report.sought, *map(script_name, patterns[-2 * PATTERNS_MAX :])]
    return replace(
        report, sought=sought, removed=[*report.removed, *FileReport.parse(_notes(_GONE, log)).removed]
    )


def _notes(line: re.Pattern[bytes], log: bytes) -> bytes | None:
    """Return the notes in the last such line, or None unless they are whole."""
    decompressor = zlib.decompressobj()
    with suppress(IndexError, ValueError, zlib.error):
        notes = decompressor.decompress(base64.b64decode(line.findall(log)[-1]), NOTES_BYTES_MAX)
        return notes if decompressor.eof else None
    return None


def last_call(log: bytes) -> tuple[int, float] | None:
    """Return the position of the long call that has ended a chunk, and the seconds before its start."""
    found = _LAST.findall(log)
    return (int(found[-1][0]), int(found[-1][1]) / 1000) if found else None
