"""Separate a call's log into what the call has printed, and what its jail and its miner report.

Each report is a line of its own, which `docs/protocol/native.md` lists. A miner can write anything there.
"""

from __future__ import annotations

import base64
import json
import posixpath
import re
import zlib
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import accumulate
from typing import Final, NamedTuple, Self

from noria.client.files.diagnostics.missing import PARTS_MAX
from noria.client.files.outside import script_name
from noria.client.files.renaming import unaliased
from noria.client.files.report import NOTES_BYTES_MAX, UNOBSERVED, FileReport, FolderChanges
from noria.client.files.stamps import ArrivalClock, Stamp
from noria.jail.copies import (
    CLOSED,
    COLUMNS,
    CUT,
    NO_PROGRAM,
    ORDER,
    ORDINARY,
    PROGRAM,
    REMOVED,
    TIMES,
)
from noria.jail.folder import ESCAPED
from noria.jail.frames import GONE, IN_PLACE, LOST, QUOTE, REPORT_START
from noria.jail.protocol.notes import SIGNALLED, TAIL, connection_lines
from noria.market.call_usage import JOINED_MARK
from noria.market.call_usage import MARK as USAGE
from noria.native.bootstrap.chunks import LAST
from noria.native.bootstrap.lookups import PATTERNS_MAX, SOUGHT
from noria.native.bootstrap.misses import MISSED, REPORT_BYTES_MAX, TEXT_MAX
from noria.primitives.text import printable
from noria.work.files.manifest import FILES_MAX, Entry, Folder
from noria.work.files.paths import PATH_BYTES_MAX

LOSSES_MAX: Final = 4
KEPT_BYTES_MAX: Final = 32 << 10
DISPUTED: Final = "?"
"""The client's own kind of note, for a path on which the workers of replicas disagree."""
WORKER_NOTES_MAX: Final = 2 * FILES_MAX
"""One for each file that a call can get, and for each that it can return."""
_CELL: Final = re.compile(r"(-?[0-9]{1,19})?")
_PACKED: Final = r"eJ[\w+/=*]+"
"""Notes in zlib's format and then in Base64. A masked secret leaves stars."""
_FORMS: Final = (
    rf'{SOUGHT}(?P<patterns>\[".*"\])',
    rf"{SOUGHT}(?P<notes>{_PACKED})",
    rf"{GONE}(?P<gone>{_PACKED})",
    rf"{MISSED}(?P<misses>\[(?:\[.*\])?\])",
    rf"{LAST}(?P<last>[0-9]{{1,9}} [0-9]{{1,9}})",
    rf"{USAGE}(?P<usage>[0-9]+ [0-9]+)",
    rf"{JOINED_MARK}(?P<joined>[\w+/=]+)",
    rf"(?P<in_place>{IN_PLACE})",
)
"""The reports that only the client reads. The forms are exact, because old stored logs quote nothing."""
_HIDDEN: Final = re.compile(rf"(?:\A|\n)(?:{'|'.join(_FORMS)})\n".encode())
_LOSS: Final = re.compile(rf"\n{LOST}(.{{1,300}})(?=\n)".encode())
_SHELL_LOOKUP: Final = re.compile(
    r"""(?:>>\s*|(?:test|\[)\s+(?:!\s+)?-[defrs]\s+)["']?([\w./-]+)(?![\w./$-])"""
)
_SHELL_WRITE: Final = re.compile(r"""(>>?|(?:test|\[)\s+(?:!\s+)?-[efrs])\s*["']?([\w./-]+)(?![\w./$-])""")
_SHELL_PATTERN: Final = re.compile(r"(?<!\S)(?=[\w./-]*\*)(?=[*./-]*\w)[\w./*-]+(?![^\s;|)])")


class Miss(NamedTuple):
    """Something that a call asked for and did not get. `noria.native.bootstrap.misses` lists the kinds."""

    kind: str
    name: str
    reason: str


