"""The node's side of a driver's network: it leads the jail's names to members' peer ports, and nowhere else.

A member writes its own contact card, and could name any service that this machine reaches. So an address
counts only once the member's node has answered there in a handshake.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, replace
from math import inf
from pathlib import Path
from time import monotonic
from typing import Final

from noria.bindings.access import ChainAccess, ChainAccessError
from noria.bindings.market.views import read_miner_terms
from noria.bindings.members import read_members
from noria.execution.spec.chain_spec import ChainSpec
from noria.jail.connections.destinations import PinnedHost, parse_destinations
from noria.jail.connections.policy import ConnectionPolicy
from noria.network.config import TransportConfig
from noria.network.discovery.peer_lists import SocketAddress, socket_of
from noria.network.discovery.probe import probe
from noria.network.errors import DialFailed, TransportError
from noria.network.member_names import MEMBERS_ENTRY, label_of, member_address
from noria.network.peers import PeerId
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.concurrency.staggered import AllFailed, first_success
from noria.primitives.disk.files import write_atomically
from noria.primitives.types import Address

PROOF_SECONDS: Final = 30.0
"""How long a proven address counts. Another program may get the port once a member has stopped."""
FAILURE_SECONDS: Final = 2.0
"""The pause after a search without a result, so that a script cannot make the node dial without end."""


@dataclass(slots=True)
class _Search:
    """The latest search for a member's address. It runs, or its result counts, until `expires_at`."""

    task: asyncio.Task[PinnedHost | None]
    expires_at: float = inf


class MemberFinder:
    """Finds the proven address of a member's node. Create it in the node's event loop.

    `config` is that of the node's transport. All drivers share the proofs, and a member has at most one
    search at a time.
    """

    def __init__(
        self, access: ChainAccess, config: TransportConfig, clock: Callable[[], float] = monotonic
    ) -> None:
        self._access = access
        self._config = config
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._tasks = BackgroundTasks("member-finder")
        self._reading = asyncio.Lock()
        self._head: object = None
        self._members: dict[str, tuple[Address, str]] = {}
        self._searches: dict[str, _Search] = {}

    def policy(self, owners: ConnectionPolicy) -> ConnectionPolicy:
        """Return the rules for a driver's jail: the owner's, and the members' names. No call may get them."""

        async def find_member(label: str) -> PinnedHost | None:
            # The relay has a thread of its own.
            return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(self.find(label), self._loop))

        entries = (*owners.allowed.entries, *parse_destinations(MEMBERS_ENTRY))
        return replace(owners, allowed=replace(owners.allowed, entries=entries), find_member=find_member)

    async def find(self, label: str) -> PinnedHost | None:
        """Return the host and port of the member with a label; None if there is none, or it is silent."""
        await self._read_members()
        if (member := self._members.get(label)) is None:
            return None
        search = self._searches.get(label)
        if search is None or search.expires_at <= self._clock():
            search = self._searches[label] = _Search(self._tasks.spawn(self._prove(*member)))
            search.task.add_done_callback(lambda _: self._on_result(search))
        # Other connections may wait for the same search.
        return await asyncio.shield(search.task)

    async def close(self) -> None:
        """Stop all searches."""
        await self._tasks.stop()

    async def _read_members(self) -> None:
        """Read the members once for each block. An unreadable chain leaves the last list."""
        async with self._reading:
            try:
                if (head := await self._access.head()) == self._head:
                    return
                miners = await read_members(self._access) or ()
                terms = [await read_miner_terms(self._access, miner) for miner in miners]
            except ChainAccessError:
                return
            self._head = head
            self._members = {label_of(each.peer): (each.miner, each.peer) for each in terms if each}
            self._searches = {label: each for label, each in self._searches.items() if label in self._members}

    def _on_result(self, search: _Search) -> None:
        task = search.task
        is_proven = not task.cancelled() and task.exception() is None and task.result() is not None
        search.expires_at = self._clock() + (PROOF_SECONDS if is_proven else FAILURE_SECONDS)

    async def _prove(self, miner: Address, peer: str) -> PinnedHost | None:
        async def shake_hands(place: SocketAddress) -> PinnedHost:
            async with probe(self._config, place.text(PeerId(peer))) as (_, answering):
                if answering != peer:
                    raise DialFailed("another node answers")
                return str(place.ip), place.port

        try:
            contact = await self._access.contact(miner)
            places = dict.fromkeys(filter(None, map(socket_of, contact.addresses if contact else ())))
            return await first_success(list(places), shake_hands, TransportError)
        except (AllFailed, ChainAccessError):
            return None


def write_network(folder: Path, spec: ChainSpec, own_peer: str) -> None:
    """Write the folder from which a driver's light client starts. It holds nothing secret.

    It names only this node, which runs whenever the driver does, and tells the client of the others.
    """
    folder.mkdir(exist_ok=True)
    # The jail's user may be another than the node's.
    folder.chmod(0o755)
    for name, data in ("chain.json", spec.to_json()), ("peers", f"{member_address(own_peer)}\n".encode()):
        write_atomically(folder / name, data, sync="nothing", mode=0o644)
