"""The result of a native unit, which nobody has verified."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from noria.client.logs.masking import masked
from noria.functions.results.decode import has_raised
from noria.jail.protocol.joined import CALLS_MAX, split_earlier
from noria.jail.protocol.outputs import pack_failure, split_failure
from noria.jail.protocol.project import REPORT, InvalidProjectMessage, ProjectReport, decode_project_report
from noria.market.requester.verification.verified_result import VerifiedResult
from noria.native.bootstrap.misses import KINDS, MISSED
from noria.native.reports import quoted_text
from noria.work.carried.print_guest import with_prints
from noria.work.errors import MalformedResult
from noria.work.files.source import FolderSource
from noria.work.guest.container import OUTPUT_MAGIC, parse_raised
from noria.work.guest.decoder import MalformedValue
from noria.work.reports import split_prints
from noria.work.units.receipts import Status

REPORT_BYTES_MAX: Final = 64 << 20
_MISSES: Final = re.compile(rf"\n{MISSED}\[.*".encode())
_NAMES: Final = re.compile(rf'\n{MISSED}|\["(?:{"|".join(KINDS)})", "[^"]*"'.encode())


@dataclass(frozen=True, slots=True)
class NativeResult(VerifiedResult):
    """A paid result with a valid receipt. `noria.jail.protocol.calls` defines its output.

    Attributes
    ----------
    files
        The call's new files, in a spool on this machine; None if the job downloads none.
    release
        Call it from any thread when everything is saved. Only then does the miner forget the result, and the
        spool is deleted.
    """

    files: FolderSource | None = field(default=None, repr=False, compare=False)
    release: Callable[[], None] = field(default=lambda: None, repr=False, compare=False)

    def call_logs(self) -> list[bytes]:
        """Return the log of each call that the unit has run, with its lines still quoted."""
        found = None
        # The calls' futures report this error.
        with suppress(MalformedResult):
            found = split_earlier(self.log, CALLS_MAX)
        earlier, last = found or ([], self.log)
        return [quoted_text(log) for log in (*(each.log for each in earlier), last)]


def masked_log(log: bytes, secrets: tuple[str, ...]) -> bytes:
    """Mask the secrets in a result's log, but not the names of the code that the call has missed.

    A database's user is often named like a module, and the client would overlook a miss with stars in it.
    """
    if not secrets:
        return log
    copy = bytearray(masked(log, secrets))
    for line in _MISSES.finditer(log):
        for found in _NAMES.finditer(log, *line.span()):
            copy[found.start() : found.end()] = found[0]
    return bytes(copy)


def masked_output(status: Status, output: bytes, secrets: tuple[str, ...]) -> bytes:
    """Mask the secrets in a call's prints, and in its reason or exception. Values and files keep them."""
    if not secrets:
        return output
    if status != Status.OK:
        reason, stdout, manifest = split_failure(output)
        return pack_failure(masked(reason, secrets), masked(stdout, secrets), manifest)
    end = 4 + int.from_bytes(output[:4], "little")
    stdout = output[4:end]
    prints = None
    # The call's future reports this error.
    with suppress(MalformedResult):
        prints, stdout = split_prints(stdout)
    if has_raised(stdout):
        stdout = _masked_exception(stdout, secrets)
    if prints is not None:
        stdout = with_prints(stdout, [masked(printed, secrets) for printed in prints])
    return output[:4] + stdout + output[end:]


def _masked_exception(stdout: bytes, secrets: tuple[str, ...]) -> bytes:
    start = len(OUTPUT_MAGIC) + 1
    # An exception keeps its class, even if a password equals the name of a module.
    with suppress(MalformedValue, ValueError):
        kind = parse_raised(stdout[start:]).kind.encode()
        start = stdout.index(kind, start) + len(kind)
    return stdout[:start] + masked(stdout[start:], secrets)


def report_in(files: FolderSource | None) -> ProjectReport:
    """Return the report among a result's files, or raise `MalformedResult`. A missing one is empty."""
    entry = next((one for one in files.folder.entries if one.path == REPORT), None) if files else None
    if files is None or entry is None:
        return ProjectReport()
    if entry.size > REPORT_BYTES_MAX:
        raise MalformedResult(f"a call's report on the project has over {REPORT_BYTES_MAX:,} bytes")
    try:
        return decode_project_report(b"".join(map(files.read, entry.chunks)))
    except InvalidProjectMessage as error:
        raise MalformedResult(str(error)) from None
