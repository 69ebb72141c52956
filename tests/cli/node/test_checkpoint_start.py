"""Full nodes start at a checkpoint over TCP, and commands print and check checkpoints."""

import asyncio
import json
import time
from dataclasses import replace

import pytest

from noria.account.providers.endpoint import Endpoint, RpcRefused
from noria.execution.accounts import dev_accounts
from noria.light.checkpoints import parse_checkpoint
from noria.node.config import NodeConfig
from noria.node.full import FullNode
from noria.node.storage.data_dir import save_spec
from noria.node.storage.verify import verify_chain
from noria.node.sync.checkpoint.backfill import Backfill
from noria.node.sync.step_service import StepService
from noria.node.view import NodeView
from noria.rpc.backend import Backend
from noria.rpc.config import RpcConfig
from noria.rpc.server import RpcServer
from tests.chain.harness import PARAMETERS, Network
from tests.chain.transfers import transfer, tx_hash
from tests.cli.command import assert_one_line_error, noria, noria_here
from tests.network.memory import MemoryNetwork
from tests.virtual_time import run_virtually
from tests.work.modules import SPIN

SLOTS = 30
PAYMENT = transfer(dev_accounts()[9], 0)


@pytest.fixture
def config(tmp_path):
    """The settings of a node whose chain ends now."""

    async def story():
        parameters = replace(PARAMETERS, epoch_slots=8, win_numerator=1, win_denominator=1)
        network = Network(tmp_path, 1, parameters=parameters, genesis_seconds=int(time.time()) - SLOTS)
        miner = await network.add()
        StepService(miner.chain, MemoryNetwork((), ()).connect("miner")).start()
        await miner.execution.submit([PAYMENT])
        await network.run_to(SLOTS)
        await network.stop()
        save_spec(miner.folder, network.spec)
        (miner.folder / "engine").rename(miner.folder / "store")
        return miner.folder

    folder = run_virtually(story())
    (tmp_path / "spin.wasm").write_bytes(SPIN)
    return NodeConfig(
        data_dir=folder, spec=folder / "chain.json", programs=tmp_path, listen=("/ip4/127.0.0.1/tcp/0",)
    )


def serving(node):
    return RpcServer(Backend(node.execution, node.version, consensus=NodeView(node)), RpcConfig(port=0))


def assert_history_is_missing(node, block_hash):
    history = node.call("noria_status")["history"]
    assert history["backfilling"]
    assert history["startBlock"] == history["firstBlock"] == history["firstState"] > 1
    for request in [("eth_getBlockByNumber", "0x1", False), ("eth_getLogs", {"fromBlock": "0x0"})]:
        with pytest.raises(RpcRefused, match=r"block 1 has not been fetched.*4444"):
            node.call(*request)
    with pytest.raises(RpcRefused, match="4444"):
        node.call("eth_getLogs", {"blockHash": block_hash})
    assert node.call("eth_getBlockByHash", block_hash, True) is None
    assert node.call("eth_getBlockReceipts", block_hash) is None
    assert node.call("eth_getBlockTransactionCountByHash", block_hash) is None
    assert (
        int(node.call("eth_feeHistory", "0x40", "latest", [50])["oldestBlock"], 16) == history["firstBlock"]
    )
    assert node.quantity("eth_gasPrice") > 0


@pytest.mark.long
async def test_a_node_starts_at_the_printed_checkpoint_and_later_has_all_history(
    config, tmp_path, monkeypatch
):
    may_fetch, run = asyncio.Event(), Backfill.run

    async def run_later(backfill):
        await may_fetch.wait()
        await run(backfill)

    monkeypatch.setattr(Backfill, "run", run_later)
    async with asyncio.timeout(200), FullNode(config, "noria/0") as old, serving(old) as first:
        printed = (await asyncio.to_thread(noria, "chain", "checkpoint", "--node", first.http_url)).stdout
        assert parse_checkpoint(printed) == old.chain.tree.final
        done = await asyncio.to_thread(noria, "chain", "checkpoint", "--node", first.http_url, "--json")
        final = old.chain.tree.final
        assert json.loads(done.stdout) == {
            "checkpoint": printed.strip(),
            "epoch": final.epoch,
            "root": f"0x{final.root.hex()}",
        }
        peer = old.transport.addresses[0].partition("/p2p/")[0]
        own = replace(config, data_dir=tmp_path / "new", bootstrap=(peer,), checkpoint=printed)
        async with FullNode(own, "noria/0") as new, serving(new) as second:
            node, block_hash = Endpoint(second.http_url), f"0x{old.execution.engine.canonical_hash(1).hex()}"
            await asyncio.to_thread(assert_history_is_missing, node, block_hash)
            may_fetch.set()
            while new.backfill.is_running or new.chain.head != old.chain.head:
                await asyncio.sleep(0.02)
            receipt = await asyncio.to_thread(
                node.call, "eth_getTransactionReceipt", f"0x{tx_hash(PAYMENT).hex()}"
            )
            assert receipt["blockHash"] == block_hash
            with pytest.raises(RpcRefused, match="4444"):
                await asyncio.to_thread(node.call, "eth_getBalance", receipt["to"], "0x1")
    assert len([each async for each in verify_chain(own.data_dir, programs=[tmp_path])]) == SLOTS


@pytest.mark.long
@pytest.mark.parametrize("command", [["node", "--dir"], ["mine", "--dir"], ["network", "join", "x", "--dir"]])
@pytest.mark.parametrize("flags", [["12"], ["12:0x" + "ab" * 32, "--full"]])
def test_a_wrong_checkpoint_is_refused_before_anything_is_created(capsys, tmp_path, command, flags):
    done = noria_here(capsys, *command, tmp_path / "new", "--checkpoint", *flags)
    assert_one_line_error(done, 2, "checkpoint: ")
    assert not (tmp_path / "new").exists()
