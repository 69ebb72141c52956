"""The options that the commands share which configure a full node."""

from __future__ import annotations

import os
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
    Path | None, typer.Option(help="The node's data folder; created if missing.", show_default="noria-data")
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
FullOption = Annotated[bool | None, typer.Option("--full", help="Replay the chain from its first block.")]


def check_start_options(checkpoint: str | None, full: bool | None) -> None:
    """Raise `BadArgument` if the checkpoint is malformed or both options are set."""
    with bad_argument(InvalidConfiguration):
        check_start(checkpoint, replays=bool(full))


def load_settings(config: Path | None, flags: dict[str, Any]) -> tuple[NodeConfig, list[Setting]]:
    """Merge the file, environment and flags. Raise `BadArgument` for an invalid setting."""
    with bad_argument(InvalidConfiguration):
        return load_config(config, os.environ, flags)
