"""`noria.bindings.access.ChainAccess` over the peer-to-peer network, with proofs of the nodes' answers."""

from __future__ import annotations

import asyncio
import copy
import math
import secrets
import statistics
import time
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import asdict
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final, Self

from noria._core import Header
from noria.account.machines.known import recall_names
from noria.account.providers.light.folder import (
    PEERS_MAX,
    Memory,
    NetworkFolder,
    peer_of,
    read_folder,
    state_folder,
)
from noria.account.providers.light.nodes import Node, Nodes
from noria.account.providers.light.reads import ProvenReads
from noria.account.providers.light.tracker import ChainTracker
from noria.account.providers.light.transactions import Transactions
from noria.account.providers.node_errors import CallFailed
from noria.account.providers.rpc_access import ChainFacts
from noria.bindings.access import ChainAccessError, EventLog, Head, MinerContact, TransactionResult
from noria.bindings.attestation_registry import read_enclave
from noria.bindings.market.views import read_miner_terms
from noria.bindings.members import read_members
from noria.consensus.parameters import weight_rules
from noria.execution.fees import DEFAULT_TIP, capped_tip
from noria.execution.spec.forks import SCIENCE
from noria.light.errors import FalseProof
from noria.light.messages import Contact, GetContact, GetLogs, Logs
from noria.market.requester.machine_names import show_peers
from noria.network.config import TransportConfig
from noria.network.discovery.cards import ContactCard, decode_page, encode_page_request, is_signed
from noria.network.discovery.peer_lists import SocketAddress, socket_of
from noria.network.errors import ProtocolUnsupported, RequestRefused
from noria.network.joining.steps import steps_protocol
from noria.network.light import CLIENT_AGENT, light_protocol
from noria.network.peers import PeerId
from noria.network.topics import chain_topics, protocol_specs
from noria.network.transport import Transport, TransportProtocol
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.keys import PrivateKey
from noria.primitives.types import ZERO_ADDRESS, Address, Hash32, Wei
from noria.primitives.voice import LOGGER
from noria.work.runtimes import NAMES, pinned

REMOVED: Final = 4444
"""The JSON-RPC error code for pruned history."""
AHEAD_BLOCKS: Final = 2
"""So many blocks after the confirmed one are read ahead. Confirmation rarely advances further in one step."""
RENEW_SECONDS: Final = 600.0
"""Time between two readings of a group's members. They change rarely, and each costs a proof."""


