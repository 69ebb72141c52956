"""A miner whose price is too high to get work is told so, with what jobs pay and others ask."""

from dataclasses import replace
from typing import Any

import pytest

from noria.cli import ask_price, quotes
from noria.cli.ask_price import GoingPrices, price_warning, read_going_prices
from noria.market import contracts
from noria.market.contracts import Job, JobState, MinerTerms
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
    ("ask", "going", "expected"),
    [
        (8 * FLOOR, GoingPrices(8 * FLOOR, False, FLOOR), ""),
        (0, GoingPrices(0, True, None), ""),
        (
            2 * 10**9,
            GoingPrices(8 * FLOOR, False, FLOOR),
            "this miner asks 2 gwei per fuel, most jobs pay at most 0.008 gwei, "
            "and other miners ask 0.001 gwei",
        ),
        (
            8 * FLOOR,
            GoingPrices(8 * FLOOR - 1, True, None),
            "this miner asks 0.008 gwei per fuel, the jobs that are open pay at most 0.007999999 gwei",
        ),
    ],
)
def test_a_price_that_gets_no_work_is_named_beside_those_that_do(
    ask: int, going: GoingPrices, expected: str
) -> None:
    text = price_warning(ask, going)
    assert text.partition(": ")[2] == expected
    assert text.startswith("the price is too high to get work") == bool(expected)


@pytest.mark.parametrize(
    ("jobs", "miners", "expected"),
    [
        ([], [], GoingPrices(8 * FLOOR, False, None)),
        # What is left beside the developer's royalty.
        ([JOB], [terms(ME, 99)], GoingPrices(4 * FLOOR, True, None)),
        ([JOB, replace(JOB, max_price=7 * FLOOR)], [terms(OTHER, 3)], GoingPrices(6 * FLOOR, True, 3)),
        ([replace(JOB, state=JobState.CLOSING)], [], GoingPrices(8 * FLOOR, False, None)),
        # Who stands ready for nothing does not count.
        ([], [terms(OTHER, 3), terms(OTHER, 9, 0)], GoingPrices(8 * FLOOR, False, 3)),
    ],
)
async def test_going_prices_are_those_of_jobs_that_are_open_and_of_other_miners(
    jobs: list[Job], miners: list[MinerTerms], expected: GoingPrices, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def count(_: Any) -> int:
        return len(jobs)

    async def job(_: Any, number: int) -> Job:
        return jobs[number - 1]

    async def floor(_: Any) -> int:
        return FLOOR

    async def registered(_: Any) -> list[MinerTerms]:
        return miners

    monkeypatch.setattr(contracts, "read_job_count", count)
    monkeypatch.setattr(contracts, "read_job", job)
    monkeypatch.setattr(contracts, "read_floor_price", floor)
    monkeypatch.setattr(quotes, "read_miners", registered)
    assert await read_going_prices(object(), ME) == expected  # type: ignore[arg-type]


async def test_only_the_latest_jobs_are_looked_at(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[int] = []

    async def count(_: Any) -> int:
        return 1_000

    async def job(_: Any, number: int) -> Job:
        asked.append(number)
        return JOB

    async def nobody(_: Any) -> list[MinerTerms]:
        return []

    monkeypatch.setattr(contracts, "read_job_count", count)
    monkeypatch.setattr(contracts, "read_job", job)
    monkeypatch.setattr(quotes, "read_miners", nobody)
    await read_going_prices(object(), ME)  # type: ignore[arg-type]
    assert asked == list(range(1_001 - ask_price.JOBS_SEEN, 1_001))
