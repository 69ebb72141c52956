"""A miner settles on the real contracts with the fork `wages`, and loses no payment when the fork begins."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from typing import Any

import pytest

from noria.bindings.market.calls import close_call
from noria.bindings.market.values import SettledBatch, split_price
from noria.bindings.market.views import read_batch, read_credit
from noria.bindings.sending import TransactionSender
from noria.execution.spec.parameters import DEVNET
from noria.execution.system_contracts import JOB_MARKET, SETTLEMENT, WORK_LEDGER
from noria.market.miner.contract_client import MinerContracts
from noria.market.miner.payment.batching import COMMIT_GAS, GAS_MARGIN
from noria.market.miner.payment.earnings import AssignmentEarnings
from noria.primitives.types import NOR, ZERO_HASH, Hash32
from tests.contracts.court import court_spec
from tests.contracts.market import SESSION, Market, key_of, made
from tests.contracts.network import Network, address, root, up_to_wages
from tests.market.chains import EngineAccess
from tests.market.miner.payment.wage_chain import Chain
from tests.market.miner.world import Miner, Requester, a_miner

pytestmark = pytest.mark.slow
PRICE = 10**14
"""The smallest batch is then worth its gas."""
FORK_SLOT = 1_003
UNITS = 3


@dataclass
class Hired:
    """A job with one miner, whose requester has received and paid for all results."""

    miner: Miner
    requester: Requester
    chain: Chain
    funds: int
    root: Hash32 = ZERO_HASH

    @property
    def fuel(self) -> int:
        return sum(result.fuel for result in self.requester.results.values())

    @property
    def credit(self) -> int:
        """The credit that the fork gives for the job's fee."""
        return self.fuel * self.requester.price // DEVNET.floor_min_wei

    async def offer(self, *, approves: bool) -> None:
        async with asyncio.timeout(20):
            offers = []
            while sum(offer.count for offer in offers) != UNITS:
                offers = (await self.requester.collect(100, flush=True)).offers
                if offers and offers[0].count < UNITS:
                    raise AssertionError("the miner offered a part of its receipts")
        self.root = Hash32(offers[0].root)
        if approves:
            await self.requester.collect(0, approvals=self.requester.approvals(offers))

    async def batch(self) -> SettledBatch | None:
        return await read_batch(self.chain, address(0), self.root)

    async def until_sent(self) -> None:
        """Make blocks until the miner has a transaction in flight."""
        async with asyncio.timeout(30):
            while not self.chain.pending:
                self.chain.network.extend()
                await asyncio.sleep(0.12)

    def close(self) -> None:
        self.chain.market.request(close_call(self.requester.job))

    async def finish(self) -> AssignmentEarnings:
        """Run the closed job to its end, and check the money in the accounts and in the miner's report."""
        async with asyncio.timeout(60):
            while self.miner.service.status().assignments:
                batch = await self.batch()
                if batch is None and self.requester.price:
                    await self.miner.wait_until(lambda: self.chain.pending)  # Do not outrun the deadline.
                self.chain.mine()
                await asyncio.sleep(0.03)
        (earnings,) = (await self.miner.service.earnings(1)).assignments
        assert earnings.paid == earnings.earned == self.fuel * self.requester.price
        gas = sum(result.fee for result in await self.chain.outcomes())
        income = split_price(self.fuel, self.requester.price, 0, DEVNET.fee_basis_points).miner
        assert self.chain.network.balance(address(0)) == self.funds + income - gas
        assert self.chain.network.balance(SETTLEMENT) == 0
        assert self.chain.network.balance(JOB_MARKET) == 1_000 * NOR - earnings.paid
        entries = self.chain.network.state().credits(address(0))
        assert earnings.credited == (self.ledger_total() if entries else 0)
        return earnings

    def ledger_total(self) -> int:
        arguments = "credits_until(address[],uint256[])", "uint256[]", [address(0)], [2**31]
        return int(self.chain.network.ask(WORK_LEDGER, *arguments)[0])

    def shows_receipts(self) -> bool:
        """Whether the miner can build a certificate from the batch."""
        return self.miner.work.has(self.root) and self.miner.work.certificate(self.root, 0)[1] == b"0"


