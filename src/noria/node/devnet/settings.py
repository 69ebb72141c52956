"""Changes settings in the configuration files of a development network, which users also edit."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from noria.node.config_file import changes_to, read_settings, write_settings
from noria.node.devnet.layout import Network, NetworkError, NodeEntry
from noria.node.errors import InvalidConfiguration

_FETCHING: Final = (
    *("oracle_hosts", "oracle_roots", "oracle_proxy"),
    *("native_connect", "native_proxy", "native_conda"),
)


def change_settings(network: Network, settings: Mapping[str, Any]) -> list[NodeEntry]:
    """Write settings for all nodes, and return the nodes for which they are new. Defaults are removed.

    Raises
    ------
    NetworkError
        If a file is invalid, or cannot be written.
    """
    try:
        changes = {node: changes_to(read_settings(network.config(node)), settings) for node in network.nodes}
        for node in network.nodes:
            write_settings(network.config(node), changes[node])
    except InvalidConfiguration as error:
        raise NetworkError(str(error)) from error
    return [node for node in network.nodes if changes[node]]


def overridden_variables(network: Network, node: NodeEntry) -> list[str]:
    """Name the variables for connecting that a node must not inherit, because its file has that setting.

    A shell sets them for the oracle's commands. They would replace the options of ``noria network up``.
    """
    try:
        saved = read_settings(network.config(node))
    except InvalidConfiguration:  # The node reports this when it starts.
        return []
    return [f"NORIA_{name.upper()}" for name in _FETCHING if name in saved]
