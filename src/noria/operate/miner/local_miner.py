"""One of this machine's miners, running or stopped: its keys, its chain and that chain's servers."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from noria.account.providers.local_network import SPEC_FILE, NoNode, find_nodes, local_networks
from noria.account.providers.rpc_access import STALE_SLOTS, RpcAccess
from noria.account.providers.saved_network import SavedNetworkError, load_network
from noria.bindings.access import ChainAccessError
from noria.consensus.slots import IDLE_PAUSE_SLOTS
from noria.execution.accounts import Keystore
from noria.execution.spec.chain_spec import ChainSpec, SpecError
from noria.light.genesis import genesis_root_of
from noria.network.joining.file_sources import FILE_NAME, read_stored
from noria.network.transport import peer_id
from noria.node.config import NodeConfig
from noria.node.config_sources import load_config
from noria.node.errors import InvalidConfiguration
from noria.node.storage.bls_keystore import read_keystore, read_password_file
from noria.node.storage.node_folder import NodeFolder
from noria.operate.miner.agents import fleet_nodes
from noria.operate.miner.folder import (
    ACCOUNT,
    GROUP_SETTINGS,
    KEY,
    NODE,
    PASSWORD,
    known_folders,
    read_account,
)
from noria.operate.network.group.folder import load_member
from noria.primitives.addresses import parse_address
from noria.primitives.errors import BadArgument, OperationError, bad_argument
from noria.primitives.keys import BlsSecretKey, PrivateKey
from noria.primitives.types import Address, Hash32


class NoServer(OperationError):
    """No node of a miner's chain answers."""


@dataclass(frozen=True, slots=True)
class MinerChain:
    """The chain to which a miner's folder belongs, and the public servers that its network file lists."""

    name: str
    genesis_root: Hash32
    servers: tuple[str, ...] = ()


