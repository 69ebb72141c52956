"""A full node that runs native calls, with the real jail and the real contracts."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from noria.bindings.members import vouch
from noria.bindings.sending import TransactionSender
from noria.jail.machine import JailUnavailable
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND
from noria.jail.protocol.outputs import split_output
from noria.market.messages import Read
from noria.node.services import native
from noria.node.storage.native_storage import prune, read_usage
from noria.node.view import NodeView
from noria.primitives.types import NOR
from tests.market.miner.world import declined
from tests.native.hired_node import USER, a_node, hire
from tests.native.jails import UNTIL_BILLED, announce_billing, require_jail
from tests.native.miner_world import call
from tests.node.services.market_nodes import PRICE, blocks

pytestmark = [pytest.mark.long, pytest.mark.timeout(240)]


async def test_a_member_s_call_is_paid_and_earns_weight_and_an_expelled_account_s_call_ends(
    tmp_path, monkeypatch
):
    require_jail()
    async with asyncio.timeout(200), a_node(tmp_path) as (node, miner, offer):
        access, view, founder = node.access, NodeView(node), TransactionSender(node.access, miner.key)
        assert await declined(miner.ask(offer)) == "not-member"
        await vouch(founder, USER.address, True)
        assert (await miner.ask(offer)).has_command
        boss = await hire(node, miner)
        job = boss.job

        announce_billing(monkeypatch, 300)
        script = f"{UNTIL_BILLED}; echo frame > new; echo done"
        small = {"memory_bytes": 256 << 20, "seconds": 600}
        await boss.order(call(boss, 0, command=("sh", "-c", script), **small), voucher=10 * NOR)
        await boss.collect_all(1, seconds=60)
        result = boss.results[0]
        stdout, files = split_output(result.output)
        assert (stdout, (await miner.ask(Read(job, 0, 0, 0, *files.chunks))).data) == (b"done\n", b"frame\n")
        assert result.fuel >= 0.3 * FUEL_PER_CORE_SECOND
        assert result.weight == 0

        await boss.order(call(boss, 1, command=("sleep", "600"), **small))
        while not (await view.earnings(1))["totals"]["creditedWeight"]:
            polled = await boss.collect(0, flush=True)
            await boss.collect(0, approvals=boss.approvals(polled.offers))
            await blocks(access, 1)
        assert (await view.earnings(1))["totals"]["paidWei"] == str(result.fuel * PRICE)
        assert node.chain.tree.view(node.chain.head.root).state.credits(miner.key.address)
        assert (view.market()["native"]["running"], view.market()["jobs"][0]["native"]) == (1, True)

        await asyncio.to_thread(prune, node.folder)
        usage = read_usage(node.folder)
        assert 0 < usage.working_bytes < usage.limit_bytes

        await vouch(founder, USER.address, False)
        while not boss.failures or view.market()["native"]["reservedCores"]:
            await boss.collect(100)
        assert (boss.failures, boss.last.earned) == ({1: "not-member"}, str(result.fuel * PRICE))


async def test_the_default_storage_holds_pytorch_on_a_disk_with_30_gb_free(tmp_path, monkeypatch):
    shares = []

    def measure(settings, package_bytes):
        shares.extend([package_bytes, settings.storage_bytes])
        raise JailUnavailable("no jail", "install it")

    disk = SimpleNamespace(free=30 * 10**9)
    monkeypatch.setattr(native, "shutil", SimpleNamespace(disk_usage=lambda _: disk))
    monkeypatch.setattr(native, "Packages", lambda _, bytes_max: bytes_max)
    monkeypatch.setattr(native, "Machine", measure)
    async with a_node(tmp_path):
        assert shares == [7.5 * 10**9, 2.5 * 10**9]


async def test_a_node_without_a_jail_offers_no_native_work_and_names_the_remedy(tmp_path, monkeypatch):
    def fail(*_):
        raise JailUnavailable("no jail", "install it")

    monkeypatch.setattr(native, "Machine", fail)
    async with a_node(tmp_path) as (node, miner, offer):
        assert await declined(miner.ask(offer)) == "no-native"
        status = NodeView(node).status()
        assert status["native"] == {"problem": "this miner offers no native work: no jail: install it"}
        assert status["native"]["problem"] in status["problems"]
