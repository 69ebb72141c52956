"""The Python bindings match the compiled market contracts: calls, return values, events and prices."""

from __future__ import annotations

import dataclasses
from typing import Any, get_args

import pytest
from hypothesis import given
from hypothesis import strategies as st

from noria.bindings.access import EventLog
from noria.bindings.market import calls as contract_calls
from noria.bindings.market.calls import (
    approve_call,
    assign_call,
    claim_call,
    close_call,
    commit_approved_call,
    commit_call,
    credit_call,
    extend_call,
    finalize_call,
    open_call,
    open_directed_call,
    publish_call,
    raise_cap_call,
    refund_call,
    set_royalty_call,
    top_up_call,
)
from noria.bindings.market.events import ENDED_TOPIC, Ended, address_topic, decode_event, job_topic
from noria.bindings.market.values import (
    ChainAssignment,
    Job,
    JobState,
    MarketRules,
    MinerTerms,
    PublishedProgram,
    SettledBatch,
    split_price,
)
from noria.bindings.market.views import (
    read_assignment,
    read_assignments,
    read_batch,
    read_floor_price,
    read_job,
    read_job_count,
    read_miner_terms,
    read_program,
    read_rules,
)
from noria.bindings.typed_data import terms_hash
from noria.bindings.views import UndecodableReturnData, read_view
from noria.execution.contract import JobMarket, Settlement
from noria.execution.system_contracts import (
    JOB_MARKET,
    MINER_REGISTRY,
    PROGRAM_REGISTRY,
    SETTLEMENT,
    WORK_LEDGER,
    artifact,
)
from noria.primitives.hashes import keccak256
from noria.primitives.types import Address, Hash32, Wei
from tests.contracts import conftest
from tests.contracts.events import MarketEvent
from tests.contracts.market import (
    CHALLENGE,
    CLOSE,
    DETAILS,
    DEVELOPER,
    FEE,
    PINNED,
    PRICE,
    PROGRAM,
    REQUESTER,
    SESSION,
    Made,
    Market,
    made,
)
from tests.contracts.network import SMALL, address
from tests.market.chains import EngineAccess, FakeChain
from tests.market.miner.fake_chain import takes_commits

NAMES = {
    JOB_MARKET: "JobMarket",
    SETTLEMENT: "Settlement",
    PROGRAM_REGISTRY: "ProgramRegistry",
    WORK_LEDGER: "WorkLedger",
    MINER_REGISTRY: "MinerRegistry",
}
BATCH = Made(b"\x01" * 32)
CALLS = [
    (
        JOB_MARKET,
        open_call(
            program_id=PINNED,
            details_hash=DETAILS,
            session_key=SESSION.address,
            max_price=1,
            miners=1,
            replicas=1,
            public=True,
            share=1,
            deadline=2,
        ),
    ),
    (
        JOB_MARKET,
        open_directed_call(
            program_id=PINNED,
            details_hash=DETAILS,
            session_key=SESSION.address,
            max_price=1,
            replicas=1,
            public=True,
            share=1,
            named=[address(0)],
        ),
    ),
    (JOB_MARKET, assign_call(1)),
    (JOB_MARKET, extend_call(1, 2)),
    (JOB_MARKET, top_up_call(1)),
    (JOB_MARKET, raise_cap_call(1, 2, 3)),
    (JOB_MARKET, close_call(1)),
    (JOB_MARKET, refund_call(1)),
    (JOB_MARKET, claim_call()),
    (SETTLEMENT, claim_call()),
    (SETTLEMENT, commit_call(1, 2, BATCH, 3, bytes(65))),
    (SETTLEMENT, commit_approved_call(1, 2, BATCH, bytes(65))),
    (SETTLEMENT, approve_call(1, 2, [BATCH.root], [bytes(65)])),
    (SETTLEMENT, finalize_call(1, 2, [BATCH.root])),
    (SETTLEMENT, credit_call(1, 2, [BATCH.root])),
    (PROGRAM_REGISTRY, publish_call(PROGRAM, 1, b"m")),
    (PROGRAM_REGISTRY, set_royalty_call(PROGRAM, 1)),
]


market = conftest.market


