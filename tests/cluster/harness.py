"""A fleet with real agents on loopback, all in the test's process."""

import asyncio
import time
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from itertools import count

from noria.cluster.agent.sandbox import SandboxRunner
from noria.cluster.agent.service import Agent
from noria.cluster.messages import SANDBOX, Offer
from noria.cluster.miner.pool import FleetPool
from noria.cluster.miner.service import Fleet
from noria.cluster.tickets import Ticket, TicketStore
from noria.work.folders import compiled_folder
from noria.work.workers import UnitFuture, WorkerPool
from tests.node.free_ports import free_port

PATIENCE = 60.0


class Clock:
    """The real time, which a test can move forward."""

    def __init__(self):
        self.ahead = 0.0

    def __call__(self):
        return time.monotonic() + self.ahead

    def advance(self, seconds):
        self.ahead += seconds


@dataclass
class RunningAgent:
    """An agent with its own clock. `task` gives the result of its `run`."""

    agent: Agent
    task: asyncio.Task
    ticket: Ticket
    clock: Clock
    lines: list[str]
    pool: WorkerPool | None

    async def stop(self):
        self.agent.leave()
        await asyncio.gather(self.task, return_exceptions=True)


class Cluster:
    """A miner's fleet and pool. `clock` is the miner's."""

    def __init__(self, folder, own, stack):
        self.folder = folder
        self.clock = Clock()
        self.tickets = TicketStore(folder / "fleet")
        self._own = own
        self._stack = stack
        self._numbers = count(1)
        self.local = self._workers(own.cores if own else 1)

    async def start(self, listen):
        self.fleet = Fleet(self.tickets, self.folder / "fleet", self._own, clock=self.clock)
        await self.fleet.start(bytes(range(32)), (listen,))
        self.tickets.publish(self.fleet.addresses)
        self.pool = FleetPool(self.fleet, self.local)

    async def add_agent(self, cores=1, runners=None, ticket=None, **fields):
        """Return an agent that has joined. `fields` belong to its `Offer`, or else to the `Agent`."""
        options = {name: fields.pop(name) for name in list(fields) if name not in Offer.__struct_fields__}
        kinds = frozenset(runners or [SANDBOX])
        defaults = {"name": f"agent-{next(self._numbers)}", "memory_bytes": 64 << 30, "kinds": kinds}
        offer = Offer(cores=cores, **defaults | fields)
        runners = dict(runners or {})
        pool = None
        if SANDBOX in offer.kinds - runners.keys():
            pool = self._workers(cores)
            runners[SANDBOX] = SandboxRunner(pool, offer)
        ticket = ticket or self.tickets.issue(native=True)
        clock = Clock()
        lines = []
        agent = Agent(
            ticket, offer, runners, self.folder / "agents", on_event=lines.append, clock=clock, **options
        )
        running = RunningAgent(agent, asyncio.create_task(agent.run()), ticket, clock, lines, pool)
        self._stack.push_async_callback(running.stop)
        await until(lambda: any("Joined" in line for line in lines) or running.task.done())
        if running.task.done():
            running.task.result()
        return running

    def submit(self, program, input=b"", fuel_limit=1 << 45, **options):
        """Queue a sandbox unit, whose result is its `Outcome`."""
        return self.pool.put(UnitFuture(program, input, fuel_limit, lambda outcome: outcome, **options))

    def _workers(self, cores):
        pool = WorkerPool(cores, cache=compiled_folder())
        self._stack.callback(pool.close, cancel_queued=True, stop_running=True)
        return pool


@asynccontextmanager
async def cluster(folder, own=None):
    """Run a `Cluster`, and end all that it has started."""
    async with AsyncExitStack() as stack:
        made = Cluster(folder, own, stack)
        await made.start(f"/ip4/127.0.0.1/tcp/{free_port()}")
        stack.push_async_callback(lambda: made.fleet.close())
        yield made


async def until(condition):
    """Wait for a state that another thread sets."""
    async with asyncio.timeout(PATIENCE):
        while not condition():
            await asyncio.sleep(0.01)


async def result_of(future):
    return await asyncio.wait_for(asyncio.wrap_future(future), PATIENCE)
