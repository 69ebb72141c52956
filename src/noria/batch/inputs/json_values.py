"""Call arguments from JSON Lines or from the elements of a JSON document."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any, BinaryIO, Final, TextIO, TypeAlias

from noria.batch.inputs.encodings import as_text
from noria.batch.inputs.errors import LINE_BYTES_MAX, InputError, MalformedLine
from noria.batch.inputs.parameters import FunctionParameters

Arguments: TypeAlias = tuple[list[Any], dict[str, Any]]
"""Positional and named arguments of one call."""

READ_BYTES: Final = 1 << 16
_BLANK: Final = " \t\r\n"
_WORD_MAX: Final = 12
"""Upper bound on the length of a JSON keyword or escape that a read may split, such as ``Infinity``."""


def parse_arguments(data: bytes) -> Arguments:
    """Read the arguments of one call.

    Parameters
    ----------
    data
        One line of JSON: an array of positional arguments, an object of named ones, or a single argument.

    Raises
    ------
    MalformedLine
        If the line is too long or is not valid JSON.
    """
    if len(data) > LINE_BYTES_MAX:
        raise MalformedLine(f"the line is longer than {LINE_BYTES_MAX} bytes: split the work")
    try:
        value = json.loads(data, object_pairs_hook=_object)
    except RecursionError:
        raise MalformedLine("the line is nested too deeply: flatten it") from None
    except ValueError as error:
        raise MalformedLine(f"the line is not JSON: {error}") from None
    return arguments_of(value)


def arguments_of(value: Any) -> Arguments:
    """Convert a JSON value to arguments: an array is positional, an object gives keywords."""
    if isinstance(value, list):
        return value, {}
    return ([], value) if isinstance(value, dict) else ([value], {})


def read_lines(
    stream: BinaryIO, *, has_cr_newlines: bool = False
) -> Iterator[tuple[int, Arguments | MalformedLine]]:
    """Read JSON Lines as they arrive.

    Parameters
    ----------
    stream
        The input, in UTF-8.
    has_cr_newlines
        Whether lines end with a bare carriage return.

    Yields
    ------
    tuple
        The number of each non-blank line, and its arguments or its error.
    """
    with as_text(stream) as text:
        readline = (
            (lambda size: text.readline(size).encode(errors="surrogatepass"))
            if has_cr_newlines
            else stream.readline
        )
        for number, data in _lines(readline):
            yield number, _parsed(data)


def read_document(stream: BinaryIO, name: str) -> Iterator[tuple[int, Arguments]]:
    """Read the elements of a JSON array, or concatenated JSON values, numbered from 1.

    Raises
    ------
    InputError
        At the first invalid JSON. The elements already yielded are valid.
    """
    with as_text(stream) as text:
        document = _JsonStreamReader(text, name)
        is_array = document.next() == "["
        if is_array:
            document.skip()
        number = 0
        while character := document.next():
            if is_array and character == "]" and number == 0:
                break
            number += 1
            yield number, arguments_of(document.value(number))
            if is_array:
                if document.next() != ",":
                    break
                document.skip()
        if is_array:
            if document.next() != "]":
                raise InputError(f"{name} is not JSON: a comma or ] is missing after element {number}")
            document.skip()
            if document.next():
                raise InputError(f"{name} has extra data after its array: put all elements into one array")


def is_unfinished(line: str) -> bool:
    """Whether a line starts a JSON value that continues on the next line."""
    line = line.strip(_BLANK)
    try:
        _DECODER.decode(line)
    except json.JSONDecodeError as error:
        return error.pos >= len(line)
    except (ValueError, RecursionError):
        pass
    return False


def is_json(line: str) -> bool:
    """Whether a line is one JSON value."""
    try:
        _DECODER.decode(line.strip(_BLANK))
    except (ValueError, RecursionError):
        return False
    return True


def is_ambiguous_array(text: str, parameters: FunctionParameters | None) -> bool:
    """Whether an array could be either one call's arguments or a list of calls."""
    try:
        value = _DECODER.decode(text.strip(_BLANK))
    except (ValueError, RecursionError):
        return False
    most = None if parameters is None else parameters.positional
    if not isinstance(value, list) or len(value) < 2 or (most is not None and len(value) > most):
        return False
    return not all(isinstance(element, dict) for element in value)