@dataclass(frozen=True)
class LocalMiner:
    """A miner on this machine. Nothing here takes its folder's lock.

    Attributes
    ----------
    path
        The folder of a miner, a member or a founder, or the configuration file of a `noria node`.
    settings
        The content of that file, or None for a folder.
    """

    path: Path
    settings: NodeConfig | None = None

    @cached_property
    def node(self) -> NodeFolder:
        """The node's data. In a local network's folder, it is that of the miner which takes agents."""
        if self.settings is not None:
            return NodeFolder(self.settings.data_dir)
        return next(iter(fleet_nodes(self.path)), NodeFolder(self.path / NODE))

    @property
    def address(self) -> Address | None:
        """The miner's account, if the folder or the file names one."""
        if self.settings is not None:
            return parse_address(self.settings.miner_address) if self.settings.miner_address else None
        return next((Address(each.address) for each in Keystore(self.path / ACCOUNT).list()), None)

    @cached_property
    def chain(self) -> MinerChain | None:
        """The miner's chain, or None if nothing readable names it, as in a backup of only the keys."""
        if (file := read_stored(self.node.path / FILE_NAME)) is not None:
            return MinerChain(file.spec.name, file.genesis_root, file.rpc_urls)
        for path in filter(None, (self.node.path / SPEC_FILE, self.settings.spec if self.settings else None)):
            with suppress(SpecError):
                spec = ChainSpec.load(path, is_stored=True)
                return MinerChain(spec.name, genesis_root_of(spec))
        return None

    @property
    def start_command(self) -> str:
        """The command that starts this miner, quoted for a message."""
        if self.settings is not None:
            return f"`noria node --config {self.path}`"
        verb = "network up" if (self.path / GROUP_SETTINGS).exists() else "mine"
        return f"`noria {verb} --dir {self.path}`"

    def account(self) -> PrivateKey:
        """Decrypt the key of the miner's account, or raise `BadArgument` or `AccountError`."""
        return read_account(self.path) if self.settings is None else configured_account(self.path)

    def signing_key(self) -> BlsSecretKey:
        """Decrypt the key for blocks and votes, or raise `BadArgument` or `KeystoreError`."""
        if self.settings is None:
            return read_keystore(self.path / KEY, read_password_file(self.path / PASSWORD))
        if self.settings.miner_keystore is None or self.settings.password_file is None:
            raise BadArgument(f"{self.path} has no miner_keystore: pass the file of a miner's node")
        return read_keystore(self.settings.miner_keystore, read_password_file(self.settings.password_file))

    def peer_id(self) -> str:
        """Return the peer id of the miner's node. If it has none yet, create the one that it will use."""
        return peer_id(self.node.seed())

    async def own_url(self) -> str | None:
        """Return the RPC URL of the miner's own node, or None if it does not answer."""
        if (recorded := self.node.read_address()) is None:
            return None
        with suppress(ChainAccessError):
            async with self._access([recorded.rpc]) as access:
                # A killed node leaves its file behind, and another node may have its port by now.
                status = await access.ask("noria_status", kind=dict)
                if recorded.peer_id in (None, status.get("peerId")):
                    return recorded.rpc
        return None

    async def connect(self, node: str | None = None) -> RpcAccess:
        """Connect to `node`, or else to the best node of the miner's chain. The caller closes the result.

        The order is the miner's own node, the servers in its folder, and the user's other nodes. A node
        whose newest block is old serves only if no other is better, as on a halted chain.

        Raises
        ------
        NoServer
            If no node of this chain answers.
        """
        stale: list[str] = []
        reasons = []
        for urls in filter(None, [find_nodes(node)] if node else self._servers()):
            access = self._access(urls)
            try:
                if await is_current(await access.start()):
                    return access
                stale.append(access.url)
            except ChainAccessError as error:
                reasons.append(str(error))
            await access.close()
        if stale:
            return await self._access(stale).start()
        name = "" if self.chain is None else f" {self.chain.name}"
        raise NoServer(
            f"no node answers for the chain{name} of {self.path} ({'; '.join(reasons) or 'none is known'}): "
            f"start the miner with {self.start_command}, or name a node of that chain with --node"
        )

    def _access(self, urls: list[str]) -> RpcAccess:
        return RpcAccess(*urls, genesis_root=None if self.chain is None else self.chain.genesis_root)

    def _servers(self) -> list[list[str]]:
        own = [] if (recorded := self.node.read_address()) is None else [recorded.rpc]
        if self.chain is None:
            # Nothing could tell the chains apart, so there must be no second choice.
            return [own or find_nodes()]
        others: list[str] = []
        # A mistake in the user's default network is no concern of this miner.
        with suppress(NoNode):
            others += find_nodes()
        with suppress(SavedNetworkError):
            if (saved := load_network()) is not None and saved.genesis_root == self.chain.genesis_root:
                others += saved.rpc_urls
        others += [url for urls in local_networks().values() for url in urls]
        listed = list(self.chain.servers)
        # A member knows the machine that has invited it. Damaged settings must not keep it from its bond.
        with suppress(OperationError):
            if (member := load_member(self.path)) and (sponsor := member.sponsor()):
                listed += sponsor.urls
        return [own, listed, [url for url in others if url not in own + listed]]


def configured_account(config: Path) -> PrivateKey:
    """Decrypt the miner's account that a node's configuration file names, or raise `BadArgument`."""
    from noria.node.services.market import account_key

    with bad_argument(InvalidConfiguration):
        settings, _ = load_config(config, os.environ, {"mine_jobs": True})
    account = account_key(settings)
    if account is None:
        raise BadArgument(f"{config} has no miner_account_keystore: pass the file of a miner's node")
    return account


def miner_at(path: Path) -> LocalMiner:
    """Return the miner of a folder, or of a local network's configuration file."""
    return LocalMiner(path, None if path.is_dir() else load_config(path, {}, {})[0])


def miner_with(address: Address) -> LocalMiner | None:
    """Return the one of this user's miners that has an account."""
    return next((miner for miner in map(LocalMiner, known_folders()) if miner.address == address), None)


async def is_current(access: RpcAccess, slots: int = STALE_SLOTS) -> bool:
    """Return whether a node's newest block is at most some slots old, plus the pause of a stalled group."""
    age = (time.time() - (await access.head()).timestamp) / access.facts.number("slot_seconds")
    if slots < age <= slots + IDLE_PAUSE_SLOTS:
        # A development node has no such method, and a gateway may refuse it.
        with suppress(ChainAccessError):
            return bool((await access.ask("noria_status", kind=dict)).get("stall"))
    return age <= slots
