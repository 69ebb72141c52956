"""``noria enclave build``: builds the SGX image and prints its code ids."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Annotated, Final

import typer

from noria.cli.shared.help import examples
from noria.enclave.image import HARDWARE_NOTICE, REBUILD, SCIENCE_SIZES_GIB, SIZES_GIB, image_folder
from noria.enclave.image_build import build_images
from noria.enclave.image_tools import Gramine
from noria.primitives.errors import BadArgument
from noria.work.runtimes import SCIENCE, ensure_installed, stderr_progress

EXAMPLES: Final = examples(
    "noria enclave build --worker build/noria-enclave",
    "noria enclave build --worker build/noria-enclave --size 8 --output ./image",
)
_WORKER: Final = Path("build/noria-enclave")


def build(
    worker: Annotated[Path, typer.Option(help="The worker's binary, from `make enclave`.")] = _WORKER,
    size: Annotated[
        list[int] | None,
        typer.Option(help="Enclave size in GiB: 2, 8, 32 or 128. May be repeated.", show_default="all"),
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
    if wrong := set(size or ()) - set(sizes):
        what = "an enclave size" + f" for {SCIENCE}" * science
        raise BadArgument(f"--size {min(wrong)} is not {what}: choose from {', '.join(map(str, sizes))}")
    gramine = Gramine.find()
    worker = worker.expanduser()
    if not worker.is_file():
        raise BadArgument(f"there is no worker at {worker}: {REBUILD} in Noria's source folder")
    folder = output.expanduser() if output else image_folder()
    runtime = ensure_installed()
    second = ensure_installed(SCIENCE) if science else None
    with stderr_progress() as progress:
        images = build_images(worker, runtime, gramine, folder, size or sizes, progress, second)

    rows = [image.to_json() for image in images]
    if json_output:
        print(json.dumps({"folder": str(images[0].folder), "images": rows}, indent=2))
    else:
        print(f"Built the image in {images[0].folder}\n\nGiB  Units  Code")
        for row in rows:
            print(f"{row['size_gib']:>3}  {row['units']:>5}  {row['code']}")
        if not all(image.listed for image in images):
            print('\nThis release does not list these codes. Requesters name them in a rule: codes=["0x…"]')
    print(f"warning: {HARDWARE_NOTICE}", file=sys.stderr)
