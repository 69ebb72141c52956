"""The chat template ChatML. A model's own template is untrusted code, so Noria never runs it.

The prompts differ from the makers' templates in three points. A Thinking model writes the opening ``<think>``
itself. Noria does not double the braces of the sample call, as one revision of Qwen 2.5's template does. Nor
does it edit earlier thoughts, as one revision of the 2507 Instruct template does.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import groupby
from typing import Final, Literal

import msgspec

from noria.inference.engine.chat import CallStyle, Message, Parts, Tool, json_text, paragraphs, split_system

EMPTY_THOUGHT: Final = "<think>\n\n</think>\n\n"

_OPENING: Final = "<|im_start|>"
_CLOSING: Final = "<|im_end|>"
_SYSTEM: Final = re.compile(r"(?s)<\|im_start\|>system\n((?:(?!<\|).)++)<\|im_end\|>")
# Jinja's string literals, comments and tags. Each may be left open, so that no search starts over.
_STRING: Final = r"""(?:'(?:\\.|[^'])*+'?|"(?:\\.|[^"])*+"?)"""
_TAG: Final = re.compile(rf"(?s)(\{{#(?:(?!#\}}).)*+|\{{[{{%](?:{_STRING}|(?![%}}]\}}).)*+)")
_LITERAL: Final = re.compile(rf"(?s)({_STRING})(\s*+(?:[.|]\s*+(?:format|replace)\b|%(?!\}})))?")
_ESCAPES: Final = {r"\n": "\n", r"\r": "\r", r"\t": "\t", r"\'": "'", r"\"": '"', r"\\": "\\"}

# The models were trained on this wording, including the spaces at the ends of lines.
_QWEN_TOOLS: Final = (
    "# Tools\n\nYou may call one or more functions to assist with the user query.\n\n"
    "You are provided with function signatures within <tools></tools> XML tags:\n<tools>\n%s\n</tools>\n\n"
    "For each function call, return a json object with function name and arguments within "
    "<tool_call></tool_call> XML tags:\n"
    '<tool_call>\n{"name": <function-name>, "arguments": <args-json-object>}\n</tool_call>'
)
_SMOLLM_TOOLS: Final = (
    "You are an expert in composing functions. You are given a question and a set of possible functions. \n"
    "Based on the question, you will need to make one or more function/tool calls to achieve the purpose. \n"
    "If none of the functions can be used, point it out and refuse to answer. \n"
    "If the given question lacks the parameters required by the function, also point it out.\n\n"
    "You have access to the following tools:\n<tools>%s</tools>\n\n"
    "The output MUST strictly adhere to the following format, and NO other text MUST be included.\n"
    "The example format is as follows. Please make sure the parameter type is correct. "
    "If no function call is needed, please make the tool calls an empty list '[]'.\n"
    '<tool_call>[\n{"name": "func_name1", "arguments": {"argument1": "value1", "argument2": "value2"}},\n'
    "... (more tool calls as required)\n]</tool_call>"
)
_SMOLLM_RESULTS: Final = "\nAnswer my question in plain words, using this result."
"""SmolLM2 has no format for results. Without this sentence, it repeats them."""
_QWEN_CALLS: Final = CallStyle("<tool_call>\n", "\n</tool_call>", "\n", "arguments")
_SMOLLM_CALLS: Final = CallStyle("<tool_call>[", "]</tool_call>", ", ", "arguments", listed=True)


