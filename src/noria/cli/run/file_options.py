"""The file options that ``noria run`` and ``noria job run`` share."""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated, TypeAlias

import typer

from noria.batch.inputs.reading import InputFormat, parse_input_format
from noria.primitives.differences import Allowed
from noria.primitives.errors import BadArgument, InvalidOption

FilesOption = Annotated[
    list[str] | None,
    typer.Option(
        "--files",
        metavar="PATH",
        help="File or folder that every call can open. Repeat for several.",
    ),
]
OutputDirOption = Annotated[
    Path | None,
    typer.Option(
        "--output-dir",
        metavar="FOLDER",
        help="Folder for the files that calls write. A program's output for each --input goes to INPUT.out "
        "there, and its files to INPUT.files.",
    ),
]
WritesOption = Annotated[
    list[str] | None,
    typer.Option(
        "--writes",
        metavar="PATH",
        help="File or folder that calls write. Its files return to the same paths. Repeat for several.",
    ),
]
AllowFlag = Annotated[
    list[str] | None,
    typer.Option(
        "--allow", metavar="NAME", help="Accept the difference that an error names. Repeat for several."
    ),
]


def parse_allow(names: list[str] | None) -> Allowed:
    """Return the differences of ``--allow``, or raise `BadArgument`."""
    try:
        return Allowed.of(names)
    except InvalidOption as error:
        raise BadArgument(error.for_flag()) from None


def only_map(names: list[str] | None) -> str | None:
    """Return a script's ``--map``, or raise `BadArgument` if it has several."""
    if names and len(names) > 1:
        raise BadArgument("a script takes one --map: write a table with a row for each combination")
    return names[0] if names else None


MapOption: TypeAlias = Annotated[
    list[str] | None,
    typer.Option(
        "--map",
        "-m",
        metavar="FILE",
        help="Call the function once per JSON line, JSON array element, table row or line of a plain list. "
        "Arrays give positional arguments; objects and rows give keyword arguments; any other value is a "
        "single argument. Use - for standard input.",
        show_default="one call without arguments",
    ),
]
EncodingOption: TypeAlias = Annotated[
    str | None,
    typer.Option(
        metavar="NAME",
        help="Encoding of the --map file, such as cp1252.",
        show_default="its byte-order mark, or UTF-8",
    ),
]
TextOption: TypeAlias = Annotated[
    list[str] | None,
    typer.Option("--text", metavar="COLUMN", help="Read a column of a --map table as text. May be repeated."),
]
DecimalOption: TypeAlias = Annotated[
    str | None,
    typer.Option(metavar="MARK", help="Decimal mark of a --map table: '.' or ','.", show_default="detected"),
]


@dataclass(frozen=True, slots=True)
class FormatOptions:
    """How to read the ``--map`` file."""

    encoding: EncodingOption = None
    text: TextOption = None
    decimal: DecimalOption = None

    def parse(self, map_file: str | None, allowed: Allowed) -> InputFormat:
        """Return the format, or raise `BadArgument`."""
        return replace(parse_input_format(map_file, self.encoding, self.text, self.decimal), allowed=allowed)
