"""The record of an observation: the input of a unit that computes its value from the fetched pages.

A record is an archive for the pinned Python runtime, and its blob id is part of the signed observation. Its
bytes depend on nothing but its fields. Neither the host's Python nor function capture has a part in them.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any, Final

from noria.functions.capture import archive, values
from noria.functions.capture.recipes import StepRef, encode_with_refs
from noria.functions.preludes.clock import function_with_clock, with_clock
from noria.oracle import trusted_json
from noria.oracle.fetching.page import CONTENT_BYTES_MAX, EVIDENCE_BYTES_MAX, Page
from noria.oracle.sources.document import InvalidArguments, InvalidSource, SourceDocument, parse_source
from noria.oracle.sources.urls import decode_arguments
from noria.primitives.errors import Error
from noria.primitives.types import HASH_BYTES, UINT64_MAX
from noria.work.guest.container import ATTRIBUTE, CALL, IMPORT, MODULE, Step

RECORD_BYTES_MAX: Final = 768 << 10
"""Covers five pages with evidence, the document and the program, each at its largest."""
PROGRAM: Final = Path(__file__).with_name("extract.z")
"""`noria.oracle.extract`, stripped and compressed. These bytes define version 1 of the format."""

RecordedPage = tuple[int, int, bytes, str, bytes, bytes]
"""Status, date, content, URL, hash of the certificate, evidence."""


class InvalidRecord(Error, ValueError):
    """Bytes are not a record, or not the record of the observation that is being checked."""


@dataclass(frozen=True, slots=True)
class Record:
    """What a reporter saw in the round at `time`. A page that it could not fetch is None.

    With `has_clock`, the function's clock starts at `time`. No record up to release 0.8.0 has that.
    """

    source: SourceDocument
    args: bytes
    time: int
    pages: tuple[Page | None, ...]
    has_clock: bool = False

    def encode(self) -> bytes:
        """Return the unit's input: the call of `noria.oracle.extract.run`."""
        call = (self.source.data, self.args, self.time, self._recorded_pages(), self._plan())
        program = _function_part(is_trusted=any(page and page.is_trusted for page in self.pages))
        data = archive.join(program, archive.pack_arguments((), values.encode((call, {}))))
        return with_clock(data, self.time * 10**9) if self.has_clock else data

    def _recorded_pages(self) -> tuple[RecordedPage | None, ...]:
        """Return the pages as the unit receives them."""
        return tuple(
            None
            if page is None
            else (page.status, page.date, page.content, page.url, page.certificate, page.evidence)
            for page in self.pages
        )

    def urls(self) -> tuple[str, ...]:
        """Return the URLs that the pages must have. There are none if the arguments are invalid."""
        try:
            return self.source.urls(self.args, self.time)
        except InvalidArguments:
            return ()

    def _plan(self) -> tuple[object, ...] | None:
        """Return the parsed document and arguments, so that the unit need not carry their parsers."""
        if not self.urls():
            return None
        source = self.source
        arguments = decode_arguments(self.args)
        paths = tuple(page.steps for page in source.pages)
        return source.scale, source.need, paths, source.function, arguments, source.url_arguments


def decode_record(data: bytes) -> Record:
    """Parse an untrusted record without running any of it, or raise `InvalidRecord`.

    Only the exact encoding of the fields is accepted, so a record cannot bring its own program or paths.
    """
    if len(data) > RECORD_BYTES_MAX:
        raise InvalidRecord(f"the record has {len(data):,} bytes, but the limit is {RECORD_BYTES_MAX:,}")
    try:
        parts = archive.parse(data)
        plain = _function_part(is_trusted=False)
        if parts.function not in (plain, function_with_clock(plain)[0]):
            raise InvalidRecord("the record contains an unknown program: it is forged, or of a newer release")
        record = replace(_record(values.decode(parts.call)), has_clock=parts.function != plain)
    except (archive.MalformedArchive, values.MalformedValue):
        raise InvalidRecord("the record is malformed") from None
    except InvalidSource as error:
        raise InvalidRecord(f"the record's source is invalid: {error}") from None
    urls = record.urls()
    for index, page in enumerate(record.pages):
        if page is not None and (not urls or page.url != urls[index]):
            raise InvalidRecord(f"page {index + 1} of the record is not from the source's URL")
    if record.encode() != data:
        raise InvalidRecord("the record does not compute what its source prescribes")
    return record


def _record(call: Any) -> Record:
    match call:
        case ((bytes(document), bytes(args), time, tuple(pages), _), _) if _within(time, 0, UINT64_MAX):
            source = parse_source(document)
            if len(pages) != len(source.pages):
                raise InvalidRecord("the record and its source have different numbers of pages")
            return Record(source, args, time, tuple(map(_page, pages)))
    raise InvalidRecord("the record is malformed")


def _page(fields: Any) -> Page | None:
    match fields:
        case None:
            return None
        case (status, date, bytes(content), str(url), bytes(certificate), bytes(evidence)) if (
            _within(status, 0, 999)
            and _within(date, 0, UINT64_MAX)
            and len(content) <= CONTENT_BYTES_MAX
            and len(certificate) == HASH_BYTES
            and len(evidence) <= EVIDENCE_BYTES_MAX
        ):
            return Page(url, status, date, certificate, content, evidence)
    raise InvalidRecord("a page of the record is malformed or too large")


def _within(value: object, least: int, most: int) -> bool:
    return type(value) is int and least <= value <= most


@cache
def _function_part(*, is_trusted: bool) -> bytes:
    """Return the program. For trusted pages it replaces the JSON parser, and no verifier accepts that."""
    steps: tuple[Step, ...] = (
        (MODULE, "noria_oracle", "noria/record/1"),
        (ATTRIBUTE, 0, "__dict__"),
        (IMPORT, "zlib", "decompress"),
        (CALL, encode_with_refs((StepRef(2), (PROGRAM.read_bytes(),), {}))),
        (IMPORT, "builtins", "exec"),
        (CALL, encode_with_refs((StepRef(4), (StepRef(3), StepRef(1)), {}))),
        (ATTRIBUTE, 0, "run"),
        (MODULE, "noria_source", "<source>"),
    )
    if is_trusted:
        text = Path(trusted_json.__file__).read_text("utf-8")
        steps += ((CALL, encode_with_refs((StepRef(4), (text, StepRef(1)), {}))),)
    return archive.pack_function(steps, encode_with_refs(StepRef(6)))
