"""Format detection and opening of a map's input."""

from __future__ import annotations

import io
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import chain
from pathlib import Path, PurePath
from typing import BinaryIO, Final

from noria.batch.inputs.columns import form_of
from noria.batch.inputs.encodings import as_text, in_utf8, pieces_of, pipe_of, spooled
from noria.batch.inputs.errors import LINE_BYTES_MAX, InputError, MalformedLine, warn
from noria.batch.inputs.json_tables import unfold_table, warn_of_table
from noria.batch.inputs.json_values import (
    Arguments,
    exceeds_one_call,
    is_ambiguous_array,
    is_json,
    is_unfinished,
    read_document,
    read_lines,
)
from noria.batch.inputs.parameters import FunctionParameters
from noria.batch.inputs.table_layout import LINES, TableLayout, find_layout
from noria.batch.inputs.tables import Table
from noria.batch.reporting import QUIET, BatchReporter
from noria.batch.unit_io import STDIO
from noria.primitives.differences import NOTHING_ALLOWED, Allowed
from noria.primitives.errors import BadArgument
from noria.primitives.formatting import count_of

HEAD_BYTES: Final = 1 << 16
_LINES: Final = (".jsonl", ".ndjson", ".jl")
_TABLES: Final = (".csv", ".tsv", ".tab")


@dataclass(frozen=True, slots=True)
class InputFormat:
    """The user's format options for a ``--map`` file.

    Attributes
    ----------
    encoding
        The encoding of a file without a byte-order mark, or None for UTF-8.
    texts
        Table columns to read as text, regardless of their contents.
    decimal
        The table's decimal mark, or None to detect it.
    allowed
        The differences of ``--allow``.
    """

    encoding: str | None = None
    texts: Sequence[str] = ()
    decimal: str | None = None
    allowed: Allowed = NOTHING_ALLOWED


def parse_input_format(
    map_file: str | None, encoding: str | None, texts: Sequence[str] | None, decimal: str | None
) -> InputFormat:
    """Validate and combine the format options of a ``--map`` file.

    Raises
    ------
    BadArgument
        If an option is given without ``--map``, or the decimal mark is invalid.
    """
    given = {"--encoding": encoding, "--text": texts, "--decimal": decimal}
    if map_file is None and (unused := [option for option, value in given.items() if value]):
        raise BadArgument(f"{unused[0]} applies only to a --map file: remove the option, or add --map")
    if decimal not in (None, ".", ","):
        raise BadArgument(f"--decimal {decimal} is not a decimal mark: pass '.' or ','")
    return InputFormat(encoding, texts or (), decimal)


@dataclass(frozen=True, slots=True)
class Inputs:
    """The calls of a map.

    Attributes
    ----------
    calls
        The number of each line, row or element, with its arguments or its error.
    total
        Number of calls, if known.
    """

    calls: Iterator[tuple[int, Arguments | MalformedLine]]
    total: int | None = None


@contextmanager
def open_inputs(
    name: str | None,
    parameters: FunctionParameters | None,
    input_format: InputFormat,
    reporter: BatchReporter = QUIET,
) -> Iterator[Inputs]:
    """Open the inputs of a map.

    Parameters
    ----------
    name
        A file, ``-`` for standard input, or None for one call without arguments.
    parameters
        The function's parameters, if known.
    input_format
        The user's format options for the input.
    reporter
        Learns how the input was read.

    Raises
    ------
    BadArgument, InputError
        If the input is unreadable or ambiguous.
    """
    if name is None:
        yield Inputs(iter([(1, ([], {}))]), 1)
        return
    if Path(name).is_dir():
        raise BadArgument(f"--map {name} is a folder: pass a file of inputs")
    with ExitStack() as stack:
        stream: BinaryIO
        stream = sys.stdin.buffer if name == STDIO else stack.enter_context(Path(name).open("rb"))
        shown = "standard input" if name == STDIO else PurePath(name).name
        yield _read(stack, stream, shown, PurePath(name).suffix.lower(), parameters, input_format, reporter)


def _read(
    stack: ExitStack,
    stream: BinaryIO,
    name: str,
    suffix: str,
    parameters: FunctionParameters | None,
    input_format: InputFormat,
    reporter: BatchReporter,
) -> Inputs:
    stream = in_utf8(stack, stream, name, input_format.encoding)
    is_file = stream.seekable()
    start = stream.tell() if is_file else 0
    head = stream.read(HEAD_BYTES) if is_file else _first_lines(stream)
    if is_file:
        stream.seek(start)
    else:
        stream = pipe_of(chain([head], pieces_of(stream)))
    # The head may end inside a character.
    sample = io.IncrementalNewlineDecoder(None, translate=True).decode(head.decode(errors="replace"), True)
    plain_list = _list_layout(sample, name, suffix, parameters, reporter)
    kind = "table" if plain_list else _kind_of(sample, suffix, parameters)
    if kind == "table" and not is_file:
        # A column's type depends on all its cells, so buffer the whole table.
        stream = spooled(stack, pieces_of(stream))
        is_file = True
    if kind == "table":
        table = Table(
            stream,
            name,
            parameters,
            input_format.texts,
            input_format.decimal,
            plain_list,
            input_format.allowed,
        )
        if table.summary:
            reporter.note(f"{name}: {count_of(table.rows, 'row')}; {table.summary}")
        for warning in table.warnings:
            warn(reporter, name, warning)
        return Inputs(table.calls(), table.rows)
    if input_format.texts or input_format.decimal:
        option = "--text" if input_format.texts else "--decimal"
        raise BadArgument(f"{option} is for tables, but {name} is JSON: remove the option")
    if kind == "lines" and suffix == ".json" and is_file and _is_one_array(stream):
        if is_ambiguous_array(sample, parameters):
            raise InputError(
                f"{name} could be one call or one call per element: rename it to .jsonl for one call, or "
                "put each element on its own line"
            )
        kind = "document"
    elif kind == "lines" and suffix not in _LINES and exceeds_one_call(sample, parameters):
        kind = "document" if not is_file or _is_one_array(stream) else kind
    is_countable = kind == "lines" and is_file
    total = _count_lines(stream) if is_countable and reporter.shows_progress else None
    calls = (
        read_document(stream, name)
        if kind == "document"
        else read_lines(stream, has_cr_newlines=b"\r" in head and b"\n" not in head)
    )
    if not sample.lstrip().startswith("{") or suffix in _LINES:
        return Inputs(calls, total)
    if kind == "lines" and not is_file:
        return Inputs(warn_of_table(calls, name, parameters, reporter))
    return Inputs(unfold_table(calls, name, parameters, reporter), None if total == 1 else total)


