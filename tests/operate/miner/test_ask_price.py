"""The warning for an ask price that is too high to get work."""

from dataclasses import replace
from typing import Any

import pytest

from noria.bindings.market.values import Job, JobState, MinerTerms
from noria.operate.miner.registry import ask_price
from noria.operate.miner.registry.ask_price import MarketPrices, price_warning, read_market_prices
from noria.primitives.types import Address, Hash32, Wei

FLOOR = 10**6
ME, OTHER = Address(b"\1" * 20), Address(b"\2" * 20)
JOB = Job(
    number=1,
    state=JobState.ASSIGNED,
    requester=OTHER,
    session_key=OTHER,
    terms=Hash32(bytes(32)),
    opened_block=1,
    closing_block=0,
    miners=2,
    assignments=2,
    replicas=2,
    public=True,
    directed=False,
    max_price=5 * FLOOR,
    free=Wei(0),
    share=Wei(0),
    deadline=0,
    developer=OTHER,
    royalty=FLOOR,
)


def terms(miner: Address, ask: int, capacity: int = 1) -> MinerTerms:
    return MinerTerms(
        miner=miner, capacity=capacity, ask_price=ask, peer="peer", bond=Wei(0), jailed_until_epoch=0
    )


@pytest.mark.parametrize(
    ("ask", "prices", "expected"),
    [
        (8 * FLOOR, MarketPrices(8 * FLOOR, False, FLOOR), ""),
        (0, MarketPrices(0, True, None), ""),
        (
            2 * 10**9,
            MarketPrices(8 * FLOOR, False, FLOOR),
            "this miner asks 2 gwei per fuel, most jobs pay at most 0.008 gwei, "
            "and other miners ask 0.001 gwei",
        ),
        (
            8 * FLOOR,
            MarketPrices(8 * FLOOR - 1, True, None),
            "this miner asks 0.008 gwei per fuel, open jobs pay at most 0.007999999 gwei",
        ),
    ],
)
def test_a_price_that_gets_no_work_is_named_beside_those_that_do(
    ask: int, prices: MarketPrices, expected: str
) -> None:
    text = price_warning(ask, prices)
    assert text.partition(": ")[2] == expected
    assert text.startswith("the price is too high to get work") == bool(expected)


@pytest.mark.parametrize(
    ("jobs", "miners", "expected"),
    [
        ([], [], MarketPrices(8 * FLOOR, False, None)),
        # The developer's royalty is deducted.
        ([JOB], [terms(ME, 99)], MarketPrices(4 * FLOOR, True, None)),
        ([JOB, replace(JOB, max_price=7 * FLOOR)], [terms(OTHER, 3)], MarketPrices(6 * FLOOR, True, 3)),
        ([replace(JOB, state=JobState.CLOSING)], [], MarketPrices(8 * FLOOR, False, None)),
        # A miner without capacity does not count.
        ([], [terms(OTHER, 3), terms(OTHER, 9, 0)], MarketPrices(8 * FLOOR, False, 3)),
    ],
)
async def test_market_prices_are_those_of_jobs_that_are_open_and_of_other_miners(
    jobs: list[Job], miners: list[MinerTerms], expected: MarketPrices, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def count(_: Any) -> int:
        return len(jobs)

    async def job(_: Any, number: int) -> Job:
        return jobs[number - 1]

    async def floor(_: Any) -> int:
        return FLOOR

    async def registered(_: Any) -> list[MinerTerms]:
        return miners

    monkeypatch.setattr(ask_price, "read_job_count", count)
    monkeypatch.setattr(ask_price, "read_job", job)
    monkeypatch.setattr(ask_price, "read_floor_price", floor)
    monkeypatch.setattr(ask_price, "read_miners", registered)
    assert await read_market_prices(object(), ME) == expected  # type: ignore[arg-type]


async def test_only_the_latest_jobs_are_looked_at(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[int] = []

    async def count(_: Any) -> int:
        return 1_000

    async def job(_: Any, number: int) -> Job:
        asked.append(number)
        return JOB

    async def nobody(_: Any) -> list[MinerTerms]:
        return []

    monkeypatch.setattr(ask_price, "read_job_count", count)
    monkeypatch.setattr(ask_price, "read_job", job)
    monkeypatch.setattr(ask_price, "read_miners", nobody)
    await read_market_prices(object(), ME)  # type: ignore[arg-type]
    assert asked == list(range(1_001 - ask_price.RECENT_JOBS, 1_001))
