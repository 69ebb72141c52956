"""Splits a streamed answer into its thought, its content and its tool calls."""

import json
import math
import re
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final

import regex
from jsonschema import ValidationError

from noria.inference.engine.automaton import DEPTH_MAX
from noria.inference.engine.chat import Call, CallStyle
from noria.inference.structured.errors import InvalidAnswer, SchemaViolation
from noria.inference.structured.patterns import FORMATS, LOCAL_FORMATS, compiled
from noria.inference.structured.runs import STOP
from noria.inference.structured.schema import VALIDATION_SECONDS, Schema

THOUGHT_START: Final = "<think>"
THOUGHT_END: Final = "</think>"
BLANKS: Final = " \t\n\r"


@dataclass(frozen=True, slots=True, repr=False)
class Delta:
    """The new parts of an answer."""

    content: str = ""
    reasoning: str = ""
    calls: tuple[Call, ...] = ()


def call_tag(style: CallStyle) -> str:
    """Return the beginning of a call's opening that ends free text. It is empty if calls are bare JSON."""
    return "".join(style.opening.partition(">")[:2])


class Reader:
    """A state machine that splits one answer while it arrives.

    The deltas add up to the same result for any split of the text.
    """

    def __init__(
        self,
        style: CallStyle,
        tools: Mapping[str, Schema],
        schema: Schema | None,
        must_call: bool,
        parallel: bool,
        thinking: bool,
    ) -> None:
        self._style = style
        self._tools = tools
        self._schema = schema
        self._must_call = must_call
        self._parallel = parallel
        self._step = self._before_thought if thinking else self._before_answer
        self._held = self._content = self._reasoning = ""
        self._has_thought = False
        self._tag = call_tag(style)
        names = "|".join(regex.escape(json.dumps(name, ensure_ascii=False)) for name in tools)
        self._head = rf'\{{\s*(?:"type": ?"function",\s*)?"name": ?({names}),\s*"{style.arguments_key}":\s*'

    def feed(self, text: str) -> Delta:
        """Return the new content and reasoning. What may begin a marker is withheld."""
        content = len(self._content)
        reasoning = len(self._reasoning)
        step = None
        self._held += text
        while step != self._step:
            (step := self._step)()
        return Delta(self._content[content:], self._reasoning[reasoning:])

    def finish(self, is_cut: bool) -> Delta:
        """Return the withheld text and the calls, or raise `InvalidAnswer`. This can take a second."""
        deadline = time.thread_time() + VALIDATION_SECONDS
        try:
            if self._step == self._in_calls:
                calls = self._calls(deadline, is_cut)
                last = Delta(self._held, calls=calls)
            else:
                last = Delta(reasoning=self._held) if self._step == self._in_thought else Delta(self._held)
            # A cut between two calls would lose the later ones.
            if (is_cut and self._parallel) if last.calls else self._must_call:
                raise ValueError
            if self._schema and not last.calls:
                self._held = (self._content + last.content).lstrip(BLANKS)
                self._value(self._schema, None, deadline, is_cut)
                if self._held.strip(BLANKS):
                    raise ValueError
        except ValueError:
            raise InvalidAnswer(is_cut) from None
        except (TimeoutError, RecursionError, MemoryError):
            raise InvalidAnswer(is_cut, is_too_slow=True) from None
        return last

    def _before_thought(self) -> None:
        text = self._held.lstrip(BLANKS)
        if text.startswith(THOUGHT_START):
            self._held = text[len(THOUGHT_START) :]
            self._step = self._in_thought
            self._has_thought = True
        elif not THOUGHT_START.startswith(text):
            self._step = self._before_answer

    def _in_thought(self) -> None:
        self._reasoning = (self._reasoning + self._until(THOUGHT_END)).lstrip(BLANKS)
        if THOUGHT_END in self._held:
            self._held = self._held.partition(THOUGHT_END)[2]
            self._step = self._before_answer

    def _before_answer(self) -> None:
        text = self._held.lstrip(BLANKS)
        if self._has_thought:
            self._held = text
        found = self._tools and regex.match(regex.escape(self._tag) or self._head, text, partial=True)
        if found and not found.partial:
            self._step = self._in_calls
        elif text and not found:
            self._step = self._in_content

    def _in_content(self) -> None:
        # In a JSON answer, a tag is part of a string.
        if self._tools and self._tag and not self._schema:
            self._content += self._until(self._tag)
            if self._tag in self._held:
                self._step = self._in_calls
        else:
            self._content = self._content + self._held
            self._held = ""

    def _in_calls(self) -> None:
        """Hold everything until `finish`."""

    def _until(self, marker: str) -> str:
        """Release the text before the marker or its possible start, except for the blanks before it."""
        found = regex.search(regex.escape(marker), self._held, partial=True)
        text = self._held[: found.start() if found else None].rstrip(BLANKS)
        self._held = self._held[len(text) :]
        return text

    def _take(self, *patterns: str) -> Any:
        if found := regex.match(r"\s*+".join(("", *patterns, "")), self._held, regex.ASCII):
            self._held = self._held[found.end() :]
        return found

    def _calls(self, deadline: float, is_cut: bool) -> tuple[Call, ...]:
        style = self._style
        calls = list[Call]()
        opening, closing, separator = (
            regex.escape(text.strip()) for text in (style.opening, style.closing, style.separator or "")
        )
        if style.listed and self._take(opening, closing) and self._tag not in self._held:
            return ()
        between = ("}", separator) if style.listed else ("}", closing, separator, opening)
        while found := self._take(*(between if calls else [opening]), self._head):
            name = json.loads(found[1])
            if not self._held.startswith("{") or (calls and not self._parallel):
                raise ValueError
            calls.append(Call(name, self._value(self._tools[name], name, deadline, is_cut)))
        if not (calls and self._take("}", closing, r"\Z")):
            raise ValueError
        return tuple(calls)

    def _value(self, schema: Schema, tool: str | None, deadline: float, is_cut: bool) -> str:
        try:
            value, end = _DECODER.raw_decode(self._held)
            # This refuses infinity and lone surrogates.
            json.dumps(value, ensure_ascii=False, allow_nan=False).encode()
            # A number that was cut or stopped is valid, but wrong.
            if self._held[end - 1].isdigit() and (is_cut or self._held.startswith(STOP, end)):
                raise ValueError
        except ValueError:
            fault = fault_in_text(schema, self._held, deadline, is_cut=is_cut)
            raise InvalidAnswer(is_cut, fault, tool) from None
        if violation := fault_in_value(schema, value, deadline):
            raise InvalidAnswer(is_cut, violation, tool)
        text = self._held[:end]
        self._held = self._held[end:]
        return text


