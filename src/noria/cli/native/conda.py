"""``noria conda``: make the locks of conda environments without running a call."""

from __future__ import annotations

from typing import Annotated

import typer

from noria.cli.shared.command import command
from noria.cli.shared.output import CliOutput
from noria.primitives.errors import BadArgument, InvalidOption

app = typer.Typer(help="Lock the conda environments of native calls.", no_args_is_help=True)


@app.callback()
def group() -> None:
    """Lock the conda environments of native calls."""


@command(app, examples=["noria conda lock environment.yml", "noria conda lock --gpus envs/*.yaml"])
def lock(
    files: Annotated[
        list[str], typer.Argument(metavar="FILE...", help="An environment.yml or explicit lock.")
    ],
    gpus: Annotated[bool, typer.Option("--gpus", help="Make the locks for calls with GPUs.")] = False,
) -> CliOutput:
    """Solve environment files for the miners, and write a lock beside each.

    A current lock stays: delete it to get newer packages. Whoever has a file and its lock gets the same
    packages, and needs no solver. Set `CONDA_SUBDIR=linux-aarch64` for miners with Arm processors.
    """
    from noria.native.conda import CondaLocks

    locks = CondaLocks()
    try:
        places = {name: locks.store(name, has_gpus=gpus) for name in files}
    except InvalidOption as error:
        raise BadArgument(f"the command {error.problem}") from None
    return CliOutput("\n".join(map(str, places.values())), {name: str(at) for name, at in places.items()})
