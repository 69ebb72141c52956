"""``noria run``: runs a WebAssembly program, a Python script or a language model in the local sandbox."""

from __future__ import annotations

import warnings
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.batch.folder import UnitFolder, file_errors
from noria.batch.inputs.reading import (
    MAP_HELP,
    DecimalOption,
    EncodingOption,
    TextOption,
    parse_input_format,
)
from noria.batch.tasks import ProgramTask, plan_tasks
from noria.cli.run.display import WALL_SECONDS, UnitLimits
from noria.cli.run.file_options import FilesOption, OutputDirOption
from noria.cli.run.program import is_program, run_program
from noria.cli.shared.errors import show_warning
from noria.cli.shared.help import examples
from noria.cli.shared.quantities import parse_fuel
from noria.primitives.errors import BadArgument
from noria.primitives.types import FUEL_MAX

EXAMPLES: Final = examples(
    "noria run program.wasm --input data.bin --output result.bin",
    "noria run script.py",
    "noria run script.py --function simulate --map inputs.jsonl --output results.jsonl",
    "noria run script.py --map inputs.jsonl --files data --output-dir results",
    "noria run script.py --map table.csv --text postcode",
    'noria run smollm2 --prompt "Why is the sky blue?"',
)
DEFAULT_FUEL: Final = str(FUEL_MAX)


def run(
    target: Annotated[
        Path,
        typer.Argument(
            help="Python script, WebAssembly program (WASI command) or model name.", metavar="FILE"
        ),
    ],
    input_file: Annotated[
        str | None,
        typer.Option(
            "--input",
            "-i",
            metavar="FILE",
            help="Input file for a program; - for standard input. The input is empty by default.",
        ),
    ] = None,
    output: Annotated[
        Path | None,
        typer.Option(
            "--output", "-o", metavar="FILE", help="Write output to this file instead of standard output."
        ),
    ] = None,
    map_file: Annotated[
        str | None,
        typer.Option(
            "--map",
            "-m",
            metavar="FILE",
            help=MAP_HELP,
        ),
    ] = None,
    files: FilesOption = None,
    output_dir: OutputDirOption = None,
    function: Annotated[
        str, typer.Option("--function", "-f", metavar="NAME", help="Script function to call.")
    ] = "main",
    fuel: Annotated[
        str, typer.Option(metavar="N", help="Fuel limit per run or call, such as 2000000 or 2e9.")
    ] = DEFAULT_FUEL,
    seconds: Annotated[
        float,
        typer.Option(min=0.1, max=86_400 * 7, help="Wall-clock limit per run or call, in seconds."),
    ] = WALL_SECONDS,
    workers: Annotated[
        int,
        typer.Option(
            "--cores",
            "--workers",
            "-j",
            min=0,
            max=256,
            help="Parallel calls with --map; 0 means one per core.",
        ),
    ] = 0,
    json_output: Annotated[
        bool,
        typer.Option("--json", help="Print a full report of the run as one JSON object."),
    ] = False,
    encoding: EncodingOption = None,
    text: TextOption = None,
    decimal: DecimalOption = None,
    prompt: Annotated[
        str | None, typer.Option(metavar="TEXT", help="Message for a model; - for standard input.")
    ] = None,
    max_tokens: Annotated[int | None, typer.Option(min=1, help="Most tokens in a model's answer.")] = None,
    seed: Annotated[
        int | None, typer.Option(help="Chooses other random numbers, or another answer of a model.")
    ] = None,
    temperature: Annotated[
        float,
        typer.Option(min=0, max=2, help="Randomness of a model's answer; 0 takes the likeliest tokens."),
    ] = 1,
) -> None:
    """Run a Python script, a WebAssembly program or a model locally.

    The sandbox meters the code in fuel and gives it no network or real clock. Results go to standard output;
    the log and a summary go to standard error.

    With `--map`, each input produces one line of JSON: `line`, `result` or `error` (`type`, `message`,
    `traceback`), `fuel`, `unit`, and `log` if the call printed anything. With `--output`, repeat the command
    to resume an interrupted run.

    **Exit codes**: 0 success; 1 the command, the script or an input failed; 2 usage error; 11 the program
    failed; 12 out of fuel; 13 initial memory or table too large; 14 stack limit; 15 output limit; 130
    interrupted.
    """
    limits = UnitLimits(parse_fuel(fuel), seconds, seed)
    input_format = parse_input_format(map_file, encoding, text, decimal)
    if prompt is not None:
        if (input_file, map_file, function) != (None, None, "main"):
            raise BadArgument("a model reads only --prompt: remove --input, --map and --function")
        if files or output_dir is not None:
            raise BadArgument("a model has no files: remove --files and --output-dir")
        from noria.cli.model.prompt import run_model
        from noria.inference.local_prompt import Sampling

        sampling = Sampling(max_tokens=max_tokens, seed=seed or 0, temperature=temperature)
        run_model(str(target), prompt, sampling, output, limits, as_json=json_output)
        return
    if (max_tokens, temperature) != (None, 1):
        raise BadArgument("--max-tokens and --temperature are for models: add --prompt TEXT")
    if not target.exists() and _is_model(str(target)):
        raise BadArgument(f"{target} is a model: add --prompt TEXT")
    warnings.showwarning = show_warning
    if is_program(target):
        for given, option in ((map_file is not None, "--map"), (function != "main", "--function")):
            if given:
                raise BadArgument(
                    f"{option} is for Python scripts, but {target} is WebAssembly: remove the option"
                )
        with file_errors():
            folder = UnitFolder(files or (), output_dir, output)
            inputs = [] if input_file is None else [input_file]
            task = ProgramTask(input_file, output)
            if output_dir is not None:
                (task,) = plan_tasks(inputs, output, output_dir, has_files=bool(files))
            run_program(target, task, folder, limits, as_json=json_output)
        return
    if input_file is not None:
        raise BadArgument("--input is for WebAssembly programs: pass arguments to a script with --map")
    if map_file is not None and json_output:
        raise BadArgument("--map already writes JSON lines: remove --json")
    with file_errors():
        folder = UnitFolder(files or (), output_dir, output, script=target)
        if map_file is None:
            from noria.cli.run.script import run_script

            run_script(target, function, output, folder, limits, as_json=json_output)
        else:
            from noria.batch.map import run_map

            run_map(target, function, map_file, output, folder, limits, workers, input_format)


def _is_model(name: str) -> bool:
    from noria.inference.models.builtin import BUILT_IN
    from noria.inference.models.store import ModelStore

    return name in BUILT_IN or any(model.name == name for model in ModelStore().installed())