def _without_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(members := dict(pairs)) < len(pairs):
        raise ValueError
    return members


_DECODER: Final = json.JSONDecoder(
    object_pairs_hook=_without_duplicates,
    parse_int=lambda text: int(text) if math.isfinite(float(text)) else math.inf,
)


# Finds the field and the keyword that make a JSON answer invalid, even if the JSON is unfinished.


QUOTED_CHARACTERS_MAX: Final = 60
FIELD_CHARACTERS_MAX: Final = 200

Path = tuple[str | int, ...]

_TOKEN: Final = re.compile(r'(?s)"(?:\\.|[^"\\])*+(")?|[\[\]{}]|[^\s"\[\]{},:]+')
_RELATIONS: Final = {
    "maximum": "above its",
    "exclusiveMaximum": "not below its",
    "minimum": "below its",
    "exclusiveMinimum": "not above its",
    "maxLength": "longer than its",
    "minLength": "shorter than its",
}
_IDENTIFYING: Final = ("type", "const", "enum")
"""If one of these fails, the model probably meant another branch of a union."""


def fault_in_value(schema: Schema, value: Any, deadline: float) -> SchemaViolation | None:
    """Return the first fault of a whole value. Raises the errors of `Schema.errors`."""
    return next((_fault(schema, error) for error in _causes(schema.errors(value, deadline))), None)


def fault_in_text(schema: Schema, text: str, deadline: float, *, is_cut: bool) -> SchemaViolation:
    """Return the fault of a text that is no usable JSON. `is_cut` says that more could have followed."""
    fragment = _PartialJson(schema)
    if fault := fragment.read(text):
        return fault
    is_stopped = not is_cut and text.endswith(STOP)
    for error in _causes(schema.errors(fragment.value, deadline)):
        path = tuple(error.absolute_path)
        is_finished = path != fragment.path[: len(path)]
        if is_finished or (path == fragment.path and _is_beyond_repair(error, is_stopped=is_stopped)):
            return _fault(schema, error)
    if is_stopped:
        return _at(schema, fragment.path, None, "has more digits than the gateway allows")
    return _at(schema, fragment.path, None, "is unfinished", is_unfinished=True)


