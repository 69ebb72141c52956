"""Reads the source and the input that a command names."""

from __future__ import annotations

import os
import re
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Annotated

import typer

from noria.cli.oracle.source_options import named_values, parse_arg_options
from noria.inference.models.builtin import BUILT_IN, resolve_model
from noria.inference.models.names import parse_id
from noria.inference.models.store import ModelStore
from noria.oracle.computations.authoring import function_source, module_source, program_source
from noria.oracle.computations.typed_values import encode_typed
from noria.oracle.sources.document import InvalidArguments, SourceDocument
from noria.oracle.sources.file import read_source
from noria.oracle.terms import ARGS_BYTES_MAX
from noria.primitives.errors import BadArgument, bad_argument
from noria.primitives.hexes import parse_data
from noria.work.runtimes import stderr_progress

ReferenceArgument = Annotated[
    str,
    typer.Argument(
        help="A source's file, FILE.py:FUNCTION, FILE.wasm, a model or a program's id.", metavar="FILE"
    ),
]
InputOption = Annotated[
    str | None,
    typer.Option("--input", help="The whole input instead of --arg: 0x and its bytes, or a text."),
]


@dataclass(frozen=True, slots=True)
class ComputationOptions:
    """The fields of a computation's document. Each of them changes the source's name."""

    fuel: Annotated[
        int | None,
        typer.Option(
            help="A computation's fuel limit. Every request pays for it.", show_default="by runtime"
        ),
    ] = None
    max_tokens: Annotated[int | None, typer.Option(help="A model's longest answer.", show_default="16")] = (
        None
    )
    system: Annotated[str | None, typer.Option(help="A model's instruction, before each prompt.")] = None
    title: Annotated[str | None, typer.Option(help="A computation's title.")] = None
    owner: Annotated[str | None, typer.Option(help="Who earns a computation's fee.", metavar="ADDRESS")] = (
        None
    )
    fee: Annotated[str | None, typer.Option(help="The fee for each answer.", metavar="AMOUNT")] = None

    def given(self) -> dict[str, object]:
        """Return the fields that the user has set."""
        return {name: value for name, value in asdict(self).items() if value is not None}


def load_source(reference: str, options: ComputationOptions | None = None) -> SourceDocument:
    """Return the source that `ReferenceArgument` names, without running it, or raise `InvalidSource`."""
    settings = options.given() if options else {}
    path = Path(reference).expanduser()
    store = ModelStore()
    if named := re.fullmatch(r"(.+\.py)(?::(\w*))?", str(path)):
        return function_source(Path(named[1]), named[2] or "", settings)
    if path.suffix == ".wasm":
        return module_source(path, settings)
    if not os.path.isfile(path):  # noqa: PTH113 - `Path.is_file` raises for an overlong name.
        if program := parse_id(reference):
            return program_source(program, settings, is_model=store.get(program) is not None)
        if reference.lower() in (*BUILT_IN, *(model.name for model in store.installed())):
            with stderr_progress() as progress:
                model = resolve_model(reference, store, progress=progress)
            return program_source(model.program_id, settings, is_model=True)
    source = read_source(path)
    if settings:
        raise BadArgument(
            f"--{next(iter(settings)).replace('_', '-')} is for computations: edit {path} instead"
        )
    return source


def read_input(source: SourceDocument, arg: list[str] | None, whole: str | None) -> bytes:
    """Return the bytes that a contract would pass for ``--arg`` or ``--input``."""
    if whole is not None and arg:
        raise BadArgument("--input is the whole input: remove it or --arg")
    if whole is not None:
        with bad_argument(ValueError, prefix="--input: "):
            data = parse_data(whole) if whole.startswith("0x") else os.fsencode(whole)
    elif source.computation is None or not (arg or source.computation.inputs):
        data = parse_arg_options(arg)
    else:
        with bad_argument(InvalidArguments, prefix="--arg: "):
            data = encode_typed(source.computation, named_values(arg, "--arg"))
    if len(data) > ARGS_BYTES_MAX:
        raise BadArgument(f"the input has {len(data):,} bytes: shorten it to {ARGS_BYTES_MAX:,}")
    return data
