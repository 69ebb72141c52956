"""Grammars agree with an independent validator in both directions, and hostile schemas do no harm."""

import datetime
import json
import random
import re
import socket
import time
import uuid
from contextlib import suppress
from itertools import permutations, product
from typing import Literal

import pytest
from jsonschema import Draft202012Validator
from pydantic import BaseModel, Field

from noria.inference.engine.chat import Tool
from noria.inference.engine.errors import InvalidRequest
from noria.inference.structured import reader
from noria.inference.structured.form import AnswerForm
from noria.inference.structured.patterns import FORMATS, LOCAL_FORMATS
from tests.cases import CASES
from tests.inference.structured.forms import QWEN, allows, closed, read, walks

SCALARS = [None, True, False, 0, 1, -3, 12, 250, 0.5, -2.25, "", "a", "ab", "é😀", 'a"\n\\']
KEYS = ["a", "ab", "é"]


def form_of(schema):
    return AnswerForm(QWEN, schema=schema)


def random_value(rng, depth=2):
    kind = rng.randrange(3) if depth else 0
    items = [random_value(rng, depth - 1) for _ in range(rng.randrange(4) if kind else 0)]
    keys = sorted(rng.sample(KEYS, len(items)))
    return [rng.choice(SCALARS), items, dict(zip(keys, items, strict=True))][kind]


def random_schema(rng, is_exact, depth=2):
    def inner():
        return random_schema(rng, is_exact, depth - 1)

    low, high = sorted(rng.choices(range(4), k=2))
    makers = [
        lambda: {"type": rng.sample(["string", "integer", "boolean", "null"], 2)},
        lambda: {"type": "string", "minLength": low, "maxLength": high},
        lambda: {"type": "integer"} | ({} if is_exact else {"exclusiveMinimum": -low, "maximum": 97 * high}),
        lambda: {"enum": rng.sample(SCALARS, 4)},
        lambda: {"const": random_value(rng, 1 if is_exact else 0)},
        lambda: {
            "type": "array",
            "prefixItems": [inner()],
            "items": inner(),
            "minItems": low,
            "maxItems": high,
        },
        lambda: closed(rng.sample(KEYS, high), **{key: inner() for key in KEYS}),
        lambda: {"anyOf": [inner(), {"type": "null"}]},
        lambda: {rng.choice(["anyOf", "oneOf"]): [inner(), inner(), inner()]},
        lambda: {"allOf": [inner(), {"minimum": 1, "items": inner()}]},
        lambda: {"properties": {"ab": inner()}, "additionalProperties": inner()},
        lambda: {"patternProperties": {"^a": inner()}, "additionalProperties": False},
        lambda: {"items": {"anyOf": [{"$ref": "#"}, inner()]}, "uniqueItems": True},
        lambda: {"not": inner()},
    ]
    return rng.choice(makers[: 5 if not depth else 8 if is_exact else None])()


@pytest.mark.long
def test_every_walk_is_valid():
    rng = random.Random(1)
    for _ in range(40 * CASES):
        form = form_of(schema := random_schema(rng, True))
        for text in walks(form, rng, 10):
            assert Draft202012Validator(schema).is_valid(json.loads(text)), (schema, text)
            assert read(form, text) == ("", text, [])


@pytest.mark.long
def test_every_valid_value_is_allowed_and_no_other_succeeds():
    rng = random.Random(2)
    for _ in range(30 * CASES):
        form = form_of(schema := {"anyOf": [random_schema(rng, False), {"type": "null"}]})
        for text in walks(form, rng, 3):
            json.loads(text)
        for value in (random_value(rng) for _ in range(30)):
            layout = rng.choice([{}, {"indent": 4}, {"indent": "\t"}, {"separators": (",", ":")}])
            text = json.dumps(value, ensure_ascii=rng.random() < 0.5, **layout)
            is_valid = Draft202012Validator(schema).is_valid(value)
            assert bool(read(form, text)) == is_valid, (schema, text)
            assert allows(form, text) or not is_valid, (schema, text)


@pytest.mark.long
def test_a_number_beyond_its_bounds_is_refused_and_never_cut():
    rng, ends = random.Random(3), [-1000, -19.5, -1, -0.05, 0, 0.001, 0.1, 1, 9.99, 10, 255, 1000]
    for _ in range(30 * CASES):
        keywords = (
            rng.choice(["minimum", "exclusiveMinimum", "a"]),
            rng.choice(["maximum", "exclusiveMaximum", "b"]),
        )
        schema = dict(zip(keywords, sorted(rng.sample(ends, 2)), strict=True))
        schema["type"] = [rng.choice(["number", "integer"]), "null"]
        form, validator = form_of(schema), Draft202012Validator(schema)
        for end, step in product(ends, [0, 1, -1, 0.0004, -0.0004, 10**15]):
            if (value := end + step) != int(value) or isinstance(value, int):
                assert allows(form, str(value)) == (isinstance(value, int) or "number" in schema["type"])
                assert bool(read(form, str(value))) == validator.is_valid(value), (schema, value)