class LightAccess:
    """A view of a chain in which every value that decides a result or a payment is proven.

    Its head is the newest *confirmed* block (`noria.light.headers`), which trails the nodes' heads. Create it
    with `open`, and use it on that event loop. In a group without finality, the head is a named node's.

    Parameters
    ----------
    network, memory
        The trusted folder, and the files that speed up the next start.
    transport
        A transport for this object alone, which `close` closes.
    warn
        Receives one line for each node that lies, and for each that the client begins to believe.
    wall
        Returns the time in Unix seconds.

    Attributes
    ----------
    url
        The network's folder, in the form that ``--node`` takes.

    Examples
    --------
    >>> async def example(folder: Path) -> int:
    ...     async with await LightAccess.open(folder) as access:
    ...         return (await access.head()).number
    """

    def __init__(
        self,
        network: NetworkFolder,
        memory: Memory,
        transport: TransportProtocol,
        warn: Callable[[str], None],
        wall: Callable[[], float] = time.time,
    ) -> None:
        self._network = network
        self._memory = memory
        self._rules = network.rules
        self._wall = wall
        self.url = str(network.path)
        self.facts = _facts(network, int(wall()))
        self.chain_id = network.spec.chain_id
        self.genesis_root = network.rules.genesis_root
        self.nodes = Nodes(transport, self.genesis_root, network.peers, warn)
        self._tracker = ChainTracker(network, memory, self.nodes, wall)
        self._reads = ProvenReads(self.nodes, network.verifier)
        self._transactions = Transactions(self.nodes, self._tracker, self._reads, self.chain_id)
        self._held: Header | None = None
        self._held_until = 0.0
        self._tasks = BackgroundTasks("light-access")

    @classmethod
    async def open(cls, folder: Path, warn: Callable[[str], None] = LOGGER.warning) -> Self:
        """Read a network's folder and reach the chain's head.

        Raises
        ------
        NoNode, SpecError, InvalidCheckpoint
            If a file in the folder is unusable.
        ChainAccessError
            If no node proves a recent head.
        """
        network = await asyncio.to_thread(read_folder, folder)
        root = network.rules.genesis_root
        shared = protocol_specs(chain_topics(root), network.spec.parameters)
        protocols = (light_protocol(root), steps_protocol(root), *shared)
        config = TransportConfig(root.hex(), CLIENT_AGENT, protocols=protocols, listen=(), peers_wanted=0)
        transport = await Transport.start(secrets.token_bytes(32), config)
        return await cls(network, Memory(state_folder(root)), transport, warn).start()

    async def start(self) -> Self:
        """Reach the chain's head, or close and raise `ChainAccessError`."""
        if self._rules.is_group:
            # The first warnings come before any proof, so they need the names of an earlier run.
            recall_names(self.genesis_root)
            founders = self._network.spec.miners
            show_peers({each.address: each.peer_id.decode(errors="replace") for each in founders})
            show_peers(self._memory.miners())
        try:
            await self._tracker.start()
        except BaseException:
            await self.close()
            raise
        if self._rules.is_group:
            self._tasks.spawn(self._keep_members())
        return self

    async def _keep_members(self) -> None:
        """Renew the named nodes, so that the client outlives the machines that its folder lists."""
        listed = set(map(peer_of, self._network.peers))
        while True:
            if self._tracker.has_newest_anchor and set(map(peer_of, self.nodes.worth_saving())) - listed:
                with suppress(ChainAccessError):
                    peers = await self._final_members()
                    self.nodes.members = list(peers.values())
                    self._memory.save_members(self.nodes.members)
                    self._memory.save_miners(peers)
                    show_peers(peers)
            await asyncio.sleep(RENEW_SECONDS)
            # After a rest, the nodes may have pruned the state of the checkpoint that this client knows.
            await self._tracker.next_chain(self._tracker.chain)

    async def _final_members(self) -> dict[Address, PeerId]:
        """Return the members' nodes in the final state. Before the fork ``native``, only founders count."""
        final = self._view(await self._reads.header(self._tracker.chain.base.payload_hash), math.inf)
        miners = await read_members(final)
        if miners is None:
            miners = [founder.address for founder in self._network.spec.miners]
        terms = [await read_miner_terms(final, miner) for miner in miners[:PEERS_MAX]]
        return {each.miner: PeerId(each.peer) for each in terms if each is not None and each.peer.isalnum()}

    def run_until_closed(self, work: Coroutine[Any, Any, None]) -> None:
        """Start a task that `close` cancels."""
        self._tasks.spawn(work)

    def watch(self, account: Address) -> None:
        """Fetch the account's proof for each block ahead of its confirmation, so that few reads must wait."""
        self._tasks.spawn(self._read_ahead(account))

    async def _read_ahead(self, account: Address) -> None:
        chain = self._tracker.chain
        while True:
            links = (chain.at(chain.confirmed.height + ahead) for ahead in range(AHEAD_BLOCKS + 1))
            blocks = [link.payload_hash for link in links if link is not None]
            await asyncio.gather(*(self._reads.read_ahead(block, account) for block in blocks))
            chain = await self._tracker.next_chain(chain)

    def rest(self, seconds: float) -> None:
        """See `RestingAccess`."""
        self._tracker.rest(seconds)

    async def close(self) -> None:
        """Close the connections."""
        await self._tasks.stop()
        await self._tracker.close()
        await self.nodes.close()
        await self.nodes.transport.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    # ------------------------------------------------------------ blocks

    @property
    def slot(self) -> int:
        """The current slot by this machine's clock."""
        return self._slot_at(self._wall())

    def _slot_at(self, seconds: float) -> int:
        return max(0, int(seconds) - self._rules.genesis_seconds) // self._rules.parameters.slot_seconds

    @property
    def _observed_epoch(self) -> int:
        """The current epoch, or the one in which a rest began. A resting client knows nothing later."""
        return self._slot_at(self._tracker.rests_since or self._wall()) // self._rules.parameters.epoch_slots

    @property
    def confirmation_blocks(self) -> int:
        """How far the confirmed block trails the newest one."""
        return self._tracker.chain.head.height - self._tracker.chain.confirmed.height

    @property
    def confirmation_seconds(self) -> int:
        """The usual time for that many blocks. Their real age may include a pause of the whole network."""
        parameters = self._rules.parameters
        slots = self.confirmation_blocks * parameters.win_denominator // parameters.win_numerator
        return slots * parameters.slot_seconds

    @property
    def finality_lag_epochs(self) -> int:
        """The age of the last checkpoint that is proven final."""
        return self._observed_epoch - self._tracker.chain.anchor.checkpoint.epoch

    @property
    def reported_lag_epochs(self) -> int:
        """The age of the last checkpoint that most nodes call final, with or without proof."""
        return self._observed_epoch - self._tracker.reported_epoch

    async def head(self) -> Head:
        """Return the newest confirmed block."""
        return _head(await self._confirmed())

    async def wait_head(self, after: int, timeout_seconds: float) -> Head:
        """Return the head once its number exceeds ``after``, or the current head after the timeout."""
        await self._tracker.wait_above(after, timeout_seconds)
        return await self.head()

    @property
    def is_group(self) -> bool:
        """Whether the chain is a group's."""
        return self.facts.is_group

    async def finalised_number(self) -> int:
        """Return the number of the last block that is proven final."""
        return (await self._tracker.current()).base.height

    async def block(self, number: int) -> Head | None:
        """Return the head, the final block or one of the last 8,191. Any other number may give None."""
        header = await self._reads.header_at(await self._tracker.current(), number)
        return None if header is None else _head(header)

    async def held(self, seconds: float) -> Self:
        """Return a view that reads at the present head for so many seconds. It closes with this one."""
        return self._view(await self._confirmed(), seconds)

    def _view(self, header: Header, seconds: float) -> Self:
        view = copy.copy(self)
        view._held = header
        view._held_until = self._wall() + seconds
        return view

    async def _confirmed(self) -> Header:
        if self._held is not None and self._wall() < self._held_until:
            return self._held
        return await self._reads.header((await self._tracker.current()).confirmed.payload_hash)

    # ------------------------------------------------------------ state

    async def call(self, to: Address, data: bytes, *, sender: Address | None = None, value: int = 0) -> bytes:
        """Run a call on the head's proven state; raise `CallReverted` if it reverts."""
        return await self._reads.call(await self._confirmed(), sender or ZERO_ADDRESS, to, data, value)

    async def estimate_gas(self, sender: Address, to: Address, data: bytes, value: int) -> int:
        """Return the gas that a transaction would need; raise `CallReverted` if it would fail."""
        return await self._reads.estimate_gas(await self._confirmed(), sender, to, data, value)

    async def balance(self, account: Address) -> Wei:
        """Return an account's balance."""
        return Wei((await self._reads.account(await self._confirmed(), account)).balance)

    def unlocking(self, key: PrivateKey, needed: int) -> AbstractAsyncContextManager[None]:
        """See `UnlockingAccess`."""
        from noria.market.requester.lifecycle.unlocking import unlocking

        return unlocking(self, self.facts.parameters, key, needed)

    async def mined_nonce(self, account: Address) -> int:
        """Return how many transactions of an account are in confirmed blocks."""
        return (await self._reads.account(await self._confirmed(), account)).nonce

    async def final_nonce(self, account: Address) -> int:
        """Return how many transactions of an account are in final blocks."""
        header = await self._reads.header((await self._tracker.current()).base.payload_hash)
        return (await self._reads.account(header, account)).nonce

    async def contact(self, miner: Address) -> MinerContact | None:
        """Return a miner's proven peer id with its addresses; None if it is not registered."""
        terms = await read_miner_terms(self, miner) or await read_enclave(self, miner)
        if terms is None:
            return None
        return await find_contact(self.nodes, self.genesis_root, miner, PeerId(terms.peer))

    # ------------------------------------------------------------ transactions

    async def nonce(self, account: Address) -> int:
        """Return the next nonce, counting pending transactions."""
        return await self._transactions.nonce(account)

    async def send(self, raw: bytes) -> Hash32:
        """Send a signed transaction; raise `TransactionRefused` if it is provably invalid."""
        return await self._transactions.send(raw)

    async def result(self, transaction: Hash32) -> TransactionResult | None:
        """Return the result of a transaction that this object has sent; None until it is confirmed."""
        return await self._transactions.result(transaction)

    # ------------------------------------------------------------ without proof

    async def tip(self) -> int:
        """Return the nodes' median tip in wei per gas, limited to the base fee or else `DEFAULT_TIP`."""
        tips = [node.tip for node in self.nodes.active if node.tip is not None]
        return max(1, capped_tip(statistics.median_low(tips or [DEFAULT_TIP]), (await self.head()).base_fee))

    async def logs(
        self,
        addresses: Sequence[Address],
        topics: Sequence[Sequence[Hash32] | None],
        first: int,
        last: int,
    ) -> list[EventLog]:
        """Return the events that any node reports. They are only hints: confirm each with `call`."""
        await self._tracker.wake()
        query = GetLogs([*addresses], [None if each is None else [*each] for each in topics], first, last)
        answers = await self.nodes.gather(lambda node: self.nodes.request(node, query, Logs))
        if (oldest := min(answer.first_block for answer in answers)) > max(first, 1):
            raise CallFailed("a search for events", REMOVED, f"it keeps blocks from {oldest}", None)
        found = (
            EventLog(Address(address), tuple(map(Hash32, names)), data, number, Hash32(transaction))
            for answer in answers
            for address, names, data, number, transaction in answer.logs
            if address in addresses and first <= number <= last and _has_topics(names, topics)
        )
        return sorted(dict.fromkeys(found), key=lambda log: log.block_number)


