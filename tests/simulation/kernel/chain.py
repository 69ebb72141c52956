"""The real engine, mempool and contracts, under a model of consensus."""

import asyncio
import contextlib
import random
import time
from collections.abc import Awaitable, Callable
from dataclasses import asdict

from noria._core import Header
from noria.account.providers.node_errors import NodeUnreachable
from noria.account.providers.rpc_access import ChainFacts
from noria.bindings.access import ChainAccessError, Head
from noria.bindings.execution_access import head_of
from noria.consensus.parameters import weight_rules
from noria.execution.system_contracts import CONSENSUS
from noria.node.services.market_access import NodeAccess
from noria.primitives.hashes import keccak256
from tests.hosting.chain import HostingChain
from tests.simulation.kernel.network import SimulatedTransport
from tests.simulation.kernel.processes import Process
from tests.simulation.kernel.trace import EPOCH, now, say

FINAL_DEPTH = 6
RESTING_SECONDS = 30
"""The time between a resting group's blocks."""


class Chain:
    """Makes a block each second, which is final at `FINAL_DEPTH`.

    Until `start`, each transaction gets a block at once, so a story can prepare accounts through `direct`.
    That view never lags or fails, so invariants read it too.
    """

    def __init__(self, direct: HostingChain, process: Process, dice: random.Random) -> None:
        self.direct = direct
        self.process = process
        self.final_number = 0
        self.sent: dict[bytes, bytes] = {}
        self.undone_blocks: set[bytes] = set()
        self.views: dict[tuple, bytes] = {}
        """The results of calls by block, because all processes ask the same."""
        self.dice = dice
        self.rests = False
        """Whether blocks become rare once the last transaction is `FINAL_DEPTH` deep."""
        self._used_number = 0
        self._congested_until = 0.0
        self._unfinal_until = 0.0
        self._reorganisation: tuple[int, Callable[[], Awaitable[object]] | None] | None = None
        direct._final = direct.access._chain.payload_at = lambda _: direct._header(self.final_number)

    async def start(self) -> None:
        dev = self.direct.chain
        # The preparing blocks have run ahead of the clock.
        await asyncio.sleep(self.direct.now() - EPOCH - now() + 1)
        root = await self.direct.access.call(CONSENSUS, keccak256(b"genesis_root()")[:4])
        self.direct.access._chain.rules.genesis_root = root
        candidates = dev._candidates
        dev._candidates = lambda *limits: [] if now() < self._congested_until else candidates(*limits)
        dev.clock._wall = time.time
        dev.set_mining()
        self.final_number = dev.head.number
        self.process.serve(self._produce())

    def congest(self, seconds: float) -> None:
        """Let transactions wait in the mempool."""
        say("blocks take no transactions for", seconds, "s")
        self._congested_until = now() + seconds

    def stall_finality(self, seconds: float) -> None:
        say("no block becomes final for", seconds, "s")
        self._unfinal_until = now() + seconds

    def reorganise(self, depth: int, first: Callable[[], Awaitable[object]] | None = None) -> None:
        """Replace blocks that are not final. `first` may send a transaction that overtakes theirs."""
        self._reorganisation = depth, first

    async def lose_branch(
        self, kept: int, first: Callable[[], Awaitable[object]] | None = None, *, replays: bool = True
    ) -> None:
        """Let the head fall to block `kept`, as in a group. Below the final block, that is a rejoin.

        `first` is as in `reorganise`. If the chain `replays` them, the lost transactions go to the mempool,
        which drops those that lack money and keeps the later ones behind the gap. Otherwise all are dropped.
        """
        await asyncio.sleep(1.5 - now() % 1)  # No block is being made then.
        self.final_number = min(self.final_number, kept)
        self._used_number = kept
        await self._revert(kept, first, keeps_transactions=replays)

    async def grow(self, blocks: int) -> None:
        """Add empty blocks at once, which stand for a long time."""
        await asyncio.sleep(1.5 - now() % 1)
        dev = self.direct.chain
        for _ in range(blocks):
            await dev.mine(dev.head.timestamp)

    def heal(self) -> None:
        """End all faults."""
        self._congested_until = self._unfinal_until = 0.0
        self._reorganisation = None

    async def _produce(self) -> None:
        dev = self.direct.chain
        while True:
            await asyncio.sleep(1.001 - now() % 1)
            if self._reorganisation is not None:
                (depth, first), self._reorganisation = self._reorganisation, None
                await self._replace(max(self.final_number, dev.head.number - depth), first)
            if len(dev.mempool):
                self._used_number = dev.head.number + 1
            is_idle = self.rests and dev.head.number >= self._used_number + FINAL_DEPTH
            if is_idle and time.time() < dev.head.timestamp + RESTING_SECONDS:
                continue
            await dev.mine(max(int(time.time()), dev.head.timestamp))
            if now() >= self._unfinal_until:
                self.final_number = max(self.final_number, dev.head.number - FINAL_DEPTH)

    async def _replace(self, kept: int, first: Callable[[], Awaitable[object]] | None) -> None:
        dev = self.direct.chain
        height = dev.head.number
        if kept == height:
            return
        dropped = await self._revert(kept, first)
        while dev.head.number < height:
            await dev.mine(dev.head.timestamp + 1)
        self.process.serve(self._readmit(dropped))

    async def _revert(
        self, kept: int, first: Callable[[], Awaitable[object]] | None, *, keeps_transactions: bool = False
    ) -> list[bytes]:
        dev = self.direct.chain
        height = dev.head.number
        places = {raw: dev.engine.transaction_location(name) for name, raw in self.sent.items()}
        dropped = [raw for raw, place in places.items() if place and place[1] > kept]
        say(f"a reorganisation drops {height - kept} blocks with {len(dropped)} transactions")
        self.undone_blocks.update(self.direct._header(number).hash for number in range(kept + 1, height + 1))
        await (dev.switch_to if keeps_transactions else dev.revert_to)(self.direct._header(kept).hash)
        if first is not None:
            await first()
        return dropped

    async def _readmit(self, dropped: list[bytes]) -> None:
        """A node returns dropped transactions to its mempool, but they may miss the next blocks."""
        await asyncio.sleep(self.dice.choice((0, 1, 3)))
        await self.direct.chain.submit(dropped)


