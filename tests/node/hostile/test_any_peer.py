"""State machine for invariant 7: any bytes from a peer lead to acceptance, a named rejection or a disconnect.

Strangers with a stolen miner key send a node random bytes and messages that are mutated, early, late, for
another network, out of order or in floods. They make arbitrary requests, respond arbitrarily or not at all,
and disconnect and reconnect. An honest chain keeps growing behind a link that the test cuts at random.

After each step, no task has failed, every outcome has a name, and every container that a peer can grow is
within its bound in `bounds.py`. Half of the runs use bounds small enough to reach. A container
without a declared bound fails the test. In the end the node follows the honest chain and is within its memory
limit.
"""

from __future__ import annotations

import asyncio
import functools
import gc
import os
import random
import re
import shutil
import tempfile
from collections import deque
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any, ClassVar, Final

import msgspec
import pytest
import structlog
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from noria.chain import (
    slasher,
    vote_pool,
)
from noria.network.peers import PeerEventKind
from noria.network.transport import Verdict
from noria.node.sync import service as sync
from noria.primitives.concurrency.background import cancel_all
from tests.cases import CASES
from tests.chain.harness import agree
from tests.node.hostile.any_peer import (
    GOSSIP,
    JOBS,
    MOODS,
    PROTOCOLS,
    WORK,
    Honest,
    NodeUnderTest,
    Stranger,
    Surroundings,
    Watch,
)
from tests.node.hostile.bounds import BOUNDS, FEW_TRANSACTIONS, SMALL, beyond_bounds, containers
from tests.node.hostile.forge import BLOCKS, Forge, spoiled
from tests.node.networked import TOPICS, blamed
from tests.node.quiet import memory_bytes
from tests.virtual_time import VirtualLoop

STRANGERS: Final = 8
WHO: Final = st.integers(0, STRANGERS - 1)
SEEDS: Final = st.integers(0, 2**32 - 1)
KINDS: Final = st.lists(st.sampled_from(sorted(BLOCKS)), min_size=1, max_size=3, unique=True)
ASKED: Final = (*PROTOCOLS, WORK.name)
STEP_SECONDS: Final = 0.2
"""Virtual time per step; longer than a message's delay."""
GROWTH_BYTES_MAX: Final = 48 << 20
"""Maximum memory growth of this process since the first run started."""
BEHIND_SLOTS: Final = 6
FOLLOWS_SLOTS: Final = 12 * (STRANGERS + 1)
"""Time limit for reaching the honest chain with one honest peer. Each stranger can stall sync for 10 s."""

# ---------------------------------------------------------------- the machine


def inside(body: Callable[..., None]) -> Callable[..., None]:
    """Run a step on the node's event loop and give it time to take effect."""

    @functools.wraps(body)
    def run(machine: AnyPeer, **drawn: Any) -> None:
        async def work() -> None:
            body(machine, **drawn)
            await asyncio.sleep(STEP_SECONDS)

        machine.do(work())

    return run


