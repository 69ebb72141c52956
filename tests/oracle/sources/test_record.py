"""The format of records, and the replay of forged ones."""

import ast
import asyncio
import zlib
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given, settings

from noria.functions.capture import archive
from noria.functions.captured import capture
from noria.functions.preludes.results_text import stripped
from noria.oracle import extract
from noria.oracle.fetching.page import CONTENT_BYTES_MAX, EVIDENCE_BYTES_MAX, Page
from noria.oracle.observer import replay
from noria.oracle.record import PROGRAM, RECORD_BYTES_MAX, InvalidRecord, Record, decode_record
from noria.work.units.ids import blob_id
from tests.cases import CASES
from tests.oracle.sources.making import NOW, mutations, observed, with_function, with_paths

ARGS = b"pair=ETH"
SOURCE = with_paths("$.last", "$.last", tail="{pair}", need=1)
PAGE = Page("https://api0.test/ETH", 200, NOW, b"c" * 32, b'{"last": 3000.12, "high": 4000}', b"quote")
RECORD = Record(SOURCE, ARGS, NOW, (PAGE, None))


def replayed(data):
    return asyncio.run(replay(data, SOURCE, ARGS, NOW, None))


def test_the_format_never_changes():
    """Reporters and verifiers of different releases must agree. A change needs a new version."""
    assert SOURCE.name.hex() == "ea113951131bbd576e4ebae663cc0de30ef0a575c641be9a3e35580defbd6e56"
    assert (
        blob_id(RECORD.encode()).hex() == "b476a2d518cb69da5d3806656f241fb977d3b56b9ce1ce12fbc413ca6a621569"
    )


def test_records_carry_the_code_that_runs_natively():
    native = stripped(Path(extract.__file__).read_text("utf-8"))
    for node in native.body:
        if isinstance(node, ast.ClassDef):
            node.body = node.body[1:] or [ast.Pass()]
    assert ast.dump(ast.parse(zlib.decompress(PROGRAM.read_bytes()))) == ast.dump(native)


def test_a_record_gives_its_value_its_evidence_and_its_gaps():
    reading = replayed(RECORD.encode())
    assert (reading.number, reading.pages[0].evidence) == (300_012_000_000, b"quote")
    assert reading.problems == ("", "it was not fetched")


def test_the_largest_record_is_accepted():
    source = with_function("#" * 23_000, 5, tail="{a}{a}{a}")
    pages = [bytes(CONTENT_BYTES_MAX)] * 5
    args = b"a=" + b"x" * 1022
    fetched = observed(
        with_paths(*"$$$$$", tail="{a}{a}{a}"), *pages, args=args, evidence=bytes(EVIDENCE_BYTES_MAX)
    )
    record = Record(source, args, NOW, fetched.pages)
    assert None not in record.pages
    assert decode_record(record.encode()) == record


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"source": with_paths("$.high", "$.last", tail="{pair}", need=1)}, "another source"),
        ({"source": with_function("f = len", 2, tail="{pair}")}, "another source"),
        ({"source": replace(SOURCE, data=b"{}")}, "source is invalid"),
        ({"source": replace(SOURCE, terms=replace(SOURCE.terms, decimals=9))}, "prescribes"),
        ({"source": replace(SOURCE, pages=with_paths("$.high", "$", tail="{pair}").pages)}, "prescribes"),
        (
            {"args": b"pair=BTC", "pages": (replace(PAGE, url="https://api0.test/BTC"), None)},
            "other arguments",
        ),
        ({"args": b"\xff"}, "source's URL"),
        ({"time": NOW - 10}, "belongs to the time"),
        ({"time": 10**5000}, "malformed"),
        ({"pages": (PAGE, PAGE)}, "page 2 .* source's URL"),
        ({"pages": (PAGE,)}, "numbers of pages"),
        ({"pages": (replace(PAGE, status=200.0), None)}, "malformed"),
        ({"pages": (replace(PAGE, content=bytes(CONTENT_BYTES_MAX + 1)), None)}, "too large"),
        ({"pages": (replace(PAGE, evidence=bytes(RECORD_BYTES_MAX)), None)}, "the limit is"),
    ],
)
def test_a_forged_record_is_refused(change, words):
    with pytest.raises(InvalidRecord, match=words):
        replayed(replace(RECORD, **change).encode())


@pytest.mark.long
def test_a_record_cannot_bring_its_own_program():
    arguments = archive.pack_arguments((), archive.parse(RECORD.encode()).call)
    with pytest.raises(InvalidRecord, match="unknown program"):
        replayed(archive.join(capture(max).part, arguments))


@pytest.mark.long
@settings(max_examples=200 * CASES)
@given(mutations(RECORD.encode()) | mutations(RECORD.encode(), len(archive.parse(RECORD.encode()).function)))
def test_a_damaged_record_is_refused_or_differs_only_in_its_pages(data):
    try:
        reading = replayed(data)
    except InvalidRecord:
        assert data != RECORD.encode()
    else:
        assert replace(RECORD, pages=reading.pages).encode() == data