def _has_topics(found: Sequence[bytes], wanted: Sequence[Sequence[Hash32] | None]) -> bool:
    """Return whether an event's topics match a filter, as in ``eth_getLogs``."""
    return len(found) >= len(wanted) and all(
        not choices or topic in choices for topic, choices in zip(found, wanted, strict=False)
    )


def _head(header: Header) -> Head:
    return Head(header.number, Hash32(header.hash), header.timestamp, header.next_base_fee())


def _facts(network: NetworkFolder, now_seconds: int) -> ChainFacts:
    spec = network.spec
    names: dict[bytes, str] = {pinned(name).program_id: name for name in NAMES}
    # The folder may predate the fork that raises this bound, and miners that apply it must not be banned.
    widest = weight_rules(spec.parameters, large_inputs=True)
    current = weight_rules(spec.parameters, large_inputs=spec.is_active(SCIENCE, now_seconds))
    return ChainFacts(
        chain_id=spec.chain_id,
        genesis_root=network.rules.genesis_root,
        parameters=asdict(spec.parameters) | {"input_bytes_max": widest.input_bytes_max},
        programs={
            names.get(program, f"0x{program.hex()[:16]}"): Hash32(program) for program in spec.programs
        },
        input_limit=current.input_bytes_max,
        is_group=spec.is_group,
    )


