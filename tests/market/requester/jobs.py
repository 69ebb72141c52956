"""A whole job over miners in memory."""

import asyncio
import os
from collections.abc import AsyncIterator, Hashable
from contextlib import asynccontextmanager
from typing import cast

from noria.market.requester.budget import first_share
from noria.market.requester.fuel_estimation import FuelEstimates
from noria.market.requester.job import JobRunner
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract, JobPlan
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle.warnings import (
    BudgetExceedsCover,
    JobWaits,
    MachineTrouble,
    NetworkTrouble,
    NotCovered,
)
from noria.market.requester.scheduling.seating import Choice
from noria.market.requester.verification.cover import CourtLimits, Cover
from noria.market.requester.verification.local_execution import LocalExecution
from noria.primitives.system import identity
from noria.primitives.system.processes import start_of
from noria.primitives.types import NOR, Wei
from noria.work.files.source import FolderSource
from noria.work.units.ids import ProgramId
from tests.market.requester.fakes import (
    DOMAIN,
    PRICE,
    PROGRAM,
    PROTOCOL,
    RULES,
    UNIT_FUEL_MAX,
    FakeChain,
    FakeMiner,
    FakeNetwork,
    TrackedUnit,
    TruthfulRuns,
    key_of,
)
from tests.market.requester.sinks import sink_for

PATIENCE = 30.0


class RunningJob:
    """A running job with its chain and miners."""

    def __init__(
        self, runner: JobRunner, chain: FakeChain, miners: list[FakeMiner], task: asyncio.Task[None]
    ) -> None:
        self.runner, self.chain, self.miners, self.task = runner, chain, miners, task

    def order(
        self,
        *datas: bytes,
        fuel_limit: int = 100_000_000,
        shared: bytes = b"",
        long_limit: int | None = None,
        kind: Hashable = None,
        folder: FolderSource | None = None,
    ) -> list[TrackedUnit]:
        units = [
            TrackedUnit(
                data, fuel_limit=fuel_limit, shared=shared, long_limit=long_limit, kind=kind, folder=folder
            )
            for data in datas
        ]
        for unit in units:
            self.runner.add(unit.unit)
        return units

    async def results(self, wanted: list[TrackedUnit]) -> None:
        async with asyncio.timeout(PATIENCE):
            await asyncio.wait([unit.future for unit in wanted])

    def check_money(self) -> None:
        """Check the invariant that caps, vouchers and receipts stay within the budget."""
        job = self.chain.job_now
        assert sum(row.cap for row in self.chain.rows) + job.free == self.runner.budget.total
        for assignment in self.runner.assignments:
            row = self.chain.rows[assignment.claimant.index]
            assert assignment.budget.allowed <= row.cap
            assert assignment.budget.verified <= assignment.budget.received <= assignment.budget.allowed


@asynccontextmanager
async def running_job(
    miners: list[FakeMiner],
    *,
    replicas: int = 2,
    sample: float = 0.0,
    budget: int = 4 * NOR,
    local_runs: LocalExecution | None = None,
    spare: list[FakeMiner] | None = None,
    journal: JobJournal | None = None,
    drawn: int | None = None,
    patience: float = 300.0,
    told: list[str] | None = None,
    estimates: FuelEstimates | None = None,
    missing: list[str] | None = None,
    warned: list[str] | None = None,
    audit: float = 0.0,
    cover: Cover | None = None,
    uncovered: list[str] | None = None,
    court: CourtLimits | None = None,
    replicated: list[str] | None = None,
    may_grow: bool = False,
    choose: Choice = "best",
    has_confidence: bool = False,
    tops_up: bool = False,
) -> AsyncIterator[RunningJob]:
    session_key = key_of(999)
    count = drawn or len(miners)
    chain = FakeChain(miners, spare=list(spare or []), everybody=[*miners, *(spare or [])])
    share = first_share(budget, count, UNIT_FUEL_MAX * PRICE)
    plan = JobPlan(
        program=ProgramId(PROGRAM),
        details=b"",
        budget=Wei(budget),
        share=Wei(share if cover is None else min(share, cover.rules.cover)),
        max_price=PRICE,
        miners=count,
        replicas=replicas,
        public=True,
    )
    config = JobConfig(
        plan=plan,
        sample=sample,
        session_key=session_key,
        domain=DOMAIN,
        rules=RULES,
        protocol=PROTOCOL,
        title="a test",
        patience=patience,
        audit=audit,
        cover=cover,
        court=court,
        may_grow=may_grow,
        choose=choose,
        has_confidence=has_confidence,
        tops_up=tops_up,
    )
    network = FakeNetwork([*miners, *(spare or [])], session_key.address)
    runner = JobRunner(
        cast(JobContract, chain),
        network,
        config,
        local_runs=local_runs,
        journal=journal,
        estimates=estimates,
        clock=asyncio.get_running_loop().time,
        warn=sink_for(
            {
                BudgetExceedsCover: uncovered,
                NotCovered: replicated,
                MachineTrouble: warned,
                NetworkTrouble: missing,
                JobWaits: told,
            }
        ),
    )
    task = asyncio.get_running_loop().create_task(runner.run())
    job = RunningJob(runner, chain, miners, task)
    try:
        yield job
    finally:
        async with asyncio.timeout(PATIENCE):
            await runner.close(hurry=True)
            await asyncio.wait([task])
            if not task.cancelled():
                task.result()


def truthful() -> TruthfulRuns:
    return TruthfulRuns()


def adopt(journal: JobJournal, job: int) -> None:
    """Make this process the owner of a job."""
    pid = os.getpid()
    journal._do(
        "update jobs set pid = ?, process_start = ?, machine = ? where id = ?",
        (pid, start_of(pid), identity.this_machine(), job),
    )
