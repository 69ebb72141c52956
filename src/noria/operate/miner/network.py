"""Selection of the network and bootstrap peers for `noria mine`."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

from noria.client.providers import saved_network
from noria.client.providers.light.folder import read_peers
from noria.client.providers.local_network import HERE, PEERS_FILE, SPEC_FILE, pointed_folder
from noria.client.providers.saved_network import PublicNetwork
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.upgrades import LOCAL_KINDS
from noria.market.sponsorship import Sponsor
from noria.node.devnet.layout import has_network, load_network
from noria.operate.miner.folder import MineFolder
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.keys import PrivateKey


@dataclass(frozen=True, slots=True)
class NetworkTarget:
    """A network to join.

    Attributes
    ----------
    spec
        Path of the chain specification, or None if the node's folder already has it.
    chain
        The loaded chain specification.
    bootstrap
        Multiaddresses of the bootstrap peers.
    local
        Folder of the network if it is local.
    fund, sponsors
        What pays the bond of a group's member: the fund of release 0.2, or the issuer of its invitation.
    skipped
        The folder of a local network that was passed over, because the miner belongs to another local one.
    public
        On a public network, the faucets and the contact that its file names.
    """

    spec: Path | None
    chain: ChainSpec
    bootstrap: tuple[str, ...]
    local: Path | None
    fund: PrivateKey | None = None
    sponsors: tuple[Sponsor, ...] = ()
    skipped: Path | None = None
    public: PublicNetwork | None = None


def host_and_port(multiaddress: str) -> str:
    """Describe a peer's address for users, such as ``192.0.2.1 port 30400``."""
    parts = multiaddress.split("/")
    return f"{parts[2]} port {parts[4]}" if len(parts) > 4 else multiaddress


def chain_files(chain: str) -> tuple[Path, tuple[str, ...]]:
    """Return the specification and the peers of the saved network with this name, or else of this folder.

    Raises
    ------
    BadArgument, NoNode, SavedNetworkError
        If there is no such network, or its files are unusable.
    """
    folder = Path(os.path.expanduser(chain))  # noqa: PTH111 - it never raises
    saved = saved_network.load_network()
    if saved is not None and saved.name == chain:
        if not saved.folder:
            raise BadArgument(f"--network: {chain} was saved without its peers: use `noria network join`")
        folder = Path(saved.folder)
    if not all((folder / name).is_file() for name in (SPEC_FILE, PEERS_FILE)):
        other = "" if saved is None else f" or the saved name {saved.name!r}"
        raise BadArgument(
            f"--network: {folder} holds no network: pass a folder with `{SPEC_FILE}` and `{PEERS_FILE}`"
            f"{other}, or make a local one with `noria network up`"
        )
    return folder / SPEC_FILE, read_peers(folder / PEERS_FILE)


def find_target(
    folder: MineFolder, network: Path | None, spec: Path | None, bootstrap: list[str] | None
) -> NetworkTarget:
    """Choose the network from the options, else the local network, else the last one joined.

    The local network is skipped if the miner's folder belongs to a different chain.

    Raises
    ------
    BadArgument
        If the options conflict, or select a different chain from the folder's.
    OperationError
        If no network is found.
    """
    if network is not None and (spec is not None or bootstrap):
        raise BadArgument("--network selects a local network: remove --spec and --bootstrap")
    saved = folder.node / SPEC_FILE
    known = ChainSpec.load(saved, is_stored=True) if saved.exists() else None
    if spec is not None:
        chain = ChainSpec.load(spec, is_stored=known is not None)
        _require_same(folder, known, chain, spec)
        return NetworkTarget(spec, chain, tuple(bootstrap or folder.settings().bootstrap), None)
    skipped = None
    if not bootstrap and (local := network or _find_local_folder()):
        found = _local(local)
        if network is not None:
            _require_same(folder, known, found.chain, network)
        if known is None or known.is_same_chain(found.chain):
            return found
        if known.extra_data in LOCAL_KINDS:
            skipped = found.local
    if known is not None:
        peers = tuple(bootstrap or folder.settings().bootstrap)
        return NetworkTarget(None, known, peers, None, skipped=skipped)
    if bootstrap:
        raise BadArgument("--spec is missing: a new miner needs the chain specification")
    raise OperationError(
        "no local network found: start one with `noria network up`, or join a remote one with --spec "
        "FILE and --bootstrap ADDRESS"
    )


def _require_same(folder: MineFolder, known: ChainSpec | None, chain: ChainSpec, source: Path) -> None:
    if known is not None and not known.is_same_chain(chain):
        raise BadArgument(
            f"{folder.path} belongs to chain {known.name}, not {chain.name} from {source}: "
            "choose another folder with --dir"
        )


def _local(folder: Path) -> NetworkTarget:
    network = load_network(folder.absolute())
    peers = tuple(node.multiaddress for node in network.nodes)
    return NetworkTarget(network.spec, ChainSpec.load(network.spec, is_stored=True), peers, network.folder)


def _find_local_folder() -> Path | None:
    """Return the local network's folder: the one in the working directory, else the last one started."""
    for folder in (Path(HERE), pointed_folder()):
        if folder is not None and has_network(folder):
            return folder
    return None
