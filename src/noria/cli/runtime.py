"""``noria runtime``: commands for the pinned language runtimes."""

from __future__ import annotations

import shlex
import textwrap
import time
from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer

from noria.cli.shared.help import examples
from noria.primitives.errors import OperationError
from noria.work.runtimes import (
    NAMES,
    RuntimeDamaged,
    RuntimeMissing,
    export_runtime,
    import_runtime,
    install,
    installed,
    licences_path,
    pinned,
    rebuild,
    stderr_progress,
)

app = typer.Typer(help="Manage language runtimes, such as Python.", no_args_is_help=True)

NameArgument = Annotated[str, typer.Argument(help="python or python-science.")]
WheelOption = Annotated[
    Path | None,
    typer.Option(
        "--wheel", help="Use this wheel instead of downloading the package.", exists=True, dir_okay=False
    ),
]


@app.command("list", epilog=examples("noria runtime list", "noria runtime list --json"))
def list_runtimes(
    json_output: Annotated[bool, typer.Option("--json", help="Print JSON instead of a table.")] = False,
) -> None:
    """List the runtimes, their sources and their installation state."""
    rows: list[dict[str, Any]] = []
    for name in NAMES:
        pin = pinned(name)
        try:
            state, path = "installed", str(installed(name).path)
        except RuntimeMissing:
            state = "not installed"
            path = None
        except RuntimeDamaged:
            state = "damaged"
            path = None
        rows.append(
            {
                "name": name,
                "state": state,
                "program_id": f"0x{pin.program_id.hex()}",
                "source": f"{pin.package} {pin.version}",
                "summary": pin.summary,
                "packages": pin.packages,
                "licence": pin.licence,
                "licence_texts": str(licences_path(pin)),
                "path": path,
            }
        )
    if json_output:
        print(msgspec.json.format(msgspec.json.encode(rows), indent=2).decode())
        return
    for row in rows:
        print(f"{row['name']}: {row['state']}")
        for key in ("summary", "program_id", "source", "licence", "licence_texts", "path"):
            if row[key]:
                print(f"  {key.replace('_', ' ')}: {row[key]}")
        if packages := ", ".join(f"{package}=={version}" for package, version in row["packages"].items()):
            print(textwrap.fill(packages, 100, initial_indent="  packages: ", subsequent_indent="    "))


@app.command(
    "install",
    epilog=examples(
        "noria runtime install",
        "noria runtime install python-science",
        "noria runtime install --wheel FILE.whl",
    ),
)
def install_runtime(name: NameArgument = "python", wheel: WheelOption = None) -> None:
    """Download and install a runtime.

    Fetches the package, builds the snapshot, checks its program id and compiles it. Completed steps are
    skipped. python-science takes several minutes and needs 4 GB of memory.
    """
    began = time.monotonic()
    with stderr_progress() as progress:
        found = install(name, progress=progress, wheel=wheel)
    print(f"{found.name} is ready: program 0x{found.program_id.hex()} ({time.monotonic() - began:.1f} s)")


@app.command(
    "export",
    epilog=examples("noria runtime export", "noria runtime export python-science --output science.tar.gz"),
)
def export_to_file(
    name: NameArgument = "python",
    output: Annotated[
        Path, typer.Option("--output", "-o", metavar="PATH", help="The file to write, or a folder for it.")
    ] = Path(),
) -> None:
    """Write an installed runtime and its licence texts to one file.

    `noria runtime import` installs that file on another machine, without a network.
    """
    path = export_runtime(name, output.expanduser())
    size = f"{path.stat().st_size / 1e6:,.0f} MB"
    print(f"wrote {path} ({size}); install it elsewhere with: noria runtime import {shlex.quote(path.name)}")


@app.command("import", epilog=examples("noria runtime import science.tar.gz"))
def import_from_file(
    file: Annotated[Path, typer.Argument(help="A file from `noria runtime export`.")],
) -> None:
    """Install a runtime from an exported file.

    Checks the file against the pinned program id, so you need not trust its source, and compiles it.
    """
    with stderr_progress() as progress:
        found = import_runtime(file.expanduser(), progress=progress)
    print(f"{found.name} is ready: program 0x{found.program_id.hex()}")


@app.command("verify", epilog=examples("noria runtime verify", "noria runtime verify --rebuild"))
def verify_runtime(
    name: NameArgument = "python",
    rebuild_it: Annotated[
        bool, typer.Option("--rebuild", help="Also rebuild the snapshot from the package and compare ids.")
    ] = False,
    wheel: WheelOption = None,
) -> None:
    """Check an installed runtime against its pinned id.

    The exit code is 1 if they differ.
    """
    found = installed(name)
    print(f"{found.path} matches the pinned program 0x{found.program_id.hex()}")
    if not (rebuild_it or wheel):
        return
    with stderr_progress() as progress:
        made = rebuild(name, progress=progress, wheel=wheel)
    pin = pinned(name)
    rebuilding = f"rebuilding from {pin.package} {pin.version}"
    if made != pin.program_id:
        raise OperationError(f"{rebuilding} gives program 0x{made.hex()}, not the pinned one")
    print(f"{rebuilding} gives the same program")
