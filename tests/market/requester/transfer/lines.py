"""Fake miners behind lines with a limited rate. They need virtual time."""

import asyncio
import random
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace

from noria.market import messages
from noria.market.messages import Collect, Piece, ProveOutput, Read
from noria.primitives.concurrency.background import loop_time
from noria.work.units.ids import blob_id
from tests.market.requester.fakes import Behaviour, FakeMiner, TruthfulRuns, truth
from tests.market.requester.jobs import running_job

MEGABIT = 125_000


@dataclass
class Wire:
    """One direction of a line. Messages queue for it."""

    rate: float = 1e9
    carried: int = 0
    longest_wait: float = 0.0
    delay: float = 0.02
    _free_at: float = 0.0

    async def carry(self, data):
        self._free_at = max(self._free_at, loop_time()) + len(data) / self.rate
        self.carried += len(data)
        self.longest_wait = max(self.longest_wait, self._free_at - loop_time())
        await asyncio.sleep(self._free_at - loop_time() + self.delay)


@dataclass
class Line:
    up: Wire = field(default_factory=Wire)
    down: Wire = field(default_factory=Wire)


def noise(size, seed=0):
    return random.Random(seed).randbytes(size)


class SizedRuns(TruthfulRuns):
    """Runs units whose output has a given size."""

    def __init__(self, size):
        super().__init__()
        self.size = size

    async def run(self, input, fuel_limit, folder=None):
        self.runs += 1
        return replace(truth(b"unit", fuel_limit), output=noise(self.size, blob_id(input)))


class LineMiner(FakeMiner):
    """A miner behind the client's `line` and its `own`. Subclasses change how it reads, proves and stores."""

    def __init__(self, number, line, output_bytes=10, own=None):
        super().__init__(number, Behaviour(run=SizedRuns(output_bytes).run))
        self.line = line
        self.own = own or Line()
        self.received = []

    async def handle(self, data, *session):
        await self.line.up.carry(data)
        await self.own.down.carry(data)
        answer = await super().handle(data, *session)
        await self.own.up.carry(answer)
        await self.line.down.carry(answer)
        return answer

    async def respond(self, request, *session):
        self.received.append(type(request))
        assignment = next(iter(self.assignments.values()), None)
        match request:
            case Read():
                return Piece(await self.read(assignment.outputs[request.number], request))
            case ProveOutput():
                return Piece(self.prove(assignment.outputs[request.number]))
            case Collect():
                await asyncio.sleep(0.5)  # A fake repeats its results without waiting.
        return await super().respond(request, *session)

    async def read(self, output, request):
        return output[request.offset : request.offset + (request.size or messages.PIECE_BYTES_MAX)]

    def prove(self, output):
        return messages.possession_proof(self.address, output)


@asynccontextmanager
async def job_of(*miners, **settings):
    async with running_job(list(miners), **settings) as job:
        job.chain.block_seconds = 1.0
        yield job
        job.check_money()


async def outputs(units):
    async with asyncio.timeout(1_000):
        return [(await unit.future).output for unit in units]


async def until(condition):
    async with asyncio.timeout(1_000):
        while not condition():
            await asyncio.sleep(0.1)


def assert_no_blame(job):
    scheduler = job.runner.scheduler
    assert (scheduler.counts.replaced, scheduler.counts.local_runs, set(scheduler.benched)) == (0, 0, set())
    assert states(job) == ["ready"] * len(job.miners)


def states(job):
    return [assignment.channel.state for assignment in job.runner.assignments]