@pytest.fixture
async def hire(tmp_path, pool, pinned, echo) -> AsyncIterator[Callable[..., Any]]:
    async with AsyncExitStack() as stack:

        async def start(fork_slot: int = 0, price: int = PRICE, **terms: Any) -> Hired:
            spec = up_to_wages(court_spec(2, programs=[echo], ask_price=price), fork_slot)
            network = Network.start(tmp_path / "chain", spec, court=True)
            stack.callback(network.engine.close)
            network.extend()
            market = Market(network)
            terms |= {"program_id": echo, "max_price": price, "value": 1_000 * NOR, "share": 500 * NOR}
            if "named" in terms:
                job, k = market.open(**terms), 0
            else:
                job, miners = market.running(miners=2, **terms)
                k = miners.index(0)
            chain, key = Chain(market), key_of(0)
            contracts = MinerContracts(chain, TransactionSender(chain, key))
            miner = await stack.enter_async_context(
                a_miner(tmp_path, pool, pinned, chain, key=key, domain=market.domain, market=contracts)
            )
            requester = Requester(miner, echo, job, k, key=SESSION, price=price)
            await requester.hello()
            units = [requester.unit(n, b"%d" % n, sealed=True) for n in range(UNITS)]
            await requester.order(*units, voucher=500 * NOR)
            # One reveal releases all results together, so that they form one batch.
            while len(requester.seals) < UNITS:
                await requester.collect(1_000)
            await requester.collect_all(UNITS, open=list(range(UNITS)))
            return Hired(miner, requester, chain, network.balance(key.address))

        yield start


# ---------------------------------------------------------------- with the fork


@pytest.mark.long
@pytest.mark.parametrize(
    ("terms", "approves", "is_shown"),
    [
        ({}, True, True),
        ({"replicas": 1}, True, True),
        ({"named": [0], "replicas": 1}, True, True),
        ({"named": [0], "replicas": 1, "public": False}, True, False),
        ({}, False, False),
    ],
    ids=["replicas", "one replica", "named", "private", "not approved"],
)
async def test_one_transaction_pays_and_credits_any_job(hire, terms, approves, is_shown) -> None:
    hired = await hire(**terms)
    await hired.offer(approves=approves)
    await hired.until_sent()
    assert hired.shows_receipts() == is_shown, "the archive precedes the commit"
    hired.chain.mine()
    batch = await hired.batch()
    assert (batch.paid, batch.credited, batch.weight) == (True, True, hired.fuel * is_shown)
    hired.close()

    assert (await hired.finish()).credited == hired.credit > hired.fuel
    (outcome,) = await hired.chain.outcomes()
    assert outcome.gas_used < GAS_MARGIN * COMMIT_GAS


@pytest.mark.parametrize("cause", ["disk", "quota"])
async def test_a_batch_that_cannot_be_archived_is_paid_without_its_approval(hire, monkeypatch, cause) -> None:
    hired = await hire()

    def fail(*_: object) -> None:
        raise OSError("no space left on device")

    if cause == "disk":
        monkeypatch.setattr(hired.miner.work, "keep", fail)
    else:
        hired.miner.work_bytes = 1
        await hired.miner.restart()
        await hired.requester.hello()
    await hired.offer(approves=True)
    hired.close()

    assert (await hired.finish()).credited == hired.credit
    assert (await hired.batch()).weight == 0


@pytest.mark.long
async def test_free_work_is_not_committed_even_if_gas_is_free(hire, monkeypatch) -> None:
    async def free(_: MinerContracts) -> int:
        return 0

    monkeypatch.setattr(MinerContracts, "gas_price", free)
    hired = await hire(price=0)
    await hired.offer(approves=True)
    hired.close()

    assert (await hired.finish()).credited == 0
    assert hired.chain.sent == []


async def test_credit_is_read_from_any_place_in_the_ledger(tmp_path) -> None:
    market = Market.start(tmp_path, court_spec(1, ask_price=DEVNET.floor_min_wei))
    job = market.open(named=[0], replicas=1, max_price=NOR, value=NOR, share=NOR)
    for number in range(70):
        market.commit(job, 0, 0, made(number, fuel=1_000 + number), NOR)
    assert market.gas["last"] < COMMIT_GAS

    credits = [await read_credit(EngineAccess(market), address(0), root(number)) for number in range(71)]
    market.network.engine.close()
    assert credits == [*range(1_000, 1_070), 0]


@pytest.mark.long
async def test_the_journal_keeps_a_credit_beyond_64_bits(miner: Miner, echo) -> None:
    miner.chain.open(program=echo, price=2**70, cap=2**95)
    requester = Requester(miner, echo)
    await requester.hello()
    await requester.order(requester.unit(0, b"0"), voucher=2**95)
    await requester.collect_all(1)
    miner.chain.close()
    await miner.wait_until(lambda: miner.chain.calls)
    while miner.service.status().assignments:
        miner.chain.mine(final=True)
        await asyncio.sleep(0.05)
    await miner.restart()

    earnings = await miner.service.earnings(1)
    (credit,) = miner.chain.state.credits.values()
    assert earnings.totals.credited == earnings.assignments[0].credited == credit > 2**64


