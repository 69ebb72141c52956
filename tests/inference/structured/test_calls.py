"""Thoughts, text and tool calls, in the grammar, the reader and the guest."""

import json
import random

import pytest

from noria._core import Sandbox
from noria.inference.engine.answer import Answer
from noria.inference.engine.automaton import END, MARKER
from noria.inference.engine.chat import Tool
from noria.inference.engine.errors import InvalidRequest
from noria.inference.engine.language_model import LanguageModel
from noria.inference.engine.units import AnswerUnit
from noria.inference.structured.form import AnswerForm
from tests.cases import CASES
from tests.inference.structured.forms import LLAMA, QWEN, SMOLLM, allows, closed, read, walks

TOOLS = [Tool("f", "", closed(a={"type": "string"})), Tool("fg", "", closed())]
ARGUMENTS = '{"a": "</tool_call>"}'
CALL = ("f", ARGUMENTS)
BARE = f'{{"name": "f", "arguments": {ARGUMENTS}}}'
TAGGED = f"<tool_call>\n{BARE}\n</tool_call>"
LLAMAS = BARE.replace("arguments", "parameters")
JSON = {"schema": {"type": "object"}}


@pytest.mark.parametrize(
    ("style", "options", "text", "expected"),
    [
        (QWEN, {}, " a <tool b <tool_", ("", " a <tool b <tool_", [])),
        (QWEN, {}, f"So <\n{TAGGED}\n{TAGGED}", ("", "So <", [CALL, CALL])),
        (QWEN, {}, TAGGED.replace('"f"', '"g"'), None),
        (QWEN, {}, TAGGED.replace('"a"', '"b"'), None),
        (QWEN, {}, TAGGED + "\n<tool_call>", None),
        (QWEN, {"parallel": False}, f"{TAGGED}\n{TAGGED}", None),
        (QWEN, {"must_call": True}, "No.", None),
        (
            QWEN,
            {"thinking": True},
            f"<think>\n<tool_call>?\n</think>\n\n{TAGGED}",
            ("<tool_call>?", "", [CALL]),
        ),
        (QWEN, {"thinking": True, **JSON}, "<think>a b</think>\n\n{}", ("a b", "{}", [])),
        (QWEN, {"thinking": True, **JSON}, "<think>{}", None),
        (QWEN, JSON, '{"a": "<tool_call>"}', ("", '{"a": "<tool_call>"}', [])),
        (QWEN, JSON, TAGGED, ("", "", [CALL])),
        (QWEN, JSON, "No.", None),
        (SMOLLM, {}, f"<tool_call>[\n{BARE},\n{BARE}\n]</tool_call>", ("", "", [CALL, CALL])),
        (SMOLLM, {}, "<tool_call>[]</tool_call> Hello", ("", "Hello", [])),
        (SMOLLM, {"must_call": True}, "<tool_call>[]</tool_call>", None),
        (LLAMA, {}, LLAMAS, ("", "", [CALL])),
        (LLAMA, JSON, '{"type": "function", ' + LLAMAS[1:], ("", "", [CALL])),
        (LLAMA, {}, "As in " + LLAMAS, ("", "As in " + LLAMAS, [])),
        (LLAMA, {}, '{"name": "f", "age": 3}', ("", '{"name": "f", "age": 3}', [])),
        (LLAMA, JSON, '{"name": "f", "p": [{}]}', ("", '{"name": "f", "p": [{}]}', [])),
        (LLAMA, JSON, LLAMAS.replace('"a"', '"b"'), None),
        (LLAMA, {}, LLAMAS * 2, None),
    ],
)
def test_the_grammar_and_the_reader_agree(style, options, text, expected):
    form = AnswerForm(style, tools=TOOLS, **options)
    assert allows(form, text) == bool(expected)
    assert read(form, text) == read(form, *text) == expected