@pytest.fixture
def access(market: Market) -> EngineAccess:
    return EngineAccess(market)


def type_of(entry: dict[str, Any]) -> str:
    """The canonical type of an ABI entry."""
    kind: str = entry["type"]
    if not kind.startswith("tuple"):
        return kind
    return f"({','.join(type_of(part) for part in entry['components'])})" + kind[len("tuple") :]


def entries(contract: bytes, kind: str) -> dict[bytes, dict[str, Any]]:
    """Functions or events of a contract by the hash of their signature."""
    found = {}
    for entry in artifact(NAMES[Address(contract)]).abi:
        if entry["type"] == kind:
            types = ",".join(type_of(part) for part in entry["inputs"])
            found[bytes(keccak256(f"{entry['name']}({types})".encode()))] = entry
    return found


# ---------------------------------------------------------------- shapes


@pytest.mark.parametrize(("contract", "data"), CALLS)
def test_every_call_is_one_that_the_contract_has(contract: bytes, data: bytes) -> None:
    assert data[:4] in {selector[:4] for selector in entries(contract, "function")}


def test_every_event_of_the_market_has_a_record_with_its_fields() -> None:
    events = [
        *(
            entry
            for contract in (JOB_MARKET, SETTLEMENT, PROGRAM_REGISTRY)
            for entry in entries(contract, "event").values()
        ),
        *(entry for entry in entries(WORK_LEDGER, "event").values() if entry["name"] == "Credited"),
    ]
    assert {entry["name"]: [part["name"] for part in entry["inputs"]] for entry in events} == {
        record.__name__: [field.name for field in dataclasses.fields(record)]
        for record in get_args(MarketEvent)
    }


def test_foreign_events_are_ignored() -> None:
    good = EventLog(
        JOB_MARKET,
        (ENDED_TOPIC, job_topic(7)),
        (5).to_bytes(32, "big"),
        1,
        Hash32(bytes(32)),
    )
    assert decode_event(good) == Ended(7, 5)
    for changes in (
        {"address": SETTLEMENT},
        {"topics": ()},
        {"topics": (ENDED_TOPIC,)},
        {"topics": (Hash32(bytes(32)), job_topic(7))},
        {"data": b""},
    ):
        assert decode_event(dataclasses.replace(good, **changes)) is None
    assert address_topic(Address(b"\x01" * 20)) == bytes(12) + b"\x01" * 20


def test_a_list_is_bounded() -> None:
    with pytest.raises(ValueError, match="65 batches in one call: at most 64"):
        credit_call(1, 0, [bytes(32)] * (contract_calls.LIST_MAX + 1))


# ---------------------------------------------------------------- money


amounts = st.integers(0, 2**96 - 1)


@pytest.mark.long
@given(st.integers(0, 2**56 - 1), amounts, amounts, st.integers(1, 10_000))
def test_a_price_is_divided_without_remainder(fuel: int, price: int, royalty: int, basis_points: int) -> None:
    split = split_price(fuel, price, royalty, basis_points)
    assert split.total == fuel * (price + royalty)
    assert split.miner <= fuel * price
    assert split.developer <= fuel * royalty
    assert split.fee * 10_000 <= split.total * basis_points < (split.fee + 2) * 10_000


# ---------------------------------------------------------------- answers


