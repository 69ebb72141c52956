"""A child's history outlasts pruning, and reaches new nodes whole or not at all."""

import asyncio
import json
import shutil
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from types import SimpleNamespace

import pytest

from noria._core import Engine, HistoryRemoved, InvalidRequest
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.access import ChainAccessError
from noria.bindings.sending import TransactionSender
from noria.chain.pruning import Retention
from noria.chain.recovery import open_chain
from noria.childchain.follower.duties import LEAVER_DUTIES
from noria.childchain.follower.service import Follower
from noria.childchain.hub import calls
from noria.childchain.replica.chain import Replica
from noria.execution import hub_history
from noria.execution.accounts import dev_accounts
from noria.execution.contract import ChainHub
from noria.execution.dev.chain import DevChain
from noria.execution.spec.chain_spec import GROUP_KIND
from noria.execution.spec.forks import FORKS_AT_GENESIS
from noria.execution.spec.hub_parameters import MAIN_HUB
from noria.execution.system_contracts import CHAIN_HUB, GATEWAY
from noria.network.errors import RequestRefused
from noria.network.state.messages import GONE, decode_items, encode_items, protocols
from noria.node.services.market_access import NodeAccess
from noria.node.storage.compact import compact_chain
from noria.node.storage.data_dir import save_spec
from noria.node.sync.checkpoint import backfill, start
from noria.primitives import rlp
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from noria.rpc import Backend, RpcConfig, RpcServer
from tests.chain.harness import PARAMETERS
from tests.chain.transfers import transfer, tx_hash
from tests.childchain.thief import Thief
from tests.node.joining import started
from tests.node.networked import Networked, blamed
from tests.node.storage.pruned_nodes import LEAST, restart
from tests.virtual_time import run_virtually

pytestmark = pytest.mark.long

EVERY_SLOT = replace(PARAMETERS, epoch_slots=8, win_numerator=1, win_denominator=1)
USER = PrivateKey(dev_accounts()[9].private_key)
PAYEE = b"\x77" * 20
PAYMENT = transfer(dev_accounts()[8], 0)


def network_in(folder):
    network = Networked(folder, 1, parameters=EVERY_SLOT)
    hub = replace(MAIN_HUB, window_seconds=1, block_seconds=0)
    network.spec = replace(network.spec, forks=FORKS_AT_GENESIS, hub=hub)
    network.retention[9] = LEAST
    return network


async def grow_child(folder):
    """Commit a batch, lose the operator, escape, and idle until all that is old enough to be pruned."""
    network = network_in(folder)
    node = await started(network, 0, mines=True, name="archive")
    access = NodeAccess(node.chain, None)
    sender = TransactionSender(access, USER)
    await sender.send_call(CHAIN_HUB, calls.create_call(), 1_000 * NOR)
    await node.execution.submit([PAYMENT])
    deposit = await sender.send_call(CHAIN_HUB, calls.deposit_call(1, USER.address), NOR)
    assert node.engine.transaction_location(tx_hash(PAYMENT))[1] == deposit.block_number
    await network.run_until(lambda: node.chain.payload_at("finalized").number > deposit.block_number)
    async with await Replica.open(access, 1, folder / "operator") as replica:
        await Thief(replica, sender).commit()
        await sender.send_call(CHAIN_HUB, calls.deposit_call(1, USER.address), NOR)
        await sender.send_call(CHAIN_HUB, calls.halt_call(1))
        await Follower(replica, sender, LEAVER_DUTIES).settle()
    busy = node.engine.head.number
    await network.run_until(lambda: node.chain.payload_at("finalized").number > busy + 320, slots=2_000)
    logs = node.engine.logs_range_json(0, busy, [CHAIN_HUB], [], 100)
    slot = node.chain.head.node.slot
    await network.stop()
    return SimpleNamespace(folder=folder, spec=network.spec, busy=busy, logs=logs, slot=slot)


