"""The chat format of Llama 3. The fixed wording is what the models were trained on.

Each call of an earlier message gets its own turn, whereas the maker's template refuses several calls.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from noria.inference.engine.chat import CallStyle, Message, Parts, Tool, json_text, paragraphs, split_system
from noria.inference.engine.errors import InvalidRequest

TOOLS_CHARACTERS_MAX: Final = 1 << 20

_NAMES: Final = ("<|begin_of_text|>", "<|start_header_id|>", "<|end_header_id|>", "<|eot_id|>")
# The maker's default date. With the real one, the same request would get another answer every day.
_DATES: Final = "Cutting Knowledge Date: December 2023\nToday Date: 26 Jul 2024\n\n"
_TOOLS: Final = (
    "Given the following functions, please respond with a JSON for a function call with its proper "
    "arguments that best answers the given prompt.\n\n"
    'Respond in the format {"name": function name, "parameters": dictionary of argument name and its value}.'
    "Do not use variables.\n\n"
)


class LlamaChat(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A model's variant of Llama 3's chat format. The numbers are its control tokens."""

    start: int
    opening: int
    role_end: int
    closing: int
    call_marker: int | None
    dated: bool
    """Whether every conversation has a system message with dates, as from Llama 3.1 on."""

    @property
    def call_style(self) -> CallStyle:
        """How the model calls a tool."""
        return CallStyle("", "", None, "parameters", self.call_marker)

    def parts(self, messages: Sequence[Message], tools: Sequence[Tool], instruction: str) -> Parts:
        """Return the prompt that asks for the assistant's next message."""
        system, rest = split_system(messages)
        turns = []
        if system is not None or self.dated or instruction:
            header = ("Environment: ipython\n" if tools else "") + _DATES if self.dated else ""
            turns.append(("system", header + paragraphs(system, instruction).strip()))
        if tools:
            first = rest.pop(0) if rest and rest[0].role == "user" else Message("user", "")
            turns.append(("user", _describe(tools) + first.content.strip()))
        for message in rest:
            if message.calls:
                turns += [("assistant", self.call_style.write([call])) for call in message.calls]
            elif message.role == "tool":
                turns.append(("ipython", json_text(message.content)))
            else:
                turns.append((message.role, message.content.strip()))
        parts: Parts = [self.start]
        for role, text in turns:
            parts += [self.opening, role, self.role_end, f"\n\n{text}", self.closing]
        return [*parts, self.opening, "assistant", self.role_end, "\n\n"]


def recognise_llama(template: str, control: Mapping[str, int]) -> LlamaChat | None:
    """Return the variant that a Jinja template describes, or None if it has another format."""
    if "<|start_header_id|>assistant<|end_header_id|>" not in template or _NAMES - control.keys():
        return None
    start, opening, role_end, closing = (control[name] for name in _NAMES)
    dated = "Cutting Knowledge Date" in template
    return LlamaChat(start, opening, role_end, closing, control.get("<|python_tag|>"), dated)


def _describe(tools: Sequence[Tool]) -> str:
    pieces = [_TOOLS]
    size = 0
    for tool in tools:
        # Indentation makes a deep schema a thousand times as long.
        for piece in json.JSONEncoder(ensure_ascii=False, indent=4).iterencode(tool.declaration):
            pieces.append(piece)
            if (size := size + len(piece)) > TOOLS_CHARACTERS_MAX:
                raise InvalidRequest("tools", "the prompt is too long: send fewer or smaller tools")
        pieces.append("\n\n")
    return "".join(pieces)
