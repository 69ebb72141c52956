"""Hundreds of users leave at once, each with a replica of their own."""

import asyncio
import resource
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial

import pytest

from noria._core import Engine
from noria.childchain.client.leaving import RESERVE_WEI, leave
from noria.childchain.client.session import Session
from noria.childchain.hub.calls import halt_call
from noria.childchain.replica.chain import Replica
from noria.execution.spec.hub_parameters import MAIN_HUB
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from tests.childchain.client.shop import Shop, User
from tests.childchain.parent import local_parent

USERS = 300


@pytest.mark.soak
@pytest.mark.timeout(1800)
async def test_a_crowd_leaves_a_child_without_an_operator(tmp_path, monkeypatch):
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    monkeypatch.setattr("noria.childchain.replica.chain.Engine", partial(Engine, sync=False))
    # At the default of 1 TiB each, the replicas would not fit into the address space of one process.
    monkeypatch.setattr(Replica, "open", partial(Replica.open, growth_bytes=1 << 28))
    monkeypatch.setattr(User, "pause", Session.pause)
    hub = replace(MAIN_HUB, block_seconds=0)
    async with local_parent(tmp_path / "parent", hub) as parent, AsyncExitStack() as stack:
        shop, keys = Shop(parent, tmp_path, stack), [PrivateKey((1 + n).to_bytes(32)) for n in range(USERS)]
        await shop.create()
        alice = await shop.user(1, (USERS + 1) * NOR)
        await shop.serve(*(alice.sign(n, key.address, NOR) for n, key in enumerate(keys)))
        for key in keys:
            await parent.transact(parent.keys[2], b"", NOR, key.address)
        await parent.transact(parent.keys[0], halt_call(1))
        await parent.advance(hub.window_seconds)
        parent.finality_lag = 1
        users = [User(shop, await shop.machine(), key) for key in keys]

        leaving = asyncio.gather(*map(leave, users))
        while not leaving.done():
            await asyncio.wait([leaving], timeout=2)
            await parent.advance(7)

        assert {left.claims[0].message.value for left in await leaving} == {NOR - RESERVE_WEI}
        assert min([await user.main_balance() for user in users]) > 1.9 * NOR
