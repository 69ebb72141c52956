"""A full node that runs native calls, with the real jail and the real contracts."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest

from noria.bindings.market.calls import open_directed_call
from noria.bindings.market.events import Opened, decode_event
from noria.bindings.members import vouch
from noria.bindings.sending import TransactionSender
from noria.bindings.typed_data import Domain, details_hash
from noria.execution.accounts import dev_accounts
from noria.execution.system_contracts import JOB_MARKET
from noria.market.messages import NATIVE_DETAILS, Native, Read, decode_answer, encode_message, native_digest
from noria.native.calls import FUEL_PER_CORE_SECOND, PROGRAM
from noria.native.machine import JailUnavailable
from noria.native.outputs import split_output
from noria.network.peers import PeerId
from noria.network.transport import Request
from noria.node.config_sources import load_config
from noria.node.full import FullNode
from noria.node.services import native
from noria.node.services.market import unlock_account
from noria.node.view import NodeView
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from tests.client.runtime import python_runtime
from tests.market.miner.fake_chain import SESSION
from tests.market.miner.world import PROTOCOL, Requester, declined
from tests.native.jails import require_jail
from tests.native.test_miner import call
from tests.node.networks import make_quick_network
from tests.node.services.test_market import PRICE, blocks

pytestmark = [pytest.mark.long, pytest.mark.timeout(240)]

USER = PrivateKey(dev_accounts()[0].private_key)


@asynccontextmanager
async def a_node(folder, **settings):
    """Start a consenting miner, and yield it with what a scripted requester needs of it."""
    python_runtime()
    network = await asyncio.to_thread(make_quick_network, folder / "net", 1)
    config, _ = load_config(network.config(network.nodes[0]), {}, {})
    async with FullNode(replace(config, native=True, **settings), "test") as node:

        async def ask(message, peer="boss"):
            request = Request(PROTOCOL, PeerId(peer), encode_message(message))
            return decode_answer(await node.market.answer(request))

        domain = Domain(node.access.chain_id, node.access.genesis_root)
        offer = Native(USER.sign(native_digest(domain.genesis_root, "boss")), "sh")
        yield node, SimpleNamespace(ask=ask, domain=domain, key=unlock_account(config)), offer


async def hire(node, miner):
    opening = open_directed_call(
        program_id=PROGRAM,
        details_hash=details_hash(NATIVE_DETAILS),
        session_key=SESSION.address,
        max_price=2 * PRICE,
        named=[miner.key.address],
        replicas=1,
        public=False,
        share=10 * NOR,
    )
    opened = await TransactionSender(node.access, USER).send_call(JOB_MARKET, opening, 10 * NOR)
    (job,) = [event.job for event in map(decode_event, opened.logs) if isinstance(event, Opened)]
    boss = Requester(miner, PROGRAM, job)
    await boss.hello(details=NATIVE_DETAILS)
    return boss


async def test_a_member_s_call_is_paid_and_earns_weight_and_an_expelled_account_s_call_ends(tmp_path):
    require_jail()
    async with asyncio.timeout(200), a_node(tmp_path) as (node, miner, offer):
        access, view, founder = node.access, NodeView(node), TransactionSender(node.access, miner.key)
        assert await declined(miner.ask(offer)) == "not-member"
        await vouch(founder, USER.address, True)
        assert (await miner.ask(offer)).has_command
        boss = await hire(node, miner)
        job = boss.job

        script = "sleep 0.3; echo frame > new; echo done"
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
