"""Making and parsing the document ``source/2``."""

import json
import re
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.oracle.computations.units import function_record
from noria.oracle.sources.document import InvalidSource, build_source, parse_published, parse_source
from noria.oracle.terms import InvalidTerms, Kind, SourceTerms
from noria.work.units.ids import blob_id
from tests.oracle.computations.making import FIT, PRICE, function, module
from tests.work.modules import ECHO, command

HEAD = {"noria": "source/2", "title": "T", "fuel": 5}
PYTHON = HEAD | {"runtime": "python", "function": "f", "inputs": ["int256[] a"], "output": "bool"}
MODEL = HEAD | {"runtime": "model", "program": "0x" + "ab" * 32, "max_tokens": 4, "system": "Hi"}
VALID = [(PYTHON, b"f = bytes"), (MODEL, b""), (HEAD | {"runtime": "wasm"}, ECHO)]
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(st.characters(), max_size=9),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.text(max_size=2), inner, max_size=2),
    max_leaves=3,
)


def test_annotations_and_imports_choose_the_adapter_and_the_runtime(tmp_path):
    typed = function(tmp_path, PRICE, "price")
    assert (typed.computation.inputs, typed.computation.output) == (("int256 mm", "string crop"), "int256")
    assert (typed.computation.runtime, typed.terms) == ("python", SourceTerms(Kind.TEXT, 0, 0, 10**9))
    assert parse_published(typed.terms, typed.data) == typed
    assert function(tmp_path, FIT, "slope").computation.runtime == "python-science"
    spelled = function(tmp_path, "import typing\ndef f(a: typing.List[list['int']]) -> 'bool': ...")
    assert (spelled.computation.inputs, spelled.computation.output) == (("int256[][] a",), "bool")
    for code in ("def f(a: bytes) -> bytes: ...", "def f(a): ...\nif __name__ == '__main__':\n import torch"):
        assert function(tmp_path, code).computation.code == code.encode()


@pytest.mark.parametrize(
    ("code", "words"),
    [
        ("def f(:", "not valid Python"),
        ("def g(): ...", "one of: g"),
        ("def f(a):\n import torch", "line 2: reporters do not have torch"),
        ("import helper\ndef f(a): ...", "only this file"),
        ("from . import x\ndef f(a): ...", "only this file"),
        ("def f(a: float) -> int: ...", "annotate a as"),
        ("def f(a: int): ...", "annotate the result"),
        ("def f(*a: int) -> int: ...", "only positional"),
        ("def f(a): ...\n" + "#" * 24_000, "at most 24,000"),
        ("def f(a: int) -> int: ...\n" + "#" * 23_000, "at most 24,000"),
    ],
    ids=range(10),
)
def test_a_file_that_cannot_be_published_is_explained(tmp_path, code, words):
    (tmp_path / "helper.py").touch()
    with pytest.raises(InvalidSource, match=re.escape(words)):
        function(tmp_path, code)


def test_a_module_must_be_webassembly_and_fit(tmp_path):
    for code, words in ((b"(module)", "not a WebAssembly"), (command(b"", padding=23_850), "24,000")):
        with pytest.raises(InvalidSource, match=words):
            module(tmp_path, code)


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        *((PYTHON | {"fuel": fuel}, "f") for fuel in (0, 2 * 10**10 + 1, True)),
        (PYTHON | {"get": []}, "f"),
        (PYTHON | {"inputs": ["uint8 a"]}, "f"),
        (PYTHON | {"runtime": "wasm"}, ECHO),
        (PYTHON, ""),
        (PYTHON, b"\xff"),
        (MODEL, "f"),
        (MODEL | {"program": "0x" + "AB" * 32}, ""),
        *((MODEL | {"system": text}, "") for text in ("\ud800", "é" * 513)),
        (MODEL | {"max_tokens": 0}, ""),
    ],
)
def test_a_wrong_field_is_refused(fields, code):
    with pytest.raises(InvalidSource):
        build_source(fields, code)


def test_only_a_text_with_fuel_has_no_pages():
    for kind, pages, fuel in ((Kind.NUMBER, 0, 1), (Kind.TEXT, 0, 0), (Kind.TEXT, 1, 10**9 + 1)):
        with pytest.raises(InvalidTerms):
            SourceTerms(kind, pages, 0, fuel)


@pytest.mark.long
@given(st.sampled_from(VALID), st.sampled_from([*PYTHON, *MODEL, "owner", "fee"]), JSON, st.data())
def test_hostile_documents_are_valid_or_refused_by_name(valid, name, value, data):
    fields, code = valid
    whole = build_source(fields, code).data
    at = data.draw(st.integers(0, len(whole)))
    for document in (
        json.dumps(fields | {name: value}).encode() + (code and b"\0" + code),
        whole[:at] + data.draw(st.binary(max_size=3)) + whole[at + data.draw(st.integers(0, 3)) :],
    ):
        with suppress(InvalidSource):
            source = parse_source(document)
            assert parse_published(SourceTerms.decode(source.terms.encode()), document) == source
            assert source.computation.function is None or function_record(source.computation, b"")


def test_records_never_change():
    """Reporters of all releases must run the same unit. New patches thus need a new runtime in the format."""
    ids = [
        blob_id(
            function_record(build_source(PYTHON | {"runtime": runtime}, "f = bytes").computation, b"\xff")
        )
        for runtime in ("python", "python-science")
    ]
    assert [each.hex()[:16] for each in ids] == ["b0e4432ca282e9fc", "6af0b122dcc248ad"]