def _list_layout(
    sample: str, name: str, suffix: str, parameters: FunctionParameters | None, reporter: BatchReporter
) -> TableLayout | None:
    """Return the layout of a plain list for a function of one argument, or None for any other input."""
    if parameters is None or parameters.single is None or suffix in (*_LINES, *_TABLES, ".json"):
        return None
    lines = [line.strip() for line in sample.split("\n") if line.strip()]
    if len(sample) > HEAD_BYTES // 8:
        lines = lines[:-1]  # The sample may end inside its last line.
    values = [line for line in lines if is_json(line)]
    calls = [line for line in lines if line[0] == "{" or (line[0] in '["' and is_json(line))]
    if len(values) == len(lines) or len(calls) * 2 >= len(lines) or _starts_json(lines[0]):
        return None
    if suffix != ".txt" and len(values) * 2 >= len(lines):
        return None
    table = find_layout(sample, parameters)
    above = sample.split("\n")[: table.header - 1]
    # A later item of a list may happen to be the parameter's name.
    is_item = len(table.names) == 1 and any(line.strip() and line[0] != "#" for line in above)
    if parameters.fit(table.names) and not is_item:
        return None
    if len(table.names) > 1 and all(table.separator in line for line in lines):
        is_numbers = all(form_of(cell) != "text" for cell in table.names)
        if suffix != ".txt" or is_numbers or len(parameters.names) > 1:
            return None
        warn(
            reporter,
            name,
            f"each whole line is one text: if the file is a table, name a column {parameters.single!r}",
        )
    return TableLayout(LINES, has_hint=False, header=0, names=(parameters.single,))


def _starts_json(line: str) -> bool:
    """Whether a line opens an array or object that is longer than the line."""
    return line[0] == "{" or (line[0] == "[" and is_unfinished(line))


def _kind_of(sample: str, suffix: str, parameters: FunctionParameters | None) -> str:
    """Classify a sample as JSON ``lines``, a JSON ``document`` or a ``table``."""
    lines = [line for line in sample.split("\n") if line.strip()]
    if not lines:
        return "lines"
    first = lines[0].strip()
    if first[0] in "[{":
        goes_on = len(lines) > 1 and is_unfinished(first)
        return "document" if goes_on and (len(first) == 1 or not _is_call(lines[1])) else "lines"
    if suffix in _LINES:
        return "lines"
    if suffix == ".json" and len(lines) > 1 and not is_json(first):
        return "lines" if any(map(_is_call, lines[1:])) else "document"
    if is_json(first):
        # A quoted string can be a column name, but a number cannot.
        return "table" if suffix in _TABLES and first[0] == '"' else "lines"
    if suffix in _TABLES:
        return "table"
    layout = find_layout(sample, parameters)
    if parameters is not None and parameters.fit(layout.names):
        return "table"
    # The input may be JSON Lines with a malformed first line.
    return "lines" if len(layout.names) < 2 or any(map(is_json, lines[1:])) else "table"


def _is_call(line: str) -> bool:
    """Whether a line is a complete JSON array or object."""
    return line.lstrip()[:1] in ("[", "{") and is_json(line)


def _is_one_array(stream: BinaryIO) -> bool:
    """Whether a file is one line with a JSON array."""
    start = stream.tell()
    try:
        with as_text(stream) as text:
            lines = (line for line in iter(lambda: text.readline(LINE_BYTES_MAX), "") if line.strip())
            first = next(lines, "")
            is_cut = len(first) == LINE_BYTES_MAX
            return first.lstrip().startswith("[") and (is_cut or next(lines, None) is None)
    finally:
        stream.seek(start)


def _first_lines(stream: BinaryIO) -> bytes:
    """Read just enough of a pipe to detect its format: the writer may be waiting for results."""
    head = b""
    while len(head) < HEAD_BYTES and (data := stream.readline(HEAD_BYTES - len(head))):
        head += data
        if is_json(head.decode(errors="replace")):
            break
    return head


def _count_lines(stream: BinaryIO) -> int:
    """Count a file's non-blank lines."""
    start = stream.tell()
    count = sum(1 for data in stream if data.strip())
    stream.seek(start)
    return count
