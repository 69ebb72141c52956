"""Documents, their files, their paths and their arguments."""

import json
import re
from dataclasses import replace
from urllib.parse import parse_qs, unquote, urlsplit

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria.oracle.sources.document import (
    InvalidArguments,
    InvalidSource,
    build_source,
    parse_published,
    parse_source,
)
from noria.oracle.sources.file import read_source, write_source
from noria.oracle.sources.paths import format_path, parse_path
from noria.oracle.sources.urls import decode_arguments, encode_arguments
from noria.oracle.terms import Kind, SourceTerms
from noria.primitives.hashes import keccak256
from tests.cases import CASES
from tests.oracle.sources.making import FIELDS, NOW, json_values, mutations, with_function, with_paths

OWNER = "0x" + "11" * 20
SOURCE = with_paths(
    "$.a", "$['b c'][0]", "$", tail="{pair}?at={time}", owner=OWNER, fee="2 gwei", title="Äther"
)


def page(**fields):
    return {"get": [{"url": "https://api.test/", "path": "$", **fields}]}


def test_terms_repeat_the_document_and_are_part_of_its_name():
    assert SOURCE.terms == SourceTerms(Kind.NUMBER, 3, 8, 0, b"\x11" * 20, 2 * 10**9)
    assert SOURCE.name == keccak256(SOURCE.terms.encode() + SOURCE.data)
    assert parse_published(SOURCE.terms, SOURCE.data).need == 2


@pytest.mark.parametrize(
    "change", [{"decimals": 6}, {"pages": 1}, {"fuel": 1}, {"fee": 0}, {"owner": b"x" * 20}]
)
def test_other_terms_are_not_served(change):
    with pytest.raises(InvalidSource, match="terms differ"):
        parse_published(replace(SOURCE.terms, **change), SOURCE.data)


@pytest.mark.parametrize("url", ["http://api.test/", "https://api.test:8443/", "https://localhost/"])
def test_a_private_source_is_valid_but_not_served(url):
    source = build_source(FIELDS | page(url=url))
    with pytest.raises(InvalidSource, match="page 1"):
        parse_published(source.terms, source.data)


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"noria": "source/3"}, "this release"),
        ({"decimal": 8}, '"decimal" is not a field'),
        *(({"decimals": value}, "from 0 to 36") for value in (37, -1, True, 8.0, "8")),
        *(({"title": value}, "one line") for value in ("", "x" * 101, "\x1b[2J", "a\u202e")),
        ({"title": "x" * 24_000}, "shorten it"),
        ({"returns": "text"}, "a text has no"),
        ({"returns": "bool"}, '"number" or "text"'),
        ({"need": 2}, "from 1 to 1"),
        ({"get": page()["get"] * 6}, "1 to 5 pages"),
        ({"fee": "1 NOR"}, '"owner"'),
        ({"fee": f"{2**200} wei", "owner": OWNER}, '"fee"'),
        ({"owner": "me"}, '"owner"'),
        ({"fuel": 5}, "only a source with"),
        ({"function": "f"}, "its code"),
        *((page(url=url), "host in full") for url in ("https://{a}.test/", "https://a.test{b}", "{url}")),
        (page(url="https://a.test/{a.__class__}"), "braces"),
        (page(url="https://a.test/%2{a}"), "percent"),
        (page(headers={"a": "b\r\nc: d"}), "page 1"),
        (page(headers={"a": 1}), "names to texts"),
    ],
)
def test_a_wrong_field_is_named(fields, words):
    with pytest.raises(InvalidSource, match=re.escape(words)):
        build_source(FIELDS | page() | fields)


@pytest.mark.long
@settings(max_examples=150 * CASES)
@given(
    mutations(SOURCE.data)
    | st.builds(
        lambda name, value: json.dumps({**json.loads(SOURCE.data), name: value}).encode(),
        st.sampled_from([*json.loads(SOURCE.data), "need", "function"]),
        json_values,
    )
)
def test_a_damaged_document_is_refused_in_one_line_or_works(data):
    try:
        lines = parse_source(data).urls(b"pair=a", NOW)
    except (InvalidSource, InvalidArguments) as error:
        lines = [str(error)]
    assert all(line.isprintable() for line in lines)


