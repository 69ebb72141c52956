"""Changes settings in the configuration files of a development network, which users also edit."""

from __future__ import annotations

import json
import tomllib
from collections.abc import Mapping
from typing import Any

from noria.node.devnet.layout import Network, NetworkError, NodeEntry
from noria.primitives.text import as_utf8


def change_settings(network: Network, settings: Mapping[str, Any]) -> list[NodeEntry]:
    """Write settings for all nodes, and return the nodes for which they are new. Empty values are removed.

    Raises
    ------
    NetworkError
        If a file is invalid, or has one of these settings on several lines. No file has changed then.
    """
    kept = {name: value for name, value in settings.items() if value or type(value) is int}
    added = [f"{name} = {json.dumps(value, ensure_ascii=False)}" for name, value in kept.items()]
    changed: dict[NodeEntry, str] = {}
    for node in network.nodes:
        try:
            old = as_utf8(network.config(node).read_bytes()).decode()
            lines = [line for line in old.splitlines() if line.partition("=")[0].strip() not in settings]
            # Keys that follow a table would belong to it.
            new = "\n".join([*added, *lines, ""])
            if tomllib.loads(new) != tomllib.loads(old):
                changed[node] = new
        except ValueError as error:
            raise NetworkError(f"{network.config(node)} cannot be changed ({error}): edit it") from None
    for node, text in changed.items():
        network.config(node).write_text(text, "utf-8")
    return list(changed)
