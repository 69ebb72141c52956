"""``noria miner prune``."""

from __future__ import annotations

import typer

from noria.cli.mining.account import ConfigOption, DirOption, MinerChoice
from noria.cli.network.folder import local_folder
from noria.cli.shared.command import command
from noria.cli.shared.output import CliOutput
from noria.operate.miner.folder import known_folders

app = typer.Typer()


@command(
    app,
    examples=["noria miner prune", "noria miner prune --dir ./my-miner"],
    interrupted="nothing is damaged: repeat the command to free the rest",
)
def prune(folder: DirOption = None, config: ConfigOption = None) -> CliOutput:
    """Free the disk of the packages, environments and sent files that no native call uses.

    The miner may be running or stopped. Uncollected results and the files of scripts stay. A later call gets
    its packages and files again.
    """
    from noria.operate.network.disk import prune_miner

    if not (folder or config or known_folders()):
        folder = local_folder(None)
    text, found = prune_miner(MinerChoice(folder, config).miner())
    return CliOutput(text, found)
