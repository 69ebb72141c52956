"""Audit the balances of a real chain to the wei, through a node's RPC."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.market.events import Committed, Ended, Opened, Paid, ToppedUp
from noria.bindings.market.values import JobState, SettledBatch
from noria.bindings.market.views import read_assignments, read_batch, read_job
from noria.bindings.views import read_view
from noria.execution.contract import JobMarket, Settlement
from noria.execution.spec.chain_spec import ChainSpec
from noria.execution.system_contracts import BURNED, JOB_MARKET, NORIA_CONTRACTS, SETTLEMENT
from noria.primitives.types import Address
from tests.contracts.events import MarketEvent, Settled, decode_event


class At(RpcAccess):
    """Chain access fixed to one block."""

    tag = "latest"

    async def call(self, to: Address, data: bytes, *, sender: Address | None = None, value: int = 0) -> bytes:
        request = {"to": "0x" + to.hex(), "data": "0x" + data.hex()}
        return bytes.fromhex((await self.ask("eth_call", request, self.tag, kind=str))[2:])

    async def held(self, account: Address) -> int:
        """Return an account's balance in wei."""
        return int(await self.ask("eth_getBalance", "0x" + account.hex(), self.tag, kind=str), 16)

    async def header(self, number: int) -> dict[str, Any]:
        """Return a block, or an empty one if a reorganisation removed it."""
        found: dict[str, Any] | None = await self.ask(
            "eth_getBlockByNumber", hex(number), False, kind=dict[str, Any] | None
        )
        return found or {"hash": "", "gasUsed": "0x0", "baseFeePerGas": "0x0"}


@dataclass
class Money:
    """The budgets, payments and events of each job."""

    block: int
    events: list[MarketEvent]
    put_in: dict[int, int] = field(default_factory=lambda: defaultdict(int))
    refunded: dict[int, int] = field(default_factory=lambda: defaultdict(int))
    paid: dict[int, int] = field(default_factory=lambda: defaultdict(int))
    committed: dict[int, int] = field(default_factory=lambda: defaultdict(int))
    states: dict[int, JobState] = field(default_factory=dict)
    batches: dict[int, list[SettledBatch]] = field(default_factory=lambda: defaultdict(list))

    @property
    def jobs(self) -> dict[Address, int]:
        """The latest job of each requester. A reorganisation can change the number that the client saw."""
        return {each.requester: each.job for each in self.events if isinstance(each, Opened)}

    def of(self, kind: type[Any], job: int) -> list[Any]:
        """Events of a kind and a job."""
        return [each for each in self.events if isinstance(each, kind) and each.job == job]


_CHECKED: dict[str, dict[int, tuple[str, int]]] = {}
"""Cache of base fees per chain and block number, with the block hash."""


async def check_money(url: str, spec: ChainSpec, others: Iterable[Address]) -> Money:
    """Sum all balances at one block, and fail if the total is off by a single wei.

    Parameters
    ----------
    url
        RPC endpoint of a node.
    spec
        The chain specification, which lists the accounts funded at genesis.
    others
        Accounts funded since genesis.
    """
    while True:
        async with At(url) as access:
            number = (await access.head()).number
            block = await access.header(number)
            access.tag = hex(number)
            failure: Exception | None = None
            try:
                money = await _check(access, number, spec, set(others))
            except Exception as error:
                failure = error
            # Sums across two branches are meaningless.
            if not block["hash"] or (await access.header(number))["hash"] != block["hash"]:
                continue
        if failure is not None:
            raise failure
        return money


async def _check(access: At, number: int, spec: ChainSpec, others: set[Address]) -> Money:
    logs = await access.logs([JOB_MARKET, SETTLEMENT], [], 0, number)
    events = [event for event in map(decode_event, logs) if event is not None]
    money = Money(number, events)
    spans: dict[tuple[int, int], list[tuple[int, int]]] = defaultdict(list)
    assignment_paid: dict[tuple[int, int], int] = defaultdict(int)
    roots = set()
    divided = 0
    for event in events:
        match event:
            case Opened():
                money.put_in[event.job] += event.budget
            case ToppedUp():
                money.put_in[event.job] += event.amount
            case Ended():
                assert event.job not in money.refunded, "paid back twice"
                money.refunded[event.job] = event.refund
            case Committed():
                spans[event.job, event.k].append((event.first_index, event.first_index + event.count))
                batch = await read_batch(access, event.miner, event.root)
                assert batch is not None
                assert (batch.job, batch.k, batch.fuel) == (event.job, event.k, event.fuel)
                money.batches[event.job].append(batch)
            case Paid():
                assert (event.job, event.k, event.root) not in roots, "a batch was paid twice"
                roots.add((event.job, event.k, event.root))
                money.paid[event.job] += event.amount
                assignment_paid[event.job, event.k] += event.amount
            case Settled():
                divided += event.miner_wei + event.developer_wei + event.fee
    assert divided == sum(money.paid.values())
    for job_number, put_in in money.put_in.items():
        job = await read_job(access, job_number)
        assert job is not None
        money.states[job_number] = job.state
        assignments = await read_assignments(access, job_number)
        caps = sum(assignment.cap for assignment in assignments)
        if job.state is JobState.ASSIGNED:
            assert caps + job.free == put_in
        assert caps <= put_in
        for assignment in assignments:
            at = (job_number, assignment.k)
            assert assignment_paid[at] <= assignment.committed <= assignment.cap
            # Every receipt is in one batch, and none is left out.
            assert [0, *(end for _, end in spans[at])] == [
                *(first for first, _ in spans[at]),
                assignment.next_index,
            ]
            money.committed[job_number] += assignment.committed
        assert money.paid[job_number] + money.refunded[job_number] <= put_in
        if job.state is JobState.ENDED:
            assert money.refunded[job_number] == put_in - money.committed[job_number]
    escrow = sum(put_in - money.paid[job] - money.refunded[job] for job, put_in in money.put_in.items())
    accounts = {*spec.alloc, *others, *(miner.address for miner in spec.miners)}
    owed = [
        await read_view(access, contract, "owed", each)
        for contract in (JobMarket, Settlement)
        for each in accounts
    ]
    assert sum(owed) == 0, "everybody here takes money"
    assert await access.held(JOB_MARKET) == escrow
    assert await access.held(SETTLEMENT) == 0
    total = 0
    for account in {*accounts, *NORIA_CONTRACTS.values(), BURNED}:
        total += await access.held(account)
    assert total + await _base_fees(access, number) == spec.supply, "wei were made or lost"
    return money


async def _base_fees(access: At, number: int) -> int:
    """Return the wei burned as base fees up to a block."""
    known = _CHECKED.setdefault(access.genesis_root.hex(), {})
    # A reorganisation changes only recent blocks, so compare older ones by hash.
    burned = 0
    for each in range(1, number + 1):
        if each not in known or each > number - 64:
            header = await access.header(each)
            if known.get(each, ("", 0))[0] != header["hash"]:
                fee = int(header["gasUsed"], 16) * int(header["baseFeePerGas"], 16)
                known[each] = (header["hash"], fee)
        burned += known[each][1]
    return burned
