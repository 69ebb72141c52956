"""A job above the court's cover on real miners. The client is given a cover that a short job can reach."""

import asyncio
from dataclasses import replace

import pytest

from noria import Executor
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.market.views import read_assignments
from noria.client.job.setup import Connected
from noria.market.requester.lifecycle.warnings import BudgetExceedsCover
from noria.market.requester.verification.cover import read_cover
from noria.primitives.types import NOR
from tests.client.runtime import python_runtime
from tests.client.tasks import spin
from tests.market.processes import all_end, market_of
from tests.node.networks import network_of

pytestmark = [pytest.mark.soak, pytest.mark.timeout(1800)]
COVER = NOR // 100
TURNS, CALLS = 500_000, 100


async def small_cover(connected):
    cover = await read_cover(connected.access)
    return replace(cover, rules=replace(cover.rules, cover=COVER))


async def assignments(node, job):
    async with RpcAccess(node.rpc_url) as access:
        return await read_assignments(access, job)


def test_a_job_hires_every_miner_and_then_finishes_beyond_the_cover(tmp_path, monkeypatch):
    python_runtime()
    monkeypatch.setattr(Connected, "cover", small_cover)
    with network_of(tmp_path / "net", 4, units=1) as network, market_of(network, tmp_path) as market:
        user, node = market.user(), network.nodes[0]
        monkeypatch.setenv("NORIA_JOBS", user.environment["NORIA_JOBS"])
        user.fund(node, 10 * NOR)
        settings = {"node": node.rpc_url, "wallet": user.wallet, "progress": False}
        with pytest.warns(UserWarning) as warned, Executor(NOR, miners=2, **settings) as executor:  # noqa: PT030
            futures = [executor.submit(spin, TURNS) for _ in range(CALLS)]
        assert [each.category for each in warned].count(BudgetExceedsCover) == 1
        assert {type(each.result()) for each in futures} == {int}
        all_end(market, [executor.job.id])
        rows = asyncio.run(assignments(node, executor.job.id))
        print([(row.committed, row.cap) for row in rows], executor.job.view().done)
        assert [row.committed > COVER // 2 for row in rows] == [True] * 4
        assert sum(row.committed for row in rows) == int(executor.job.view().spent) > 4 * COVER
