"""Selection of the network and bootstrap peers for `noria mine`."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from noria.account.providers import saved_network
from noria.account.providers.light.folder import read_peers
from noria.account.providers.local_network import HERE, PEERS_FILE, SPEC_FILE, pointed_folder
from noria.account.providers.public_network import as_locator, fetch_file, locator_of, public_values
from noria.account.providers.saved_network import PublicNetwork
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.upgrades import LOCAL_KINDS
from noria.market.sponsorship import Sponsor
from noria.network.joining.file_sources import FILE_NAME, InvalidLocator, Locator, read_stored, store_newest
from noria.network.joining.network_file import NetworkFile
from noria.node.devnet.layout import has_network, load_network
from noria.operate.miner.folder import NODE, saved_settings
from noria.primitives.errors import BadArgument, OperationError, bad_argument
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
    locator, seeds
        On a public network, the place of its file with the pinned root, and the seeds in that file.
    """

    spec: Path | None
    chain: ChainSpec
    bootstrap: tuple[str, ...]
    local: Path | None
    fund: PrivateKey | None = None
    sponsors: tuple[Sponsor, ...] = ()
    skipped: Path | None = None
    public: PublicNetwork | None = None
    locator: Locator | None = None
    seeds: tuple[str, ...] = ()

    @property
    def peers(self) -> tuple[str, ...]:
        """The addresses that the node dials first."""
        return (*self.bootstrap, *self.seeds)

    @property
    def is_on_this_machine(self) -> bool:
        """Whether the network is local. Peers on loopback imply that, even if its folder was not found."""
        on_loopback = bool(self.peers) and all(peer.startswith("/ip4/127.") for peer in self.peers)
        return self.local is not None or on_loopback


def host_and_port(multiaddress: str) -> str:
    """Describe a peer's address for users, such as ``192.0.2.1 port 30400``."""
    parts = multiaddress.split("/")
    return f"{parts[2]} port {parts[4]}" if len(parts) > 4 else multiaddress


def file_locator(network: str, warn: Callable[[str], None]) -> Locator | None:
    """Return the network file that ``--network`` names, or None if it names a folder or a saved group.

    Raises
    ------
    BadArgument, SavedNetworkError
        If the URL or the root is malformed, or the saved network is unreadable.
    """
    saved = saved_network.load_network()
    path = os.path.expanduser(network)  # noqa: PTH111 - it never raises
    if saved is not None and saved.name == network:
        if os.path.isfile(path):  # noqa: PTH113 - it never raises
            warn(f"using the saved network {network}: to use the file of that name, write ./{network}")
        return locator_of(saved) if saved.source else None
    if os.path.isdir(path):  # noqa: PTH112 - it never raises
        return None
    with bad_argument(InvalidLocator, prefix="--network: "):
        return as_locator(network)


def public_target(
    folder: Path, locator: Locator, bootstrap: Sequence[str], warn: Callable[[str], None]
) -> NetworkTarget:
    """Return a public network, and copy its file to the node's folder, where the node refreshes it.

    A restart thus needs no server. A place without a root keeps the root that it had at the first start.

    Raises
    ------
    NetworkFileError, BadArgument
        If the file is unusable, or the folder belongs to another chain.
    """
    copy = folder / NODE / FILE_NAME
    file = read_stored(copy)
    is_pinned = locator.root is None and locator.place == saved_settings(folder).source
    if file is None or not (is_pinned or locator.root == file.genesis_root):
        fetched = fetch_file(locator, warn)
        _require_same(
            folder, _known_chain(folder) if file is None else file.spec, fetched.spec, locator.place
        )
        file = store_newest(copy, fetched)
    if warning := file.spec.rehearsal_warning:
        warn(warning)
    return file_target(file, locator.place, tuple(bootstrap or saved_settings(folder).bootstrap))


def file_target(file: NetworkFile, source: str, bootstrap: tuple[str, ...]) -> NetworkTarget:
    """Return the network of a verified file that came from `source`."""
    locator = Locator(source, file.genesis_root)
    public = public_values(file, source)
    return NetworkTarget(None, file.spec, bootstrap, None, public=public, locator=locator, seeds=file.seeds)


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
            f"--network: {folder} holds no network: pass a network file's URL or path, a folder with "
            f"`{SPEC_FILE}` and `{PEERS_FILE}`{other}, or make a local one with `noria network up`"
        )
    return folder / SPEC_FILE, read_peers(folder / PEERS_FILE)


def target_finder(
    network: str | None, spec: Path | None, bootstrap: list[str] | None, warn: Callable[[str], None]
) -> Callable[[Path], NetworkTarget]:
    """Check the options that select a network, and return what finds it once the miner's folder exists.

    `network` is a local network's folder, a network file's locator, a saved name or a folder with peers.
    """
    local = Path(network) if network is not None and has_network(Path(network)) else None
    if network is None or local is not None:
        return lambda folder: find_target(folder, local, spec, bootstrap)
    if spec is not None:
        raise BadArgument("--network selects the network: remove --spec")
    if (locator := file_locator(network, warn)) is not None:
        return lambda folder: public_target(folder, locator, bootstrap or (), warn)
    saved_spec, peers = chain_files(network)
    addresses = list(dict.fromkeys([*(bootstrap or ()), *peers]))
    return lambda folder: find_target(folder, None, saved_spec, addresses)


def find_target(
    folder: Path, network: Path | None, spec: Path | None, bootstrap: list[str] | None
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
    copy = folder / NODE / FILE_NAME
    file = read_stored(copy)
    known = _known_chain(folder) if file is None else file.spec
    if spec is not None:
        chain = ChainSpec.load(spec, is_stored=known is not None)
        _require_same(folder, known, chain, spec)
        return NetworkTarget(spec, chain, tuple(bootstrap or saved_settings(folder).bootstrap), None)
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
        peers = tuple(bootstrap or saved_settings(folder).bootstrap)
        if file is not None:
            # The copy lists the file's URLs, so it serves if the first place was not recorded.
            return file_target(file, saved_settings(folder).source or str(copy), peers)
        return NetworkTarget(None, known, peers, None, skipped=skipped)
    if bootstrap:
        raise BadArgument("--spec is missing: a new miner needs the chain specification")
    raise OperationError(
        "no local network found: start one with `noria network up`, or join a remote one with --network "
        "URL#ROOT or a saved name, or with --spec FILE and --bootstrap ADDRESS"
    )


def _known_chain(folder: Path) -> ChainSpec | None:
    saved = folder / NODE / SPEC_FILE
    return ChainSpec.load(saved, is_stored=True) if saved.exists() else None


def _require_same(folder: Path, known: ChainSpec | None, chain: ChainSpec, source: Path | str) -> None:
    if known is not None and not known.is_same_chain(chain):
        found = f"but {source} has another genesis under that name"
        if known.name != chain.name:
            found = f"not {chain.name} from {source}"
        raise BadArgument(
            f"{folder} belongs to chain {known.name}, {found}: choose another folder with --dir"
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