# Finds a miner's addresses. A wrong address only costs time, because the handshake proves the peer ID.


ADDRESSES_MAX: Final = 8


async def find_contact(nodes: Nodes, genesis_root: Hash32, miner: Address, peer: PeerId) -> MinerContact:
    """Return the newest card that the registered `peer` has signed, followed by the nodes' own hints."""
    cards: list[ContactCard] = []

    async def ask(node: Node) -> list[str]:
        # This query also makes the node look for a card that it lacks.
        hints = await nodes.request(node, GetContact(miner), Contact)
        with suppress(RequestRefused, ProtocolUnsupported):
            page = await nodes.transport.request(node.peer, nodes.topics.cards, encode_page_request(miner, 1))
            for card in decode_page(page, miner, 1):
                if not is_signed(card, genesis_root):
                    raise FalseProof(f"it sent a forged contact card of miner 0x{card.miner.hex()}")
                if (card.miner, card.peer) == (miner, peer):
                    cards.append(card)
        return [at.text(peer) for at in map(socket_of, hints.addresses) if at and node.may_name(at)]

    def is_usable(address: SocketAddress) -> bool:
        is_local = all(node.is_loopback for node in nodes.active) and bool(nodes.active)
        return address.is_routable and (is_local or not address.ip.is_loopback)

    # In turns, so that no node's hints can displace those of the others.
    hints = [hint for turn in zip_longest(*await nodes.gather(ask)) for hint in turn if hint]
    card = max(cards, key=lambda card: card.milliseconds, default=ContactCard(miner, peer, 0, ()))
    signed = [address.text(peer) for address in card.addresses if is_usable(address)]
    relays = tuple(relay.address.text(relay.peer) for relay in card.relays if is_usable(relay.address))
    return MinerContact(peer, tuple(dict.fromkeys([*signed, *hints]))[:ADDRESSES_MAX], relays)
