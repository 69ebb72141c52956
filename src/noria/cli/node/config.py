"""``noria config``: a node's effective settings and their sources."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer

from noria.cli.shared.command import command
from noria.cli.shared.node_options import ConfigOption, DataDirOption, load_settings
from noria.cli.shared.output import CliOutput
from noria.primitives.errors import BadArgument

app = typer.Typer(help="Inspect a node's settings.", no_args_is_help=True)


@command(
    app, "show", examples=["noria config show --config node.toml", "noria config show --dir noria-miner"]
)
def show(
    config: ConfigOption = None,
    data_dir: DataDirOption = None,
    folder: Annotated[
        Path | None,
        typer.Option("--dir", help="Instead of --config: a miner's, member's or founder's folder."),
    ] = None,
) -> CliOutput:
    """Print every setting of a node's next start, with its value and its source."""
    if folder is None:
        _, settings = load_settings(config, {"data_dir": data_dir})
    elif config is not None or data_dir is not None:
        raise BadArgument("--dir names the node: remove --config, NORIA_CONFIG and --data-dir")
    else:
        from noria.operate.network.group.settings import folder_settings

        settings = folder_settings(folder.absolute())
    text = "\n".join(f"{each.name:<22} {_text(each.value):<40} {each.origin}" for each in settings)
    document = {each.name: {"value": each.value, "origin": each.origin} for each in settings}
    return CliOutput(text, msgspec.to_builtins(document, enc_hook=str), indent=2)


def _text(value: Any) -> str:
    return "-" if value is None else json.dumps(value) if isinstance(value, tuple | bool) else str(value)
