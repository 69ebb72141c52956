"""Sync against a fake chain: forks, stalling peers and the number of requests."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast

import pytest

from noria.chain.blocks.import_queue import ReceivedBlock
from noria.chain.consensus_chain import ConsensusChain
from noria.chain.validation_outcome import AlreadyKnown, Ignored, ValidationOutcome
from noria.consensus.fork_choice import BlockNode
from noria.consensus.validity import Accepted, Postponed, Rejected
from noria.consensus.votes.messages import Checkpoint
from noria.network.discovery.outbound import OutboundPolicy
from noria.network.errors import PeerNotConnected
from noria.network.messages import ForkId, PeerStatus, decode_range, encode_blocks, encode_status
from noria.network.peers import PeerEventKind, PeerId
from noria.network.topics import protocol_specs, topic_specs
from noria.network.transport import Request
from noria.node.full import FullNode
from noria.node.sync import ranges
from noria.node.sync import service as sync_module
from noria.node.sync.peer_heads import BACKOFF_SECONDS, DIVERGED_SECONDS
from noria.node.sync.ranges import CHUNK, CHUNKS_AHEAD
from noria.node.sync.service import STATUS_SECONDS, Sync
from noria.primitives.hashes import blake3
from noria.primitives.types import Hash32
from tests.chain.harness import PARAMETERS
from tests.network.memory import MemoryNetwork
from tests.network.slow_line import MEGABIT, SlowLine
from tests.node.networked import TOPICS
from tests.virtual_time import run_virtually

GENESIS = Hash32(b"\x01" * 32)
FINAL = 100
OWN = PeerId("own")


def made(height: int, parent: Hash32, word: str) -> bytes:
    """A fake block: its height, its parent and a word that names its branch or its fault."""
    return f"{height} {parent.hex()} {word}".encode()


def root_of(data: bytes) -> Hash32:
    return Hash32(blake3(data))


def line(first: int, last: int, parent: Hash32, word: str) -> list[bytes]:
    """Consecutive fake blocks."""
    found: list[bytes] = []
    for height in range(first, last + 1):
        found.append(made(height, parent, word))
        parent = root_of(found[-1])
    return found


def forked(trunk: Sequence[bytes], fork: int, last: int, word: str) -> list[bytes]:
    """A chain that forks from ``trunk`` above height ``fork``."""
    return [*trunk[:fork], *line(fork + 1, last, root_of(trunk[fork - 1]), word)]


class NullVerifier:
    """A batch verifier that verifies no signatures."""

    async def run(self) -> None:
        await asyncio.Event().wait()

    async def wait_for(self, root: Hash32) -> None: ...

    def add(self, received_blocks: Sequence[ReceivedBlock]) -> None: ...

    def on_imported(self, root: Hash32) -> None: ...


class Chain:
    """A fake consensus chain whose head is the highest block outside the `disliked` branch.

    From height `liked_from` on, the `liked` branch beats all others.
    """

    def __init__(self, blocks: Sequence[bytes], final: int = FINAL) -> None:
        self.rules = SimpleNamespace(genesis_root=GENESIS, parameters=PARAMETERS, is_group=False)
        self.clock = SimpleNamespace(milliseconds=lambda: 0)
        self.execution = SimpleNamespace(defer_sync=self.idle, sync=self.idle)
        self.importer = SimpleNamespace(check=self.check)
        self.store = SimpleNamespace(block=lambda root: self.stored.get(root))
        self.stored: dict[Hash32, SimpleNamespace] = {}
        self.nodes: dict[Hash32, BlockNode] = {}
        self.tree = self
        self.final = Checkpoint(1, root_of(blocks[final - 1]) if final else GENESIS)
        self.final_slot = final
        self.slot = 10**9
        self.disliked = ""
        self.liked, self.liked_from = "", 0
        self.request_missing_block: Any = None
        self.word = "genesis"
        if not final:
            self.nodes[GENESIS] = BlockNode(GENESIS, GENESIS, 0, 0, GENESIS, self.final, self.final)
            self.head = self.get(GENESIS)
        for height, data in enumerate(blocks, 1):
            if height < final:
                self.stored[root_of(data)] = SimpleNamespace(height=height)
            else:
                self.add(self.decode_block(data, ""))

    def __contains__(self, root: Hash32) -> bool:
        return root in self.nodes

    def get(self, root: Hash32) -> Any:
        node = self.nodes.get(root)
        return None if node is None else SimpleNamespace(node=node, root=root)

    def decode_block(self, data: bytes, source: str) -> ReceivedBlock:
        height, parent, word = data.decode().split(maxsplit=2)
        header = SimpleNamespace(parent_root=Hash32(bytes.fromhex(parent)), slot=int(height), word=word)
        return ReceivedBlock(cast(Any, SimpleNamespace(header=header)), root_of(data), data, None, source)

    def add(self, received: ReceivedBlock) -> None:
        header: Any = received.block.header
        parent = self.nodes.get(header.parent_root)
        height = parent.height + 1 if parent else FINAL
        node = BlockNode(
            received.root, header.parent_root, header.slot, height, received.root, self.final, self.final
        )
        self.nodes[received.root] = node
        self.stored[received.root] = SimpleNamespace(height=height)
        if parent is None or self._rank(header.word, height) > self._rank(self.word, self.head.node.height):
            self.head, self.word = self.get(received.root), header.word

    def _rank(self, word: str, height: int) -> tuple[bool, bool, int]:
        return word == self.liked and height >= self.liked_from, word != self.disliked, height

    def mine(self) -> None:
        """Make a block on the head."""
        height = self.head.node.height + 1
        self.add(self.decode_block(made(height, self.head.root, "own"), ""))

    async def idle(self) -> None: ...

    def batch_verifier(self) -> NullVerifier:
        return NullVerifier()

    async def check(self, received: ReceivedBlock, time_milliseconds: int) -> Accepted | Postponed:
        word = cast(Any, received.block.header).word
        missing = {"future": "FromTheFuture", "bare": "InputMissing"}.get(word)
        return Accepted() if missing is None else Postponed(missing, f"{word} block")

    async def import_segment(self, blocks: Sequence[ReceivedBlock]) -> int:
        await asyncio.sleep(0.01)
        for number, received in enumerate(blocks):
            parent = received.block.header.parent_root
            sound = isinstance(await self.check(received, 0), Accepted)
            if received.root in self or parent not in self or not sound:
                return number
            self.add(received)
        return len(blocks)

    async def import_received(self, received: ReceivedBlock) -> ValidationOutcome:
        if received.root in self.nodes:
            return AlreadyKnown()
        if isinstance(await self.check(received, 0), Postponed):
            await asyncio.sleep(60)
            return Ignored("it waited too long")
        self.add(received)
        return Accepted()


class Peer:
    """Serves a chain; `send` may be replaced."""

    def __init__(
        self, network: MemoryNetwork, name: str, chain: list[bytes], claim: int | None = None
    ) -> None:
        self.chain, self.asked, self.name = chain, list[int](), PeerId(name)
        self.claim: Callable[[], int] = lambda: len(self.chain) if claim is None else claim
        self.part: Callable[[int, int], Sequence[bytes]] = lambda first, count: self.chain[first - 1 :][
            :count
        ]
        self.delay = 0.0
        self.transport = network.connect(name)
        self.transport.serve(TOPICS.status, self._status)
        self.transport.serve(TOPICS.range, self._send)

    async def _status(self, request: Request) -> bytes:
        height = self.claim()
        head = root_of(self.chain[height - 1]) if 0 < height <= len(self.chain) else root_of(b"%d" % height)
        return encode_status(PeerStatus(GENESIS, 1, GENESIS, height, height, head, 0, ForkId()))

    async def _send(self, request: Request) -> bytes:
        wanted = decode_range(request.data)
        self.asked.append(wanted.first_height)
        await asyncio.sleep(self.delay)
        return encode_blocks(self.part(wanted.first_height, wanted.count))


class World:
    """A node with a chain, and its peers in connection order."""

    def __init__(self, chain: Chain) -> None:
        self.network = MemoryNetwork(topic_specs(TOPICS, PARAMETERS), protocol_specs(TOPICS, PARAMETERS))
        self.chain, self.peers = chain, list[Peer]()
        self.transport = self.network.connect(OWN)
        self.sync = Sync(self.transport, TOPICS, cast(ConsensusChain, chain))

    def peer(self, chain: list[bytes], claim: int | None = None) -> Peer:
        self.peers.append(Peer(self.network, f"peer{len(self.peers)}", chain, claim))
        return self.peers[-1]

    async def run(self, seconds: float, *, until: int = 0) -> float:
        """Let time pass until the head is at a height; return how long that took."""
        loop = asyncio.get_running_loop()
        begun = loop.time()
        while loop.time() < begun + seconds and not 0 < until <= self.chain.head.node.height:
            await asyncio.sleep(0.1)
        return loop.time() - begun

    async def start(self) -> None:
        # Peers come one after the other, so that the first is the oldest.
        for peer in self.peers:
            self.network.transports.pop(peer.name)
        self.sync.start()
        for peer in self.peers:
            self.network.transports[peer.name] = peer.transport
            await self.sync._ask_status(peer.name)
        assert set(self.sync.peers) == {peer.name for peer in self.peers}

    def score(self, peer: Peer) -> float:
        return sum(score for score, _ in self.transport.scores.get(peer.name, []))


TRUNK = line(1, 1_000, GENESIS, "trunk")


# ------------------------------------------------------------ normal operation


@pytest.mark.parametrize("last", [2, 32, 34, 130, 1_000])
def test_one_request_brings_a_chunk_and_no_request_is_made_twice(last: int) -> None:
    async def story() -> None:
        world = World(Chain([], final=0))
        peers = [world.peer(TRUNK[:last]) for _ in range(3)]
        await world.start()
        await world.run(60, until=last)
        assert world.chain.head.node.height == last
        assert sorted(first for peer in peers for first in peer.asked) == list(range(1, last + 1, CHUNK))
        assert not world.transport.scores
        await world.sync.stop()

    run_virtually(story())


def test_a_response_cut_at_the_size_limit_is_not_penalised(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def story() -> None:
        monkeypatch.setattr(ranges, "ANSWER_BYTES", 350)
        world = World(Chain([], final=0))
        peers = [world.peer(TRUNK[:300]) for _ in range(2)]
        for peer in peers:
            peer.part = lambda first, count: TRUNK[:300][first - 1 :][: min(count, 5)]
        await world.start()
        assert await world.run(60, until=300) < 30
        assert not world.transport.scores
        await world.sync.stop()

    run_virtually(story())


# ------------------------------------------------------------ forks


@pytest.mark.parametrize("fork", [100, 140, 227, 228, 300, 700])
def test_a_node_leaves_its_fork_however_far_that_is_above_its_final_block(fork: int) -> None:
    async def story() -> None:
        world = World(Chain(forked(TRUNK, fork, fork + 1, "own")))
        peer = world.peer(TRUNK[: fork + 100])
        await world.start()
        assert await world.run(60, until=fork + 100) < 20
        assert world.chain.head.root == root_of(TRUNK[fork + 99])
        # One pass from the final block, plus the failed requests before it.
        assert len(peer.asked) <= (fork - FINAL + 100) / CHUNK + 10
        assert not world.transport.scores
        await world.sync.stop()

    run_virtually(story())


def test_blocks_of_its_own_do_not_keep_a_node_on_its_fork() -> None:
    async def story() -> None:
        world = World(Chain(forked(TRUNK, 300, 310, "own")))
        peer = world.peer(TRUNK[:900])
        # The node produces its own next block before 128 blocks have arrived.
        peer.delay = 2.0
        await world.start()

        async def mine() -> None:
            while world.chain.head.root != root_of(TRUNK[world.chain.head.node.height - 1]):
                world.chain.mine()
                await asyncio.sleep(1)

        mining = asyncio.create_task(mine())
        assert await world.run(100, until=899) < 60
        assert world.chain.head.root == root_of(TRUNK[899])
        await mining
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.parametrize(
    ("fork", "blocks_max"), [(FINAL, CHUNK), (FINAL, 5), (110, 1)], ids=["whole", "cut", "single"]
)
def test_a_node_that_leaves_its_fork_waits_for_silent_peers_only_once(
    fork: int, blocks_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        monkeypatch.setattr(ranges, "ANSWER_BYTES", blocks_max * len(TRUNK[FINAL]) - 1)
        world = World(Chain(forked(TRUNK, fork, fork + 2, "own")))
        for _ in range(8):
            world.peer(TRUNK, claim=10**6).delay = 1_000.0
        honest = world.peer(TRUNK[:160])
        honest.part = lambda first, count: honest.chain[first - 1 :][: min(count, blocks_max)]
        await world.start()
        await world.run(12 * 8, until=160)
        assert world.chain.head.root == root_of(honest.chain[-1])
        await world.sync.stop()

    run_virtually(story())


def test_a_slow_peer_cannot_keep_its_turn_by_feigning_forks(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        monkeypatch.setattr(ranges, "ANSWER_BYTES", 1)
        world = World(Chain(TRUNK[: FINAL + 1]))
        bad = world.peer(TRUNK)
        bad.part = lambda first, count: (one_by_one if bad.asked.count(first) > 1 else unlinked)(first, 1)
        bad.asked.append(FINAL + 1)
        bad.delay = 5.0
        world.peer(TRUNK[:160])
        await world.start()
        assert await world.run(60, until=160) < 30
        await world.sync.stop()

    run_virtually(story())


def test_peers_on_its_own_fork_do_not_keep_a_node_there() -> None:
    async def story() -> None:
        own = forked(TRUNK, 150, 320, "own")
        world = World(Chain(own[:310]))
        for last in (312, 320):
            world.peer(own[:last])
        for _ in range(2):
            world.peer(TRUNK[:900])
        await world.start()
        assert await world.run(100, until=900) < 30
        assert not world.transport.scores
        await world.sync.stop()

    run_virtually(story())


def test_a_longer_chain_that_is_not_the_better_one_is_looked_at_once() -> None:
    async def story() -> None:
        chain = Chain(forked(TRUNK, 300, 310, "own"))
        chain.disliked = "trunk"
        world = World(chain)
        peer = world.peer(TRUNK)
        await world.start()
        await world.run(10 * BACKOFF_SECONDS)
        assert chain.head.node.height == 310
        assert len(peer.asked) <= (1_000 - FINAL) / CHUNK + 8
        assert not world.transport.scores
        # A known branch does not put the node behind.
        assert (world.sync.is_behind, world.sync.goal) == (False, 310)
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.long
@pytest.mark.parametrize("last", [400, 700, 899, 900, 901])
def test_a_shorter_chain_that_is_the_better_one_is_found(last: int) -> None:
    async def story() -> None:
        chain = Chain(forked(TRUNK, 150, 900, "own"))
        # Only its last blocks make this branch the better one.
        chain.liked, chain.liked_from = "trunk", last - 5
        world = World(chain)
        own, other = world.peer(forked(TRUNK, 150, 900, "own")), world.peer(TRUNK[:last])
        await world.start()
        begun = asyncio.get_running_loop().time()
        while chain.head.root != root_of(TRUNK[last - 1]):
            assert asyncio.get_running_loop().time() - begun < DIVERGED_SECONDS + STATUS_SECONDS + 20
            await asyncio.sleep(0.1)
        assert (own.asked, world.transport.scores) == ([], {})
        assert len(other.asked) <= (last - FINAL) / CHUNK + 8
        await world.run(10 * BACKOFF_SECONDS)
        assert len(other.asked) <= (last - FINAL) / CHUNK + 8
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.long
def test_a_false_height_does_not_hide_a_better_shorter_chain() -> None:
    async def story() -> None:
        chain = Chain(forked(TRUNK, 150, 400, "own"))
        chain.liked, chain.liked_from = "trunk", 290
        world = World(chain)
        for number in range(8):
            # The peers fail one after another, so that they take turns.
            world.peer(forked(TRUNK, 150, 400, "own"), claim=10**6).delay = 9.0 + number / 10
        world.peer(TRUNK[:300])
        await world.start()
        begun = asyncio.get_running_loop().time()
        while chain.head.root != root_of(TRUNK[299]):
            assert asyncio.get_running_loop().time() - begun < 8 * 25
            await asyncio.sleep(0.1)
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.long
def test_a_peer_with_an_alternating_status_gets_few_requests() -> None:
    async def story() -> None:
        chain = Chain(TRUNK[:400])
        world = World(chain)
        bad, honest = world.peer(TRUNK[:400], claim=10**6), world.peer(TRUNK[:400])
        given, claims = bad.part, [10**6]
        bad.claim = lambda: claims[-1]

        def flip(first: int, count: int) -> Sequence[bytes]:
            # Send unlinked blocks to trigger a sync of the whole branch, then report a known head.
            if first > 400:
                return unlinked(first, count)
            claims.append(400 if claims[-1] != 400 else 10**6 + len(claims))
            return given(first, count)

        bad.part = flip

        async def tell() -> None:
            while True:
                await asyncio.sleep(0.2)
                await world.sync._ask_status(bad.name)

        await world.start()
        telling = asyncio.create_task(tell())
        await world.run(5 * BACKOFF_SECONDS)
        telling.cancel()
        assert len(bad.asked) < 90
        honest.chain = TRUNK[:900]
        assert await world.run(120, until=900) < 100
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.long
@pytest.mark.parametrize("claim", [90, 120, 150])
def test_a_peer_whose_head_never_comes_costs_few_requests(claim: int) -> None:
    async def story() -> None:
        world = World(Chain(TRUNK[:150]))
        bad, honest = world.peer(TRUNK[:80], claim=claim), world.peer(TRUNK[:150])
        await world.start()
        await world.run(10 * BACKOFF_SECONDS)
        # The node ignores a head below its final block.
        assert (len(bad.asked) == 0) == (claim < FINAL)
        assert len(bad.asked) <= 11 * CHUNKS_AHEAD // 2
        honest.chain = TRUNK[:900]
        assert await world.run(60, until=900) < 20
        await world.sync.stop()

    run_virtually(story())


def test_a_near_peers_missing_block_is_fetched_even_if_others_are_far_ahead() -> None:
    async def story() -> None:
        world = World(Chain(TRUNK[:150]))
        far, near = world.peer(TRUNK, claim=10**6), world.peer(TRUNK[:140])
        far.delay = 1_000.0
        await world.start()
        names = [Hash32(bytes([number]) * 32) for number in range(3)]
        for name, source in zip(names, (far.name, near.name, PeerId("stranger")), strict=True):
            world.sync._lookup.request(name, source)
        assert world.sync._lookup._missing == {names[1]}
        await world.sync.stop()

    run_virtually(story())


def test_a_branch_that_is_not_the_better_one_does_not_hide_the_one_that_is() -> None:
    async def story() -> None:
        chain = Chain(forked(TRUNK, 300, 310, "own"))
        chain.disliked = "other"
        world = World(chain)
        world.peer(forked(TRUNK, 200, 1_000, "other"))
        world.peer(TRUNK[:900])
        await world.start()
        assert await world.run(60, until=900) < 30
        assert not world.transport.scores
        await world.sync.stop()

    run_virtually(story())


# ------------------------------------------------------------ stalling peers


def unlinked(first: int, count: int) -> Sequence[bytes]:
    return line(first, first + count - 1, Hash32(b"\x77" * 32), "stray")


def old(first: int, count: int) -> Sequence[bytes]:
    return TRUNK[:count]


def other_heights(first: int, count: int) -> Sequence[bytes]:
    return TRUNK[FINAL : FINAL + count]


def future(first: int, count: int) -> Sequence[bytes]:
    return [made(first, root_of(TRUNK[first - 2]), "future"), *TRUNK[first : first + count - 1]]


def bare(first: int, count: int) -> Sequence[bytes]:
    return [made(first, root_of(TRUNK[first - 2]), "bare"), *TRUNK[first : first + count - 1]]


def known_then_unlinked(first: int, count: int) -> Sequence[bytes]:
    return TRUNK[first - 1 :][:count] if first + count <= 150 else unlinked(first, count)


def one_by_one(first: int, count: int) -> Sequence[bytes]:
    return TRUNK[first - 1 : first]


HOLDING = [unlinked, old, other_heights, future, bare, known_then_unlinked, one_by_one]


@pytest.mark.parametrize("part", HOLDING)
def test_one_peer_does_not_hold_a_node_up(part: Callable[[int, int], Sequence[bytes]]) -> None:
    async def story() -> None:
        world = World(Chain(TRUNK[:150]))
        bad = world.peer(TRUNK, claim=10**6)
        bad.part, bad.delay = part, 5.0
        honest = world.peer(TRUNK)
        await world.start()
        assert await world.run(200, until=1_000) < 60
        assert not world.score(honest)
        # If the fault may be local (clock or fork), the peer gets a backoff but keeps its score.
        assert (world.score(bad) < 0) == (part in (old, other_heights, bare))
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.parametrize("count", [3, 9, 20])
def test_silent_peers_hold_a_node_up_once_each_however_many(count: int) -> None:
    async def story() -> None:
        world = World(Chain(TRUNK[:150]))
        for _ in range(count):
            world.peer(TRUNK, claim=10**6).delay = 1_000.0
        honest = world.peer(TRUNK)
        await world.start()
        # With this many peers, the first backoff ends before the last peer has failed.
        assert await world.run(1_000, until=151) < 12 * (count + 1)
        assert not world.score(honest)
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.parametrize("is_public", [False, True])
def test_silent_inbound_peers_do_not_delay_a_chosen_one(is_public: bool) -> None:
    async def story() -> None:
        world = World(Chain(TRUNK[:150]))
        for _ in range(48):
            world.peer(TRUNK, claim=10**6).delay = 1_000.0
        honest, everybody = world.peer(TRUNK), world.transport.peers
        world.transport.peers = lambda: [
            replace(each, outbound=each.peer == honest.name) for each in everybody()
        ]
        policy = OutboundPolicy(16)
        policy.seeds = frozenset([honest.name] if is_public else [])
        world.sync.use_policy(policy)
        await world.start()
        assert await world.run(100, until=1_000 if is_public else 151) < 10
        assert world.sync.is_behind is not is_public
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.parametrize("is_told_of_loss", [True, False])
def test_a_peer_is_forgotten_even_without_a_disconnect_event(is_told_of_loss: bool) -> None:
    async def story() -> None:
        world = World(Chain(TRUNK[:150]))
        peer = world.peer(TRUNK[:150], claim=10**6)
        await world.start()
        await asyncio.sleep(1)
        assert set(world.sync.peers) == {peer.name}
        world.network.transports.pop(peer.name)
        if is_told_of_loss:
            world.transport.emit(PeerEventKind.LAGGED, OWN)
        await asyncio.sleep(0.1 if is_told_of_loss else STATUS_SECONDS + 0.1)
        assert world.sync.peers == {}
        assert world.sync.goal == 150
        await world.sync.stop()

    run_virtually(story())


def test_a_peer_that_claims_to_be_just_ahead_does_not_slow_sync() -> None:
    async def story() -> None:
        chain = Chain(TRUNK[:150])
        world = World(chain)
        bad = world.peer(TRUNK)
        bad.claim = lambda: chain.head.node.height + 2
        bad.part, bad.delay = one_by_one, 5.0
        world.peer(TRUNK)
        await world.start()

        async def tell() -> None:
            while True:
                await asyncio.sleep(0.2)
                await world.sync._ask_status(bad.name)

        telling = asyncio.create_task(tell())
        assert await world.run(300, until=990) < 100
        telling.cancel()
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.long
def test_what_a_node_cannot_take_of_its_only_peer_costs_few_requests() -> None:
    async def story() -> None:
        for part in HOLDING[:-1]:
            world = World(Chain(TRUNK[:150]))
            bad = world.peer(TRUNK, claim=10**6)
            bad.part = part
            await world.start()
            await world.run(10 * BACKOFF_SECONDS)
            assert len(bad.asked) <= 11 * 16
            await world.sync.stop()

    run_virtually(story())


def test_a_node_whose_only_peer_has_failed_once_does_not_think_that_it_has_caught_up() -> None:
    async def story() -> None:
        chain = Chain(TRUNK[:150])
        world = World(chain)
        peer = world.peer(TRUNK)

        given = peer.part

        def fail_once(first: int, count: int) -> Sequence[bytes]:
            peer.part = given
            return []

        peer.part = fail_once
        await world.start()
        node: Any = SimpleNamespace(sync=world.sync, chain=chain)
        await FullNode._wait_until_synced(node, 5.0)
        # The node waited for the backoff to end and for the remaining blocks.
        assert chain.head.node.height == 1_000
        assert (world.sync.is_behind, world.sync.goal) == (False, 1_000)
        await world.sync.stop()

    run_virtually(story())


def test_a_peer_that_goes_in_the_middle_is_not_blamed_and_asked_again_when_it_is_back() -> None:
    async def story() -> None:
        chain = Chain(TRUNK[:150])
        world = World(chain)
        peer = world.peer(TRUNK)
        given = peer.part

        def go(first: int, count: int) -> Sequence[bytes]:
            peer.part = given
            raise PeerNotConnected(peer.name)

        peer.part = go
        await world.start()
        await world.run(1.0)
        assert len(peer.asked) <= CHUNKS_AHEAD
        assert chain.head.node.height < 150 + CHUNKS_AHEAD * CHUNK
        assert await world.run(2 * BACKOFF_SECONDS, until=1_000) >= BACKOFF_SECONDS - 2.0
        assert (chain.head.node.height, world.score(peer)) == (1_000, 0)
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.parametrize("bootstrap", [(), ("/ip4/127.0.0.1/tcp/1",)])
def test_a_node_is_level_when_it_has_what_its_peers_have(bootstrap: tuple[str, ...]) -> None:
    async def story() -> None:
        chain = Chain(TRUNK[:150])
        world = World(chain)
        config = SimpleNamespace(first_peers=bootstrap, mdns=False)
        node: Any = SimpleNamespace(sync=world.sync, config=config)
        # A node without peers is in sync only if it expects none.
        assert FullNode._is_synced(node) is not bool(bootstrap)
        peer = world.peer(TRUNK)
        peer.delay = 1.0
        await world.start()
        assert not FullNode._is_synced(node)
        await world.run(100, until=1_000)
        assert FullNode._is_synced(node)
        # Any unknown head, however low, may carry a newer justification.
        other = world.peer(forked(TRUNK, 150, 300, "other"))
        await world.sync._ask_status(other.name)
        assert (FullNode._is_synced(node), world.sync.is_behind) == (False, False)
        await world.run(2 * STATUS_SECONDS + 5)
        assert FullNode._is_synced(node)
        config.first_peers, config.mdns = (), True
        assert FullNode._is_synced(node)
        await world.sync.stop()

    run_virtually(story())


def test_a_node_with_a_recent_head_does_not_wait_for_claimed_blocks() -> None:
    async def story() -> None:
        chain = Chain(TRUNK[:150])
        world = World(chain)
        for _ in range(8):
            world.peer(TRUNK, claim=10**6).delay = 9.0
        await world.start()
        node: Any = SimpleNamespace(sync=world.sync, chain=chain)
        waiting = asyncio.create_task(FullNode._wait_until_synced(node, 5.0))
        await asyncio.sleep(1)
        assert not waiting.done()
        chain.slot = chain.head.node.slot + sync_module.TIP_SLOTS
        async with asyncio.timeout(2):
            await waiting
        assert world.sync.is_behind
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.long
@pytest.mark.parametrize("part", [unlinked, future, bare])
def test_a_peer_with_false_claims_does_not_block_mining(
    part: Callable[[int, int], Sequence[bytes]],
) -> None:
    async def story() -> None:
        chain = Chain(TRUNK[:150])
        world = World(chain)
        liar = world.peer(TRUNK, claim=10**6)
        liar.part = part
        await world.start()
        node: Any = SimpleNamespace(sync=world.sync, chain=chain)
        begun = asyncio.get_running_loop().time()
        await FullNode._wait_until_synced(node, 5.0)
        assert asyncio.get_running_loop().time() - begun < 2 * BACKOFF_SECONDS
        # After repeated failures, the peer's claim counts only during a retry.
        behind = 0
        for _ in range(1_000):
            await asyncio.sleep(1)
            behind += world.sync.is_behind
        assert 0 < behind < 250
        assert (world.sync.goal == 150) is not world.sync.is_behind
        await world.sync.stop()

    run_virtually(story())


def test_an_unreliable_peer_counts_as_long_as_it_delivers_blocks() -> None:
    async def story() -> None:
        world = World(Chain(TRUNK[:150]))
        peer = world.peer(TRUNK)
        given, failed = peer.part, list[int]()

        def fail_at_times(first: int, count: int) -> Sequence[bytes]:
            if first >= 151 + 256 * len(failed):
                failed.append(first)
                return []
            return given(first, count)

        peer.part = fail_at_times
        await world.start()
        for times in (1, 2, 3):
            while len(failed) < times:
                await asyncio.sleep(1)
            await asyncio.sleep(1)
            assert world.sync.is_backing_off
            assert world.sync.goal == 1_000
        await world.sync.stop()

    run_virtually(story())


def test_reconnecting_does_not_reset_a_peers_failures() -> None:
    async def story() -> None:
        world = World(Chain(TRUNK[:150]))
        bad = world.peer(TRUNK[:150], claim=10**6)
        await world.start()
        await world.run(2 * BACKOFF_SECONDS + 10)
        behind = 0
        for _ in range(100):
            world.transport.emit(PeerEventKind.DISCONNECTED, bad.name)
            await asyncio.sleep(0.1)
            assert world.sync.peers == {}
            world.transport.emit(PeerEventKind.IDENTIFIED, bad.name)
            await asyncio.sleep(1.9)
            behind += world.sync.is_behind
        # The peer's claim counts only during its retry, once a minute.
        assert (behind <= 4, world.sync.goal) == (True, 150)
        await world.sync.stop()

    run_virtually(story())


def test_a_node_one_block_behind_does_not_wait_long() -> None:
    """After a whole network has stopped, one miner must be the first to continue."""

    async def story() -> None:
        chain = Chain(TRUNK[:150])
        world = World(chain)
        world.peer(TRUNK[:151])
        await world.start()
        node: Any = SimpleNamespace(sync=world.sync, chain=chain)
        begun = asyncio.get_running_loop().time()
        await FullNode._wait_until_synced(node, 5.0)
        assert world.sync.is_behind
        assert asyncio.get_running_loop().time() - begun < 6
        await world.sync.stop()

    run_virtually(story())


def test_a_peer_that_reorganises_meanwhile_is_asked_again_later() -> None:
    async def story() -> None:
        world = World(Chain(TRUNK[:150]))
        peer = world.peer(forked(TRUNK, 250, 500, "first"))
        await world.start()
        await world.run(60, until=170)
        peer.chain = forked(TRUNK, 155, 600, "second")
        assert await world.run(200, until=600) < 2 * BACKOFF_SECONDS
        assert world.chain.head.root == root_of(peer.chain[-1])
        assert not world.transport.scores
        await world.sync.stop()

    run_virtually(story())


# ------------------------------------------------------------ slow lines


@pytest.mark.parametrize("count", [1, 8])
def test_large_blocks_cross_a_slow_line_and_nobody_is_blamed(count: int) -> None:
    async def story() -> None:
        blocks = line(1, 200, GENESIS, "x" * 100_000)
        world = World(Chain([], final=0))
        slow = SlowLine(world.transport, MEGABIT)
        for _ in range(count):
            world.peer(blocks)
        await world.start()
        assert await world.run(600, until=200) < 1.3 * 20e6 / MEGABIT
        assert slow.bytes < 1.2 * 20e6
        assert not world.transport.scores
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("lure", ["height", "fork", "chosen"])
def test_tricklers_hold_a_node_up_once_each(count: int, lure: str) -> None:
    def endless(first: int, blocks: int) -> Sequence[bytes]:
        return unlinked(first, blocks) if lure == "fork" and first > FINAL + 1 else [bytes(100_000)] * blocks

    async def story() -> None:
        world = World(Chain(TRUNK[:150]))
        for _ in range(count):
            world.peer(TRUNK, claim=10**6).part = endless
        tricklers = [peer.name for peer in world.peers]
        SlowLine(world.transport, tricklers=tricklers)
        world.peer(TRUNK)
        if lure == "chosen":
            policy = SimpleNamespace(seeds=tricklers, is_chosen=lambda info: info.peer in tricklers)
            world.sync.use_policy(cast(OutboundPolicy, policy))
        await world.start()
        assert await world.run(400, until=1_000) < 25 * count
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.parametrize("fork", [FINAL, 110], ids=["on a fork", "behind"])
@pytest.mark.parametrize("answer", ["garbage", "unlinked", "future", "known"])
def test_useless_stand_ins_do_not_displace_a_slow_peer(fork: int, answer: str) -> None:
    known = forked(TRUNK, 110, 111, "other")

    def useless(first: int, count: int) -> Sequence[bytes]:
        return {
            "garbage": [b"garbage"],
            "unlinked": unlinked(first, 1),
            "future": [made(first, root_of(TRUNK[109]), "future")],
            "known": [known[first - 1]],
        }[answer]

    class Decoding(Chain):
        def decode_block(self, data: bytes, source: str) -> Any:
            if data == b"garbage":
                return Rejected("InvalidMessage", "it is no block", False)
            return super().decode_block(data, source)

    async def story() -> None:
        world = World(Decoding(TRUNK[:110]))
        world.chain.disliked = "other"
        world.chain.add(world.chain.decode_block(known[-1], ""))
        wanted = forked(TRUNK, fork, 130, "x" * 20_000)
        honest = world.peer(wanted)
        SlowLine(world.transport, tricklers=[honest.name])
        await world.start()
        # The strangers come during the request that brings the wanted blocks.
        await world.run(50 if fork == FINAL else 5)
        requests = len(honest.asked)
        strangers = [world.peer(TRUNK) for _ in range(3)]
        for stranger in strangers:
            stranger.part = useless
            world.transport.emit(PeerEventKind.IDENTIFIED, stranger.name)
        await world.run(70, until=130)
        assert world.chain.head.root == root_of(wanted[-1])
        assert len(honest.asked) == requests
        # Bisecting the ten blocks above the final one takes three more requests.
        assert {len(stranger.asked) for stranger in strangers} == {4 if answer == "unlinked" else 1}
        assert honest.name not in world.transport.scores
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.parametrize("height", [140, 200], ids=["shorter", "longer"])
def test_a_trickler_does_not_keep_a_node_on_its_fork(height: int) -> None:
    async def story() -> None:
        world = World(Chain(TRUNK[:150]))
        world.chain.liked = "better"
        trickler = world.peer(TRUNK, claim=10**6)
        trickler.part = lambda first, count: [bytes(100_000)] * count
        SlowLine(world.transport, tricklers=[trickler.name])
        honest = world.peer(forked(TRUNK, 117, height, "better"))
        await world.start()
        await world.run(30)
        assert world.chain.head.root == root_of(honest.chain[-1])
        assert not world.transport.scores
        await world.sync.stop()

    run_virtually(story())


@pytest.mark.parametrize(("height", "expected"), [(170, []), (300, ["defer", "sync"])])
def test_only_many_new_blocks_defer_flushes(height: int, expected: list[str]) -> None:
    calls = []

    async def story() -> None:
        world = World(Chain(TRUNK[:160]))
        world.chain.execution.defer_sync = lambda: asyncio.sleep(0, calls.append("defer"))
        world.chain.execution.sync = lambda: asyncio.sleep(0, calls.append("sync"))
        world.peer(forked(TRUNK, 159, height, "other"))
        await world.start()
        await world.run(5)
        assert world.chain.head.node.height == height
        assert calls == expected
        await world.sync.stop()

    run_virtually(story())