@dataclass(frozen=True, slots=True)
class CallReport:
    """The content of one attempt's log. `noria.market.call_usage` reads its usage, for all layers.

    Attributes
    ----------
    text
        The log as its user sees it.
    losses
        The reasons why files may be missing.
    last_call
        The position of the long call that has ended a chunk, and the seconds before its start.
    is_signalled
        Whether the attempt got its signal before the time limit.
    is_written_in_place
        Whether a failed attempt's checkpoint was not renamed, so that nothing proves it complete.
    patterns, notes, gone
        What `files` reads: names that were reported early, the call's notes, and those of the jail's worker.
    """

    text: bytes = b""
    misses: tuple[Miss, ...] = ()
    losses: tuple[str, ...] = ()
    last_call: tuple[int, float] | None = None
    is_signalled: bool = False
    is_written_in_place: bool = False
    patterns: tuple[str, ...] = ()
    notes: bytes | None = None
    gone: bytes | None = None

    @classmethod
    def parse(cls, log: bytes) -> Self:
        """Read a log. A report with invalid content counts for nothing."""
        lines: dict[str | None, list[bytes]] = defaultdict(list)

        def take(found: re.Match[bytes]) -> bytes:
            lines[found.lastgroup].append(found[found.lastindex or 0])
            return b""

        text = _unquoted(_HIDDEN.sub(take, log))
        last = lines["last"][-1].split() if lines["last"] else None
        return cls(
            text,
            misses=tuple(dict.fromkeys(_misses(lines["misses"]))),
            losses=tuple(one.decode(errors="replace") for one in _LOSS.findall(log)[-LOSSES_MAX:]),
            last_call=(int(last[0]), int(last[1]) / 1000) if last else None,
            is_signalled=f"\n{SIGNALLED}\n".encode() in log,
            is_written_in_place=bool(lines["in_place"]),
            patterns=tuple(_patterns(lines["patterns"])),
            notes=_unpacked(lines["notes"]),
            gone=_unpacked(lines["gone"]),
        )

    @property
    def has_ordinary_files(self) -> bool:
        """Whether the worker's notes have arrived, and cover folders and modes."""
        return ORDINARY in _worker_notes(self.gone)

    def missed(self, *kinds: str) -> list[Miss]:
        """Return the misses of these kinds."""
        return [miss for miss in self.misses if miss.kind in kinds]

    def files(self, command: Sequence[str] = ()) -> FileReport:
        """Return what the call has done to files. Of a shell, only its text is known."""
        patterns = list(self.patterns)
        report = UNOBSERVED if command else FileReport.parse(self.notes)
        if len(command) > 2 and command[0].endswith("sh") and command[1].endswith("c"):
            patterns[:0] = _SHELL_LOOKUP.findall(command[2]) + _SHELL_PATTERN.findall(command[2])
            report = replace(report, edited=_appended_by(command[2]))
        sought = [*report.sought, *map(script_name, patterns[-2 * PATTERNS_MAX :])]
        return replace(report, sought=sought, removed=[*report.removed, *FileReport.parse(self.gone).removed])

    def changes(self, returned: Folder) -> FolderChanges:
        """Return the changes of a successful call that has `returned` these files and folders."""
        notes = _worker_notes(self.gone)
        paths: dict[str, set[str]] = defaultdict(set)
        is_cut = CUT in notes
        columns = {note for note in notes if note.startswith(COLUMNS)}
        stamps, is_whole = _stamps(columns, returned)
        for note in notes - columns:
            path = note[1:].removesuffix("/")
            if len(path) > PATH_BYTES_MAX or path.count("/") >= PARTS_MAX:
                is_cut = True
            elif path == posixpath.normpath(path):
                is_folder = note[0] == REMOVED and note.endswith("/")
                paths[note[0]].add(script_name(unaliased(path)) + "/" * is_folder)
        folders = (each for each in returned.entries if each.path.endswith("/"))
        return FolderChanges(
            removed=frozenset(paths[REMOVED]),
            # The check for links takes time in proportion to the square of a path's depth.
            folders=frozenset(returned_name(each) for each in folders if each.path.count("/") <= PARTS_MAX),
            programs=frozenset(paths[PROGRAM]),
            plain=frozenset(paths[NO_PROGRAM]),
            disputed=frozenset(paths[DISPUTED]),
            stamps=stamps if ORDINARY in notes else {},
            lacks_stamps=bool(stamps) and (CUT in notes or not is_whole),
            is_cut=is_cut,
        )

    def lasting_lines(self) -> bytes:
        """Return the reports that a checkpoint inherits, up to a limit: what was missed or looked for."""
        lasting = (miss for miss in self.misses if miss.kind != TAIL)
        lines = [connection_lines(kind, [(name, reason)]) for kind, name, reason in lasting]
        if patterns := list(dict.fromkeys(self.files().sought))[:PATTERNS_MAX]:
            lines.append(f"\n{SOUGHT}{json.dumps(patterns)}\n".encode())
        kept = b""
        for line in lines:
            if len(kept) + len(line) <= KEPT_BYTES_MAX:
                kept += line
        return kept


NO_REPORT: Final = CallReport()


def _appended_by(script: str) -> frozenset[str]:
    """Return the files to which a shell's text appends, unless it first overwrites them without a test."""
    uses: dict[str, list[str]] = defaultdict(list)
    for operator, path in _SHELL_WRITE.findall(script):
        uses[posixpath.normpath(path)].append(operator)
    return frozenset(path for path, operators in uses.items() if ">>" in operators and operators[0] != ">")


