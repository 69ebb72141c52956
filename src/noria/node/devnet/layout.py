"""The folder layout of a development network, and its list of nodes."""

from __future__ import annotations

import re
import tomllib
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from noria.primitives.decoding import UndecodableText, decode_text
from noria.primitives.disk.files import write_atomically
from noria.primitives.errors import NodeError

FILE: Final = "network.json"
SPEC: Final = "chain.json"
PASSWORD: Final = "password"
NODES_MAX: Final = 64
LOOPBACK: Final = "127.0.0.1"


class NetworkError(NodeError):
    """A development network cannot be created, started or found. The message gives the remedy."""


class NodeEntry(msgspec.Struct, frozen=True, omit_defaults=True):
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
        The node's TCP ports.
    p2p_host, rpc_host
        The addresses at which this machine reaches these ports.
    """

    name: str
    peer_id: str
    address: str
    p2p_port: int
    rpc_port: int
    p2p_host: str = LOOPBACK
    rpc_host: str = LOOPBACK

    @property
    def rpc_url(self) -> str:
        """The URL of the node's RPC server."""
        return f"http://{self.rpc_host}:{self.rpc_port}"

    @property
    def multiaddress(self) -> str:
        """The address that peers dial."""
        return f"/ip4/{self.p2p_host}/tcp/{self.p2p_port}/p2p/{self.peer_id}"


class _Settings(msgspec.Struct, frozen=True):
    """The addresses in a node's configuration file, with the node's defaults."""

    listen: tuple[str, ...] = ("/ip4/0.0.0.0/tcp/30400",)
    rpc_host: str = LOOPBACK
    rpc_port: int = 8545


class _BoundAddresses(msgspec.Struct, frozen=True):
    """The addresses that a running node reports."""

    rpc: str
    addresses: tuple[str, ...]


class _Spec(msgspec.Struct, frozen=True):
    """The fields of the chain specification that the network's commands need."""

    simulated_enclaves: bool = False
    programs: tuple[str, ...] = ()


class _NetworkLayoutFile(msgspec.Struct, frozen=True):
    """The content of ``network.json`` in a development network's folder."""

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

    @property
    def has_simulated_enclaves(self) -> bool:
        """Whether the chain accepts simulated enclaves."""
        return self._read_spec().simulated_enclaves

    @property
    def has_science(self) -> bool:
        """Whether the chain pins ``python-science``."""
        from noria.work.runtimes import SCIENCE, pinned

        return f"0x{pinned(SCIENCE).program_id.hex()}" in self._read_spec().programs

    def _read_spec(self) -> _Spec:
        try:
            return msgspec.json.decode(decode_text(self.spec.read_bytes()), type=_Spec)
        except (OSError, ValueError, msgspec.MsgspecError):
            return _Spec()  # The nodes report a damaged specification.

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
        data = msgspec.json.format(msgspec.json.encode(_NetworkLayoutFile(list(self.nodes))))
        write_atomically(self.folder / FILE, data, sync="nothing")


def load_network(folder: Path) -> Network:
    """Load the network in a folder.

    Raises
    ------
    NetworkError
        If the folder has no network or its node list is damaged.
    """
    path = folder / FILE
    try:
        found = msgspec.json.decode(decode_text(path.read_bytes()), type=_NetworkLayoutFile)
    except FileNotFoundError:
        raise NetworkError(
            f"{folder} holds no network: make one with noria network up --dir {folder}"
        ) from None
    except (OSError, msgspec.MsgspecError, UndecodableText) as error:
        raise NetworkError(f"{path} cannot be read: {error}") from error
    listed = Network(folder, tuple(found.nodes))
    return Network(folder, tuple(_current(listed, node) for node in listed.nodes))


def _current(network: Network, node: NodeEntry) -> NodeEntry:
    """Update a node's addresses from its configuration, which users edit, and then from the running node."""
    # The node itself reports a damaged configuration when it starts.
    with suppress(OSError, ValueError, msgspec.MsgspecError):
        text = decode_text(network.config(node).read_bytes())
        settings = msgspec.convert(tomllib.loads(text), _Settings)
        node = _moved(node, settings.listen, settings.rpc_host, settings.rpc_port)
    with suppress(OSError, ValueError, msgspec.MsgspecError):
        bound = msgspec.json.decode(
            (network.node_folder(node) / "address.json").read_bytes(), type=_BoundAddresses
        )
        host, _, port = bound.rpc.removeprefix("http://").rpartition(":")
        node = _moved(node, bound.addresses, host.strip("[]"), int(port))
    return node


def _moved(node: NodeEntry, listen: tuple[str, ...], rpc_host: str, rpc_port: int) -> NodeEntry:
    def local(host: str) -> str:
        return {"0.0.0.0": LOOPBACK, "::": "[::1]"}.get(host, f"[{host}]" if ":" in host else host)

    if found := re.search(r"/ip4/([0-9.]+)/tcp/([1-9][0-9]*)", " ".join(listen)):
        node = msgspec.structs.replace(node, p2p_host=local(found[1]), p2p_port=int(found[2]))
    return msgspec.structs.replace(node, rpc_host=local(rpc_host), rpc_port=rpc_port or node.rpc_port)


def has_network(folder: Path) -> bool:
    """Return whether a folder contains a network."""
    return (folder / FILE).exists()
