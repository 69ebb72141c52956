"""Snapshots and kept blocks pass in both directions between today's code and a real node of release 0.8.0."""

import asyncio
from contextlib import ExitStack, asynccontextmanager

import pytest

from noria.childchain.client.keepers.directory import RpcDirectory
from noria.childchain.node.service import ChildConfig, open_child
from noria.childchain.replica.portal_state import PreimageKind
from noria.childchain.snapshots import download, outbox, preimages
from noria.childchain.snapshots.download import load_snapshot
from noria.rpc import Backend, RpcConfig, RpcServer
from tests.childchain.keepers.conftest import lone as lone
from tests.childchain.keepers.shop import proposal_of
from tests.childchain.operator.operator_commands import running
from tests.childchain.operator.shop import serving
from tests.childchain.snapshots.nodes import busy_history, contents, opened
from tests.compatibility.released_code import COMMIT_8, unpack_release

pytestmark = pytest.mark.soak


@asynccontextmanager
async def old_follower(parent, folder, *options):
    """Give the client of a follower that runs the release's code."""
    machine = dict.fromkeys(("XDG_DATA_HOME", "XDG_STATE_HOME"), str(folder))
    machine["PYTHONPATH"] = str(unpack_release(COMMIT_8, folder / "release"))
    async with RpcServer(Backend(parent.chain, "noria/test"), RpcConfig(port=0)) as server:
        stack = ExitStack()
        command = running(machine | {"NORIA_NODE": server.http_url}, "follow", "1", *options)
        try:
            _, started = await asyncio.to_thread(stack.enter_context, command)
            async with RpcDirectory([started["url"]]) as directory:
                yield directory
        finally:
            await asyncio.to_thread(stack.close)


async def test_a_snapshot_passes_through_an_old_node(world, tmp_path, monkeypatch):
    monkeypatch.setattr(outbox, "PAGE_MESSAGES", 256)
    monkeypatch.setattr(preimages, "PAGE_PREIMAGES", 512)
    monkeypatch.setattr(preimages, "SCAN_ROWS", 10)
    monkeypatch.setattr(download, "SHORT_OUTBOX", 0)
    source = await busy_history(world)
    async with (
        open_child(world.access, ChildConfig(child=1, folder=tmp_path / "today")) as node,
        serving(node) as rpc,
    ):
        for index in range(100):
            node.replica.portal.put(PreimageKind.ACCOUNT, index.to_bytes(20))
        async with old_follower(world.parent, tmp_path, "--skip-history", "--child-node", rpc.url) as old:
            assert (await old.given[0].ask("noria_child", kind=dict))["snapshotBatch"] == 5
            replica = await opened(world)
            assert await load_snapshot(replica, old.given)
    await replica.sync()
    assert contents(replica) == contents(source)


async def test_kept_blocks_pass_through_an_old_node(lone, tmp_path):
    proposal = proposal_of(*await (await lone.thief()).draft(blocks=30))
    await lone.commit_kept(proposal, [await lone.ask_to_sign(0, proposal)])
    async with (
        serving(lone.keepers[0]) as rpc,
        old_follower(lone.parent, tmp_path, "--child-node", rpc.url) as old,
    ):
        replica = await lone.replica("watcher", old)
    assert replica.safe.hash == proposal.batch.last_hash
