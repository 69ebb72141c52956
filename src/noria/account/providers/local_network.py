"""Find a node: the one that the user names, else the saved network, else a network on this machine."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from noria.account.providers.node_url import DEFAULT_URL, InvalidUrl, socket_url
from noria.account.providers.saved_network import GroupNetwork, SavedNetworkError, load_network
from noria.primitives.decoding import UndecodableText, decode_text
from noria.primitives.errors import Error

NODE_VARIABLE: Final = "NORIA_NODE"
"""Environment variable that names a node's URL, or the folder of a network."""
FILE: Final = "network.json"
SPEC_FILE: Final = "chain.json"
PEERS_FILE: Final = "peers"
HERE: Final = "noria-network"
"""Default folder of a local network."""
POINTER: Final = "local-network"
"""File in the user's state folder that names the folder of the network that was started last."""
MINER_POINTER: Final = "local-miner"
FILE_BYTES_MAX: Final = 1 << 20


class NoNode(Error, ValueError):
    """No node is available; the message explains how to start one."""


class _LocalNodeEntry(msgspec.Struct):
    """One node in a local network's `FILE`."""

    name: str
    rpc_port: int


class _LocalNetworkFile(msgspec.Struct):
    """The part of a local network's `FILE` that a client needs."""

    nodes: list[_LocalNodeEntry]


class _NodeAddressFile(msgspec.Struct):
    """The file ``address.json``, in which a running miner records its RPC URL."""

    rpc: str


def pointer_file() -> Path:
    """Return the file in which `noria network up` records its folder for the user's other programs."""
    from platformdirs import user_state_path

    return user_state_path("noria", appauthor=False) / POINTER


@dataclass(frozen=True, slots=True)
class Candidate:
    """A network that a client may connect to, with the URLs of its nodes, best first.

    `group` is set for the saved network, and `folder` if a light client must be used.
    """

    urls: tuple[str, ...]
    group: GroupNetwork | None = None
    folder: Path | None = None


def find_networks(node: str | None = None) -> list[Candidate]:
    """Return the networks to try, best first.

    The argument, else `NODE_VARIABLE`, else the saved network is the only candidate, so its failure never
    sends a job elsewhere. Without them, the order is the network in ``./noria-network``, the user's most
    recently started network, the user's miner, then `DEFAULT_URL`.

    Parameters
    ----------
    node
        A URL or a network's folder.

    Raises
    ------
    NoNode
        If the named node is neither, or the saved network is unreadable.
    """
    named = node or os.environ.get(NODE_VARIABLE)
    if named:
        return [_named(named)]
    try:
        if (group := load_network()) is not None:
            return [Candidate(group.rpc_urls, group, Path(group.folder) if group.folder else None)]
    except SavedNetworkError as error:
        raise NoNode(str(error)) from None
    return networks_here()


def networks_here() -> list[Candidate]:
    """Return the networks that may run on this machine, best first."""
    found = [*local_networks().values(), (miner_url() or DEFAULT_URL,), (DEFAULT_URL,)]
    return [Candidate(urls) for urls in dict.fromkeys(found)]


def find_nodes(node: str | None = None) -> list[str]:
    """Return the URLs of all nodes in `find_networks`."""
    return list(dict.fromkeys(url for network in find_networks(node) for url in network.urls))


def local_networks() -> dict[Path, tuple[str, ...]]:
    """Return the nodes of the network in ``./noria-network`` and of the most recent one, by folder."""
    folders = (Path(HERE), pointed_folder())
    return {folder: tuple(urls) for folder in folders if folder is not None and (urls := _nodes(folder))}


def _named(named: str) -> Candidate:
    if "://" in named:
        try:
            socket_url(named)
        except InvalidUrl as error:
            raise NoNode(str(error)) from None
        return Candidate((named,))
    folder = Path(named).expanduser()
    nodes = _nodes(folder)
    if not nodes and os.path.isfile(folder / SPEC_FILE):  # noqa: PTH113 - never raises
        return Candidate((), folder=folder)
    if not nodes and (url := _url_of_miner(folder)):
        return Candidate((url,))
    if not nodes:
        raise NoNode(
            f"{named} is neither a URL like {DEFAULT_URL} nor a folder with a network: "
            f"make one with `noria network up --dir {named}`"
        )
    return Candidate(tuple(nodes))


def pointed_folder() -> Path | None:
    """Return the folder of the network that was started last by this user, if one is known."""
    return _read_pointer(pointer_file())


def miner_pointer_file() -> Path:
    """Return the file in which `noria mine` records its folder."""
    return pointer_file().with_name(MINER_POINTER)


def miner_folder() -> Path | None:
    """Return the folder of the miner that this user started last, if one is known."""
    return _read_pointer(miner_pointer_file())


def miner_url() -> str | None:
    """Return the RPC URL that this user's miner records while it runs."""
    folder = miner_folder()
    return None if folder is None else _url_of_miner(folder)


def _url_of_miner(folder: Path) -> str | None:
    try:
        with (folder / "node" / "address.json").open("rb") as file:
            url = msgspec.json.decode(file.read(FILE_BYTES_MAX), type=_NodeAddressFile).rpc
        socket_url(url)
    except (OSError, ValueError):
        return None
    return url


def _read_pointer(file: Path) -> Path | None:
    try:
        text = file.read_bytes()[: FILE_BYTES_MAX + 1].decode().strip()
    except (OSError, UnicodeDecodeError):
        return None
    return Path(text) if text else None


def _nodes(folder: Path) -> list[str]:
    try:
        with (folder / FILE).open("rb") as file:
            found = msgspec.json.decode(decode_text(file.read(FILE_BYTES_MAX)), type=_LocalNetworkFile)
    except (OSError, msgspec.MsgspecError, UndecodableText):
        return []
    return [f"http://127.0.0.1:{node.rpc_port}" for node in found.nodes if 0 < node.rpc_port < 65536]
