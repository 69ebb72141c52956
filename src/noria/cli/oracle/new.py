"""``noria oracle new`` and ``try``: write a source from the pages that it reads, and try one."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from noria.cli.oracle.consent import SourceUse, heed
from noria.cli.oracle.gateway_trial import try_gateway
from noria.cli.oracle.loading import (
    ComputationOptions,
    InputOption,
    ReferenceArgument,
    load_source,
    read_input,
)
from noria.cli.oracle.new_dialogue import create_source
from noria.cli.oracle.source_options import TrialOptions, fetch_settings, named_values
from noria.cli.oracle.trial import describe, trial_of
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.output import CliOutput, interruptible
from noria.oracle.sources.drafts import Choices
from noria.oracle.sources.result_types import PATH_TYPES, ResultType
from noria.primitives.errors import BadArgument
from noria.primitives.hexes import format_data

app = typer.Typer()


@command(
    app,
    examples=[
        "noria oracle new https://api.firm.example/price",
        "noria oracle new 'https://api.firm.example/{pair}' --arg pair=ETH-USD --path '$.last' -o price.json",
    ],
)
async def new(
    *,
    urls: Annotated[
        list[str], typer.Argument(help="One to five JSON pages. {name} marks an argument.", metavar="URL...")
    ],
    path: Annotated[
        list[str] | None,
        typer.Option("--path", help="The value's path, once or for each page.", metavar="PATH"),
    ] = None,
    title: Annotated[str | None, typer.Option(help="What the value is, with its unit.")] = None,
    decimals: Annotated[
        int | None, typer.Option(help="Decimals that contracts get.", show_default="8, more for tiny values")
    ] = None,
    text: Annotated[bool, typer.Option("--text", help="Return a text instead of a number.")] = False,
    returns: Annotated[
        str | None,
        typer.Option(
            help="Return exactly an int256, a bool or a string: for ids and states.", metavar="TYPE"
        ),
    ] = None,
    need: Annotated[
        int | None, typer.Option(help="Pages that must give a value.", show_default="a majority")
    ] = None,
    header: Annotated[
        list[str] | None,
        typer.Option(help="An HTTP header for every page. Repeatable.", metavar="NAME:VALUE"),
    ] = None,
    body: Annotated[
        str | None,
        typer.Option(help="POST this text to every page, with --private. ${name} marks an argument."),
    ] = None,
    output: Annotated[
        Path | None, typer.Option("--output", "-o", help="The file to write.", show_default="from the URL")
    ] = None,
    options: TrialOptions,
) -> None:
    """Show a page's values, ask which one to use, and write a source.

    With --path the command asks nothing. It tries the source before it writes the file.
    """
    headers = {name: value.strip() for name, value in named_values(header, "--header", ":").items()}
    if returns is not None and (returns not in PATH_TYPES or text or decimals):
        raise BadArgument("--returns takes int256, bool or string, and neither --text nor --decimals")
    exact = None if returns is None else ResultType.parse(returns)
    arguments = named_values(options.arg, "--arg")
    is_text = text or exact is not None
    choices = Choices(urls, path or [], title, decimals, is_text, need, headers, arguments, body, exact)
    settings = fetch_settings(options, trusted=options.private)
    await create_source(choices, output, settings, options)


@command(app, "try", examples=["noria oracle try price.json --arg pair=ETH-USD --expect 3000"])
async def try_source(
    *,
    file: ReferenceArgument,
    options: TrialOptions,
    whole: InputOption = None,
    fields: ComputationOptions,
    as_hex: Annotated[
        bool, typer.Option("--hex", help="Print only the bytes that a callback gets, for forge's vm.ffi.")
    ] = False,
    gateway: Annotated[
        bool,
        typer.Option("--gateway", help="Call FILE.py:FUNCTION natively, as `noria oracle gateway` does."),
    ] = False,
    json_output: JsonOption = False,
) -> None:
    """Show what reporters would answer, without a node and free of charge.

    Warns of a wrong value, stale pages, secrets, the clock, and values on which a panel would not agree.
    A warning gives exit code 1, unless you accept it, it only guesses at a secret, or its kind is clock,
    average, quorum or slow.
    """
    if gateway:
        return (await try_gateway(file, options.arg, as_hex=as_hex)).print(as_json=json_output)
    with interruptible():
        source = load_source(file, fields)
    args = read_input(source, options.arg, whole)
    trial = await trial_of(source, args, fetch_settings(options, trusted=options.private), options.expect)
    reading = trial.reading
    answer = reading.value.to_bytes(32, signed=True) if reading.text is None else reading.text
    facts = {
        "source": source.name,
        "title": source.title,
        "args": args.decode(errors="replace"),
        "input": args,
        "data": answer,
        "returns": source.returns,
        "value": str(reading.number) if reading.text is None else reading.text.decode(errors="replace"),
        "decimals": source.decimals,
        "pages": reading.problems.count(""),
        "fuel": reading.fuel,
        "warnings": [str(doubt) for doubt in trial.warnings],
        "warningKinds": [doubt.concern.value for doubt in trial.warnings],
    }
    if source.result_type is not None:
        facts |= source.result_type.fields(answer)
    text = format_data(answer) if as_hex else "\n".join(describe(source, reading))
    CliOutput(text, facts).print(as_json=json_output)
    await heed(trial.warnings, options, SourceUse.KEEP)
