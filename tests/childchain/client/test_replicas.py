"""A user's commands share the work of executing a child's history."""

import asyncio
import shutil
from contextlib import AsyncExitStack
from pathlib import Path
from unittest.mock import Mock

import pytest

from noria.childchain.client.history import folders
from noria.childchain.client.history.replicas import open_replica
from noria.childchain.replica import checks


@pytest.fixture
def executions(alice, monkeypatch):
    monkeypatch.setattr(checks, "run_posted", Mock(wraps=checks.run_posted))
    return checks.run_posted


def command(user):
    return open_replica(user.access, user.child, user.report)


async def test_two_commands_at_once_execute_each_block_once(alice, executions):
    async with AsyncExitStack() as stack:
        first, second = await asyncio.gather(*(stack.enter_async_context(command(alice)) for _ in range(2)))
        assert first.safe.hash == second.safe.hash == alice.replica.safe.hash
    assert executions.call_count == 1


async def test_a_copy_is_dropped_if_its_source_changes_meanwhile(alice, executions, monkeypatch):
    def copy_during_a_commit(source, target, **_):
        Path(target).write_bytes(b"torn")
        first.engine.set_head(first.engine.genesis_hash)

    monkeypatch.setattr(shutil, "copyfile", copy_during_a_commit)
    async with command(alice) as first, command(alice) as second:
        assert second.safe.hash == alice.replica.safe.hash
    assert executions.call_count == 2


async def test_a_suspended_command_does_not_hold_up_another(alice, monkeypatch):
    monkeypatch.setattr(folders, "STALLED_SECONDS", 0.1)
    async with folders.taking_turns(folders.whole_folder(alice.child), Mock()), command(alice) as replica:
        assert replica.safe.hash == alice.replica.safe.hash


async def test_a_long_replay_names_the_option_once(shop, alice, monkeypatch):
    monkeypatch.setattr("noria.childchain.client.history.replicas.LONG_REPLAY_SECONDS", 0)
    monkeypatch.setattr("noria.childchain.replica.chain.PROGRESS_BATCHES", 1)
    for _ in range(2):
        await shop.operator.commit()
    async with command(alice):
        assert alice.log.count("--skip-history") == 1
