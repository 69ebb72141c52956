"""``noria agent``: lends this machine to a miner."""

from __future__ import annotations

import os
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from noria.cli.mining.connections import ConnectOption, ProxyOption, policy_option, warn_of_connections
from noria.cli.mining.events import print_event
from noria.cli.mining.native import PathsOption, PythonsOption, StorageOption
from noria.cli.mining.sharing import HoursOption, KeepAwakeOption, WhenIdleOption
from noria.cli.network.output import printer
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.output import warn
from noria.cli.shared.quantities import WHOLE_SECONDS, parse_memory
from noria.cluster.jobqueue.variables import PROXY_VARIABLE
from noria.cluster.tickets import CORES_MAX
from noria.node.logs import configure_logging
from noria.primitives.errors import BadArgument
from noria.primitives.system import require_linux

if TYPE_CHECKING:
    from noria.cluster.native.lending import NativeLoan


app = typer.Typer()


WARNING: Final = (
    "--native lets other people's programs run on this machine, in a jail. A kernel bug lets a call out, and "
    "it can then take the ticket and this user's files: keep the kernel updated"
)
_option: Final = partial(typer.Option, rich_help_panel="Native code")


@dataclass(frozen=True, slots=True)
class AgentNativeOptions:
    """The options that give a `noria.cluster.native.lending.NativeLoan`."""

    native: Annotated[bool, _option("--native", help="Run the members' programs in a jail.")] = False
    native_paths: PathsOption = None
    native_pythons: PythonsOption = None
    native_storage: StorageOption = None
    native_hide: Annotated[
        list[Path] | None,
        _option(metavar="PATH", help="Refuse to start if calls could read this. May be repeated."),
    ] = None
    gpus: Annotated[
        str | None,
        _option(metavar="all|0,1", help="Lend these GPUs, and so expose their driver. Experimental."),
    ] = None
    native_connect: ConnectOption = None
    native_proxy: ProxyOption = None

    def loan(self, ticket: Path) -> NativeLoan | None:
        """Return what the agent lends, with a warning; None without consent. May raise `BadArgument`."""
        if not self.native:
            if (
                self.native_paths
                or self.native_pythons
                or self.native_hide
                or self.native_storage
                or self.gpus
            ):
                raise BadArgument("--gpus, --native-path, -python, -hide and -storage need --native: add it")
            if self.native_connect or self.native_proxy:
                raise BadArgument("--native-connect and --native-proxy need --native: add it")
            return None
        require_linux("--native")
        from noria.cluster.native.lending import NativeLoan
        from noria.operate.miner.pythons import choose_pythons

        default_proxy = os.environ.get(PROXY_VARIABLE) if self.native_connect else None
        policy = policy_option(self.native_connect, self.native_proxy or default_proxy)
        hidden = tuple(path.expanduser() for path in (ticket, *(self.native_hide or ())))
        pythons = choose_pythons(self.native_pythons, hidden, printer()) if self.native_pythons else []
        warn(WARNING)
        warn_of_connections(policy)
        return NativeLoan(
            paths=tuple(path.expanduser() for path in self.native_paths or ()),
            pythons=tuple(map(Path, pythons)),
            hidden=hidden,
            storage_bytes=self.native_storage,
            gpus=self.gpus,
            connections=policy,
        )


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
