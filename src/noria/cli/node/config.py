"""``noria config``: a node's effective settings and their sources."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer

from noria.cli.shared.command import command
from noria.cli.shared.node_options import ConfigOption, load_settings
from noria.cli.shared.output import CliOutput, warn
from noria.primitives.errors import BadArgument

app = typer.Typer(help="Inspect a node's settings.", no_args_is_help=True)


@command(
    app, "show", examples=["noria config show --config node.toml", "noria config show --dir noria-miner"]
)
def show(
    config: ConfigOption = None,
    folder: Annotated[
        Path | None,
        typer.Option("--dir", help="A node's, miner's, member's or founder's folder."),
    ] = None,
) -> CliOutput:
    """Print every setting of a node's next start, with its value and its source."""
    from noria.operate.network.group.settings import folder_settings, has_miner

    if folder is None or not has_miner(folder):
        if folder is not None and config is None:
            warn(f"{folder} contains no miner, so these are the settings of `noria node`")
        _, settings = load_settings(config, {"data_dir": folder})
    elif config is not None:
        raise BadArgument("a miner's folder has its own settings: remove --config and NORIA_CONFIG")
    else:
        settings = folder_settings(folder.absolute())
    text = "\n".join(f"{each.name:<22} {_text(each.value):<40} {each.origin}" for each in settings)
    document = {each.name: {"value": each.value, "origin": each.origin} for each in settings}
    return CliOutput(text, msgspec.to_builtins(document, enc_hook=str), indent=2)


def _text(value: Any) -> str:
    return "-" if value is None else json.dumps(value) if isinstance(value, tuple | bool) else str(value)
