"""The options that the commands share which configure a full node."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

import typer

from noria.node.config import NodeConfig, check_start
from noria.node.config_sources import Setting, load_config
from noria.node.errors import InvalidConfiguration
from noria.primitives.errors import bad_argument

ConfigOption = Annotated[
    Path | None,
    typer.Option("--config", envvar="NORIA_CONFIG", help="Configuration file (TOML)."),
]
DataDirOption = Annotated[
    Path | None,
    typer.Option(
        "--dir", "--data-dir", help="The node's data folder; created if missing.", show_default="noria-data"
    ),
]
ExternalOption = Annotated[
    list[str] | None,
    typer.Option(metavar="ADDRESS", help="Public address, if it differs from --listen. May be repeated."),
]
RelayOption = Annotated[
    list[str] | None,
    typer.Option(
        "--relay",
        metavar="ADDRESS",
        help="Your own relay, from `noria relay`; `off` stops relaying for others. May be repeated.",
        show_default="auto",
    ),
]
CheckpointOption = Annotated[
    str | None,
    typer.Option(
        metavar="EPOCH:ROOT",
        help="Trusted start for a new folder, from `noria chain checkpoint`.",
        show_default="ask the bootstrap peers",
    ),
]
SpecOption = Annotated[Path | None, typer.Option(help="Chain specification; needed on the first run.")]
BootstrapOption = Annotated[
    list[str] | None,
    typer.Option(metavar="ADDRESS", help="A first peer, such as /ip4/192.0.2.1/tcp/30400. May be repeated."),
]
FullOption = Annotated[bool | None, typer.Option("--full", help="Replay the chain from its first block.")]


@dataclass(frozen=True, slots=True)
class NodeStartOptions:
    """The options that `noria node` and `noria mine` share, named like the settings of `NodeConfig`."""

    external: ExternalOption = None
    mdns: Annotated[
        bool | None,
        typer.Option("--mdns/--no-mdns", help="Discover peers on the LAN with mDNS.", show_default="no"),
    ] = None
    rpc_host: Annotated[
        str | None, typer.Option(help="Listening address for JSON-RPC.", show_default="127.0.0.1")
    ] = None
    checkpoint: CheckpointOption = None
    full: FullOption = None
    log_level: Annotated[
        str | None, typer.Option(help="Log level: debug, info, warning or error.", show_default="info")
    ] = None


def check_start_options(checkpoint: str | None, full: bool | None) -> None:
    """Raise `BadArgument` if the checkpoint is malformed or both options are set."""
    with bad_argument(InvalidConfiguration):
        check_start(checkpoint, replays=bool(full))


def load_settings(config: Path | None, flags: dict[str, Any]) -> tuple[NodeConfig, list[Setting]]:
    """Merge the file, environment and flags. Raise `BadArgument` for an invalid setting."""
    with bad_argument(InvalidConfiguration):
        return load_config(config, os.environ, flags)