@pytest.mark.long
def test_patterns_allow_all_that_they_match():
    rng, atoms = (
        random.Random(4),
        ["a", "é", ".", r"\d", "[^a]", '[a"]', "(a|1é)", "(?:^a|1$)", "(?!a).", "a|1"],
    )
    texts = ["".join(each) for size in range(4) for each in product('a1é"', repeat=size)]
    for _ in range(20 * CASES):
        body = "".join(rng.choice(atoms) + rng.choice(["", "*", "+?", "?", "{2}", "{0,2}"]) for _ in "12")
        pattern = rng.choice(["", "^"]) + body + rng.choice(["", "$"])
        form = form_of({"type": "string", "pattern": pattern})
        for text in rng.sample(texts, 30):
            assert bool(read(form, json.dumps(text))) == bool(found := re.search(pattern, text, re.ASCII))
            assert not found or allows(form, json.dumps(text)), (pattern, text)


@pytest.mark.long
@pytest.mark.parametrize("name", sorted(FORMATS.keys() - {"email", "uri"}))
def test_formats_are_enforced(name):
    form = form_of({"type": "string", "format": name})
    twins = LOCAL_FORMATS | {local: zoned for zoned, local in LOCAL_FORMATS.items()}
    for text in walks(form, random.Random(5), 10):
        # Whether a time has a zone is left to the model.
        assert read(form, text) or read(form_of({"format": twins.get(name, name)}), text)
    assert not read(form, '"no way"')


class Cat(BaseModel):
    kind: Literal["cat"]
    lives: int = Field(ge=1, le=9)


class Dog(BaseModel):
    kind: Literal["dog"]
    tag: uuid.UUID


class Person(BaseModel):
    born: datetime.date
    pet: Cat | Dog = Field(discriminator="kind")
    place: tuple[float, float] | None = None
    children: list["Person"] = []


def test_a_recursive_pydantic_model():
    child = Person(born="2024-02-29", pet=Cat(kind="cat", lives=9), place=(1e-7, -3.5))
    parent = Person(born="1990-12-31", pet=Dog(kind="dog", tag=uuid.UUID(int=7)), children=[child])
    form, text = form_of(Person.model_json_schema()), parent.model_dump_json(indent=2)
    assert allows(form, text)
    assert read(form, text)
    for mistake in [("2024", "2023"), (": 9", ": 10"), ('"cat"', '"dog"'), ("null", "1"), ("place", "born")]:
        assert allows(form, text.replace(*mistake)) == (mistake == (": 9", ": 10"))
        assert not read(form, text.replace(*mistake))


@pytest.mark.long
@pytest.mark.parametrize("optional", ["abc", "abcdefg"])
def test_optional_properties_fit_anywhere(optional):
    form = form_of(closed(optional, **dict.fromkeys(optional + "r", True)))
    assert all(allows(form, json.dumps(dict.fromkeys(keys, 1))) for keys in permutations("abcr"))
    assert not allows(form, '{"a": 1}')


@pytest.mark.long
@pytest.mark.parametrize(
    ("schema", "good", "bad"),
    [
        ({}, "1e308", "9e308"),
        ({}, "9" * 80, "9" * 400),
        ({}, "0." + "3" * 50, "NaN"),
        ({}, r'"\ud83d\ude00"', r'"\ud83d"'),
        ({}, '{"a":1,"b":1}', r'{"a":1,"\u0061":1}'),
        ({}, "[" * 60 + "]" * 60, "[" * 5000),
        ({}, "1", "1 2"),
        ({"type": "integer", "maximum": 2**53 - 1}, str(2**53 - 1), str(2**53)),
        ({"multipleOf": 0.01}, "0.07", "0.075"),
        ({"uniqueItems": True}, "[1,true]", "[1,1.0]"),
        ({"minimum": 0, "exclusiveMinimum": True}, "0.001", "0"),
        ({"type": "string", "nullable": True}, "null", "1"),
        ({"items": [{"type": "null"}], "additionalItems": False}, "[null]", "[null,1]"),
        ({"dependencies": {"a": ["b"]}}, '{"a":1,"b":1}', '{"a":1}'),
        ({"allOf": [{"properties": {"a": {}}}], "unevaluatedProperties": False}, '{"a":1}', '{"b":1}'),
        (closed(a={"type": "null"}, b={"$ref": "#/properties/a"}), '{"a":null,"b":null}', '{"a":null,"b":1}'),
        ({"pattern": r"^[\w-.]+\p{L}$"}, '"a-.é"', r'"ab\n"'),
        ({"pattern": r"^(a|b)\1$"}, '"bb"', '"ab"'),
        ({"pattern": "(?i)^a$"}, '"A"', '"b"'),
        ({"format": "email"}, '"a.b+c@example.org"', '"a"'),
        ({"format": "date-time"}, '"2026-01-31T23:59:00.5+01:00"', '"2026-01-31"'),
    ],
    ids=lambda value: str(value)[:30],
)
def test_keywords_and_limits(schema, good, bad):
    form = form_of(schema)
    assert allows(form, good)
    assert read(form, good)
    assert not read(form, bad)