class ChainView(NodeAccess):
    """The chain as one process sees it.

    A node that is cut off keeps its last head. A client (`is_remote`) asks a node elsewhere, so its calls are
    late or fail with its computer's connection. With `is_final`, it reads the last final block.
    """

    url = "ws://simulated"

    def __init__(
        self, chain: Chain, transport: SimulatedTransport, *, is_remote=False, is_final=False
    ) -> None:
        super().__init__(chain.direct.access._chain, transport)
        # As a node does, report the bound on inputs after its fork. Clients ban miners that exceed it.
        widest = weight_rules(chain.direct.spec.parameters, large_inputs=True)
        parameters = asdict(chain.direct.spec.parameters) | {"input_bytes_max": widest.input_bytes_max}
        self.is_group = chain.direct.spec.is_group
        self.facts = ChainFacts(self.chain_id, self.genesis_root, parameters, {}, is_group=self.is_group)
        self._model = chain
        self._network = transport.network
        self._process = transport.process
        self._is_remote = is_remote
        self._is_final = is_final
        self._seen = self._newest()

    async def head(self) -> Head:
        await self._ask_node()
        return head_of(self._state_block())

    async def wait_head(self, after: int, timeout_seconds: float) -> Head:
        end = now() + timeout_seconds
        while self._state_block().number <= after and now() < end - 1e-6:
            # Each process hears of a block at its own moment.
            await asyncio.sleep(min(end - now(), 1.02 - now() % 1 + self._model.dice.random() * 0.1))
        return await self.head()

    async def call(self, to: bytes, data: bytes, *, sender=None, value=0) -> bytes:
        views = self._model.views
        key = self._state_block().hash, to, data, sender, value
        if key in views:
            await self._ask_node()
        else:
            views[key] = await super().call(to, data, sender=sender, value=value)
        return views[key]

    async def finalised_number(self) -> int:
        await self._ask_node()
        return min(self._model.final_number, self._state_block().number)

    async def result(self, transaction: bytes):
        found = await super().result(transaction)
        if found is None or (self._is_cut() and not self._is_remote):
            return None
        self._process.step("receipt")
        return found

    async def send(self, raw: bytes) -> bytes:
        self._process.step("transaction")
        if self._process.stalled_until:
            # A stall holds up only later callbacks, and this one would send.
            await asyncio.sleep(0)
        if self._is_cut():
            raise self._unreachable() if self._is_remote else ChainAccessError("this node has no peers")
        self._model.sent[keccak256(raw)] = raw
        # The mempool keeps a transaction whose sender dies, or never hears the answer.
        sent = await asyncio.shield(self._model.process.spawn(super().send(raw)))
        await self._ask_node()
        return sent

    async def ask(self, method: str, *_: object, kind: object) -> object:
        """Answer a client's optional RPC methods as a node that has nothing to add."""
        await self._ask_node()
        if method == "noria_finality":
            return kind(0)
        return {} if method == "noria_status" else None

    async def close(self) -> None:
        """A client ends its connection."""

    def unlocking(self, key, needed):
        return contextlib.nullcontext()

    def _addresses(self, peer: str) -> list[str]:
        return []

    def _is_cut(self) -> bool:
        return self._network.is_cut(self._process.computer)

    def _newest(self) -> Header:
        return self._chain.payload_at("finalized") if self._is_final else self._execution.head

    def _state_block(self) -> Header:
        if not self._is_cut():
            self._seen = self._newest()
        return self._seen

    async def _read(self, function, *arguments, **named):
        found = await super()._read(function, *arguments, **named)
        await self._ask_node()
        return found

    async def _ask_node(self) -> None:
        if self._is_remote and not await self._network.carry_answer(self._process.computer):
            raise self._unreachable()

    def _unreachable(self) -> NodeUnreachable:
        return NodeUnreachable(f"{self.url} did not answer")
