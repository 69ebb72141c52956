"""A node with all peer-facing services, an honest peer, and strangers that send arbitrary messages.

They run in virtual time on the in-memory network `tests.network.memory`.
"""

from __future__ import annotations

import asyncio
import dataclasses
import random
import re
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Mapping, MutableMapping, Sequence
from concurrent.futures import Executor, Future
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any, Final

import structlog

from noria.chain.certificates.work_archive import WorkArchive
from noria.chain.validation_outcome import Ignored, ValidationOutcome
from noria.chain.validator.duties import ValidatorDuties
from noria.chain.validator.slashing_protection import SlashingProtection
from noria.consensus.sent_block import SentBlock, decode_sent_block, encode_sent_block
from noria.consensus.validity import Postponed, Rejected
from noria.market.messages import (
    decode_answer,
)
from noria.market.miner.context import MinerContext
from noria.market.miner.payment.batch_archive import BatchArchive
from noria.market.miner.service import MinerService
from noria.market.miner.storage.journal import open_journal
from noria.market.miner.storage.uploads import UploadStore
from noria.market.miner.units import ReceiptSigner
from noria.market.protocol import work_protocol
from noria.network.blobs import PROTOCOL as BLOBS
from noria.network.blobs import BlobServer
from noria.network.discovery.outbound import OutboundPolicy
from noria.network.discovery.peer_exchange import PeerExchange
from noria.network.discovery.peer_lists import PeerRecord, SocketAddress, encode_peers
from noria.network.errors import (
    AnswerMalformed,
    DialFailed,
    InvalidAddress,
    PeerNotConnected,
    Refusal,
    RequestRefused,
    TransportError,
)
from noria.network.messages import (
    BLOCKS_MAX,
    decode_blocks,
    encode_blocks,
    encode_status,
)
from noria.network.peers import PeerEventKind, PeerId, PeerInfo
from noria.network.transport import Request, peer_id
from noria.node.bans import BanLogger
from noria.node.gossip import Gossip
from noria.node.programs.files import ProgramFiles, ProgramsMissing, fetch_programs
from noria.node.sync.service import Sync
from noria.primitives.concurrency.background import BackgroundTasks
from noria.work.units.ids import program_id
from noria.work.units.receipts import Status
from noria.work.workers import Outcome
from tests.chain.harness import PARAMETERS, Node, address
from tests.market.miner.fake_chain import DOMAIN, MINER, RULES, FakeChain
from tests.market.miner.fake_chain import ROOT as MARKET_ROOT
from tests.market.miner.world import WEIGHT
from tests.network.memory import MemoryNetwork, MemoryTransport
from tests.node.hostile.forge import BLOCKS, LACKING, STOLEN, Forge, spoiled
from tests.node.networked import TOPICS, Networked, NetworkedNode
from tests.work.modules import ECHO, SPIN

HONEST_MINERS: Final = (0, 1, STOLEN)
OWN_MINER: Final = 2
MINERS: Final = 4
GOSSIP: Final = (TOPICS.blocks, TOPICS.votes, TOPICS.evidence, TOPICS.alarms, TOPICS.transactions)
WORK: Final = work_protocol(MARKET_ROOT)
JOBS: Final = 3
BAN_SCORE: Final = -200.0
DIAL_SECONDS: Final = 10.0
NAME: Final = re.compile(r"[A-Z][A-Za-z]+")
TOO_VAGUE: Final = {"Exception", "ValueError", "KeyError", "TypeError", "RuntimeError", "OverflowError"}


# ---------------------------------------------------------------- failure detection