class AnyPeer(RuleBasedStateMachine):
    """Interleaves the strangers' actions with an honest chain around one node."""

    resident: ClassVar[int] = 0
    """This process's resident memory at the start of the first run."""

    def __init__(self) -> None:
        super().__init__()
        self.folder = Path(tempfile.mkdtemp(prefix="noria-strangers-"))
        self.loop = VirtualLoop()
        self.watch = Watch()
        self.loop.set_exception_handler(self.watch.loop)
        structlog.configure(processors=[self.watch.log])
        self.patch = pytest.MonkeyPatch()
        self.is_begun = False
        self.strangers: dict[int, Stranger] = {}
        self.come = 0
        self.others: set[asyncio.Task[None]] = set()
        self.cut = False

    def do(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine to completion, along with the background tasks."""
        asyncio.set_event_loop(self.loop)
        try:
            self.loop.run_until_complete(work)
        finally:
            asyncio.set_event_loop(None)

    def beside(self, work: Coroutine[Any, Any, None]) -> None:
        """Start a task that continues during later steps."""
        task = self.loop.create_task(work)
        self.others.add(task)
        task.add_done_callback(self.others.discard)

    @initialize(
        small=st.booleans(),
        careless=st.booleans(),
        slots=st.integers(2, 24),
        last_mood=st.one_of(st.just("silent"), st.sampled_from(MOODS)),
    )
    def begin(self, small: bool, careless: bool, slots: int, last_mood: str) -> None:
        self.last_mood = last_mood
        if small:
            for (module, name), number in SMALL.items():
                self.patch.setattr(module, name, number)
        self.network = Surroundings(self.folder, self.loop)
        self.honest = Honest(self.network, 0, True)
        self.target = NodeUnderTest(self.network, self.watch)
        self.network.nodes += [self.honest, self.target]

        async def start() -> None:
            await self.honest.start()
            await self.target.start()
            if small:
                pool = self.target.execution.mempool
                pool.limits = msgspec.structs.replace(pool.limits, **FEW_TRANSACTIONS)
            if careless:
                # Disable sampling, so that alarms have unchecked certificates to refer to.
                self.target.chain.checker._budget.drawn = lambda *arguments: False
            await self.network.run_to(slots)
            await self.network.run_until(lambda: self.honest.chain.head.node.height)

        self.do(start())
        self.forge = Forge(
            self.honest.chain, self.target.chain.tree, lambda topic: self.honest.ear.said.get(topic, ())
        )
        self.is_begun = True
        gc.collect()
        AnyPeer.resident = AnyPeer.resident or memory_bytes(os.getpid())

    def stranger(self, number: int) -> Stranger:
        """Return a stranger, reconnecting it if necessary, with a new id if the old one is banned."""
        found = self.strangers.get(number)
        is_banned = found is not None and found.name in self.target.wire.banned
        if found is None or found.transport.closed or is_banned:
            self.come += 1
            name = found.name if found is not None and not is_banned else f"stranger{self.come}"
            if found is not None and not found.transport.closed:
                self.beside(found.leave(unnoticed=False))
            found = Stranger(name, self.honest, self.target, self.forge, self.come)
            self.strangers[number] = found
        return found

    # ------------------------------------------------------------ strangers

    @rule(who=WHO, seed=SEEDS, count=st.sampled_from([1, 3, 9]))
    @inside
    def a_stranger_gossips_corrupted_bytes(self, who: int, seed: int, count: int) -> None:
        chance, stranger = random.Random(seed), self.stranger(who)
        for topic in GOSSIP:
            bytes_max = self.network.memory.topics[topic].bytes_max
            samples = self.forge.samples(chance, topic)
            for _ in range(count):
                data = spoiled(chance, samples, bytes_max)
                if topic == TOPICS.blocks and chance.random() < 0.4:
                    data = self.forge.signed_again(data)
                stranger.gossip(topic, data)

    @rule(who=WHO, seed=SEEDS)
    @inside
    def a_stranger_gossips_foreign_or_mistimed_messages(self, who: int, seed: int) -> None:
        chance, stranger = random.Random(seed), self.stranger(who)
        for topic in GOSSIP:
            for data in self.forge.samples(chance, topic)[-4:]:
                stranger.gossip(chance.choice(GOSSIP) if chance.random() < 0.3 else topic, data)
            stranger.gossip(TOPICS.blocks, self.forge.moved(chance))

    @rule(who=WHO, what=KINDS, seed=SEEDS, count=st.sampled_from([8, 40, 140]))
    @inside
    def a_stranger_floods_with_blocks(self, who: int, what: list[str], seed: int, count: int) -> None:
        chance = random.Random(seed)
        sources = [self.stranger((who + number) % STRANGERS) for number in range(chance.choice((1, 3)))]
        for kind in what:
            first, *others = BLOCKS[kind](self.forge, chance, count)
            sources[0].gossip(TOPICS.blocks, first)
            # Dependent messages may overtake the first one.
            later = chance.choice((0.0, STEP_SECONDS / 2))
            for data in others:
                chance.choice(sources).gossip(TOPICS.blocks, data, later)

    @rule(who=WHO, topic=st.sampled_from(GOSSIP[1:]), seed=SEEDS, count=st.sampled_from([8, 40, 140]))
    @inside
    def a_stranger_floods_with_words(self, who: int, topic: str, seed: int, count: int) -> None:
        chance = random.Random(seed)
        for _ in range(count):
            self.stranger(who).gossip(topic, self.forge.word(chance, topic))

    @rule(who=WHO, seed=SEEDS, count=st.sampled_from([2, 8]))
    @inside
    def a_stranger_asks(self, who: int, seed: int, count: int) -> None:
        chance, stranger = random.Random(seed), self.stranger(who)
        for protocol in ASKED * count:
            bytes_max = self.network.memory.protocols[protocol].request_bytes_max
            data = self.forge.request(chance, protocol)
            stranger.ask(protocol, data if chance.random() < 0.6 else spoiled(chance, [data], bytes_max))

    @rule(who=WHO, job=st.integers(1, JOBS), seed=SEEDS, count=st.sampled_from([5, 20]))
    @inside
    def a_stranger_has_work_done(self, who: int, job: int, seed: int, count: int) -> None:
        chance, stranger = random.Random(seed), self.stranger(who)
        said = [self.forge.work(chance, stranger.name, job) for _ in range(count)]
        half = [data if chance.random() < 0.8 else spoiled(chance, [data], len(data)) for data in said]
        stranger.ask(WORK.name, self.forge.hello(job, 0, stranger.name), then=half)

    @rule(who=WHO, job=st.integers(1, JOBS), seed=SEEDS, count=st.sampled_from([1, 4]))
    @inside
    def a_stranger_sends_folders(self, who: int, job: int, seed: int, count: int) -> None:
        chance, stranger = random.Random(seed), self.stranger(who)
        hello = self.forge.hello(job, 0, stranger.name)
        for _ in range(count):
            stranger.ask_in_turn(WORK.name, [hello, *self.forge.folder_work(chance, job)])

    @rule(who=WHO, moods=st.lists(st.sampled_from(MOODS), min_size=len(PROTOCOLS), max_size=len(PROTOCOLS)))
    @inside
    def a_stranger_answers_in_another_mood(self, who: int, moods: list[str]) -> None:
        self.stranger(who).moods.update(zip(PROTOCOLS, moods, strict=True))

    @rule(mood=st.sampled_from(MOODS))
    @inside
    def all_say_that_they_are_ahead_and_are_of_one_mood(self, mood: str) -> None:
        self._agree(mood)

    def _agree(self, mood: str) -> None:
        for who in range(STRANGERS):
            self.stranger(who).moods.update(dict.fromkeys(PROTOCOLS, mood) | {TOPICS.status: "ahead"})

    @precondition(lambda self: self.strangers)
    @rule(who=WHO, unnoticed=st.booleans())
    def a_stranger_leaves(self, who: int, unnoticed: bool) -> None:
        stranger = self.strangers.get(who)
        if stranger is not None and not stranger.transport.closed:
            self.do(stranger.leave(unnoticed=unnoticed))
        if unnoticed:
            self.do(asyncio.sleep(sync.STATUS_SECONDS + STEP_SECONDS))

    # ------------------------------------------------------------ environment

    @rule(seconds=st.sampled_from([0.01, 0.3, 1.0, 3.0, 12.0]))
    def time_passes(self, seconds: float) -> None:
        self.do(asyncio.sleep(seconds))

    @precondition(lambda self: not self.others)
    @rule(seconds=st.sampled_from([0.5, 4.0]))
    @inside
    def something_long_is_written(self, seconds: float) -> None:
        async def write() -> None:
            async with self.target.chain.lock:
                await asyncio.sleep(seconds)

        self.beside(write())

    @precondition(lambda self: not self.others)
    @rule(seconds=st.sampled_from([2.0, 30.0]))
    @inside
    def a_module_is_fetched(self, seconds: float) -> None:
        self.beside(self.target.fetch_lacking(seconds))

    @rule(slots=st.sampled_from([2, 6, 20]))
    def the_honest_are_out_of_reach_for_a_time(self, slots: int) -> None:
        """During the partition, strangers learn of new blocks before the node does."""
        self.do(self._without_the_honest(slots))

    async def _without_the_honest(self, slots: int) -> None:
        self._cut(PeerEventKind.DISCONNECTED)
        await asyncio.sleep(slots)

    @rule(who=WHO, seed=SEEDS, slots=st.sampled_from([2, 6]), count=st.sampled_from([10, 60]))
    def a_stranger_is_faster_than_the_honest_peer(self, who: int, seed: int, slots: int, count: int) -> None:
        """A stranger delivers forged copies of the next blocks before the honest peer does."""
        self.do(self._be_faster(who, random.Random(seed), slots, count))

    async def _be_faster(self, who: int, chance: random.Random, slots: int, count: int) -> None:
        await self._without_the_honest(slots)
        for data in self.forge.copies(chance, count):
            self.stranger(who).gossip(TOPICS.blocks, data)
        await asyncio.sleep(STEP_SECONDS)
        self._cut(PeerEventKind.IDENTIFIED)
        await asyncio.sleep(STEP_SECONDS)

    @precondition(lambda self: self.cut)
    @rule()
    @inside
    def the_honest_are_back(self) -> None:
        self._cut(PeerEventKind.IDENTIFIED)

    def _cut(self, kind: PeerEventKind) -> None:
        """Cut or restore the link between the two nodes, depending on ``kind``."""
        self.cut = kind is PeerEventKind.DISCONNECTED
        link = frozenset((self.honest.peer, self.target.peer))
        self.network.memory.cut = self.network.memory.cut - {link} | ({link} if self.cut else set())
        for node, other in ((self.honest, self.target), (self.target, self.honest)):
            node.transport.emit(kind, other.peer)

    # ------------------------------------------------------------ invariants

    @invariant()
    def nothing_has_failed_and_all_is_named(self) -> None:
        if self.is_begun:
            assert all(re.fullmatch(r"[a-z]+(-[a-z]+)*", found) for _, found in self.target.gossip.counts)
        assert not self.watch.failures, "\n".join(self.watch.failures)

    @invariant()
    def everything_is_within_its_bound(self) -> None:
        if self.is_begun:
            assert not (found := beyond_bounds(self.target)), "\n".join(found)

    @invariant()
    def honest_peers_are_not_penalised(self) -> None:
        """The two honest nodes never penalise each other, except as a result of a partition."""
        if self.is_begun:
            for node, other in ((self.target, self.honest), (self.honest, self.target)):
                blames = blamed(node, other.peer)
                assert [each for each in blames if not each[1].endswith(f": {other.peer}")] == []
            passed_on = [each for each in self.honest.transport.verdicts if each[0] == self.target.peer]
            assert [each for each in passed_on if each[2] is Verdict.REJECT] == []

    def teardown(self) -> None:
        try:
            if self.is_begun:
                self.do(self._end())
        finally:
            cancel_all(self.loop)
            self.loop.close()
            self.patch.undo()
            structlog.reset_defaults()
            shutil.rmtree(self.folder)

    async def _end(self) -> None:
        """Once reconnected, the node reaches the honest chain despite the strangers."""
        target, honest = self.target, self.honest
        self._agree(self.last_mood)
        await self._without_the_honest(BEHIND_SLOTS)
        self._cut(PeerEventKind.IDENTIFIED)
        for _ in range(FOLLOWS_SLOTS):
            await self.network.run_to(target.chain.slot + 1)
            if target.chain.head.root == honest.chain.head.root:
                break
        else:
            raise AssertionError(f"at {target.chain.status}, the honest at {honest.chain.status}")
        await asyncio.gather(*self.others)
        assert agree(self.network)
        self.nothing_has_failed_and_all_is_named()
        assert not (found := beyond_bounds(target)), "\n".join(found)
        self.honest_peers_are_not_penalised()
        gc.collect()
        grown = memory_bytes(os.getpid()) - AnyPeer.resident
        assert grown <= GROWTH_BYTES_MAX, grown
        for stranger in self.strangers.values():
            if not stranger.transport.closed:
                await stranger.leave(unnoticed=False)
        await self.network.stop()
        self.nothing_has_failed_and_all_is_named()


TestAnyPeer = pytest.mark.timeout(300)(pytest.mark.long(AnyPeer.TestCase))
# No shrinking: a failure prints its steps.
TestAnyPeer.settings = settings(
    phases=[Phase.generate],
    max_examples=5 * CASES,
    stateful_step_count=36,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)


def test_the_walk_finds_every_container() -> None:
    class TestsOwn(vote_pool.VotePool):
        pass

    pool: Any = TestsOwn()
    pool.strays = {"one": [1, 2], "two": deque([3])}
    pool.inner = slasher.EvidencePool()
    found = {name: length for name, _, length in containers(pool)}
    assert found.keys() >= {"VotePool._votes", "VotePool._counting", "EvidencePool._pool"}
    assert found["VotePool.strays"] == 2
    assert found["VotePool.strays[]"] in (1, 2)
    assert "VotePool.strays" not in BOUNDS