@pytest.mark.parametrize(
    "start", [b'"\xc0', b'"\xed\xa0', b'"\xf4\x90', b'"\n', rb'"\x', rb'"\udc', b"01", b"[\n\n", b"1.e"]
)
def test_the_grammar_allows_only_json(start):
    assert form_of({}).grammar.allows(start[:-1])
    assert not form_of({}).grammar.allows(start)


@pytest.mark.long
def test_references_are_never_fetched(tmp_path):
    (file := tmp_path / "schema.json").write_text("false")
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setblocking(False)
        for address in (file.as_uri(), f"http://127.0.0.1:{server.getsockname()[1]}/"):
            with pytest.raises(InvalidRequest, match=r"\$ref"):
                form_of({"$ref": address})
            form = AnswerForm(QWEN, tools=[Tool("f", "", dict.fromkeys(["$ref", "$id", "$schema"], address))])
            assert read(form, '<tool_call>{"name": "f", "arguments": {}}</tool_call>')
        with pytest.raises(BlockingIOError):
            server.accept()


DOUBLING = {str(n): {"anyOf": [{"$ref": f"#/{n + 1}"}] * 2} for n in range(60)} | {"60": False, "$ref": "#/0"}
HOSTILE = {
    "backtracking": {"$schema": "http://json-schema.org/draft-07/schema#", "pattern": "^(a|a)+$"},
    "unrolling": {"pattern": "((a{999}){999}){999}"},
    "verbose": {"pattern": "(?x)((a{9 99}){9 99}){9 99}"},
    "subsets": {"pattern": "b.{40}$"},
    "groups": {"pattern": "(" * 900 + "b" + ")" * 900},
    "cycle": {"$ref": "#"},
    "doubling": DOUBLING,
    "counts": {"minLength": 10**30, "minItems": 10**30, "maximum": 5e-324},
    "constant": {"const": "b" * 100_000},
    "nesting": json.loads('{"not":' * 601 + "{}" + "}" * 601),
    "empty": {"type": "integer", "minimum": 2, "maximum": 1},
}


@pytest.mark.long
@pytest.mark.parametrize("name", HOSTILE)
def test_a_hostile_schema_fails_quickly(name, monkeypatch):
    monkeypatch.setattr(reader, "VALIDATION_SECONDS", 0.05)
    start = time.thread_time()
    with suppress(InvalidRequest):
        assert not read(form_of(HOSTILE[name]), json.dumps("a" * 60 + "!"))
    assert time.thread_time() - start < 10


@pytest.mark.long
def test_malformed_tools_are_never_refused():
    rng = random.Random(6)
    words = re.findall(
        r"\S+",
        "type properties required items prefixItems enum const anyOf allOf $ref pattern format minimum "
        "exclusiveMaximum maxItems minLength multipleOf patternProperties additionalProperties dependencies "
        "if then contains unevaluatedItems unevaluatedProperties propertyNames a",
    )

    def junk(depth):
        if depth and rng.random() < 0.7:
            members = {word: junk(depth - 1) for word in rng.sample(words, 3)}
            return rng.choice([members, members, [members]])
        return rng.choice([*SCALARS, [], ["a"], "#", "#/properties/a", "array"])

    for _ in range(30 * CASES):
        pattern = "".join(rng.choices([*r"\\()[]{}|*+?^$-,1apxu", "(?:", "(?<", "{2}"], k=rng.randrange(7)))
        parameters = {"properties": {"a": junk(3), "b": {"pattern": pattern}}}
        form = AnswerForm(QWEN, tools=[Tool("f", "", parameters)])
        call = {"name": "f", "arguments": {"a": random_value(rng), "b": "a"}}
        read(form, f"<tool_call>{json.dumps(call)}</tool_call>")