def exceeds_one_call(text: str, parameters: FunctionParameters | None) -> bool:
    """Whether the text starts with an array of more objects than the function has positional parameters."""
    if parameters is None or parameters.positional is None or not text.lstrip(_BLANK).startswith("["):
        return False
    at = text.index("[") + 1
    for _ in range(parameters.positional + 1):
        at = _skip_blank(text, at)
        try:
            value, at = _DECODER.raw_decode(text, at)
        except (ValueError, RecursionError):
            return False
        at = _skip_blank(text, at) + 1
        if not isinstance(value, dict):
            return False
    return True


def _skip_blank(text: str, at: int) -> int:
    return len(text) - len(text[at:].lstrip(_BLANK))


class _JsonStreamReader:
    """A streaming JSON reader that keeps one element in memory at a time."""

    def __init__(self, stream: TextIO, name: str) -> None:
        self._stream = stream
        self._name = name
        self._text = ""
        self._at = 0
        self._at_eof = False

    def next(self) -> str:
        """Peek at the next non-blank character. Return an empty string at the end."""
        while True:
            while self._at < len(self._text):
                if self._text[self._at] not in _BLANK:
                    return self._text[self._at]
                self._at += 1
            if self._at_eof:
                return ""
            self._more(READ_BYTES)

    def skip(self) -> None:
        """Consume the character that `next` returned."""
        self._at += 1

    def value(self, number: int) -> Any:
        """Consume and return one value."""
        while True:
            try:
                value, end = _DECODER.raw_decode(self._text, self._at)
            except RecursionError:
                raise InputError(f"{self._name}: element {number} is nested too deeply: flatten it") from None
            except json.JSONDecodeError as error:
                # Truncated text fails near its end, or in an unterminated string.
                is_cut = error.pos > len(self._text) - _WORD_MAX or error.msg.startswith("Unterminated")
                if self._at_eof or not is_cut:
                    raise self._not_json(number, error.msg) from None
            except ValueError as error:
                raise self._not_json(number, str(error)) from None
            else:
                # A number at the end of the buffer may be incomplete.
                if end < len(self._text) or self._at_eof:
                    self._at = end
                    return value
            if len(self._text) - self._at > LINE_BYTES_MAX:
                raise self._not_json(number, f"it does not end within {LINE_BYTES_MAX} bytes")
            # Double the buffer each time to keep the total cost linear.
            self._more(max(READ_BYTES, len(self._text) - self._at))

    def _not_json(self, number: int, problem: str) -> InputError:
        return InputError(f"{self._name}: element {number} is not JSON: {problem}")

    def _more(self, size: int) -> None:
        text = self._stream.read(size)
        self._at_eof = not text
        self._text = self._text[self._at :] + text
        self._at = 0


def _parsed(data: bytes) -> Arguments | MalformedLine:
    try:
        return parse_arguments(data)
    except MalformedLine as error:
        return error


def _lines(readline: Callable[[int], bytes]) -> Iterator[tuple[int, bytes]]:
    """Yield the number and content of each non-blank line, truncating overlong lines."""
    number = 0
    while data := readline(LINE_BYTES_MAX + 1):
        number += 1
        rest = data
        while not rest.endswith(b"\n") and (rest := readline(1 << 20)):
            pass
        if data.strip():
            yield number, data


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) < len(pairs):
        names = [name for name, _ in pairs]
        twice = next(name for name in names if names.count(name) > 1)
        raise ValueError(f"{twice!r} is a duplicate key")
    return members


_DECODER: Final = json.JSONDecoder(object_pairs_hook=_object)
