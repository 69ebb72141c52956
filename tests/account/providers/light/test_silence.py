"""In a submitted script, a light client outlasts silent nodes for as long as the grant lasts."""

import asyncio
import time

import pytest

from noria.account.providers.node_errors import NodeUnreachable
from noria.light import messages
from noria.market.requester import inside
from noria.native.driver.account import make_grant
from noria.network.errors import Refusal
from tests.account.providers.light.world import SESSION, USER, in_world

SILENT_SECONDS = 100
"""Longer than each of a client's own time limits."""


def grant_for(monkeypatch, seconds):
    grant = make_grant(USER, bytes(32), bytes(20), bytes(20), 0, int(time.time()) + seconds)
    monkeypatch.setenv(inside.GRANT_VARIABLE, inside.encode_grant(grant))


async def through_silence(world, work):
    """Cut the only client off while it begins some work, and return the result."""
    links = {frozenset(("laptop0", each.peer)) for each in world.servers}
    world.memory.cut |= links
    task = asyncio.ensure_future(work)
    await asyncio.wait([task], timeout=SILENT_SECONDS)
    world.memory.cut -= links
    return await task


@in_world()
async def test_a_script_s_first_connection_and_later_reads_outlast_silence(world, monkeypatch):
    grant_for(monkeypatch, 3600)
    laptop = await through_silence(world, world.laptop(world.servers[0]))
    [warning] = world.warnings
    assert "the script waits for the group's chain" in warning
    assert await through_silence(world, laptop.nonce(USER.address)) == 0

    async def refuse(_):
        raise Refusal("it has pruned that")

    world.servers[0].lies[messages.GetPending] = refuse
    with pytest.raises(NodeUnreachable, match="pruned"):
        await laptop.nonce(USER.address)

    grant_for(monkeypatch, -1)
    with pytest.raises(NodeUnreachable):
        await through_silence(world, laptop.balance(SESSION.address))
