"""The messages, tools and response format of a request to OpenAI's chat interface."""

from __future__ import annotations

import json
from collections import defaultdict, deque
from collections.abc import Sequence
from typing import Any, Literal

import msgspec

from noria.inference.engine.chat import Call, Message, Tool
from noria.inference.engine.errors import InvalidRequest


class _Part(msgspec.Struct):
    type: str
    text: str | None = None


class _Call(msgspec.Struct):
    id: str
    function: Call


class _Function(msgspec.Struct):
    name: str
    description: str | None = None
    parameters: dict[str, Any] | None = None


class _Schema(msgspec.Struct):
    schema: dict[str, Any]
    description: str | None = None


class MessageField(msgspec.Struct):
    """An item of `messages`."""

    role: str
    content: str | list[_Part] | None = None
    tool_calls: list[_Call] | None = None
    tool_call_id: str | None = None
    function_call: dict[str, Any] | None = None


class ToolField(msgspec.Struct):
    """An item of `tools`, or a named `tool_choice`. Other kinds than functions are never called."""

    function: _Function | None = None


class FormatField(msgspec.Struct):
    """A `response_format`. Clients of llama.cpp put the schema directly in it."""

    type: Literal["text", "json_object", "json_schema"]
    json_schema: _Schema | None = None
    schema: dict[str, Any] | None = None


ToolChoice = Literal["none", "auto", "required"] | ToolField | None


def read_messages(fields: Sequence[MessageField]) -> list[Message]:
    """Return the conversation with results in the order of their calls, because models see no ids."""
    if not fields:
        raise InvalidRequest("messages", "`messages` is missing or empty: send at least one message")
    unpaired = InvalidRequest(
        "messages", "calls and results differ: follow each call with one tool message with its `tool_call_id`"
    )
    messages, rest = [], deque(fields)
    while rest:
        if (field := rest.popleft()).role == "tool":
            raise unpaired
        messages.append(_message(field))
        results: defaultdict[str | None, deque[Message]] = defaultdict(deque)
        while rest and rest[0].role == "tool":
            result = rest.popleft()
            results[result.tool_call_id].append(_message(result))
        for call in field.tool_calls or ():
            if not results[call.id]:
                raise unpaired
            messages.append(results[call.id].popleft())
        if any(results.values()):
            raise unpaired
    return messages


def _message(field: MessageField) -> Message:
    calls = tuple(
        Call(each.function.name, each.function.arguments or "{}") for each in field.tool_calls or ()
    )
    if field.function_call or (calls and field.role != "assistant"):
        raise InvalidRequest("messages", "a call is misplaced: put it in the assistant's `tool_calls`")
    if field.content is None and not calls:
        raise InvalidRequest("messages", "a message has no `content`: give it some text")
    if not isinstance(field.content, list):
        return Message(field.role, field.content or "", calls)
    texts = [part.text for part in field.content if part.type == "text" and part.text is not None]
    if len(texts) < len(field.content):
        raise InvalidRequest("messages", "the model reads only text: remove images, audio and files")
    return Message(field.role, "\n".join(texts), calls)


def demands_call(choice: ToolChoice) -> bool:
    """Return whether the model must call a tool."""
    return choice not in (None, "none", "auto")


def read_tools(fields: Sequence[ToolField], choice: ToolChoice) -> list[Tool]:
    """Return the tools that the model may call."""
    functions = [each.function for each in fields if each.function and choice != "none"]
    if isinstance(choice, ToolField):
        functions = [each for each in functions if choice.function and each.name == choice.function.name]
    if demands_call(choice) and not functions:
        raise InvalidRequest("tool_choice", "`tool_choice` matches no function in `tools`: name one of them")
    empty = {"type": "object", "properties": {}, "additionalProperties": False}
    return [Tool(each.name, each.description or "", each.parameters or empty) for each in functions]


def read_format(field: FormatField | None) -> tuple[dict[str, Any] | None, str]:
    """Return the answer's schema, and an instruction that tells the model about it."""
    if field is None or field.type == "text":
        return None, ""
    if given := field.json_schema or (None if field.schema is None else _Schema(field.schema)):
        text = f"Answer in JSON that follows this schema:\n{json.dumps(given.schema, ensure_ascii=False)}"
        return given.schema, f"{text}\n{given.description or ''}".strip()
    if field.type == "json_schema":
        raise InvalidRequest("response_format", "`response_format` has no schema: add `json_schema.schema`")
    return {"type": "object"}, "Answer with a JSON object."
