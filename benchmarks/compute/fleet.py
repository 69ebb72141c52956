"""Measure how busy one map keeps 1,024 cores of miners' agents, whose workers sleep.

The target holds for every row. With two replicas, two miners have 512 cores each.

The workers sleep instead of computing, because the machine has two cores. Everything else is real: the
miners' nodes with their chain, journals and receipts, the client with its chunks and payments, and 16 agents
in one process, each with its own encrypted connection over loopback. All calls are equal, so one real run
gives the true result of every chunk of that size, and the miners' checks of their agents pass.

A unit sleeps for 0.8 to 1.2 s for each 10¹⁰ of its fuel. The measurement leaves out the map's start and end.
It covers neither native calls nor a network's latency.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import multiprocessing
import random
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import CancelledError
from contextlib import closing, contextmanager
from dataclasses import replace
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final

from benchmarks.compute.market import network, run
from benchmarks.compute.overhead import processor_seconds
from benchmarks.report import Table, publish
from noria import Executor
from noria.client.maps.chunk_sizes import FUEL_PER_SECOND
from noria.cluster.agent.sandbox import SandboxRunner
from noria.cluster.agent.service import Agent
from noria.cluster.messages import SANDBOX, Offer
from noria.cluster.tickets import read_ticket
from noria.node.devnet.layout import Network, load_network
from noria.node.devnet.processes import running, stop_nodes
from noria.node.devnet.settings import change_settings
from noria.work.folders import compiled_folder
from noria.work.workers import Outcome, UnitFuture, WorkerPool

AGENTS: Final = 16
CORES: Final = 1_024
BUDGET: Final = "5000 NOR"
BUSY_MIN: Final = 0.85
LIMIT_SECONDS: Final = 600.0
SETTLING_SECONDS: Final = 15.0
"""Each core works this long before the measurement."""


def burn(fuel: int) -> None:
    # The sandbox's clock advances one nanosecond per fuel.
    end = time.perf_counter_ns() + fuel
    while time.perf_counter_ns() < end:
        sum(range(10_000))


class TrueOutcomes:
    """Runs each distinct unit once. The map's items are equal, so its chunks differ only in size."""

    def __init__(self, pool: WorkerPool) -> None:
        self._pool = pool
        self._runs: dict[tuple[bytes, int], asyncio.Future[Outcome]] = {}

    async def of(self, unit: UnitFuture[Any]) -> Outcome:
        key = unit.input, unit.fuel_limit
        if key not in self._runs:
            self._runs[key] = asyncio.wrap_future(self._pool.submit(unit.program, *key))
        return await asyncio.shield(self._runs[key])


class SleepingPool:
    """Ends each unit with its true outcome, after about the time that its fuel takes."""

    def __init__(self, outcomes: TrueOutcomes) -> None:
        self._outcomes = outcomes
        self._tasks: dict[UnitFuture[Any], asyncio.Task[None]] = {}
        self._sleeps: list[tuple[float, float]] = []

    def busy_seconds(self) -> float:
        """Return the core time so far. A late timer adds nothing, and nor does the wait for an outcome."""
        now = time.monotonic()
        return sum(min(now - begun, seconds) for begun, seconds in self._sleeps)

    def put(self, unit: UnitFuture[Any], *, is_bounded: bool = False) -> UnitFuture[Any]:
        assert len(self._tasks) < CORES // AGENTS
        unit.pool = self
        unit.set_running_or_notify_cancel()
        self._tasks[unit] = asyncio.create_task(self._run(unit))
        return unit

    def stop(self, unit: UnitFuture[Any]) -> bool:
        if (task := self._tasks.pop(unit, None)) is not None:
            task.cancel()
            unit.is_stopping = True
            unit.fail(CancelledError())
        return unit.is_stopping

    def loading(self) -> None:
        return None

    async def _run(self, unit: UnitFuture[Any]) -> None:
        outcome = await self._outcomes.of(unit)
        seconds = outcome.fuel / FUEL_PER_SECOND
        sleep = time.monotonic(), seconds * random.uniform(0.8, 1.2)
        self._sleeps.append(sleep)
        try:
            await asyncio.sleep(sleep[1])
        except asyncio.CancelledError:
            self._sleeps.remove(sleep)
            raise
        del self._tasks[unit]
        unit.settle(replace(outcome, seconds=seconds))