@pytest.mark.long
@pytest.mark.parametrize("style", [QWEN, LLAMA, SMOLLM])
def test_walks_are_read_and_splits_do_not_matter(style):
    rng = random.Random(1)
    for options in ({"must_call": True}, {"schema": closed(name={"type": "string"})}):
        form = AnswerForm(style, tools=TOOLS, **options)
        assert all(read(form, text) for text in walks(form, rng, 30 * CASES))
    pieces = [
        "<think>",
        "</think>",
        "</th",
        "<",
        " ",
        "\n",
        "é",
        "{",
        style.opening,
        style.closing,
        TAGGED,
        LLAMAS,
    ]
    for _ in range(300 * CASES):
        form = AnswerForm(style, tools=rng.choice([TOOLS, []]), thinking=rng.random() < 0.5)
        text = "".join(rng.choices(pieces, k=rng.randrange(6)))
        at = rng.randint(0, len(text))
        assert read(form, text) == read(form, *text) == read(form, text[:at], text[at:]), text


def test_only_a_possible_marker_is_withheld():
    reader = AnswerForm(QWEN, tools=TOOLS).reader()
    assert [reader.feed(text).content for text in ("a <to", "y", "<tool_call>{")] == ["a", " <toy", ""]


def test_llamas_marker_demands_a_call():
    grammar = AnswerForm(LLAMA, tools=TOOLS).grammar
    assert grammar.allows([MARKER, *LLAMAS.encode(), END])
    assert not grammar.allows([MARKER, *b"a"])


@pytest.mark.parametrize("parallel", [False, True])
def test_a_cut_after_a_call_is_no_success_if_more_could_follow(parallel):
    form = AnswerForm(QWEN, tools=[Tool("f", "", {})], parallel=parallel)
    call = '<tool_call>{"name": "f", "arguments": {}}</tool_call>'
    assert read(form, call)
    assert bool(read(form, call, is_cut=True)) != parallel


def test_a_cut_number_is_no_success():
    form = AnswerForm(QWEN, schema={})
    assert read(form, "[12]", is_cut=True)
    assert not read(form, "12", is_cut=True)


@pytest.mark.parametrize("names", [[], ["f", "f"], [""], ["\ud800"], ["f" * 129], list(map(str, range(129)))])
def test_unusable_tools_are_refused(names):
    with pytest.raises(InvalidRequest, match="tool"):
        AnswerForm(QWEN, tools=[Tool(name, "", {}) for name in names], must_call=True)


@pytest.mark.long
def test_costly_tools_get_looser_grammars():
    odd = [Tool(f"t{n}", "", closed(a={"type": "string", "pattern": f"a.{{{n}}}$"})) for n in range(48, 52)]
    form, call = AnswerForm(QWEN, tools=odd + TOOLS), TAGGED.replace('"f"', '"t50"')
    assert allows(form, call)
    assert not read(form, call)
    assert not allows(form, TAGGED.replace('"a"', '"b"'))


@pytest.mark.long
def test_fifty_ordinary_tools_keep_their_types():
    properties = {"repository": {"type": "string"}, "sort_order": {"enum": ["up", "down"]}, "options": {}}
    tools = [Tool(f"t{n}", "", {"properties": properties, "required": ["repository"]}) for n in range(50)]
    form = AnswerForm(LLAMA, tools=tools)
    for tool in tools:
        call = json.dumps({"name": tool.name, "parameters": {"repository": "a", "sort_order": "up"}})
        assert allows(form, call)
        assert not allows(form, call.replace("up", "left"))


def generate(installed, cache, question, **options):
    model = LanguageModel.open(installed)
    program = Sandbox(cache, "wasmtime").load(installed.guided_source.module, blobs=installed.folder)
    form = AnswerForm(model.call_style, **options)
    request = model.request(
        model.chat_prompt([("user", question)]), temperature=0, max_tokens=150, grammar=form.grammar
    )
    unit = AnswerUnit(Answer(model, request))
    return read(form, model.transcript(unit.input, program.run(unit.input, unit.fuel_limit).output)[1])


@pytest.mark.slow
def test_random_weights_call_a_tool(tiny_model, tmp_path):
    tools = [Tool("f", "", closed(a={"enum": ["é", 7]}))]
    _, _, [(_, arguments)] = generate(tiny_model, tmp_path, "Hi", tools=tools, must_call=True, parallel=False)
    assert json.loads(arguments)["a"] in ("é", 7)


def test_a_real_model_fills_a_schema(real_model, tmp_path):
    schema = closed(name={"type": "string"}, age={"type": "integer"})
    _, content, _ = generate(real_model, tmp_path, "Write as JSON: Anna is 31 years old.", schema=schema)
    assert json.loads(content) == {"name": "Anna", "age": 31}
