"""A follower behind a real RPC server with tight limits."""

import asyncio
import signal
import sys

import pytest

from noria.account.providers.rpc_access import RpcAccess
from noria.childchain.follower.duties import OPERATOR_DUTIES, WATCHER_DUTIES
from noria.childchain.hub.views import read_open_challenges
from noria.primitives.keys import PrivateKey
from noria.rpc import Backend, RpcConfig, RpcServer
from tests.childchain.follower.world import NOR, OPERATOR, PAYEE

# Dies inside the database transaction that stores the third message.
KILLED = """
import asyncio, os, pathlib, signal, sys
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.outbox import Outbox
from noria.account.providers.rpc_access import RpcAccess

def put(self, message, put=Outbox.put):
    put(self, message)
    if message.index == 2:
        os.kill(os.getpid(), signal.SIGKILL)

async def main():
    async with RpcAccess(sys.argv[1]) as access:
        await (await Replica.open(access, 1, pathlib.Path(sys.argv[2]))).sync()

Outbox.put = put
asyncio.run(main())
"""


@pytest.fixture
async def node(world):
    config = RpcConfig(port=0, max_log_blocks=8, max_logs=5, max_response_bytes=50_000)
    async with (
        RpcServer(Backend(world.parent.chain, "noria/test"), config) as server,
        RpcAccess(server.http_url) as access,
    ):
        yield access


@pytest.mark.long
async def test_logs_are_read_within_the_limits_of_range_count_and_size(world, node):
    for length in [1] * 12 + [16_000] * 4:
        await world.force(bytes(length))
    batch = await world.operator.commit()
    replica = await world.replica(access=node)
    assert (replica.history.inbox_count(), replica.safe.hash) == (17, batch.last_hash)
    assert await node.raw_header(10**6) is None


@pytest.mark.long
async def test_a_full_block_is_proven(world, node):
    batch = await world.operator.commit(await world.operator.heavy_calls())
    await world.challenge(batch)
    follower = await world.follower(OPERATOR, OPERATOR_DUTIES, node)
    assert len(await follower.replica.prove_call(batch, 0)) > 360_000
    await follower.settle()
    assert (follower.problem, await read_open_challenges(node, batch.hash)) == (None, 0)


async def test_a_lack_of_money_is_named(world, node):
    await world.operator.steal("mint", PAYEE, NOR)
    watcher = await world.follower(PrivateKey(b"\x09" * 32), WATCHER_DUTIES, node)
    await watcher.settle()
    assert "send money to the account" in watcher.problem


@pytest.mark.long
async def test_a_killed_process_resumes_at_its_last_batch(world, node):
    batches = [await world.operator.commit([world.withdrawal()], blocks=2) for _ in range(4)]
    await world.finalize(world.first, *batches)
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", KILLED, node.url, world.folder / "killed"
    )
    assert await process.wait() == -signal.SIGKILL
    replica = await world.replica("killed", node)
    assert replica.engine.used.count("execute_child") == 4
    for index in range(4):
        await world.claim(replica.message_proof(index))
    assert await node.balance(PAYEE) == 4 * NOR