def prune_with_interruptions(made, folder):
    save_spec(folder, made.spec)
    (folder / "store").symlink_to("engine")
    for height in range(1, made.busy, 11):

        def interrupt(stage, done, total, height=height):
            if stage == "deleting old blocks" and done > height:
                raise InterruptedError

        with pytest.raises(InterruptedError):
            compact_chain(folder, LEAST, interrupt)
    assert compact_chain(folder, LEAST, lambda *_: None).horizon.first_block > made.busy


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    """The folders `archive` and `pruned` of one chain."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(hub_history, "ANCHOR_DEPTH", 100)
        patch.setattr(hub_history, "SCAN_BLOCKS", 5)
        patch.setattr(start, "YOUNG_BLOCKS", 8)
        patch.setattr(backfill, "FAILURES_MAX", 1)
        patch.setattr(backfill, "RETRY_SECONDS", 1)
        made = run_virtually(grow_child(tmp_path_factory.mktemp("chain")))
        prune_with_interruptions(made, shutil.copytree(made.folder / "archive", made.folder / "pruned"))
        yield made


@asynccontextmanager
async def resumed(made, folder, name):
    """Yield a network, and its only node."""
    shutil.copytree(made.folder / name, folder / name, symlinks=True)
    network = network_in(folder)
    await network.run_to(made.slot)
    try:
        yield network, await started(network, 0, name=name)
    finally:
        await network.stop()


async def joined(network, name):
    node = await started(network, 9, name=name)
    await network.run_until(lambda: not node.backfill.is_running)
    return node


@asynccontextmanager
async def served(spec, folder):
    """Yield an access to a stopped node's RPC."""
    with closing(Engine(str(folder / "engine"), spec.engine_json(), sync=False)) as engine:
        now = engine.head.timestamp
        async with DevChain(engine, spec, clock=lambda: now) as execution:
            chain = await open_chain(execution, folder / "blocks.sqlite", wall=lambda: now, runner=None)
            with closing(chain.store):
                async with (
                    RpcServer(Backend(execution, "noria/0"), RpcConfig(port=0)) as server,
                    RpcAccess(server.http_url) as access,
                ):
                    yield access


async def leave_through(made, folder):
    """Rebuild the child over a stopped node's RPC, and withdraw without an operator."""
    async with served(made.spec, folder) as access, await Replica.open(access, 1, folder / "user") as replica:
        await replica.sync()
        assert replica.engine.account(replica.safe.hash, USER.address).balance == 2 * NOR
        await force_withdrawal(replica, TransactionSender(access, USER), NOR)
        assert await access.balance(PAYEE) == NOR
        with pytest.raises(ChainAccessError, match=r"keeps blocks from \d+"):
            await access.logs([CHAIN_HUB, PAYEE], [], 0, made.busy)


async def force_withdrawal(replica, sender, wei):
    raw = Thief(replica, sender).sign(USER, GATEWAY, wei, calls.send_call(0, PAYEE))
    await sender.send_call(CHAIN_HUB, calls.force_call(1, raw, 50_000), NOR)
    await Follower(replica, sender, LEAVER_DUTIES).settle()
    proof = replica.message_proof(0)
    await sender.send_call(CHAIN_HUB, calls.claim_call(1, proof.batch.n, proof.message, proof.path))


def test_a_deposit_does_not_keep_its_block(made):
    with closing(Engine(str(made.folder / "pruned" / "engine"), made.spec.engine_json())) as engine:
        assert engine.transaction_location(tx_hash(PAYMENT)) is None
        assert not any(map(engine.canonical_hash, range(1, engine.first_block)))


def test_a_user_leaves_an_older_child_through_a_new_node(made, tmp_path):
    async def story():
        async with resumed(made, tmp_path, "pruned") as (network, old):
            await joined(network, "first")
            await old.stop()
            assert (await joined(network, "second")).engine.history_start > made.busy

    run_virtually(story())
    asyncio.run(leave_through(made, tmp_path / "second"))


def logs_of(made, node, limit=100):
    return node.execution.hub_history.logs_json(0, made.busy, [], limit)


def forged(change):
    """Alter the answers with logs of the hub. `change` returns what replaces such a block's extract."""

    def alter(request, answer):
        extracts = []
        for header, receipts, proof in map(rlp.decode, decode_items(answer, 512)):
            extracts += change(header, receipts, proof) if proof else [[header, receipts, proof]]
        return encode_items([rlp.encode(each) for each in extracts])

    return alter


def flipped(data):
    return data[:-1] + bytes([data[-1] ^ 1])


FORGERIES = {
    "no block": lambda header, receipts, proof: [],
    "a block twice": lambda header, receipts, proof: [[header, receipts, proof]] * 2,
    "another header": lambda header, receipts, proof: [[flipped(header), receipts, proof]],
    "no logs": lambda header, receipts, proof: [[header, [], []]],
    "another log": lambda header, receipts, proof: [[header, [*map(flipped, receipts)], proof]],
    "an empty receipt": lambda header, receipts, proof: [[header, [*receipts, b""], proof]],
    "another transaction": lambda header, receipts, proof: [[header, receipts, [*map(flipped, proof)]]],
    "padding": lambda header, receipts, proof: [[header, receipts, [*proof, b"\xff" * 99]]],
    "another shape": lambda header, receipts, proof: [[header, [receipts], proof]],
}


