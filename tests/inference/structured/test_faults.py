"""A refusal names the field and the keyword, and its summary quotes nothing that the model wrote."""

import random

import pytest

from noria.inference.engine.chat import Tool
from noria.inference.structured.form import AnswerForm
from tests.cases import CASES
from tests.inference.structured.forms import QWEN, closed, read, refusal

STARS = {"type": "integer", "minimum": 1, "maximum": 5}
PET = {"oneOf": [closed(kind={"const": "dog"}, tag={}), closed(kind={"const": "cat"}, lives=STARS)]}
SCHEMA = {
    "properties": {
        "stars": {"anyOf": [STARS, {"type": "null"}]},
        "pets": {"items": PET, "uniqueItems": True},
        "owner": closed(name={"maxLength": 3}),
    },
    "additionalProperties": {"pattern": "^a"},
}


@pytest.mark.parametrize(
    ("text", "is_cut", "message", "summary"),
    [
        ('{"stars": 10}', False, "`stars` is 10, above its maximum 5", "`stars` breaks `maximum`"),
        ('{"stars": 0, "pets": [', True, "`stars` is 0, below its minimum 1", "`stars` breaks `minimum`"),
        ('{"stars": 100', True, "`stars` is 100, above its maximum 5", "`stars` breaks `maximum`"),
        (
            '{"pets": [{"kind": "cat", "lives": 90!',
            False,
            "`pets[0].lives` is 90, above its maximum 5",
            "`pets[0].lives` breaks `maximum`",
        ),
        ('{"pets": [{"kind": "ca', True, "`pets[0].kind` is unfinished", None),
        ('{"owner": {"name": "a\\u00', True, "`owner.name` is unfinished", None),
        ('{"stars": 1, "stars": 1}', False, "`stars` occurs twice", None),
        ('{"stars": 9e999}', False, "`stars` is too large for a number", None),
        (
            '{"owner": {}}',
            False,
            "`owner.name` is missing, although it is required",
            "`owner.name` breaks `required`",
        ),
        (
            '{"owner": {"name": "", "secret": 1}}',
            False,
            "`owner.secret` is not allowed by additionalProperties",
            "`owner.*` breaks `additionalProperties`",
        ),
        (
            '{"secret\\n": "secret"}',
            False,
            '`secret\\n` is "secret", which breaks its pattern "^a"',
            "`*` breaks `pattern`",
        ),
        (
            '{"secret": 10!',
            False,
            "`secret` has more digits than the gateway allows",
            "`*` has more digits than the gateway allows",
        ),
    ],
)
def test_a_fault_is_named(text, is_cut, message, summary):
    error = refusal(AnswerForm(QWEN, schema=SCHEMA), text, is_cut)
    assert str(error) == message
    assert error.summary == (summary or message)


@pytest.mark.long
def test_a_fault_in_a_call_names_its_tool():
    form = AnswerForm(QWEN, tools=[Tool("rate", "", SCHEMA)])
    error = refusal(form, '<tool_call>{"name": "rate", "arguments": {"stars": 6}}</tool_call>')
    assert str(error) == "`stars` in the call of 'rate' is 6, above its maximum 5"


@pytest.mark.long
def test_any_text_is_read_or_refused_without_reaching_the_summary():
    rng = random.Random(1)
    form = AnswerForm(QWEN, schema=SCHEMA)
    words = ['"secret"', '"stars"', '"pets"', '"kind"', "secret", "9" * 400, "NaN", r'"\ud800"', "true"]
    for _ in range(500 * CASES):
        text = rng.choice(["", "{", '{"pets":[{']) + "".join(rng.choices([*'{}[]:,"\\-1.e!', *words], k=8))
        is_cut = rng.random() < 0.5
        if not read(form, text, is_cut=is_cut):
            error = refusal(form, text, is_cut)
            assert "secret" not in error.summary
            assert str(error).isprintable()
