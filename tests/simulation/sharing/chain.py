"""A model of a group's chain: its members, and the jobs with their money. Wallets never run dry."""

import asyncio
from contextlib import nullcontext, suppress
from dataclasses import replace
from random import Random

from noria.account.providers.rpc_access import ChainFacts
from noria.bindings.access import CallReverted, Head, MinerContact, TransactionResult
from noria.bindings.market.calls import ASSIGNMENTS_MAX, MINERS_MAX
from noria.bindings.market.values import ChainAssignment, Job, JobState, SettledBatch
from noria.bindings.typed_data import details_hash, terms_hash
from noria.market.requester.job_contract import OpenedJob
from noria.primitives.types import NOR, ZERO_ADDRESS
from tests.market.miner.fake_chain import DOMAIN, ROOT
from tests.market.requester.fakes import PRICE
from tests.native.fake_miners import now

BLOCK_SECONDS = 2
PARAMETERS = {"unit_fuel_max": 10**8, "input_bytes_max": 256 << 10, "output_bytes_max": 64 << 20}


def answering(value):
    async def answer(*_):
        return value

    return answer


def height() -> int:
    return int(now() // BLOCK_SECONDS)


async def next_block() -> None:
    await asyncio.sleep(BLOCK_SECONDS - now() % BLOCK_SECONDS + 0.001)


class Ledger:
    """The contracts' state. `refusals` lists why they have reverted transactions."""

    def __init__(self) -> None:
        self.members: dict[bytes, MinerChain] = {}
        self.inactive: set[bytes] = set()
        self.jobs: dict[int, Job] = {}
        self.rows: dict[int, list[ChainAssignment]] = {}
        self.batches: dict[bytes, SettledBatch] = {}
        self.refusals: list[str] = []

    def require(self, condition: bool, reason: str) -> None:
        if not condition:
            self.refusals.append(reason)
            raise CallReverted(reason)


class LedgerView:
    """One party's access. It hears of the blocks that concern it, and of one every `quiet_seconds`."""

    chain_id = DOMAIN.chain_id
    genesis_root = ROOT
    url = "ws://simulated"
    is_group = True
    facts = ChainFacts(chain_id, ROOT, PARAMETERS, {}, is_group=True)
    has_wages = answering(True)
    balance = answering(10**12 * NOR)

    def __init__(self, ledger: Ledger, quiet_seconds: float) -> None:
        self.ledger = ledger
        self.has_news = asyncio.Event()
        self._quiet_seconds = quiet_seconds

    async def block(self, number: int) -> Head:
        return Head(number, number.to_bytes(32), number * BLOCK_SECONDS, 1)

    async def head(self) -> Head:
        return await self.block(height())

    async def finalised_number(self) -> int:
        return height()

    async def wait_head(self, after: int, timeout_seconds: float) -> Head:
        with suppress(TimeoutError):
            async with asyncio.timeout(self._quiet_seconds):
                await self.has_news.wait()
        self.has_news.clear()
        return await self.head()

    async def job(self, number: int) -> Job | None:
        return self.ledger.jobs.get(number)

    async def contact(self, miner: bytes) -> MinerContact:
        name = self.ledger.members[miner].machine.name
        return MinerContact(name, (f"/dns/{name}/tcp/30400",))


class MinerChain(LedgerView):
    """Stands for `MinerContracts`."""

    assigned = answering(())
    ask_price = answering(PRICE)
    gas_price = answering(1)

    def __init__(self, ledger: Ledger, quiet_seconds: float, machine) -> None:
        super().__init__(ledger, quiet_seconds)
        self.machine = machine

    async def wait_head(self, after: int, timeout_seconds: float) -> Head:
        await super().wait_head(after, timeout_seconds)
        await self.machine.is_up.wait()
        self.machine.port.stir()
        return await self.head()

    async def assignment(self, number: int, k: int) -> ChainAssignment:
        return self.ledger.rows[number][k]

    async def batch(self, root: bytes) -> SettledBatch | None:
        return self.ledger.batches.get(root)

    async def settle(self, batch, voucher, approval) -> TransactionResult:
        await next_block()
        rows = self.ledger.rows[batch.job]
        row = rows[batch.k]
        committed = row.committed + batch.fuel * row.price
        self.ledger.require(committed <= min(row.cap, voucher.total), "a commit exceeds its cap or voucher")
        rows[batch.k] = replace(row, committed=committed, next_index=row.next_index + batch.count)
        names = "miner", "root", "job", "k", "first_index", "count", "fuel", "weight"
        fields = {name: getattr(batch, name) for name in names}
        self.ledger.batches[batch.root] = SettledBatch(
            **fields, block=height(), paid=True, credited=False, void=False
        )
        self.machine.port.stir()
        return TransactionResult(ROOT, height(), ROOT, True, 0, 0, ())


class UserChain(LedgerView):
    """Stands for `JobContract`."""

    confirmation_wait_seconds = 0
    nonce = answering(0)
    is_hired = answering(True)
    fund = LedgerView.balance
    turn = nullcontext

    def __init__(self, ledger: Ledger, quiet_seconds: float, requester: bytes) -> None:
        super().__init__(ledger, quiet_seconds)
        self.requester = requester
        self.access = self

    async def open(self, plan, session_key: bytes) -> OpenedJob:
        await next_block()
        number = len(self.ledger.jobs) + 1
        count = len(plan.named)
        self.ledger.require(count <= MINERS_MAX, "an opening names too many miners")
        self.ledger.require(count * plan.share <= plan.budget, "the first caps exceed the budget")
        self.ledger.jobs[number] = Job(
            number=number,
            state=JobState.ASSIGNED,
            requester=self.requester,
            session_key=session_key,
            terms=terms_hash(plan.program, details_hash(plan.details)),
            opened_block=height(),
            closing_block=0,
            miners=count,
            assignments=count,
            replicas=plan.replicas,
            public=False,
            directed=True,
            max_price=plan.max_price,
            free=plan.budget - count * plan.share,
            share=plan.share,
            deadline=0,
            developer=ZERO_ADDRESS,
            royalty=0,
        )
        self.ledger.rows[number] = [
            ChainAssignment(
                job=number, k=k, miner=miner, price=PRICE, cap=plan.share, committed=0, next_index=0
            )
            for k, miner in enumerate(plan.named)
        ]
        return OpenedJob(number, height())

    async def find(self, opened: OpenedJob, session_key: bytes) -> Job:
        return self.ledger.jobs[opened.number]

    async def assignments(self, number: int) -> list[ChainAssignment]:
        return list(self.ledger.rows[number])

    async def extend(self, number: int, share: int) -> None:
        await next_block()
        rows = self.ledger.rows[number]
        others = sorted(self.ledger.members.keys() - {row.miner for row in rows})
        self.ledger.require(bool(others) and len(rows) < ASSIGNMENTS_MAX, "nobody can be drawn")
        miner = Random(height()).choice(others)
        rows.append(replace(rows[0], k=len(rows), miner=miner, cap=share, committed=0, next_index=0))
        self.ledger.jobs[number] = replace(self.ledger.jobs[number], assignments=len(rows))
        self.has_news.set()

    async def raise_cap(self, number: int, k: int, amount: int) -> None:
        await self.top_up(number, -amount)
        rows = self.ledger.rows[number]
        rows[k] = replace(rows[k], cap=rows[k].cap + amount)
        self.ledger.members[rows[k].miner].has_news.set()

    async def top_up(self, number: int, amount: int) -> None:
        await next_block()
        job = self.ledger.jobs[number]
        self.ledger.require(job.free + amount >= 0, "a raise exceeds the free budget")
        self.ledger.jobs[number] = replace(job, free=job.free + amount)
        self.has_news.set()

    async def close(self, number: int, session_key: bytes) -> None:
        await next_block()
        jobs = self.ledger.jobs
        jobs[number] = replace(jobs[number], state=JobState.CLOSING, closing_block=height())
        for row in self.ledger.rows[number]:
            self.ledger.members[row.miner].has_news.set()
