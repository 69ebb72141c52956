"""``noria miner test-batch``: tries the settings for a batch system."""

from __future__ import annotations

import io
from pathlib import Path
from typing import Annotated

import typer

from noria.cli.mining.account import ConfigOption, DirOption, named_folder
from noria.cli.mining.native import PathsOption, PythonsOption
from noria.cli.network.output import printer
from noria.cli.shared.command import command
from noria.cli.shared.output import CliOutput, interruptible, note
from noria.cli.shared.quantities import WHOLE_SECONDS
from noria.node.config import PORT_MAX
from noria.node.logs import configure_logging

app = typer.Typer()

FileArgument = Annotated[
    Path | None, typer.Argument(help="The TOML file of batch settings.", show_default="the miner's")
]
PortOption = Annotated[
    int | None,
    typer.Option(metavar="PORT", min=0, max=PORT_MAX, help="Port for the agent.", show_default="the miner's"),
]
HostOption = Annotated[
    str | None, typer.Option(metavar="IP", help="Listening address.", show_default="the miner's, or all")
]


@command(
    app, "test-batch", examples=["noria miner test-batch", "noria miner test-batch batch.toml --agents 30401"]
)
async def try_batch(
    file: FileArgument = None,
    name: Annotated[str | None, typer.Option(help="Try only the table with this name.")] = None,
    seconds: Annotated[
        int,
        typer.Option(
            "--timeout", parser=WHOLE_SECONDS, help="Longest wait for one step.", show_default="15min"
        ),
    ] = 900,
    agents: PortOption = None,
    agents_host: HostOption = None,
    native_paths: PathsOption = None,
    native_pythons: PythonsOption = None,
    folder: DirOption = None,
    config: ConfigOption = None,
) -> CliOutput:
    """Submit one batch job, run a unit and a native call there, and name the step that fails.

    The miner need not run, and no money moves.
    """
    from noria.operate.miner.jobqueue.batch_site import find_site
    from noria.operate.miner.jobqueue.batch_trial import try_profiles
    from noria.operate.miner.pythons import check_programs, choose_pythons

    with interruptible():
        check_programs(native_pythons or ())
        pythons = choose_pythons(native_pythons, (), printer()) if native_pythons else []
    site = find_site(file, named_folder(folder, config), agents_host, agents, native_paths or (), pythons)
    # The steps report everything that the log would.
    configure_logging("error", stream=io.StringIO())
    warnings = await try_profiles(site, name, seconds, note)
    return CliOutput(
        f"batch jobs work: {', '.join(warnings)}", {"passed": list(warnings), "warnings": warnings}
    )
