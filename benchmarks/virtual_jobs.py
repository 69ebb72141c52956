"""The throughput of a real `JobRunner` among the tests' miners, in virtual time.

`benchmarks.compute.miner_choice` runs this file with one side's source and tests on the path. Release 0.4.0
is a side too, so only the lot's own branch may use what is newer.
"""

from __future__ import annotations

import asyncio
import json
import random
import sys
import time
from dataclasses import dataclass, replace
from typing import Any, Final

from noria.market.messages import Collected, decode_answer
from noria.market.requester.budget import first_share
from noria.market.requester.job import JobRunner
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobPlan
from noria.primitives.types import NOR
from tests.market.requester import fakes
from tests.virtual_time import run_virtually

WORKERS: Final = 2
WARM_UP_UNITS: Final = 5
"""For each miner."""
ROUND_TRIP_SECONDS: Final = 0.005
JITTER: Final = 0.2
"""Times vary by this share. Equal times would lock the miners into pairs, as real ones never do."""
BUDGET: Final = 100 * NOR


@dataclass(frozen=True, slots=True)
class Case:
    """A job with two replicas. `seconds` holds the time of one unit for each miner."""

    seconds: list[float]
    units: int
    choose: str
    seed: int


class TimedMiner(fakes.FakeMiner):
    """Runs `WORKERS` units at once, and reports each commitment once, as a real miner does."""

    def __init__(self, number: int, unit_seconds: float, dice: random.Random) -> None:
        super().__init__(number, fakes.Behaviour(workers=WORKERS, run=self._run, tells_running=True))
        self._unit_seconds = unit_seconds
        self._dice = dice
        self._workers = asyncio.Semaphore(WORKERS)

    async def _run(self, data: bytes, fuel_limit: int) -> Any:
        async with self._workers:
            await asyncio.sleep(self._unit_seconds * self._dice.uniform(1 - JITTER, 1 + JITTER))
        return fakes.truth(data, fuel_limit)

    async def handle(self, *request: Any) -> bytes:
        data = await super().handle(*request)
        if isinstance(answer := decode_answer(data), Collected):
            (assignment,) = self.assignments.values()
            for seal in answer.seals:
                assignment.units[seal.number].told = True
        return data


class SteadyNetwork(fakes.FakeNetwork):
    """Delays each message, and spends no processor time on watching for miners that leave."""

    async def request(self, peer: Any, protocol: str, data: bytes, **_: object) -> bytes:
        await asyncio.sleep(ROUND_TRIP_SECONDS / 2)
        answer = await self._miners[peer].handle(data, self.session_key, self.peer_id)
        await asyncio.sleep(ROUND_TRIP_SECONDS / 2)
        return answer


def job_of(case: Case) -> JobRunner:
    """Return a job that hires all miners, or the holders of tickets that are drawn with equal weights."""
    dice = random.Random(case.seed)
    miners = [TimedMiner(number, seconds, dice) for number, seconds in enumerate(case.seconds)]
    tickets = []
    if case.choose == "lot":
        from noria.market.requester.lifecycle.tickets import TICKETS_MAX

        tickets = dice.choices(miners, k=TICKETS_MAX)
    miners = list(dict.fromkeys(tickets)) or miners
    plan = JobPlan(
        program=fakes.PROGRAM,
        details=b"",
        budget=BUDGET,
        share=first_share(BUDGET, len(miners), fakes.UNIT_FUEL_MAX * fakes.PRICE),
        max_price=fakes.PRICE,
        miners=len(miners),
        replicas=2,
        public=True,
    )
    key = fakes.key_of(999)
    config = JobConfig(
        plan=plan, sample=0, session_key=key, domain=fakes.DOMAIN, rules=fakes.RULES, protocol=fakes.PROTOCOL
    )
    if case.choose == "lot":
        from noria.market.requester.job_contract import DrawTicket

        drawn = tuple(DrawTicket(each.address, fakes.PRICE, capacity=1) for each in tickets)
        config = replace(config, choose="lot", plan=replace(plan, drawn=drawn))
    chain = fakes.FakeChain(miners, block_seconds=1.0)
    network = SteadyNetwork(miners, key.address)
    return JobRunner(chain, network, config, clock=asyncio.get_running_loop().time)


async def run_units(runner: JobRunner, names: range) -> None:
    units = [fakes.TrackedUnit(b"%08d" % name) for name in names]
    for unit in units:
        runner.add(unit.unit)
    for unit in units:
        assert (await unit.future).output == unit.expected.output


async def measure(case: Case) -> tuple[float, float]:
    """Return the units per virtual second, and this process's processor seconds per unit."""
    runner = job_of(case)
    running = asyncio.create_task(runner.run())
    # The client sizes a miner's queue from its first results.
    await run_units(runner, range(-WARM_UP_UNITS * len(case.seconds), 0))
    clock = asyncio.get_running_loop().time
    begun, spent = clock(), time.process_time()
    await run_units(runner, range(case.units))
    figures = case.units / (clock() - begun), (time.process_time() - spent) / case.units
    await runner.close(hurry=True)
    await running
    return figures


if __name__ == "__main__":
    print(json.dumps([run_virtually(measure(Case(**each))) for each in json.loads(sys.argv[1])]))
