"""The network that this user has chosen: a group's or a public one. Its file holds secrets and is private."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

import msgspec

from noria.account.providers.node_url import socket_url
from noria.market.sponsorship import Sponsor
from noria.primitives.decoding import decode_text
from noria.primitives.disk.file_lock import wait_for_lock
from noria.primitives.disk.files import PRIVATE, write_atomically
from noria.primitives.errors import Error
from noria.primitives.types import HASH_BYTES

FILE: Final = "group-network.json"
FILE_BYTES_MAX: Final = 1 << 16
NODES_MAX: Final = 32
KEY_BYTES: Final = 32
LOCK_SECONDS: Final = 2.0


class SavedNetworkError(Error):
    """The saved network cannot be read or written; the message gives the remedy."""


@dataclass(frozen=True, slots=True)
class PublicNetwork:
    """What a stranger keeps of a public network's file. The founders have signed the last two values.

    Attributes
    ----------
    source
        The URL or the absolute path from which the user took the file, without a root. It is empty for a
        founder, whose jobs go to its own node.
    rpc_urls
        The founders' RPC servers, which may run a faucet. There may be none.
    contact
        Where to ask the founders for coins.
    """

    source: str
    rpc_urls: tuple[str, ...]
    contact: str


@dataclass(frozen=True, slots=True)
class GroupNetwork:
    """A group's network, or a public one. Its representation does not show the secrets.

    Attributes
    ----------
    name, genesis_root
        The display name, and the hash that identifies the chain.
    nodes
        RPC URLs, best first. The first `NODES_MAX` are saved. A public network has none here, because
        `public` lists them.
    invitation
        The line with which this machine came to the group.
    fund_key
        Private key of the fund of a group from release 0.2; otherwise empty.
    folder
        The network's folder if jobs use a light client; empty if they trust `nodes`.
    sponsor, own_sponsor
        The issuer of the invitation, and on a member its own node. They fill the wallet.
    public
        Set only for a public network, which has no invitation, fund or sponsor.
    """

    name: str
    genesis_root: bytes
    nodes: tuple[str, ...]
    invitation: str = field(repr=False)
    fund_key: bytes = field(repr=False)
    folder: str = ""
    sponsor: Sponsor | None = None
    own_sponsor: Sponsor | None = None
    public: PublicNetwork | None = None

    @property
    def source(self) -> str:
        """The place of the public network's file; empty if the network was not saved from a file."""
        return "" if self.public is None else self.public.source

    @property
    def rpc_urls(self) -> tuple[str, ...]:
        """The nodes for commands that need JSON-RPC."""
        return self.nodes if self.public is None else self.public.rpc_urls

    @property
    def sponsors(self) -> tuple[Sponsor, ...]:
        """The members to ask for money, in order."""
        return tuple(filter(None, (self.own_sponsor, self.sponsor)))


def network_file() -> Path:
    """Return the saved network's file, which need not exist."""
    from platformdirs import user_state_path

    return user_state_path("noria", appauthor=False) / FILE


def node_for(chain: bytes, node: str) -> str | None:
    """Return the node that a job used, or None if any node of the saved network can answer for its chain."""
    saved = load_network()
    return None if saved is not None and saved.genesis_root == chain else node or None


def load_network() -> GroupNetwork | None:
    """Return the saved network, or None if there is no file.

    Raises
    ------
    SavedNetworkError
        If the file is unreadable or damaged. Ignoring it would send jobs to another network.
    """
    path = network_file()
    try:
        with path.open("rb") as file:
            return _decode(file.read(FILE_BYTES_MAX))
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, ValueError, RecursionError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is damaged"
        raise SavedNetworkError(
            f"cannot read the saved network in {path}: {reason}; delete the file, then run "
            "`noria network use` with an invitation or a network's file"
        ) from None


def save_network(network: GroupNetwork) -> None:
    """Make a network the default of all commands and executors, or raise `SavedNetworkError`."""
    with _locked() as path:
        _write(path, network)


def save_nodes(genesis_root: bytes, nodes: Sequence[str]) -> None:
    """Replace the saved nodes, unless the user has chosen another network meanwhile."""
    with _locked() as path:
        saved = load_network()
        if saved is not None and saved.genesis_root == genesis_root:
            _write(path, replace(saved, nodes=tuple(nodes)))


def update_public(genesis_root: bytes, rpc_urls: Sequence[str], contact: str) -> None:
    """Save the values of a public network's newer file, unless the user has chosen another network."""
    with _locked() as path:
        saved = load_network()
        if saved is not None and saved.public is not None and saved.genesis_root == genesis_root:
            public = replace(saved.public, rpc_urls=tuple(rpc_urls), contact=contact)
            _write(path, replace(saved, public=public))


def forget_network() -> None:
    """Remove the saved network if there is one, or raise `SavedNetworkError`."""
    with _locked() as path:
        path.unlink(missing_ok=True)


def _decode(data: bytes) -> GroupNetwork:
    network = msgspec.json.decode(decode_text(data), type=GroupNetwork)
    if len(network.genesis_root) != HASH_BYTES or len(network.fund_key) not in (0, KEY_BYTES):
        raise ValueError("its genesis root or its fund's key has the wrong length")
    if not network.name.isprintable():
        raise ValueError("its name contains control characters")
    if network.public is None and not 1 <= len(network.nodes) <= NODES_MAX:
        raise ValueError(f"it must have 1 to {NODES_MAX} nodes")
    for url in (*network.rpc_urls, *(url for sponsor in network.sponsors for url in sponsor.urls)):
        socket_url(url)
    return network


def _write(path: Path, network: GroupNetwork) -> None:
    data = msgspec.json.encode(replace(network, nodes=network.nodes[:NODES_MAX]))
    try:
        _decode(data[:FILE_BYTES_MAX])
    except ValueError as error:
        raise SavedNetworkError(f"cannot save the network: {error}; ask for a new invitation") from None
    write_atomically(path, data, sync="file", mode=PRIVATE)


@contextmanager
def _locked() -> Iterator[Path]:
    """Exclude other writers and yield the file's path."""
    path = network_file()
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with path.with_suffix(".lock").open("a") as lock:
            if not wait_for_lock(lock, LOCK_SECONDS, pause_seconds=0.02):
                raise SavedNetworkError(f"another process is writing {path}: try again")
            yield path
    except OSError as error:
        raise SavedNetworkError(
            f"cannot write {path}: {error.strerror}; fix its folder, or set XDG_STATE_HOME to another one"
        ) from error
