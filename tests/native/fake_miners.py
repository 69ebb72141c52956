"""A native job over miners and a chain in memory. A call's argument is the seconds that it takes."""

import asyncio
import itertools
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace

import msgspec

from noria.bindings.access import ChainAccessError
from noria.bindings.market.values import JobState
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND, PROGRAM, Call, pack_header, split_input
from noria.jail.protocol.outputs import pack_output
from noria.market.messages import RECALLED, Failure, NativeOffer, QueueState, Read, ReadChunks, Shape
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobPlan
from noria.market.requester.lifecycle.warnings import NetworkTrouble
from noria.market.requester.units import WorkUnit, make_part
from noria.native.job.runner import NativeJob
from noria.native.job.watchdog import QUEUE_SECONDS
from noria.native.matchmaking.search import MinerOffer
from noria.native.thread import native_config
from noria.primitives.types import NOR
from noria.work.files.manifest import Entry, Folder
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status
from noria.work.workers import Outcome
from tests.market.requester import fakes
from tests.market.requester.fakes import DOMAIN, PRICE, PROTOCOL, RULES, key_of

GIB = 1 << 30
CORE_SECOND = FUEL_PER_CORE_SECOND * PRICE
LATENCY_SECONDS = 0.005
CHUNK = 4096
NONCES = itertools.count()


def now() -> float:
    return asyncio.get_running_loop().time()


def chunks_of(content: bytes) -> dict[bytes, bytes]:
    pieces = [content[at : at + CHUNK] for at in range(0, len(content), CHUNK)]
    return {blob_id(piece): piece for piece in pieces}


def folder_of(content: bytes) -> Folder:
    return Folder([Entry("file", len(content), tuple(chunks_of(content)))] if content else [], CHUNK)


def call_in(entry: fakes.Entry) -> Call:
    return split_input(entry.data)[0]


class Miner(fakes.FakeMiner):
    """Runs calls on its cores. Its attributes set its faults, and `release` is today's by default."""

    def __init__(
        self, number: int, cores: int = 1, memory: int = 64 * GIB, release: str = "", **attributes
    ) -> None:
        behaviour = fakes.Behaviour(program=PROGRAM, workers=cores, run=self.run, fuel_limit_max=2**56)
        super().__init__(number, behaviour, release)
        self.machine = NativeOffer(cores, memory, GIB, ["3.12"], True, [])
        self.failure, self.stdout, self.content, self.status = "", b"out", b"", Status.OK
        self.slowness, self.busy_until, self.free_nonces = 1.0, 0.0, set()
        self.change_chunk = lambda data: data
        self.begun, self.reads, self.orders, self.most_running = [], [], [], 0
        self.running_calls, self.queued_calls = [], []
        self.latency = LATENCY_SECONDS
        vars(self).update(attributes)
        # This counts calls, not their sizes, so that `most_running` shows a client that overbooks the miner.
        self.free_cores = asyncio.Semaphore(cores)

    @property
    def running(self) -> int:
        return len(self.running_calls)

    @property
    def queued(self) -> int:
        return len(self.queued_calls)

    @property
    def room(self) -> Shape:
        """What a further call could start with."""
        if self.queued or now() < self.busy_until:
            return Shape(0, 0)
        cores = self.machine.cores - sum(each.cores for each in self.running_calls)
        memory = self.machine.memory_bytes - sum(each.memory_bytes for each in self.running_calls)
        gpus = [size for shape in self.machine.shapes for size in shape.gpus]
        used_gpus = sum(each.gpus for each in self.running_calls)
        return Shape(max(0, cores), max(0, memory), tuple(gpus[used_gpus:]))

    @property
    def side(self) -> "Side":
        return next(iter(self.assignments.values()))

    async def run(self, data: bytes, fuel_limit: int) -> Outcome:
        call, _ = split_input(data)
        output = (
            pack_output(self.stdout, folder_of(self.content)) if self.status is Status.OK else b"exit code 3"
        )
        if call.nonce in self.free_nonces:
            return Outcome(self.status, output, b"", 0, 0.0)
        self.queued_calls.append(call)
        try:
            await asyncio.sleep(max(0, self.busy_until - now()))
            await self.free_cores.acquire()
        finally:
            self.queued_calls.remove(call)
        seconds = float(call.command[1]) * self.slowness
        self.begun.append(call.nonce)
        self.running_calls.append(call)
        self.most_running = max(self.most_running, self.running)
        try:
            await asyncio.sleep(seconds)
        finally:
            self.running_calls.remove(call)
            self.free_cores.release()
        return Outcome(self.status, output, b"a log", call.fuel(int(1000 * seconds)), seconds)

    def open_assignment(self, hello) -> "Side":
        return Side(self, hello.job, hello.k)

    async def respond(self, request, *session):
        await asyncio.sleep(self.latency)
        if isinstance(request, ReadChunks) or (isinstance(request, Read) and request.chunk):
            await asyncio.sleep(self.behaviour.chunk_seconds)
        return await super().respond(request, *session)

    def forget(self) -> None:
        for entry in self.side.units.values():
            entry.task.cancel()
        super().forget()