class Watch:
    """Records failures that no peer may cause: in tasks, validators and request handlers."""

    def __init__(self) -> None:
        self.failures: list[str] = []
        self.findings: Counter[str] = Counter()
        self.answers: Counter[str] = Counter()

    def log(self, _logger: object, method: str, event: MutableMapping[str, Any]) -> Mapping[str, Any]:
        """A structlog processor."""
        if method in ("error", "critical", "exception") or event.get("exc_info"):
            self.failures.append(f"logged: {event}")
        raise structlog.DropEvent

    def loop(self, _loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """The event loop's handler for uncaught exceptions."""
        self.failures.append(f"not caught: {context}")

    def validated(self, topic: str, outcome: ValidationOutcome) -> None:
        """Require a named outcome for a message."""
        self.findings[getattr(outcome, "kind", type(outcome).__name__)] += 1
        named: object
        if isinstance(outcome, Rejected | Postponed):
            named = NAME.fullmatch(outcome.kind) and outcome.kind not in TOO_VAGUE and outcome.message
        else:
            named = not isinstance(outcome, Ignored) or outcome.reason not in ("", "the import failed")
        if not named:
            self.failures.append(f"no name: {outcome} of a message of {topic}")

    def answered(self, protocol: str, error: BaseException | None) -> None:
        """Require a response, or a refusal with a reason."""
        self.answers["answered" if error is None else type(error).__name__] += 1
        if isinstance(error, RequestRefused) and str(error):
            return
        # The requesting peer may have disconnected.
        if error is not None and not isinstance(error, PeerNotConnected):
            self.failures.append(f"no answer to a request of {protocol}: {error!r}")


class WatchedGossip(Gossip):
    """Gossip that reports its validation outcomes to a `Watch`."""

    def __init__(self, watch: Watch, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._watch = watch

    def _validator(self, validate: Callable[[bytes, str], Awaitable[ValidationOutcome]]) -> Any:
        async def watched(data: bytes, source: str) -> ValidationOutcome:
            outcome = await validate(data, source)
            self._watch.validated(validate.__name__, outcome)
            return outcome

        return super()._validator(watched)


# ---------------------------------------------------------------- transports


def attach(memory: MemoryNetwork, transport: MemoryTransport) -> None:
    """Connect a custom transport and notify all peers."""
    memory.transports[transport.peer_id] = transport
    for other in memory.transports.values():
        if other is not transport:
            other.emit(PeerEventKind.IDENTIFIED, transport.peer_id)


class RecordingTransport(MemoryTransport):
    """The honest node's transport, which records its messages for replay."""

    def __init__(self, memory: MemoryNetwork, peer: PeerId) -> None:
        super().__init__(memory, peer)
        self.said: dict[str, deque[bytes]] = {}

    async def publish(self, topic: str, data: bytes) -> bool:
        self.said.setdefault(topic, deque(maxlen=16)).append(data)
        return await super().publish(topic, data)


class Wire(MemoryTransport):
    """The transport of the node under test. Peers have addresses, and a low score leads to a ban."""

    def __init__(self, memory: MemoryNetwork, peer: PeerId) -> None:
        super().__init__(memory, peer)
        self.left: deque[float] = deque(maxlen=999)
        """The times of recent disconnects."""

    def emit(self, kind: PeerEventKind, peer: PeerId) -> None:
        if kind in (PeerEventKind.DISCONNECTED, PeerEventKind.LAGGED):
            self.left.append(asyncio.get_running_loop().time())
        super().emit(kind, peer)

    async def dial(self, address: str) -> PeerId:
        await asyncio.sleep(DIAL_SECONDS)
        if "/p2p/1111" in address:
            raise InvalidAddress(address)
        raise DialFailed("no peer at this address")

    def peers(self) -> Sequence[PeerInfo]:
        return [
            dataclasses.replace(info, address=f"/ip4/9.9.9.{number + 1}/tcp/9", agent="noria/0")
            for number, info in enumerate(super().peers())
        ]

    def score(self, peer: PeerId, delta: float, reason: str) -> None:
        super().score(peer, delta, reason)
        if sum(each for each, _ in self.scores[peer]) <= BAN_SCORE and peer not in self.banned:
            self.ban(peer, 3_600.0, reason)

    def ban(self, peer: PeerId, seconds: float, reason: str) -> None:
        super().ban(peer, seconds, reason)
        self.emit(PeerEventKind.BANNED, peer)
        self.emit(PeerEventKind.DISCONNECTED, peer)


# ---------------------------------------------------------------- nodes


class Surroundings(Networked):
    """A network whose clock can be read between steps."""

    def __init__(self, folder: Path, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(folder, MINERS)
        self.loop = loop
        self.memory.protocols[WORK.name] = WORK

    def wall(self) -> float:
        return self.genesis_seconds + self.loop.time()


class Honest(NetworkedNode):
    """An honest node that runs all miners but one."""

    ear: RecordingTransport

    async def start(self) -> None:
        await Node.start(self)
        assert isinstance(self.network, Networked)
        self.transport = self.ear = RecordingTransport(self.network.memory, self.peer)
        attach(self.network.memory, self.ear)
        self.gossip = Gossip(self.transport, TOPICS, self.chain, self.operations)
        self.sync = Sync(self.transport, TOPICS, self.chain)
        self.gossip.start()
        self.sync.start()
        module = self.folder / "lacking.wasm"
        module.write_bytes(LACKING)
        self.blobs = BlobServer(ProgramFiles({program_id(LACKING): module}))
        self.transport.serve(BLOBS.name, self.blobs.answer)
        for number in HONEST_MINERS[1:]:
            self._mine(number)
        # The strangers sign with this key too. Its miner shall go on, and its node shall report it.
        del self.operations.own_miners[address(STOLEN)]

    def _mine(self, number: int) -> None:
        work = WorkArchive(self.folder / f"work{number}", durable=False)
        self.network.batches[number].keep(work)
        root = self.chain.rules.genesis_root
        journal = SlashingProtection(self.folder / f"journal{number}", root, address(number), new_from=(0, 0))
        key = self.network.signer(number)
        self.chain.spawn(
            ValidatorDuties(self.chain, self.operations, address(number), key, journal, work=work).run()
        )

    async def stop(self) -> None:
        if self.running:
            self.blobs.close()
        await super().stop()

    async def answer_honestly(self, protocol: str, data: bytes) -> bytes:
        """Answer a request honestly on behalf of a stranger."""
        return await self.transport._handlers[protocol](Request(protocol, self.peer, data))


class FakePool:
    """A fake worker pool that echoes each input after a short delay."""

    def __init__(self, seconds: float = 0.2) -> None:
        self._seconds = seconds

    def put(self, unit: Any, *, is_bounded: bool) -> None:
        assert is_bounded
        asyncio.get_running_loop().call_later(self._seconds, self._run, unit)

    def _run(self, unit: Any) -> None:
        if unit.set_running_or_notify_cancel():
            for chunk in unit.folder.folder.chunks if unit.folder else ():
                unit.folder.read(chunk)  # No message may take a chunk from a running unit.
            fuel = min(unit.fuel_limit, len(unit.input))
            unit.settle(Outcome(Status.OK, unit.input, unit.input[:99], fuel, 0.001))

    def loading(self) -> None:
        return None


class InlineExecutor(Executor):
    """Does its work at once, because virtual time does not wait for a thread."""

    def submit(self, work: Callable[..., Any], /, *arguments: Any, **named: Any) -> Future[Any]:
        future: Future[Any] = Future()
        try:
            future.set_result(work(*arguments, **named))
        except Exception as error:
            future.set_exception(error)
        return future


class NodeUnderTest(NetworkedNode):
    """The node under test, with all peer-facing services wired as in `noria.node.full`."""

    wire: Wire
    exchange: PeerExchange
    blobs: BlobServer
    service: MinerService

    def __init__(self, network: Networked, watch: Watch) -> None:
        super().__init__(network, OWN_MINER, True, "house")
        self.watch = watch
        self.market = FakeChain()

    async def start(self) -> None:
        await Node.start(self)
        assert isinstance(self.network, Networked)
        memory = self.network.memory
        self.transport = self.wire = Wire(memory, self.peer)
        attach(memory, self.wire)
        self.bans = BanLogger(self.wire)
        self.bans.start()
        self.exchange = PeerExchange(self.wire, TOPICS.peers, policy=OutboundPolicy(64))
        self.exchange.start()
        files = {program_id(module): self._module(module) for module in (SPIN, ECHO)}
        self.blobs = BlobServer(ProgramFiles(files))
        self.wire.serve(BLOBS.name, self.blobs.answer)
        self.gossip = WatchedGossip(self.watch, self.wire, TOPICS, self.chain, self.operations)
        self.sync = Sync(self.wire, TOPICS, self.chain)
        self.gossip.start()
        self.sync.start()
        await self._open_shop()

    def _module(self, module: bytes) -> Path:
        path = self.folder / f"{program_id(module).hex()}.wasm"
        path.write_bytes(module)
        return path

    async def _open_shop(self) -> None:
        folder = self.folder / "jobs"
        echo, module = program_id(ECHO), self._module(ECHO)
        self.market_journal = await open_journal(folder / "journal.sqlite", MARKET_ROOT, MINER.address)
        self.uploads = UploadStore(
            folder, quota_bytes=4 << 20, pinned={echo: module}, program_bytes_max=1 << 20, durable=False
        )
        self.uploads._folders._disk = InlineExecutor()  # type: ignore[assignment]
        signing = ReceiptSigner(MARKET_ROOT, MINER, b"secret", lambda _: WEIGHT)
        work = WorkArchive(folder / "work", durable=False)
        access: Any = self.market
        pool: Any = FakePool()
        context = MinerContext(
            access=access,
            chain=self.market,
            journal=self.market_journal,
            uploads=self.uploads,
            archive=BatchArchive(self.market_journal, self.uploads, work, signing),
            pool=pool,
            workers=1,
            signer=signing,
            domain=DOMAIN,
            rules=RULES,
            pinned=frozenset((echo,)),
            clock=lambda: self.market.times[-1],
        )
        self.service = MinerService(context, self.wire, WORK.name)
        await self.service.start()
        for number in range(1, JOBS + 1):
            self.market.open(number, program=echo)

    async def stop(self) -> None:
        if self.running:
            await self.service.stop()
            await self.market_journal.close()
            self.uploads.close()
            self.blobs.close()
            await self.exchange.stop()
            await self.bans.stop()
        await super().stop()

    async def fetch_lacking(self, idle_seconds: float) -> None:
        """Fetch a module from the connected peers, as a starting node does."""
        folder = self.folder / "fetched"
        name = program_id(LACKING)
        try:
            found = await fetch_programs(self.wire, [name], folder, idle_seconds=idle_seconds)
        except ProgramsMissing:
            return
        except Exception as error:
            self.watch.failures.append(f"a module was not fetched: {error!r}")
            return
        if found[name].read_bytes() != LACKING:
            self.watch.failures.append("another module was fetched than was asked for")
        found[name].unlink()


# ---------------------------------------------------------------- strangers

MOODS: Final = (
    "true", "true", "garbage", "spoiled", "cut", "nothing", "long", "silent", "refuses", "gone", "other",
    "backwards", "more", "bare", "old", "ahead",
)  # fmt: skip
PROTOCOLS: Final = (TOPICS.status, TOPICS.range, TOPICS.roots, TOPICS.peers, BLOBS.name)


class Stranger:
    """A peer that obeys only the transport's rules. Its `mood` selects how it responds."""

    def __init__(self, name: str, honest: Honest, target: NodeUnderTest, forge: Forge, seed: int) -> None:
        assert isinstance(target.network, Networked)
        memory = self._memory = target.network.memory
        self._honest, self._house, self._forge, self._watch = honest, target, forge, target.watch
        self.name = PeerId(name)
        self.chance = random.Random(seed)
        self.moods = dict.fromkeys(PROTOCOLS, "true")
        self._tasks, self._going = BackgroundTasks("stranger"), BackgroundTasks("leaving stranger")
        self.transport = MemoryTransport(memory, self.name)
        # A stranger connects only to the node under test.
        memory.cut |= {frozenset((self.name, other)) for other in memory.transports if other != target.peer}
        for protocol in PROTOCOLS:
            self.transport.serve(protocol, self._answer)
        attach(memory, self.transport)

    async def leave(self, *, unnoticed: bool) -> None:
        """Disconnect. With ``unnoticed``, the node misses the event, as if its loop were overloaded."""
        await self._tasks.stop()
        if unnoticed:
            self.transport.closed = True
            self._memory.transports.pop(self.name, None)
            self._house.wire.emit(PeerEventKind.LAGGED, self._house.peer)
        else:
            await self.transport.close()

    # ------------------------------------------------------------ sending

    def gossip(self, topic: str, data: bytes, later: float = 0.0) -> None:
        """Send a message after ``later`` seconds, unless a real transport would refuse it."""
        self._tasks.spawn(self._publish(topic, data, later))

    async def _publish(self, topic: str, data: bytes, later: float) -> None:
        await asyncio.sleep(later)
        try:
            await self.transport.publish(topic, data)
        except TransportError:
            return

    def ask(self, protocol: str, data: bytes, *, then: Sequence[bytes] = ()) -> None:
        """Send a request and then its follow-ups, and check that the node responds in time."""
        self._tasks.spawn(self._ask(protocol, data, then))

    def ask_in_turn(self, protocol: str, requests: Sequence[bytes]) -> None:
        """Send each request once the node has responded to the one before."""

        async def ask() -> None:
            for data in requests:
                await self._ask(protocol, data, ())

        self._tasks.spawn(ask())

    async def _ask(self, protocol: str, data: bytes, then: Sequence[bytes]) -> None:
        error: BaseException | None = None
        if len(data) > self._memory.protocols[protocol].request_bytes_max:
            return
        try:
            answer = await self.transport.request(self._house.peer, protocol, data)
            if protocol == WORK.name:
                decode_answer(answer)
        except Exception as raised:
            error = raised
        self._watch.answered(protocol, error)
        for more in then:
            self.ask(protocol, more)

    # ------------------------------------------------------------ answering

    async def _answer(self, request: Request) -> bytes:
        protocol, mood, chance = request.protocol, self.moods[request.protocol], self.chance
        if mood == "silent":
            await asyncio.sleep(100.0)
        if mood == "refuses":
            raise Refusal(chance.choice(("no", "the budget is used up", "x" * 256)))
        if mood == "gone":
            self._going.spawn(self.leave(unnoticed=False))
            raise PeerNotConnected(self.name)
        limit = self._memory.protocols[protocol].response_bytes_max
        if mood == "long":
            raise AnswerMalformed(f"{limit + 1} bytes")
        if mood == "garbage":
            return chance.randbytes(chance.choice((0, 1, 50, 2_000)))[:limit]
        if mood == "nothing":
            return chance.choice((b"", b"\xc0"))
        truth = await self._truth(protocol, request.data, mood)
        if mood == "cut":
            return truth[: chance.randrange(len(truth) + 1)]
        if mood == "spoiled":
            return spoiled(chance, [truth], limit)
        return self._twisted(protocol, truth, mood)[:limit]

    async def _truth(self, protocol: str, data: bytes, mood: str) -> bytes:
        if protocol == TOPICS.peers:
            return self._invented()
        if mood == "other" and protocol in (TOPICS.range, TOPICS.roots):
            return encode_blocks(self._forge.recent(1))
        return await self._honest.answer_honestly(protocol, data)

    def _twisted(self, protocol: str, truth: bytes, mood: str) -> bytes:
        chance, forge = self.chance, self._forge
        if protocol == TOPICS.status:
            status = forge.status(chance, ahead=mood == "ahead")
            return truth if mood == "true" else encode_status(status)
        if protocol not in (TOPICS.range, TOPICS.roots):
            return truth
        blocks = list(decode_blocks(truth, PARAMETERS))
        if mood == "backwards":
            blocks.reverse()
        elif mood == "more":
            blocks = [*blocks, *forge.recent(BLOCKS_MAX)][:BLOCKS_MAX]
        elif mood == "old":
            blocks = forge.recent(BLOCKS_MAX)[: len(blocks)]
        elif mood == "bare":
            copies = [decode_sent_block(data, PARAMETERS) for data in blocks]
            blocks = [encode_sent_block(SentBlock(copy.block, None)) for copy in copies]
        elif mood == "ahead":
            made = BLOCKS[chance.choice(sorted(BLOCKS))]
            blocks = made(forge, chance, chance.choice((1, 4, 30)))[:BLOCKS_MAX]
        return encode_blocks(blocks)

    def _invented(self) -> bytes:
        """A list of peers that do not exist."""
        chance = self.chance
        records = []
        for _ in range(chance.choice((1, 32))):
            name = peer_id(chance.randbytes(32)) if chance.random() < 0.95 else PeerId("1111" + "2" * 44)
            ips = [IPv4Address(chance.randrange(2**32)) for _ in range(chance.randrange(5))]
            records.append(PeerRecord(name, tuple(SocketAddress(ip, chance.randrange(2**16)) for ip in ips)))
        return encode_peers(records)