def test_a_new_node_refuses_every_forgery_and_continues_with_an_honest_peer(made, tmp_path):
    async def story():
        async with resumed(made, tmp_path, "pruned") as (network, old):
            behaviour = SimpleNamespace(alter=lambda request, answer: GONE)
            old.alter("extracts", lambda request, answer: behaviour.alter(request, answer))
            new = await joined(network, "new")
            assert not blamed(new, old.peer)

            async def fetch_again(alter):
                behaviour.alter = alter
                await restart(new)
                await network.run_until(lambda: not new.backfill.is_running)

            for name, change in FORGERIES.items():
                await fetch_again(forged(change))
                assert len(blamed(new, old.peer)) == 1, name
                with pytest.raises(HistoryRemoved, match="has not been fetched"):
                    logs_of(made, new)
            await fetch_again(lambda request, answer: answer)
            assert logs_of(made, new) == made.logs

    run_virtually(story())


@pytest.mark.parametrize("case", ["archive", "keeps more than its peer"])
def test_a_new_node_gets_the_same_logs_from_any_peer_that_has_them(made, tmp_path, case):
    async def story():
        async with resumed(made, tmp_path, "archive" if "archive" in case else "pruned") as (network, old):
            if case == "keeps more than its peer":
                network.retention[9] = Retention(block_days=0)
            new = await joined(network, "new")
            assert new.engine.history_start != 1
            await network.run_until(lambda: new.engine.first_block > made.busy)
            assert logs_of(made, new) == made.logs
            assert not blamed(new, old.peer)

    run_virtually(story())


def test_requests_and_queries_are_bounded(made, tmp_path, monkeypatch):
    async def story():
        async with resumed(made, tmp_path, "pruned") as (network, old):
            stranger = network.memory.connect("stranger")
            protocol = protocols(old.chain.rules.genesis_root).extracts
            for number in (0, 5, 2**63 - 1, 2**64 - 1):
                assert await stranger.request(old.peer, protocol, bytes(32) + number.to_bytes(8)) == GONE
            with pytest.raises(RequestRefused, match="hash and number"):
                await stranger.request(old.peer, protocol, bytes(33))
            with pytest.raises(InvalidRequest):
                logs_of(made, old, limit=2)
            monkeypatch.setattr(hub_history, "QUERY_BYTES", 1)
            with pytest.raises(hub_history.TooMuchHistory):
                logs_of(made, old)
            number = int(json.loads(made.logs)[0]["blockNumber"], 16)
            assert json.loads(old.execution.hub_history.logs_json(number, number, [], 100))

    run_virtually(story())


def test_whole_blocks_that_an_earlier_version_kept_join_the_extracts(made, tmp_path):
    folder = shutil.copytree(made.folder / "archive", tmp_path / "node")
    save_spec(folder, made.spec)
    (folder / "store").symlink_to("engine")
    horizon = compact_chain(folder, replace(LEAST, block_days=0), lambda *_: None).horizon
    deposit = int(json.loads(made.logs)[1]["blockNumber"], 16)
    with closing(Engine(str(folder / "engine"), made.spec.engine_json())) as engine:
        assert engine.prune(horizon.first_state, deposit + 1, 10_000, list(range(deposit + 1)))
    assert compact_chain(folder, LEAST, lambda *_: None).horizon.first_block > made.busy
    asyncio.run(leave_through(made, folder))


def test_a_later_member_of_a_group_follows_an_emptied_child_that_was_taken_over(made, tmp_path):
    async def story():
        network = network_in(tmp_path)
        network.spec = replace(network.spec, extra_data=GROUP_KIND)
        network.retention[0] = LEAST
        node = await started(network, 0, mines=True, name="old")
        sender = TransactionSender(NodeAccess(node.chain, None), USER)
        await sender.send_call(CHAIN_HUB, calls.create_call(), 1_000 * NOR)
        await sender.send_call(CHAIN_HUB, calls.halt_call(1))
        retired = node.engine.head.number
        await network.run_until(lambda: node.engine.first_block > retired + 40, slots=3_000)
        await sender.send_call(CHAIN_HUB, ChainHub.encode("take", 1), 1_000 * NOR)
        await sender.send_call(CHAIN_HUB, calls.deposit_call(1, USER.address), 2 * NOR)
        await sender.send_call(CHAIN_HUB, calls.halt_call(1))
        assert (await joined(network, "new")).execution.hub_history.is_complete()
        await network.stop()
        return network.spec

    async def leave(spec, folder):
        async with served(spec, folder) as access, await Replica.open(access, 1, folder / "user") as replica:
            sender = TransactionSender(access, USER)
            await Follower(replica, sender, LEAVER_DUTIES).settle()
            await force_withdrawal(replica, sender, NOR)
            assert await access.balance(PAYEE) == NOR

    asyncio.run(leave(run_virtually(story()), tmp_path / "new"))
