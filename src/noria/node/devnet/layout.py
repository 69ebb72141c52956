"""The folder layout of a development network, and its list of nodes."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from noria.node.errors import NodeError

FILE: Final = "network.json"
SPEC: Final = "chain.json"
PASSWORD: Final = "password"
NODES_MAX: Final = 64


class NetworkError(NodeError):
    """A development network cannot be created, started or found. The message gives the remedy."""


class NodeEntry(msgspec.Struct, frozen=True):
    """One node of a development network.

    Attributes
    ----------
    name
        The name of the node and of its folder, such as ``node-1``.
    peer_id
        The node's libp2p peer id.
    address
        The account address of the node's miner.
    p2p_port, rpc_port
        The node's TCP ports on 127.0.0.1.
    """

    name: str
    peer_id: str
    address: str
    p2p_port: int
    rpc_port: int

    @property
    def rpc_url(self) -> str:
        """The URL of the node's RPC server."""
        return f"http://127.0.0.1:{self.rpc_port}"

    @property
    def multiaddress(self) -> str:
        """The address that peers dial."""
        return f"/ip4/127.0.0.1/tcp/{self.p2p_port}/p2p/{self.peer_id}"


class _File(msgspec.Struct, frozen=True):
    nodes: list[NodeEntry]


@dataclass(frozen=True, slots=True)
class Network:
    """A network's folder and its nodes."""

    folder: Path
    nodes: tuple[NodeEntry, ...]

    @property
    def spec(self) -> Path:
        """The chain specification."""
        return self.folder / SPEC

    def node_folder(self, node: NodeEntry) -> Path:
        """Return a node's data directory."""
        return self.folder / node.name

    def config(self, node: NodeEntry) -> Path:
        """Return a node's configuration file."""
        return self.folder / f"{node.name}.toml"

    def log(self, node: NodeEntry) -> Path:
        """Return a node's log."""
        return self.folder / f"{node.name}.log"

    def pid_file(self, node: NodeEntry) -> Path:
        """Return the file that identifies a node's process."""
        return self.folder / f"{node.name}.pid"

    def node(self, name: str) -> NodeEntry:
        """Return a node by name, or raise `NetworkError`. ``2`` is short for ``node-2``."""
        for node in self.nodes:
            if name in (node.name, node.name.removeprefix("node-")):
                return node
        known = ", ".join(node.name for node in self.nodes)
        raise NetworkError(f"{self.folder} has no node {name!r}: choose one of {known}")

    def save(self) -> None:
        """Write the list of nodes atomically. Their files must already exist."""
        partial = self.folder / f"{FILE}.partial"
        partial.write_bytes(msgspec.json.format(msgspec.json.encode(_File(list(self.nodes)))))
        partial.replace(self.folder / FILE)


def load_network(folder: Path) -> Network:
    """Load the network in a folder.

    Raises
    ------
    NetworkError
        If the folder has no network or its node list is damaged.
    """
    path = folder / FILE
    try:
        found = msgspec.json.decode(path.read_bytes(), type=_File)
    except FileNotFoundError:
        raise NetworkError(
            f"{folder} holds no network: make one with noria network up --dir {folder}"
        ) from None
    except (OSError, msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise NetworkError(f"{path} cannot be read: {error}") from None
    return Network(folder, tuple(found.nodes))


def has_network(folder: Path) -> bool:
    """Return whether a folder contains a network."""
    return (folder / FILE).exists()
