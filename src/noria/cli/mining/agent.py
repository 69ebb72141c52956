"""``noria agent``: lends this machine to a miner."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from noria.cli.mining.agent_native import AgentNativeOptions
from noria.cli.mining.events import print_event
from noria.cli.mining.sharing import HoursOption, KeepAwakeOption, WhenIdleOption
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.quantities import WHOLE_SECONDS, parse_memory
from noria.cluster.tickets import CORES_MAX
from noria.node.logs import configure_logging

app = typer.Typer()


@command(
    app,
    examples=[
        "noria agent --ticket ticket",
        "noria agent --ticket ticket --cores 32 --memory 64GiB --lifetime 4h --idle-exit 5min",
    ],
)
def agent(
    *,
    ticket: Annotated[Path, typer.Option(metavar="FILE", help="The file from `noria miner ticket`.")],
    cores: Annotated[
        int,
        typer.Option(
            min=0, max=CORES_MAX, help="Units to run in parallel; 0 uses all cores, up to one per GiB."
        ),
    ] = 0,
    memory: Annotated[
        str | None, typer.Option(metavar="SIZE", help="Memory to lend, such as 64GiB.", show_default="all")
    ] = None,
    folder: Annotated[
        Path | None, typer.Option("--dir", help="Folder for temporary files.", show_default="TMPDIR")
    ] = None,
    cache: Annotated[
        Path | None, typer.Option(help="Folder for compiled code.", show_default="in Noria's cache")
    ] = None,
    lifetime: Annotated[
        int | None, typer.Option(parser=WHOLE_SECONDS, help="Leave after this time, such as 4h.")
    ] = None,
    idle_exit: Annotated[
        int | None,
        typer.Option(parser=WHOLE_SECONDS, help="Leave after this time without work, such as 5min."),
    ] = None,
    name: Annotated[
        str | None, typer.Option(help="Name in `noria miner status`.", show_default="the host name")
    ] = None,
    hours: HoursOption = None,
    when_idle: WhenIdleOption = None,
    keep_awake: KeepAwakeOption = None,
    native: AgentNativeOptions,
    json_output: JsonOption = False,
) -> None:
    """Lend this machine to a miner.

    An agent needs no key, bond, chain or open port: only a ticket, and the miner's release of Noria. After
    Ctrl-C or SIGTERM it returns its unfinished units, which then run elsewhere.
    """
    from noria.operate.servers.agent import AgentSettings, serve_agent

    settings = AgentSettings(
        ticket=ticket.expanduser(),
        cores=cores,
        memory_bytes=None if memory is None else parse_memory(memory),
        folder=folder,
        cache=cache,
        lifetime_seconds=lifetime,
        idle_seconds=idle_exit,
        name=name,
        native=native.loan(ticket),
        hours=hours,
        when_idle=bool(when_idle),
        keep_awake=bool(keep_awake),
    )
    # The owner's line about each call's connections has the level "info".
    configure_logging("info" if native.native_connect else "warning")
    serve_agent(settings, partial(print_event, as_json=json_output))
