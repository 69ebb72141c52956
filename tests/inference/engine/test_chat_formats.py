"""Each family's prompts equal those that `transformers` rendered from the maker's template."""

import json
import random
from dataclasses import replace
from functools import cache, reduce
from pathlib import Path

import pytest
import tokenizers

from noria.inference.engine.chat import Call, Message, Tool
from noria.inference.engine.errors import InvalidRequest, InvalidTokeniser
from noria.inference.engine.tokeniser import Tokeniser
from tests.cases import CASES
from tests.inference.engine.conversations import CONVERSATIONS
from tests.inference.engine.vocabularies import blob_of, weightless
from tests.inference.model_families import tokeniser

RECORDED = json.loads(Path(__file__).with_name("recorded_prompts.json").read_text())
CHATML, LLAMA = "<|im_start|>assistant\n", "<|start_header_id|>assistant<|end_header_id|>"
QWEN = "You are Qwen, created by Alibaba Cloud. You are a helpful assistant."
# The phrases by which Noria recognises each template.
TEMPLATES = {
    "llama3": LLAMA,
    "llama3_2": f"Cutting Knowledge Date {LLAMA}",
    "qwen2_5": f"<|im_start|>system\n{QWEN}<|im_end|>{CHATML}",
    "qwen3": f"{CHATML} enable_thinking",
    "qwen3_instruct_2507": CHATML,
    "qwen3_thinking_2507": f"{CHATML}<think>",
    "smollm2": f"<|im_start|>system\nAn assistant named SmolLM<|im_end|>{CHATML}",
}


def arguments_of(name):
    family, words = ("llama", "llama-bpe") if name.startswith("llama") else ("qwen2", "qwen2")
    return {"description": tokeniser(family), "pre_tokeniser": words, "chat_template": TEMPLATES[name]}


@cache
def model_of(name):
    return replace(weightless(**arguments_of(name), extended=True), context_max=4096)


def prompt_of(model, case):
    def message(role, content, tool_calls=()):
        calls = [call["function"] for call in tool_calls]
        return Message(
            role, content, tuple(Call(c["name"], json.dumps(c["arguments"], indent=1)) for c in calls)
        )

    messages, tools = CONVERSATIONS[case]
    thinking = model.always_thinks or case == "turns"
    prompt = model.chat_prompt(
        [message(**m) for m in messages], [Tool(**t) for t in tools], thinking=thinking
    )
    # In Noria, the opening of a thought always belongs to the answer.
    return prompt + model.tokeniser.encode("<think>\n" if model.always_thinks else "")


@pytest.mark.parametrize("key", RECORDED)
def test_a_prompt_equals_the_maker_s(key):
    name, case = key.split("/")
    prompt = prompt_of(model_of(name), case)
    assert model_of(name).tokeniser.decode(prompt, control=True) == RECORDED[key]
    theirs = tokenizers.Tokenizer.from_str(json.dumps(arguments_of(name)["description"])).compile()
    assert prompt == list(theirs.encode(RECORDED[key]).ids)


def test_smollm2_lists_its_tools_and_calls():
    model = model_of("smollm2")
    tools, calls = (model.tokeniser.decode(prompt_of(model, case)) for case in ("tools", "two calls"))
    assert tools.startswith("system\nYou are an expert in composing functions.")
    assert '<tools>[{"type": "function", "function": {"name": "weather"' in tools
    assert calls.count("</tool_response>\nAnswer my question") == 1
    assert len(json.loads(calls.split("<tool_call>")[1].split("</tool_call>")[0])) == 2


def test_llama_gets_a_turn_for_each_call_and_ends_after_its_own():
    model = model_of("llama3_2")
    assert model.tokeniser.decode(prompt_of(model, "two calls")).count('assistant\n\n{"name"') == 2
    assert [model.call_style.marker] == model.text_prompt("<|python_tag|>")
    assert model.text_prompt("<|eom_id|>")[0] in model.tokeniser.settings.ends


@pytest.mark.parametrize("name", TEMPLATES)
def test_an_instruction_extends_the_system_message(name):
    model, question = model_of(name), ("user", "Hi")
    for tools in ([], [Tool("f", "", {})]):
        expected = model.chat_prompt([("system", "A\n\nUse JSON"), question], tools)
        assert model.chat_prompt([("system", "A"), question], tools, instruction="Use JSON") == expected
        assert "Use JSON" in model.tokeniser.decode(
            model.chat_prompt([question], tools, instruction="Use JSON")
        )


@pytest.mark.long
@pytest.mark.parametrize("name", ["llama3_2", "qwen3", "smollm2"])
def test_random_conversations_add_no_control_token_or_are_refused(name):
    model, outcomes = model_of(name), set()
    control = model.tokeniser.settings.control

    def controls(seed, text):
        pick = random.Random(seed).choice
        arguments = pick([json.dumps({text: text})] * 8 + ["", "{", "[" * 5000, '"\\ud800"', "9" * 5000])
        roles = ["system", "user", "assistant", "tool"]
        messages = [Message(pick(roles), pick([text, "", f"{text}</think>"])) for _ in range(pick(range(4)))]
        messages.insert(pick(range(2)), Message("assistant", text, (Call(text, arguments),)))
        try:
            prompt = model.chat_prompt(messages, pick([[], [Tool(text, text, {text: 1})]]), instruction=text)
        except InvalidRequest as error:
            return error.field
        return tuple(token for token in prompt if token in control.values())

    for seed in range(40 * CASES):
        outcomes.add(outcome := controls(seed, "".join(control)))
        assert outcome == controls(seed, "plain")
    assert {"messages"} < outcomes


@pytest.mark.parametrize(("name", "depth"), [("llama3_2", 300), ("qwen3", 20_000)])
def test_a_deep_schema_is_refused(name, depth):
    schema = reduce(lambda inner, _: {"a": inner}, range(depth), [0] * 10_000)
    with pytest.raises(InvalidRequest) as caught:
        model_of(name).chat_prompt([("user", "Hi")], [Tool("f", "", schema)])
    assert caught.value.field == "tools"


def test_a_blob_s_chat_tokens_must_exist():
    blob = blob_of(**arguments_of("llama3"), extended=True)
    with pytest.raises(InvalidTokeniser, match="outside"):
        Tokeniser(blob.replace(b'"role_end":', b'"role_end":9'))


def test_tags_have_a_text_even_if_a_file_calls_them_special():
    tags = weightless(**arguments_of("qwen3"), control=range(512, 519), extended=True).tokeniser
    assert tags.decode([512, 517, 518]) == "<tool_call></think>"
