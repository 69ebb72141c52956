"""What ``noria run`` runs, where its inputs come from, and where its results go."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from noria.cli.run.file_options import MAP_HELP, FilesOption, OutputDirOption, WritesOption
from noria.primitives.errors import BadArgument


@dataclass(frozen=True, slots=True)
class RunFiles:
    """The file options of a local run. Each check raises `BadArgument` for an option of another kind."""

    target: Annotated[
        Path,
        typer.Argument(
            help="Python script, WebAssembly program (WASI command) or model name.", metavar="FILE"
        ),
    ]
    input_file: Annotated[
        str | None,
        typer.Option(
            "--input",
            "-i",
            metavar="FILE",
            help="Input file for a program; - for standard input. The input is empty by default.",
        ),
    ] = None
    output: Annotated[
        Path | None,
        typer.Option(
            "--output", "-o", metavar="FILE", help="Write output to this file instead of standard output."
        ),
    ] = None
    map_file: Annotated[
        str | None,
        typer.Option(
            "--map",
            "-m",
            metavar="FILE",
            help=MAP_HELP,
        ),
    ] = None
    names: FilesOption = None
    output_dir: OutputDirOption = None
    writes: WritesOption = None
    function: Annotated[
        str, typer.Option("--function", "-f", metavar="NAME", help="Script function to call.")
    ] = "main"

    def check_for_model(self) -> None:
        """Refuse inputs and files."""
        if (self.input_file, self.map_file, self.function) != (None, None, "main"):
            raise BadArgument("a model reads only --prompt: remove --input, --map and --function")
        if self.names or self.output_dir is not None:
            raise BadArgument("a model has no files: remove --files and --output-dir")
        if self.writes:
            raise BadArgument("a model has no files: remove --writes")

    def check_for_program(self) -> None:
        """Refuse the options of scripts."""
        of_scripts = {"--map": self.map_file is not None, "--function": self.function != "main"}
        for option, given in of_scripts.items():
            if given:
                raise BadArgument(
                    f"{option} is for Python scripts, but {self.target} is WebAssembly: remove the option"
                )

    def check_for_script(self, *, as_json: bool) -> None:
        """Refuse the input of a program, and ``--json`` for a map."""
        if self.input_file is not None:
            raise BadArgument("--input is for WebAssembly programs: pass arguments to a script with --map")
        if self.map_file is not None and as_json:
            raise BadArgument("--map already writes JSON lines: remove --json")