class ChatMl(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A model's variant of ChatML."""

    start: int | None
    """The token before the first message."""
    opening: int
    closing: int
    system: str | None
    """The system message for conversations that do not start with one."""
    thinks: Literal["never", "optionally", "always"] = "never"

    @property
    def call_style(self) -> CallStyle:
        """How the model calls tools. SmolLM2's template has no tools, but its system message names it."""
        return _SMOLLM_CALLS if "named SmolLM" in (self.system or "") else _QWEN_CALLS

    def parts(self, messages: Sequence[Message], tools: Sequence[Tool], instruction: str) -> Parts:
        """Return the prompt that asks for the assistant's next message."""
        own, rest = split_system(messages)
        system = self.system if own is None else own
        declarations = [tool.declaration for tool in tools]
        if tools and self.call_style is _SMOLLM_CALLS:
            system = paragraphs(own, instruction, _SMOLLM_TOOLS % json.dumps(declarations))
        elif tools:
            system = paragraphs(system, instruction, _QWEN_TOOLS % "\n".join(map(json_text, declarations)))
        elif instruction:
            system = paragraphs(system, instruction)
        if system is not None:
            rest.insert(0, Message("system", system))
        parts: Parts = [] if self.start is None else [self.start]
        for turn in self._turns(rest if self.thinks == "never" else _forget_thoughts(rest)):
            parts += [self.opening, turn, self.closing, "\n"]
        return [*parts, self.opening, "assistant\n"]

    def _turns(self, messages: list[Message]) -> Iterator[str]:
        for role, group in groupby(messages, lambda message: message.role):
            if role == "tool":
                results = "".join(f"\n<tool_response>\n{m.content}\n</tool_response>" for m in group)
                yield "user" + results + (_SMOLLM_RESULTS if self.call_style is _SMOLLM_CALLS else "")
                continue
            for message in group:
                text = message.content
                calls = self.call_style.write(message.calls) if message.calls else ""
                gap = "\n" if text and calls and not text.endswith("</think>\n\n") else ""
                yield f"{role}\n{text}{gap}{calls}"


def _forget_thoughts(messages: list[Message]) -> list[Message]:
    """Keep only the thoughts that follow the user's last message."""
    last = len(messages) - 1
    kept = list(messages)
    question = max((index for index, message in enumerate(messages) if message.role == "user"), default=last)
    for index, message in enumerate(messages):
        if message.role == "assistant":
            *before, text = message.content.split("</think>")
            thought = before[0].rpartition("<think>")[2].strip("\n") if before else ""
            if index > question and (thought or index == last):
                text = f"<think>\n{thought}\n</think>\n\n" + text.lstrip("\n")
            kept[index] = replace(message, content=text.lstrip("\n") if before else text)
    return kept


def recognise(
    template: str, control: Mapping[str, int], bos: int | None, *, extended: bool = False
) -> ChatMl | None:
    """Return the variant that a Jinja template describes, or None if the template is not ChatML."""
    system = _default_system(template)
    template = template.replace("\\n", "\n").replace("\\'", "'").replace('\\"', '"')
    if f"{_OPENING}assistant\n" not in template or not {_OPENING, _CLOSING} <= control.keys():
        return None
    chat = ChatMl(bos if "bos_token" in template else None, control[_OPENING], control[_CLOSING], system)
    if extended and "enable_thinking" in template:
        return msgspec.structs.replace(chat, thinks="optionally")
    if extended and f"{_OPENING}assistant\n<think>" in template:
        return msgspec.structs.replace(chat, thinks="always")
    return chat


def _default_system(template: str) -> str | None:
    """Return a system message that the template spells out, other than one that introduces tools."""
    found = [each for text in _fixed_texts(template) for each in _SYSTEM.findall(text) if "<tool" not in each]
    # Of several, one with markup usually belongs to a special mode.
    return min(found, key=lambda text: any(mark in text for mark in "<{}"), default=None)


def _fixed_texts(template: str) -> Iterator[str]:
    """Yield the texts between a template's tags, and the string literals that it does not fill in."""
    for index, piece in enumerate(_TAG.split(template)):
        if index % 2 == 0:
            yield piece
        elif not piece.startswith("{#"):
            for literal, filling in _LITERAL.findall(piece):
                if not filling:
                    yield re.sub(r"\\.", lambda escape: _ESCAPES.get(escape[0], escape[0]), literal)