async def test_a_job_is_read_through_its_life(market: Market, access: EngineAccess) -> None:
    market.publish(3)
    assert await read_job(access, 1) is None
    assert await read_job_count(access) == 0
    number = market.open(program_id=PROGRAM, deadline=2**40 - 1)
    job = await read_job(access, number)
    assert job is not None
    opened = market.block
    assert job == Job(
        number=1,
        state=JobState.OPEN,
        requester=address(REQUESTER),
        session_key=SESSION.address,
        terms=terms_hash(PROGRAM, DETAILS),
        opened_block=opened,
        closing_block=0,
        miners=3,
        assignments=0,
        replicas=2,
        public=True,
        directed=False,
        max_price=100,
        free=Wei(700_000),
        share=Wei(100_000),
        deadline=2**40 - 1,
        developer=address(DEVELOPER),
        royalty=3,
    )
    # No miner has been drawn yet.
    assert not job.earns_credit
    assert not takes_commits(job, market.block, CLOSE)
    assert await read_assignment(access, number, 0) is None
    assert await read_assignments(access, number) == []
    market.pass_blocks(1)
    drawn = market.assign(number)
    assignments = await read_assignments(access, number)
    assert assignments == [
        ChainAssignment(
            job=1,
            k=k,
            miner=address(miner),
            price=PRICE,
            cap=Wei(100_000),
            committed=Wei(0),
            next_index=0,
        )
        for k, miner in enumerate(drawn)
    ]
    assert await read_assignment(access, number, 2) == assignments[2]
    assert await read_assignment(access, number, 3) is None
    market.request(close_call(number))
    closing = await read_job(access, number)
    assert closing is not None
    assert (closing.state, closing.closing_block) == (JobState.CLOSING, market.block)
    last = market.block + CLOSE
    assert [takes_commits(closing, block, CLOSE) for block in (last, last + 1)] == [True, False]
    market.pass_blocks(CLOSE)
    market.request(refund_call(number))
    ended = await read_job(access, number)
    assert ended is not None
    assert ended.state is JobState.ENDED
    assert await read_job_count(access) == 1


@pytest.mark.parametrize(
    ("fields", "credit"),
    [
        ({}, True),
        ({"public": False}, False),
        ({"directed": True}, False),
        ({"replicas": 1}, False),
        ({"assignments": 1}, False),
    ],
)
def test_which_jobs_earn_credit(fields: dict[str, Any], credit: bool) -> None:
    job = Job(
        **{
            **{field.name: 1 for field in dataclasses.fields(Job)},
            **{"public": True, "directed": False, "replicas": 2, "assignments": 2},
            **fields,
        }
    )
    assert job.earns_credit is credit


async def test_a_batch_is_read(market: Market, access: EngineAccess) -> None:
    job, drawn = market.running()
    batch = made(1, fuel=900, weight=800, count=7)
    assert await read_batch(access, address(drawn[1]), batch.root) is None
    market.commit_approved(job, 1, drawn[1], batch)
    assert await read_batch(access, address(drawn[1]), batch.root) == SettledBatch(
        miner=address(drawn[1]),
        root=Hash32(batch.root),
        job=job,
        k=1,
        first_index=0,
        count=7,
        fuel=900,
        weight=800,
        block=market.block,
        paid=True,
        credited=False,
        void=False,
    )
    assert await read_batch(access, address(drawn[0]), batch.root) is None
    market.pass_blocks(CHALLENGE)
    market.credit(job, 1, [batch])
    found = await read_batch(access, address(drawn[1]), batch.root)
    assert found is not None
    assert found.credited


async def test_a_program_is_read(market: Market, access: EngineAccess) -> None:
    assert await read_program(access, PROGRAM) is None
    market.publish(12)
    program = await read_program(access, PROGRAM)
    assert program == PublishedProgram(program_id=PROGRAM, developer=address(DEVELOPER), royalty=12)
    assert not program.pinned
    pinned = await read_program(access, PINNED)
    assert pinned is not None
    assert (pinned.pinned, pinned.royalty) == (True, 0)


async def test_rules_and_terms_are_read(market: Market, access: EngineAccess) -> None:
    assert await read_rules(access) == MarketRules(CHALLENGE, CLOSE, FEE)
    assert await read_floor_price(access) == SMALL.floor_min_wei
    assert await read_miner_terms(access, address(0)) == MinerTerms(
        miner=address(0),
        capacity=100,
        ask_price=PRICE,
        peer="peer 0",
        bond=Wei(1_000),
        jailed_until_epoch=0,
        index=0,
    )
    assert await read_miner_terms(access, address(8)) is None
    for contract in (JobMarket, Settlement):
        assert await read_view(access, contract, "owed", address(0)) == 0


async def test_a_chain_without_market_is_named() -> None:
    access = FakeChain()
    for reading in (
        read_job(access, 1),
        read_assignments(access, 1),
        read_batch(access, address(0), bytes(32)),
        read_miner_terms(access, address(0)),
        read_rules(access),
    ):
        with pytest.raises(
            UndecodableReturnData, match=r"does not answer .* \(0 bytes\): is this a Noria chain"
        ):
            await reading
