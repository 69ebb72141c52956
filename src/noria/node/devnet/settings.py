"""Changes settings in the configuration files of a development network, which users also edit."""

from __future__ import annotations

import json
import tomllib
from collections.abc import Mapping
from typing import Any, Final

from noria.node.devnet.layout import Network, NetworkError, NodeEntry
from noria.primitives.text import as_utf8

_FETCHING: Final = ("oracle_hosts", "oracle_roots", "oracle_proxy", "native_connect", "native_proxy")


def change_settings(network: Network, settings: Mapping[str, Any]) -> list[NodeEntry]:
    """Write settings for all nodes, and return the nodes for which they are new. Empty values are removed.

    Raises
    ------
    NetworkError
        If a file is invalid, or has one of these settings on several lines. No file has changed then.
    """
    kept = {name: value for name, value in settings.items() if not _is_empty(name, value)}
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
        if "native_proxy" in kept:
            network.config(node).chmod(0o600)  # The URL can hold a password.
        network.config(node).write_text(text, "utf-8")
    return list(changed)


def _is_empty(name: str, value: object) -> bool:
    # Without its line, ``install_runtimes`` would keep its last value.
    return value is None if name == "install_runtimes" else not value and type(value) is not int


def overridden_variables(network: Network, node: NodeEntry) -> list[str]:
    """Name the variables for connecting that a node must not inherit, because its file has that setting.

    A shell sets them for the oracle's commands. They would replace the options of ``noria network up``.
    """
    try:
        saved = tomllib.loads(as_utf8(network.config(node).read_bytes()).decode())
    except (OSError, ValueError):  # The node reports this when it starts.
        return []
    return [f"NORIA_{name.upper()}" for name in _FETCHING if name in saved]
