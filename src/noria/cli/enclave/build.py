"""``noria enclave build``: builds the SGX image and prints its code ids."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Final

import typer

from noria.cli.shared import render
from noria.cli.shared.command import command
from noria.cli.shared.output import CliOutput, warn
from noria.cli.shared.quantities import Size
from noria.cli.shared.render import TextTableColumn
from noria.enclave.image import HARDWARE_NOTICE, REBUILD, SCIENCE_SIZES_GIB, SIZES_GIB, image_folder
from noria.enclave.image_build import build_images
from noria.enclave.image_tools import Gramine
from noria.primitives.errors import BadArgument
from noria.work.runtimes import SCIENCE, ensure_installed, stderr_progress

app = typer.Typer()

_WORKER: Final = Path("build/noria-enclave")


@command(
    app,
    examples=[
        "noria enclave build --worker build/noria-enclave",
        "noria enclave build --worker build/noria-enclave --size 8GiB --output ./image",
    ],
)
def build(
    worker: Annotated[Path, typer.Option(help="The worker's binary, from `make enclave`.")] = _WORKER,
    size: Annotated[
        list[int] | None,
        typer.Option(
            parser=Size(least=1 << 30),
            help="Enclave size: 2GiB, 8GiB, 32GiB or 128GiB. May be repeated.",
            show_default="all",
        ),
    ] = None,
    output: Annotated[
        Path | None, typer.Option(help="Folder for the image.", show_default="the one that a miner uses")
    ] = None,
    science: Annotated[
        bool, typer.Option("--science", help="Include python-science. The enclave then needs at least 8 GiB.")
    ] = False,
    json_output: Annotated[bool, typer.Option("--json", help="Print JSON instead of a table.")] = False,
) -> None:
    """Build the SGX image and print its code ids.

    Needs Gramine, but no SGX. The new image replaces the previous one. The SGX package has never run on
    hardware.
    """
    sizes = SCIENCE_SIZES_GIB if science else SIZES_GIB
    if wrong := {each / 2**30 for each in size or ()} - set(sizes):
        what = f"an enclave size for {SCIENCE}" if science else "an enclave size"
        choices = ", ".join(map(str, sizes))
        raise BadArgument(f"--size {min(wrong):g} GiB is not {what}: choose from {choices} GiB")
    chosen = [each >> 30 for each in size or ()]
    gramine = Gramine.find()
    worker = worker.expanduser()
    if not worker.is_file():
        raise BadArgument(f"there is no worker at {worker}: {REBUILD} in Noria's source folder")
    folder = output.expanduser() if output else image_folder()
    runtime = ensure_installed()
    second = ensure_installed(SCIENCE) if science else None
    with stderr_progress() as progress:
        images = build_images(worker, runtime, gramine, folder, chosen or sizes, progress, second)

    rows = [image.to_json() for image in images]
    columns = [
        TextTableColumn("GiB", right=True),
        TextTableColumn("Units", right=True),
        TextTableColumn("Code"),
    ]
    table = render.table(columns, [(row["size_gib"], row["units"], row["code"]) for row in rows])
    text = f"Built the image in {images[0].folder}\n\n{table}"
    if not all(image.listed for image in images):
        text += '\n\nThis release does not list these codes. Requesters name them in a rule: codes=["0x…"]'
    CliOutput(text, {"folder": str(images[0].folder), "images": rows}, indent=2).print(as_json=json_output)
    warn(HARDWARE_NOTICE)