def serve(tickets: list[Path], pipe: Connection) -> None:
    """Run the agents, and answer each message with the time, their core time and their CPU time."""

    async def work(outcomes: TrueOutcomes) -> None:
        pools = [SleepingPool(outcomes) for _ in range(AGENTS)]

        def answer() -> None:
            pipe.recv()
            pipe.send((time.monotonic(), sum(pool.busy_seconds() for pool in pools), time.process_time()))

        asyncio.get_running_loop().add_reader(pipe, answer)
        async with asyncio.TaskGroup() as tasks:
            for number, (pool, path) in enumerate(zip(pools, itertools.cycle(tickets))):
                offer = Offer(name=f"agent-{number}", cores=CORES // AGENTS, memory_bytes=1 << 40)
                runners = {SANDBOX: SandboxRunner(pool, offer)}
                agent = Agent(read_ticket(path), offer, runners, path.parent, on_event=lambda _: None)
                tasks.create_task(agent.run())

    with WorkerPool(1, cache=compiled_folder()) as real:
        asyncio.run(work(TrueOutcomes(real)))


@contextmanager
def agents(layout: Network) -> Iterator[Connection]:
    """Divide the agents among the network's miners."""
    # `noria network up` opens only its first node to agents.
    stop_nodes(layout, change_settings(layout, {"agents": 0, "agents_only": True}))
    run("network", "up", "--dir", str(layout.folder))
    with tempfile.TemporaryDirectory() as folder:
        tickets = [Path(folder, f"ticket-{number}") for number in range(len(layout.nodes))]
        for node, ticket in zip(layout.nodes, tickets, strict=True):
            run("miner", "ticket", "--config", str(layout.config(node)), "--output", str(ticket))
        here, there = multiprocessing.Pipe()
        process = multiprocessing.get_context("spawn").Process(target=serve, args=(tickets, there))
        process.start()
        there.close()
        try:
            yield here
        finally:
            process.kill()
            process.join()


def measure(replicas: int, call_seconds: float, seconds: float) -> list[str]:
    """Return the row for `seconds` of work on each core, in the middle of a map."""
    calls_per_second = CORES / replicas / call_seconds
    # Chunks begin to shrink long before the end of a list, because a whole window of them is queued.
    items = [round(call_seconds * FUEL_PER_SECOND)] * round(
        4 * (SETTLING_SECONDS + seconds) * calls_per_second
    )
    with (
        network(replicas, "--agents", "0", "--agents-only") as folder,
        agents(layout := load_network(Path(folder))) as pipe,
        Executor(BUDGET, node=folder, replicas=replicas, miners=replicas, progress=False) as executor,
        closing(executor.map(burn, items, timeout=LIMIT_SECONDS)) as results,
    ):

        def clocks_after(work_seconds: float) -> list[float]:
            list(itertools.islice(results, round(work_seconds * calls_per_second)))
            pipe.send(None)
            miners = sum(processor_seconds(running(layout, node)) for node in layout.nodes)
            return [executor.stats().units, *pipe.recv(), time.process_time(), miners]

        before = clocks_after(SETTLING_SECONDS)
        after = clocks_after(seconds)
    units, elapsed, busy, *spent = (last - first for first, last in zip(before, after, strict=True))
    share = busy / elapsed / CORES
    return [
        f"{call_seconds:g} s",
        str(replicas),
        f"{100 * share:.1f} %",
        f"{units / elapsed:.0f}",
        *(f"{1000 * each / units:.2f} ms" for each in reversed(spent)),
        "met" if share >= BUSY_MIN else "missed",
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="measure for 10 s, not 30")
    parser.add_argument("--seconds", type=float, nargs="+", default=[0.5], help="of a call")
    parser.add_argument("--replicas", type=int, nargs="+", default=[1, 2], help="and so many miners")
    parser.add_argument("--record", action="store_true", help="write the results to benchmarks/results")
    options = parser.parse_args()
    cases = itertools.product(options.replicas, options.seconds)
    rows = [measure(*case, 10 if options.quick else 30) for case in cases]
    columns = ["call", "replicas", "busy cores", "units per second", "miners", "client", "agents", "target"]
    table = Table(f"A map on {CORES:,} cores, with the CPU time per unit", columns, rows)
    publish("fleet", [table], [], record=options.record)


if __name__ == "__main__":
    main()
