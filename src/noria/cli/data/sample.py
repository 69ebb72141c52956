"""``noria data sample``, and the sample of a new data set."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.cli.shared.command import command
from noria.cli.shared.output import Output, confirm, note, warn
from noria.datasets.owner.private_folder import earlier_sample
from noria.datasets.sample import check_sample, list_files
from noria.datasets.samples.invention import ROWS, ROWS_MAX, ROWS_MIN, InventedSample, invent_sample
from noria.datasets.samples.preview import preview
from noria.primitives.disk.storage_faults import writing
from noria.primitives.errors import BadArgument

app = typer.Typer()

_SLOW_BYTES: Final = 20 << 20


@command(app, examples=["noria data sample patients.csv", "noria data sample records --output invented"])
def sample(
    data: Annotated[Path, typer.Argument(exists=True, help="The real records: a file or a folder.")],
    output: Annotated[
        Path | None, typer.Option(help="The new file or folder.", show_default="sample-DATA")
    ] = None,
    rows: Annotated[int, typer.Option(min=ROWS_MIN, max=ROWS_MAX, help="Records in each table.")] = ROWS,
) -> Output:
    """Invent a public sample in the form of your data.

    It has the data's columns, separators, forms of numbers and dates, and missing values. Besides the
    headers, it takes only what at least ten records share. This needs no chain.
    """
    output = output or Path(f"sample-{data.name or data.resolve().name}")
    if os.path.lexists(output):
        raise BadArgument(f"{output} exists: remove it, or name another --output")
    if output.resolve().is_relative_to(data.resolve()):
        raise BadArgument(f"{output} would become part of the data: name an --output outside {data}")
    invented = _invent(data, rows)
    with writing(output):
        invented.write(output, as_folder=data.is_dir())
    text = "\n".join([*preview(invented), f"wrote {output}: read it, and give it to `publish` with --sample"])
    return Output(text, {"output": str(output), "files": list(invented.files), "warnings": invented.warnings})


def chosen_sample(data: Path, given: Path | None, parent: Path, name: str, yes: bool) -> dict[str, bytes]:
    """Return the owner's sample, else the one from an earlier try to publish `name`, else a new one."""
    if given:
        return checked_sample(data, given)
    return earlier_sample(parent, name) or agreed_sample(data, yes)


def checked_sample(data: Path, given: Path) -> dict[str, bytes]:
    """Return the files of a sample that the owner has made."""
    _announce(data)
    files, warnings = check_sample(data, given)
    for warning in warnings:
        warn(warning)
    return files


def agreed_sample(data: Path, yes: bool) -> dict[str, bytes]:
    """Invent a sample, and return its files once the owner has seen it."""
    invented = _invent(data, ROWS)
    typer.echo("\n".join(preview(invented)), err=True)
    confirm("Everybody who gets the .dataset file can read this invented sample. Publish it?", yes)
    return invented.files


def _invent(data: Path, rows: int) -> InventedSample:
    _announce(data)
    invented = invent_sample(data, rows)
    for warning in invented.warnings:
        warn(warning)
    return invented


def _announce(data: Path) -> None:
    if (size := sum(file.stat().st_size for file in list_files(data).values())) >= _SLOW_BYTES:
        note(f"reading {size >> 20} MiB of records, which can take some minutes")
