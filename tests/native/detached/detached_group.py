"""What `test_jobs.py` shares with other tests."""

import pytest

from noria.market.miner import assignment_table
from noria.market.requester.assignment import session
from noria.market.requester.lifecycle import job as lifecycle
from noria.native.assignment import outbox
from noria.native.detached import hiring, job
from tests.market.lifecycle.world import Native, a_world
from tests.native.detached.world import Group


@pytest.fixture
async def group(tmp_path, pool, monkeypatch):
    monkeypatch.setattr(job, "TICK_SECONDS", 0.02)
    monkeypatch.setattr(job, "CHAIN_SECONDS", 0.03)
    monkeypatch.setattr(lifecycle, "FLUSH_SECONDS", 0.5)
    monkeypatch.setattr(session, "RETRY_SECONDS", (0.05, 0.2))
    monkeypatch.setattr(assignment_table, "STOP_APPROVAL_SECONDS", 0.05)
    monkeypatch.setattr(assignment_table, "PAUSE_SECONDS", 0.01)
    monkeypatch.setattr(outbox, "RETRY_SECONDS", 0.05)
    monkeypatch.setattr(hiring, "RETRY_SECONDS", 0.05)
    async with a_world(tmp_path, pool, None, Native()) as world:
        yield Group(world)