class Side(fakes.FakeAssignment):
    """A miner's side of the job. Like a real one, it reports each change once."""

    told = None

    def order(self, order):
        self.miner.orders.append(len(order.units))
        return super().order(order)

    async def collect(self, collect):
        for number in self.units.keys() & set(collect.recall):
            if call_in(self.units[number]).nonce not in self.miner.begun:
                self.units.pop(number).task.cancel()
                self.failures[number] = Failure(number, RECALLED)
        answer = await super().collect(collect)
        if self.miner.machine.has_agents:
            return answer
        queued = self.miner.queued_calls
        waiting = [number for number, each in self.units.items() if queued and call_in(each) in queued]
        return msgspec.structs.replace(answer, queue=QueueState(waiting, self.miner.room, False))

    async def run(self, entry):
        if not self.miner.failure:
            return await super().run(entry)
        del self.units[entry.unit.number]
        self.failures[entry.unit.number] = Failure(entry.unit.number, "machine", self.miner.failure)
        return self.wake.set()

    def carries_weight(self, entry):
        return False

    def summary(self):
        return list(self.results), list(self.failures), self.needed()

    def news(self):
        return self.summary() != self.told

    def answer(self, *, empty=False):
        self.told = self.told if empty else self.summary()
        miner = self.miner
        return msgspec.structs.replace(
            super().answer(empty=empty), running=miner.running, queued=miner.queued
        )

    def read_chunk(self, chunk):
        self.miner.reads.append(chunk)
        return self.miner.change_chunk(chunks_of(self.miner.content)[chunk])


class Network(fakes.FakeNetwork):
    async def request(self, peer, protocol, data, *, timeout_seconds=None):
        """Answer without the base class's frequent timers, so that hours pass quickly."""
        miner = self._miners[peer]
        answer = await miner.handle(data, self.session_key, self.peer_id) if miner.is_up else b""
        if miner.is_gone():
            self.connected.discard(peer)
            raise fakes.PeerNotConnected("the peer is gone")
        return answer


@dataclass
class Chain(fakes.FakeChain):
    is_up: bool = True

    async def open(self, plan, session_key):
        opened = await super().open(plan, session_key)
        for miner in self.miners:
            self._draw(miner, plan.share)
        self.stored = replace(self.job_now, state=JobState.ASSIGNED)
        return opened

    async def wait_head(self, after, timeout_seconds):
        if not self.is_up:
            raise ChainAccessError("no route")
        return await super().wait_head(after, timeout_seconds)


def call_of(seconds: float = 1, *, limit: int = 3600, cores: int = 1, memory: int = GIB, **more) -> Call:
    return Call(cores, memory, limit, b"%d" % next(NONCES), ("sleep", str(seconds)), **more)


class Submitted(asyncio.Future):
    """A unit, and the future of its result."""

    def __init__(self, call: Call, folder=None, *, releases: bool = True, data: bytes = b"") -> None:
        super().__init__()
        self.call, self.error, self.is_running = call, None, False

        def on_start():
            self.is_running = True
            return True

        def on_wait():
            self.is_running = False
            return True

        def on_result(result):
            self.set_result(result)
            if releases:
                result.release()

        def on_error(error):
            self.error = error
            self.set_result(None)

        parts = tuple(make_part(each) for each in (pack_header(call), data) if each)
        self.unit = WorkUnit(
            PROGRAM,
            parts,
            call.fuel_limit,
            on_result=on_result,
            on_error=on_error,
            on_start=on_start,
            on_wait=on_wait,
            folder=folder,
        )


@dataclass
class World:
    job: NativeJob
    chain: Chain

    def submit(self, *calls: Call, **options) -> list[Submitted]:
        units = [Submitted(call, **options) for call in calls]
        for each in units:
            self.job.add(each.unit)
        return units

    async def run(self, *calls: Call, **options) -> list[Submitted]:
        return await ended(self.submit(*calls, **options))

    def connect(self, is_up: bool) -> None:
        for each in (self.chain, *self.chain.miners):
            each.is_up = is_up


async def ended(units: list[Submitted]) -> list[Submitted]:
    async with asyncio.timeout(20_000):
        await asyncio.wait(units)
    return units


def config_of(
    miners, budget=10_000 * NOR, replicas=1, first=None, patience=300.0, tops_up=False
) -> JobConfig:
    plan = JobPlan(
        program=PROGRAM,
        details=b"",
        budget=budget,
        share=0,
        max_price=PRICE,
        miners=16,
        replicas=replicas,
        public=True,
    )
    config = JobConfig(
        plan=plan,
        sample=0,
        session_key=key_of(999),
        domain=DOMAIN,
        rules=RULES,
        protocol=PROTOCOL,
        patience=patience,
        tops_up=tops_up,
    )
    offers = {miner.address: MinerOffer(PRICE, miner.machine) for miner in miners}
    return native_config(config, offers, first or call_of())


@asynccontextmanager
async def native_job(
    *miners: Miner,
    journal=None,
    spool=None,
    warn=print,
    queue=QUEUE_SECONDS,
    **options,
) -> AsyncIterator[World]:
    """Run a job. At its end, check that no miner may charge more than its receipts and a small advance."""
    config = config_of(miners, **options)
    chain = Chain(list(miners), money=10**6 * NOR, block_seconds=2.0)
    job = NativeJob(
        chain,
        Network(list(miners), config.session_key.address),
        config,
        {miner.address: miner.machine for miner in miners},
        journal=journal,
        spool_folder=spool,
        warn=lambda message, kind: None if kind is NetworkTrouble else warn(message),
        queue_seconds=queue,
    )
    running = asyncio.create_task(job.run())
    await asyncio.sleep(chain.block_seconds + 0.1)
    yield World(job, chain)
    await job.close()
    await running
    assert sum(row.cap for row in chain.rows) + chain.job_now.free == int(job.view().budget)
    for miner, row in zip(miners, chain.rows, strict=True):
        for side in miner.assignments.values():
            advance = 3 * CORE_SECOND * miner.machine.cores + miner.behaviour.demands
            assert side.earned <= side.allowed <= min(side.earned + advance, row.cap)
