"""``noria config``: a node's effective settings and their sources."""

from __future__ import annotations

import json
from typing import Any, Final

import typer

from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.node_options import ConfigOption, DataDirOption, load_settings

app = typer.Typer(help="Inspect a node's settings.", no_args_is_help=True)
EXAMPLES: Final = examples("noria config show --config node.toml", "noria config show --json")


@app.command("show", epilog=EXAMPLES)
def show(
    config: ConfigOption = None, data_dir: DataDirOption = None, json_output: JsonOption = False
) -> None:
    """Print every node setting with its value and its source."""
    _, settings = load_settings(config, {"data_dir": data_dir})
    if json_output:
        document = {each.name: {"value": each.value, "origin": each.origin} for each in settings}
        print(json.dumps(document, indent=2, default=str))
        return
    for each in settings:
        print(f"{each.name:<16} {_text(each.value):<40} {each.origin}")


def _text(value: Any) -> str:
    return "-" if value is None else json.dumps(value) if isinstance(value, tuple | bool) else str(value)
