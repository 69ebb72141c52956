"""A machine that is about to found or join a group: its keys, its ports and its first work."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Self

from msgspec.structs import replace

from noria.chain.certificates.work_archive import WorkArchive
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.spec.genesis import origin_root
from noria.network.discovery.outbound import named_peer
from noria.network.names import has_name
from noria.network.transport import peer_id
from noria.node.config import NodeConfig
from noria.node.devnet.founding import Founder, first_work, sign_genesis
from noria.node.errors import InvalidConfiguration
from noria.node.group.genesis import PARAMETERS, UNITS
from noria.node.group.messages import PEERS_MAX, Enter, Machine
from noria.node.group.ports import listen, machine_name, start_beacon
from noria.node.storage.data_dir import save_spec
from noria.node.storage.node_folder import NodeFolder
from noria.operate.miner.folder import MineFolder, SavedNetwork
from noria.operate.miner.options import usable_cores
from noria.operate.network.group.folder import Member, command_for, has_chain, save_member
from noria.primitives.errors import BadArgument
from noria.work.folders import compiled_folder
from noria.work.workers import WorkerPool


class Candidate:
    """A machine that is about to found or join a group.

    As an asynchronous context manager, it holds both of the member's ports until the node starts.

    Attributes
    ----------
    member
        The settings, in which the chosen port replaces port 0.
    seat
        The machine's public keys and its port for peers.
    rpc_listener
        The socket on the RPC port.
    """

    def __init__(self, home: MineFolder, member: Member) -> None:
        self.member = member
        self._home = home
        self._node = NodeFolder(home.node)
        self._identity = home.identity()
        self._peer_id = peer_id(self._node.seed())

    async def __aenter__(self) -> Self:
        member = self.member
        identity = self._identity
        with ExitStack() as stack:
            peers = stack.enter_context(listen(member.host, member.port, "--port"))
            self.rpc_listener = stack.enter_context(listen(member.host, member.rpc_port, "--rpc-port"))
            port = peers.getsockname()[1]
            self.member = replace(member, port=port, rpc_port=self.rpc_listener.getsockname()[1])
            name = member.settings.get("machine_name") or machine_name()
            machine = Machine(name, self._peer_id, port)
            self.seat = Enter(b"", machine, identity.account.address, identity.key.public_key)
            stack.callback((await start_beacon(peers, self._peer_id)).close)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._stack.close()

    def save(self, name: str) -> None:
        """Store the settings for the group `name`."""
        self.member = replace(self.member, name=name)
        save_member(self._home.path, self.member)

    async def run_first_work(self) -> None:
        """Run this machine's genesis work, which `sign` needs."""
        with WorkerPool(1, cache=compiled_folder()) as pool:
            self._batch = await asyncio.to_thread(
                first_work, pool, self._identity.account.address, secrets.randbits(32), UNITS, PARAMETERS
            )

    def sign(self, timestamp: int) -> Founder:
        """Sign for a genesis time. Archive the work first, in case this process ends before the result."""
        origin = origin_root(self.member.name, self.member.group_keys().chain_id, timestamp)
        cores = usable_cores(self.member.settings.get("job_workers") or 0)
        founder, batch = sign_genesis(origin, self._batch, self._identity.key, self._peer_id, cores)
        batch.keep(WorkArchive(self._node.work))
        return founder

    def keep(self, spec: ChainSpec, peers: Sequence[str]) -> None:
        """Store the settings and the peers, and then the specification, which completes the folder."""
        saved = self._node.specification(None) if has_chain(self._home.path) else spec
        if not saved.is_same_chain(spec):
            raise BadArgument(f"{self._home.path} holds another chain: choose another folder with --dir")
        self.save(spec.name)
        others = [peer for peer in peers if not peer.endswith(self._peer_id) and _is_address(peer)]
        if has_chain(self._home.path):
            # Another member's invitation must not make this machine forget a host name.
            renamed = {named_peer(peer) for peer in others if has_name(peer)}
            names = filter(has_name, self._home.settings().bootstrap)
            others += [peer for peer in names if named_peer(peer) not in renamed]
        self._home.remember(SavedNetwork(spec.name, others[:PEERS_MAX]))
        if saved != spec:
            # That command needs the members' current addresses, which are now stored.
            raise BadArgument(
                f"this machine has other forks than the group: run {command_for('upgrade', self._home.path)}"
            )
        save_spec(self._node.path, spec)


def _is_address(peer: str) -> bool:
    try:
        NodeConfig(bootstrap=(peer,))
    except InvalidConfiguration:
        return False
    return True