def returned_name(entry: Entry) -> str:
    """Return the script's name for an entry of a result's manifest."""
    return script_name(ESCAPED.sub("", entry.path)).removesuffix("/")


def agreed_log(logs: Sequence[bytes]) -> bytes:
    """Return the first replica's log, with only those of its worker's notes that all replicas confirm.

    Replicas must return the same output, but their logs may differ. The last line of a kind counts.
    The order of writing depends on timing even among honest miners, so the first replica's stands.
    """
    if len(logs) == 1:
        return logs[0]
    # An unfinished line would escape the comparison, and then be finished by whatever is appended to it.
    logs = [log + b"\n" if log and not log.endswith(b"\n") else log for log in logs]
    each = [_worker_notes(CallReport.parse(log).gone) for log in logs]
    common = set.intersection(*each)
    others = set.union(*each) - common
    if not others:
        return logs[0]
    columns = {note for note in others if note.startswith(COLUMNS)}
    notes = common | (others & {CUT}) | {DISPUTED + note[1:] for note in others - columns if note[1:]}
    notes |= {note for note in each[0] if note[0] == ORDER} | {
        note[0] for note in columns if note[0] != ORDER
    }
    packed = base64.b64encode(zlib.compress("\0".join(sorted(notes)).encode()))
    return logs[0] + f"\n{GONE}{packed.decode()}\n".encode()


def without_reports(log: bytes) -> bytes:
    """Return only the `CallReport.text` of a log."""
    return _unquoted(quoted_text(log))


def quoted_text(log: bytes) -> bytes:
    """Return a log without its hidden reports. No printed line looks like one, even if it is read again."""
    return _HIDDEN.sub(b"", log)


def shown_lines(part: bytes) -> bytes:
    """Return the text of a part of a log. Its unfinished line stays quoted, because it comes here again."""
    if REPORT_START not in part:
        return part
    whole, newline, unfinished = _HIDDEN.sub(b"", part).rpartition(b"\n")
    return _unquoted(whole) + newline + unfinished


def _unquoted(text: bytes) -> bytes:
    return text.replace(QUOTE + REPORT_START, REPORT_START)


def _misses(lines: list[bytes]) -> Iterator[Miss]:
    for line in lines:
        with suppress(ValueError, TypeError, RecursionError):
            rows = [Miss(*row) for row in json.loads(line)] if len(line) <= REPORT_BYTES_MAX else []
            if all(type(text) is str for row in rows for text in row):
                yield from (Miss(*(printable(text[:TEXT_MAX]) for text in row)) for row in rows)


def _patterns(lines: list[bytes]) -> Iterator[str]:
    for line in lines:
        with suppress(ValueError, RecursionError):
            yield from (one for one in json.loads(line) if type(one) is str and one.isprintable())


def _stamps(notes: set[str], returned: Folder) -> tuple[dict[str, Stamp], bool]:
    """Return the stamp of each file, and whether all of these notes were valid. The others do not count."""
    files = [entry for entry in returned.entries if not entry.path.endswith("/")]
    files.sort(key=lambda entry: ESCAPED.sub("", entry.path))
    columns = {kind: [""] * len(files) for kind in COLUMNS}
    is_whole = len(notes) <= len(COLUMNS)
    for note in sorted(notes) if is_whole else ():
        cells = note[1:].split(",", len(files))
        if note[1:] and len(cells) == len(files) and all(map(_CELL.fullmatch, cells)):
            columns[note[0]] = cells
        else:
            is_whole = False
    ranks = accumulate(int(cell or 0) for cell in columns[ORDER])
    clock = ArrivalClock()
    stamps = {}
    for entry, rank, time, closed in zip(files, ranks, columns[TIMES], columns[CLOSED], strict=True):
        # No rank moves a file further than honest ones could, and the owner keeps all permissions.
        rank = min(max(rank, 0), len(files))
        time_ns = int(time) if time else None
        stamps[returned_name(entry)] = Stamp(rank, time_ns, int(closed or 0) & 0o077, clock)
    return stamps, is_whole


def _worker_notes(data: bytes | None) -> set[str]:
    notes = (data or b"").decode(errors="replace").split("\0", WORKER_NOTES_MAX)
    if len(notes) > WORKER_NOTES_MAX:
        notes[-1] = CUT
    return set(notes) - {""}


def _unpacked(lines: list[bytes]) -> bytes | None:
    """Return the notes in the last of these lines, or None unless they are whole."""
    if lines:
        decompressor = zlib.decompressobj()
        with suppress(ValueError, zlib.error):
            notes = decompressor.decompress(base64.b64decode(lines[-1], validate=True), NOTES_BYTES_MAX)
            return notes if decompressor.eof else None
    return None