# ---------------------------------------------------------------- across the fork


@pytest.mark.long
@pytest.mark.parametrize(
    "restarts", [False, pytest.param(True, marks=pytest.mark.soak)], ids=["running", "restarted"]
)
@pytest.mark.parametrize(
    ("approves", "included", "credit"),
    [
        pytest.param(True, None, "new", id="uncommitted"),
        pytest.param(True, 0, "new", id="approved commit in flight"),
        pytest.param(False, 0, "new", id="commit in flight"),
        pytest.param(False, 1, "none", id="finalize in flight"),
        pytest.param(True, 1, "none", id="credit in flight"),
        pytest.param(False, 0.5, "none", id="committed"),
        pytest.param(True, 0.5, "none", id="paid"),
        pytest.param(True, 1.5, "old", id="credited"),
    ],
)
async def test_the_fork_loses_no_payment(hire, approves, included, credit, restarts) -> None:
    """`included` of the miner's transactions precede the fork. With a whole number, the next is in flight."""
    hired = await hire(FORK_SLOT)
    if included is not None:
        await hired.offer(approves=approves)
        for step in range(int(2 * included) + 1):
            if step % 2:
                hired.chain.mine()
            else:
                await hired.until_sent()
    if restarts:
        await hired.miner.stop()
    hired.chain.mine(FORK_SLOT)
    if restarts:
        contracts = MinerContracts(hired.chain, TransactionSender(hired.chain, key_of(0)))
        hired.miner.market = contracts
        await hired.miner.start()
        await hired.requester.hello()
    if included is None:
        await hired.offer(approves=approves)
    hired.close()

    earnings = await hired.finish()
    assert earnings.credited == {"new": hired.credit, "old": hired.fuel, "none": 0}[credit]
    if earnings.credited:
        assert (await hired.batch()).weight == hired.fuel * approves
        assert hired.shows_receipts()
    assert sum(not outcome.ok for outcome in await hired.chain.outcomes()) <= 1


@pytest.mark.long
async def test_a_job_that_closes_just_before_the_fork_is_paid(hire) -> None:
    hired = await hire(FORK_SLOT)
    await hired.offer(approves=True)
    await hired.until_sent()
    hired.close()
    hired.chain.mine(FORK_SLOT)

    assert (await hired.finish()).credited == hired.credit
    assert [outcome.ok for outcome in await hired.chain.outcomes()] == [False, True]


@pytest.mark.long
async def test_a_reorganisation_moves_a_settled_batch_behind_the_fork(hire) -> None:
    hired = await hire(FORK_SLOT)
    await hired.offer(approves=True)
    await hired.until_sent()
    chain = hired.chain
    before = chain.network.engine.head
    chain.mine()
    await hired.until_sent()
    chain.mine()
    (assignment,) = hired.miner.service.status().assignments
    await hired.miner.wait_until(lambda: assignment.credited == hired.fuel)

    chain.network.engine.set_head(before.hash)
    chain.mine(FORK_SLOT)
    await hired.until_sent()
    hired.close()

    assert (await hired.finish()).credited == hired.credit
    assert hired.shows_receipts()


@pytest.mark.long
async def test_a_reorganisation_reverts_a_commit_after_the_fork(hire) -> None:
    hired = await hire()
    await hired.offer(approves=True)
    await hired.until_sent()
    chain = hired.chain
    before = chain.network.engine.head
    chain.mine()
    (assignment,) = hired.miner.service.status().assignments
    await hired.miner.wait_until(lambda: assignment.credited)

    chain.network.engine.set_head(before.hash)
    chain.network.extend(slot=chain.network.slot + 2)
    hired.close()

    assert (await hired.finish()).credited == hired.credit


async def test_a_unit_that_lost_its_input_before_the_fork_claims_no_weight(
    tmp_path, pool, pinned, echo
) -> None:
    async with a_miner(tmp_path, pool, pinned) as miner:
        miner.chain.state.has_wages = False
        miner.chain.open(program=echo, replicas=1)
        requester = Requester(miner, echo)
        await requester.hello()
        await requester.order(requester.unit(0, b"0", sealed=True), voucher=10**13)
        while not requester.seals:
            await requester.collect(1_000)
        miner.chain.blocks.append(replace(miner.chain.state, has_wages=True))
        miner.chain.mine()
        await miner.wait_until(lambda: miner.service.status().assignments[0].has_wages)
        await requester.order(requester.unit(1, b"1"))
        await requester.collect_all(2, open=[0])

    assert [requester.results[number].weight > 0 for number in (0, 1)] == [False, True]