@pytest.mark.parametrize(
    ("path", "steps"),
    [
        ("$", ()),
        ("$.a_1[0][-12].é☺", ("a_1", 0, -12, "é☺")),
        ("$ [ 'a b' ]\n.c['']", ("a b", "c", "")),
        (r"""$['\'"\\']["\"'\/\n"]""", ("'\"\\", "\"'/\n")),
        (r"$['\uD83D\ude00']", ("😀",)),
    ],
)
def test_singular_queries(path, steps):
    assert parse_path(path) == steps


@pytest.mark.parametrize(
    "path",
    [
        *(
            "",
            "a",
            "$a",
            "$.",
            "$ ",
            "$. a",
            "$..a",
            "$.*",
            "$.1",
            "$.a-b",
            "$[01]",
            "$[-0]",
            "$[0:1]",
            "$[0,1]",
        ),
        *("$[?@.a]", f"$[{2**53}]", r"$['\"']", r"$['\ud800']", r"$['\x41']", "$['\n']", "$" + ".a" * 256),
    ],
)
def test_other_queries_are_refused(path):
    with pytest.raises(InvalidSource, match="path"):
        parse_path(path)


@pytest.mark.long
@given(st.lists(st.text(max_size=6) | st.text("'\"\\", max_size=4) | st.integers(-9, 9), max_size=4))
def test_a_printed_path_reads_back(steps):
    path = format_path(steps)
    assert path.isprintable()
    assert parse_path(path) == tuple(steps)


@given(
    st.text(
        st.sampled_from("/?&#%{}@=+ a") | st.characters(codec="utf-8", exclude_characters="."), max_size=9
    )
)
def test_an_argument_stays_one_value(value):
    args = encode_arguments({"a": value})
    assert decode_arguments(args) == {"a": value}
    url = urlsplit(with_paths("$", tail="{a}/{date}?a={a}&t={time}").urls(args, NOW)[0])
    assert [url.netloc, *map(unquote, url.path.split("/"))] == ["api0.test", "", value, "2027-01-15"]
    assert parse_qs(url.query, keep_blank_values=True) == {"a": [value], "t": [str(NOW)]}


@pytest.mark.parametrize(
    ("args", "words"),
    [
        (b"a=1", "b is missing"),
        (b"a=1&b=2&c=3", "no argument c"),
        (b"a=1&a=2", "twice"),
        (b"a", "NAME=VALUE"),
        (b"time=1", "the round sets"),
        (b"a=%ff&b=", "Unicode"),
        (b"a=.&b=.", "another page"),
        (b"a=../admin&b=", "another page"),
        (b"a=" + b"x" * 1023, "1,025 bytes"),
        (b"b=&a=" + b" " * 1000, "4,?096"),
    ],
)
def test_bad_arguments(args, words):
    with pytest.raises(InvalidArguments, match=words):
        with_paths("$", tail="{a}{b}/x?{a}").urls(args, NOW)


@pytest.mark.parametrize("end", ["", "?x", "#x", "#x?y", ";x"])
def test_an_argument_cannot_climb_at_the_end_of_the_path(end):
    with pytest.raises(InvalidArguments, match="another page"):
        with_paths("$", tail="a/{a}" + end).urls(b"a=..", NOW)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("source", [SOURCE, with_function("def f(pages):\n    return 'é'\n")])
def test_the_name_survives_an_editor(tmp_path, source, encoding):
    write_source(source, tmp_path / "price.json")
    for file in tmp_path.iterdir():
        file.write_text(file.read_text("utf-8"), encoding, newline="\r\n")
    assert read_source(tmp_path / "price.json").name == source.name


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b"", "empty"),
        (b"```json\n{}\n```", "lines with ```"),
        (b'{"a": "//",\n}', "remove the comma"),
        (b"// price\n{}", "comments"),
        (b"{'a': 1}", "double quotes"),
        (b'{"a": "\xe4"}', "UTF-8"),
        (b"[]", "not a source"),
        (b'{"noria": "source/1", "function": "../keys.py:f"}', "same folder"),
        (b'{"noria": "source/1", "function": "gone.py:f"}', "cannot read .*gone.py"),
    ],
)
def test_a_bad_file_names_its_cause(tmp_path, content, words):
    (tmp_path / "price.json").write_bytes(content)
    with pytest.raises(InvalidSource, match=words):
        read_source(tmp_path / "price.json")
