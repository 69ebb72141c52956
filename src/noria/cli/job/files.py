"""What ``noria job run`` runs, where its inputs come from, and where its results go."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from noria.batch.program import is_program
from noria.cli.run.file_options import FilesOption, MapOption, OutputDirOption, WritesOption, only_map
from noria.primitives.errors import BadArgument


@dataclass(frozen=True, slots=True)
class Files:
    """The file options of a job."""

    script: Annotated[
        str,
        typer.Argument(
            help="Python script or WebAssembly program (WASI command). With --native, a command.",
            metavar="FILE",
        ),
    ]
    arguments: Annotated[
        list[str] | None,
        typer.Argument(help="With --native, the command's arguments.", metavar="[ARGUMENT]..."),
    ] = None
    map_files: MapOption = None
    function: Annotated[
        str, typer.Option("--function", "-f", metavar="NAME", help="Script function to call.")
    ] = "main"
    inputs: Annotated[
        list[str] | None,
        typer.Option(
            "--input",
            "-i",
            metavar="FILE",
            help="Input file for a program; - for standard input. Repeat to run one unit per file.",
            show_default="empty input",
        ),
    ] = None
    output: Annotated[
        Path | None,
        typer.Option(
            "--output", "-o", metavar="FILE", help="Write results to this file instead of standard output."
        ),
    ] = None
    names: FilesOption = None
    output_dir: OutputDirOption = None
    writes: WritesOption = None
    receipts: Annotated[
        Path | None,
        typer.Option(metavar="FOLDER", help="Save each unit's receipt here, for `noria receipt verify`."),
    ] = None

    @property
    def map_file(self) -> str | None:
        """The first list of ``--map``. Only a command may have several."""
        return self.map_files[0] if self.map_files else None

    @property
    def path(self) -> Path:
        """The script or the program."""
        return Path(self.script)

    def check(self, *, has_rule: bool, has_developer: bool) -> bool:
        """Return whether the job runs a program. Raise `BadArgument` for an option of the other kind."""
        if self.arguments:
            raise BadArgument(
                f"unexpected extra argument {self.arguments[0]!r}: pass inputs with --map or --input, or run "
                "an installed command, unverified, with --native"
            )
        of_scripts = {
            "--map": only_map(self.map_files) is not None,
            "--function": self.function != "main",
            "--confidential": has_rule,
        }
        of_programs = {
            "--input": bool(self.inputs),
            "--developer": has_developer,
        }
        for_programs = is_program(self.path)
        kind, wrong = ("WebAssembly", of_scripts) if for_programs else ("a Python script", of_programs)
        for option, given in wrong.items():
            if given:
                other = "Python scripts" if for_programs else "WebAssembly programs"
                raise BadArgument(f"{option} is for {other}, but {self.path} is {kind}: remove the option")
        return for_programs
