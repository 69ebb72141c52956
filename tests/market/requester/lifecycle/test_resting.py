"""A resting job closes its miners' connections, and opens them again for its next unit."""

import asyncio
from types import SimpleNamespace

from noria.market.requester.lifecycle import resting
from noria.network.errors import PeerNotConnected
from tests.market.requester.fakes import FakeChain, FakeMiner, FakeNetwork
from tests.market.requester.jobs import running_job
from tests.virtual_time import run_virtually


def test_a_job_hangs_up_only_after_its_approvals_and_then_continues_its_sessions(monkeypatch):
    networks = set()
    request = FakeNetwork.request

    async def request_if_connected(network, peer, *arguments, **options):
        networks.add(network)
        if peer not in network.connected:
            raise PeerNotConnected(peer)
        return await request(network, peer, *arguments, **options)

    async def story():
        async with running_job([FakeMiner(1), FakeMiner(2)]) as job, asyncio.timeout(120):
            await job.results(job.order(b"first"))
            (network,) = networks
            channels = [each.channel for each in job.runner.assignments]
            for assignment in job.runner.assignments:
                assignment.flush()
            while network.connected:
                await asyncio.sleep(0.25)
            assert all(each.receipts.is_complete for each in channels)
            failures = []
            for channel in channels:
                channel.on_disconnected = failures.append
            (unit,) = job.order(b"second")
            assert (await unit.future).output == unit.expected.output
            assert failures == []
            job.check_money()

    monkeypatch.setattr(resting, "REST_AFTER_SECONDS", 1)
    monkeypatch.setattr(FakeNetwork, "request", request_if_connected)
    monkeypatch.setattr(FakeChain, "access", SimpleNamespace(rest=lambda _: None))
    run_virtually(story())
