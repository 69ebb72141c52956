"""A running member's answer to invitations."""

from __future__ import annotations

import time
from contextlib import suppress

from noria.bindings.miner_list import read_miner_peers
from noria.network.discovery.outbound import named_peer
from noria.network.names import has_name
from noria.node.full import FullNode
from noria.node.group import messages
from noria.node.group.errors import WrongCode
from noria.node.group.invitation import GroupKeys
from noria.node.group.invited_requests import answer_invited
from noria.node.group.issued import IssuedInvitations
from noria.node.group.messages import Hello, Machine, Refused, Reply, Request, Running, Welcome
from noria.node.group.ports import machine_name


class Reception:
    """The service with which a running member answers invited machines and other members.

    It gives them the specification and some peers. `keys` are the group's, and `port` is the node's port for
    peers.
    """

    def __init__(
        self, node: FullNode, keys: GroupKeys, port: int, issued: IssuedInvitations, *, native: bool = False
    ) -> None:
        self._node = node
        self._keys = keys
        self._issued = issued
        self._native = native
        self._machine = Machine(node.config.machine_name or machine_name(), node.transport.peer_id, port)
        self._spec = node.spec.to_json()

    async def answer(self, message: bytes) -> bytes:
        """Return the sealed reply to a sealed request. Raise `WrongCode` or `StoreUnusable`."""
        with suppress(WrongCode):
            return await messages.answer(self._keys, message, self._reply)
        return await answer_invited(self._issued, self._keys, message, self._reply)

    async def _reply(self, request: Request) -> Reply:
        if not isinstance(request, Hello):
            return Refused("the network has started: run this command again")
        node = self._node
        # The invited machine will believe these nodes, and any stranger can be a peer.
        miners = await read_miner_peers(node.access)
        peers = [info for info in node.discovery.nodes() if info.peer in miners]
        connected = {info.peer for info in peers}
        addresses = [
            text for text in node.config.bootstrap if has_name(text) and named_peer(text) in connected
        ]
        # A name may resolve only on this member's network, so the IP addresses follow.
        addresses += [
            f"{address.partition('/p2p/')[0]}/p2p/{info.peer}"
            for info in peers
            for address in ((info.address,) if info.outbound else info.listens[:2])
        ]
        running = Running(
            self._spec,
            node.chain.rules.genesis_root,
            tuple(addresses[: messages.PEERS_MAX]),
        )
        return Welcome(
            node.spec.name, messages.VERSION, time.time(), self._machine, running=running, native=self._native
        )