class _PartialJson:
    """A lenient parser for the beginning of a JSON text, which may be anything.

    It keeps the value that the text has begun, and the path of its last part.
    """

    def __init__(self, schema: Schema) -> None:
        self.value: Any = None
        self.path: Path = ()
        self._schema = schema
        self._open: list[tuple[Path, Any]] = []
        self._key: str | None = None

    def read(self, text: str) -> SchemaViolation | None:
        """Stop at a fault that no keyword describes, and return it."""
        for found in _TOKEN.finditer(text.removesuffix(STOP)):
            if found[0] in ("]", "}"):
                del self._open[-1:]
            elif problem := self._add(_begun(found[0], is_closed=bool(found[1])), is_closed=bool(found[1])):
                return _at(self._schema, self.path, None, problem)
            if not self._open:
                break
        return None

    def _add(self, item: Any, *, is_closed: bool) -> str | None:
        path, parent = self._open[-1] if self._open else ((), None)
        if parent is None:
            self.value = item
        elif isinstance(parent, list):
            self.path = (*path, len(parent))
            parent.append(item)
        elif self._key is None:
            self._key = str(item)
            self.path = (*path, self._key) if is_closed else path
            return "occurs twice" if is_closed and self._key in parent else None
        else:
            parent[self._key] = item
            self._key = None
        if isinstance(item, dict | list):
            self._open.append((self.path, item))
        if len(self._open) >= DEPTH_MAX - 4:
            return "is nested too deeply"
        return "is too large for a number" if isinstance(item, float) and not math.isfinite(item) else None


def _begun(token: str, *, is_closed: bool) -> Any:
    if token in ("[", "{"):
        return [] if token == "[" else {}
    if token[0] == '"':
        # The last escape may be unfinished.
        texts = [token] if is_closed else [token + '"', token.rpartition("\\")[0] + '"']
    else:
        texts = [token, token.rstrip("+-.eE")]
    for text in texts:
        with suppress(ValueError):
            value = json.loads(text)
            return math.inf if type(value) is int and math.isinf(float(text)) else value
    return None


def _is_beyond_repair(error: ValidationError, *, is_stopped: bool) -> bool:
    """Return whether an error in the last value would have stayed if the model had gone on."""
    if error.validator in ("maximum", "exclusiveMaximum"):
        return bool(error.instance > 0)
    if error.validator in ("minimum", "exclusiveMinimum"):
        return bool(error.instance < 0)
    return error.validator == "maxLength" or (is_stopped and isinstance(error.instance, str))


def _causes(errors: Iterable[ValidationError]) -> Iterator[ValidationError]:
    """Replace the error of a union by those of the branch that fits best."""
    for error in errors:
        branches: dict[int, list[ValidationError]] = {}
        for each in error.context:
            branches.setdefault(each.relative_schema_path[0] if each.validator else -1, []).append(each)
        meant = [branch for branch in branches.values() if not any(map(_rules_out, branch))]
        if meant:
            yield from _causes(sorted(meant, key=len)[0])
        else:
            yield error


def _rules_out(error: ValidationError) -> bool:
    return error.validator in (None, *_IDENTIFYING) and len(error.relative_path) <= 1


def _fault(schema: Schema, error: ValidationError) -> SchemaViolation:
    path = tuple(error.absolute_path)
    keyword = error.validator
    if keyword == "required":
        missing = next(name for name in error.validator_value if name not in error.instance)
        return _at(schema, (*path, missing), keyword, "is missing, although it is required")
    if keyword is None or error.validator_value is False:
        return _at(schema, path, keyword, f"is not allowed by {keyword or 'the schema'}")
    local = LOCAL_FORMATS.get(error.validator_value) if keyword == "format" else None
    if local and compiled(FORMATS[local]).search(error.instance):
        problem = f"is {_quoted(error.instance)}, without the time zone that {error.validator_value} needs"
        advice = f'ask for the zone in the prompt, or use the format "{local}"'
        return replace(_at(schema, path, keyword, problem), advice=advice)
    rule = keyword
    if isinstance(error.validator_value, str | int | float) and keyword != "uniqueItems":
        rule += f" {_quoted(error.validator_value)}"
    if isinstance(error.instance, dict | list):
        return _at(schema, path, keyword, f"breaks its {rule}")
    relation = _RELATIONS.get(keyword, "which breaks its")
    return _at(schema, path, keyword, f"is {_quoted(error.instance)}, {relation} {rule}")


def _at(
    schema: Schema, path: Path, keyword: str | None, problem: str, *, is_unfinished: bool = False
) -> SchemaViolation:
    # A key that the schema does not declare is the model's text.
    declared = tuple(step if isinstance(step, int) or step in schema.names else "*" for step in path)
    return SchemaViolation(_field(path), _field(declared), keyword, problem, is_unfinished)


def _field(path: Path) -> str:
    text = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in path)
    return _printable(text.removeprefix("."), FIELD_CHARACTERS_MAX)


def _quoted(value: object) -> str:
    return _printable(json.dumps(value, ensure_ascii=False), QUOTED_CHARACTERS_MAX)


def _printable(text: str, limit: int) -> str:
    shown = "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text[:limit])
    return shown + ("…" if len(text) > limit else "")
