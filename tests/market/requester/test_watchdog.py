"""The user learns quickly about unreachable and missing miners."""

import asyncio
import math

import pytest

from noria.bindings.access import ChainAccessError
from noria.cli.job.running import summary
from noria.market.requester.errors import MinersUnreachable
from noria.market.requester.watchdog import CUT_OFF
from tests.market.requester.fakes import FakeMiner, TruthfulRuns
from tests.market.requester.jobs import running_job
from tests.virtual_time import run_virtually


def miners(*are_up: bool) -> list[FakeMiner]:
    made = [FakeMiner(number) for number in range(len(are_up))]
    for miner, is_up in zip(made, are_up, strict=True):
        miner.is_up = is_up
    return made


def test_a_job_without_a_reachable_miner_warns_and_then_fails() -> None:
    async def scenario() -> None:
        missing: list[str] = []
        async with running_job(miners(False, False), missing=missing) as job:
            job.chain.block_seconds = 0.5
            [unit] = job.order(b"unit")
            await asyncio.sleep(8)
            assert len(missing) == 2
            await job.results([unit])
        with pytest.raises(
            MinersUnreachable, match=r"from this machine on port 30400.*and 1 more.*these ports"
        ):
            unit.future.result()
        assert len(missing) == 2

    run_virtually(scenario())


@pytest.mark.parametrize(("was_up", "patience"), [(True, 300), (False, math.inf)])
def test_an_outage_or_a_patient_user_gets_the_full_patience(was_up: bool, patience: float) -> None:
    async def scenario() -> None:
        async with running_job(miners(was_up, was_up), patience=patience) as job:
            job.chain.block_seconds = 0.5
            await asyncio.sleep(5)
            job.miners[0].is_up = job.miners[1].is_up = False
            [unit] = job.order(b"unit")
            await asyncio.sleep(60)
            job.miners[0].is_up = job.miners[1].is_up = True
            await job.results([unit])
            assert unit.future.exception() is None

    run_virtually(scenario())


@pytest.mark.parametrize("returning", [1, 2])
def test_a_warning_names_a_miner_only_if_another_shows_that_the_line_works(returning: int) -> None:
    async def scenario() -> None:
        missing: list[str] = []
        async with running_job(miners(True, True), missing=missing) as job:
            job.chain.block_seconds = 0.5
            await job.order(b"unit")[0].future
            job.miners[0].is_up = job.miners[1].is_up = False
            await asyncio.sleep(40)
            assert missing == [CUT_OFF]
            for miner in job.miners[:returning]:
                miner.is_up = True
            await asyncio.sleep(40)
            named = [each for each in job.miners if each.address.hex() in "".join(missing).lower()]
            assert named == job.miners[returning:]

    run_virtually(scenario())


def test_a_node_that_gives_no_addresses_gets_no_miner_blamed() -> None:
    async def fail(_: object) -> None:
        raise ChainAccessError("the node did not answer")

    async def scenario() -> None:
        missing: list[str] = []
        async with running_job(miners(True, True), missing=missing) as job:
            job.chain.block_seconds = 0.5
            job.chain.contact = fail  # type: ignore[method-assign]
            [unit] = job.order(b"unit")
            await asyncio.sleep(40)
            assert (missing, unit.future.done()) == ([], False)

    run_virtually(scenario())


@pytest.mark.parametrize("is_missing", [True, False])
def test_local_runs_are_reported_only_if_they_replace_a_miner(is_missing: bool) -> None:
    async def scenario() -> None:
        missing: list[str] = []
        async with running_job(
            miners(True, not is_missing), sample=0.5, local_runs=TruthfulRuns(), missing=missing
        ) as job:
            job.chain.block_seconds = 0.5
            await job.results(job.order(b"one", b"two", b"three"))
        assert sum("this machine also runs the calls" in each for each in missing) == is_missing
        # A short script has closed its job before anybody can ask for an explanation.
        assert any("`noria network status` names the absent" in each for each in missing) == is_missing
        words = "the job had room for 2 miners, but only 1 took part; this machine ran 3 of 3 units itself"
        line = summary(job.runner.view())
        assert words in line if is_missing else "spent; the unspent" in line

    run_virtually(scenario())


def test_a_close_that_times_out_has_a_reason() -> None:
    async def never(*_: object) -> None:
        await asyncio.Event().wait()

    async def scenario() -> None:
        async with running_job(miners(True, True)) as job:
            await job.results(job.order(b"unit"))
            job.chain.close = never  # type: ignore[method-assign]
        assert "yet: no node confirmed the transaction within 20 s" in job.runner.lifecycle.problem

    run_virtually(scenario())


def test_a_slow_draw_is_not_a_shortage_of_miners() -> None:
    async def scenario() -> None:
        runs = TruthfulRuns()
        async with running_job(miners(True, True), local_runs=runs) as job:
            job.chain.block_seconds = 20
            await job.order(b"unit")[0].future
        assert runs.runs == 0

    run_virtually(scenario())


@pytest.mark.parametrize(("are_up", "warnings"), [((True, True, False), 0), ((False, False), 2)])
def test_a_groups_sleeping_member_is_no_news_while_others_work(are_up, warnings: int, monkeypatch) -> None:
    monkeypatch.setattr("noria.market.requester.job.is_in_group", lambda access: True)

    async def scenario() -> None:
        missing: list[str] = []
        async with running_job(miners(*are_up), missing=missing) as job:
            job.chain.block_seconds = 0.5
            job.order(b"unit")
            await asyncio.sleep(8)
            assert len(missing) == warnings

    run_virtually(scenario())
