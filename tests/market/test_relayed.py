"""Requesters and miners that reach each other only through real relays."""

import asyncio
import random
import socket
from contextlib import AsyncExitStack
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from noria.inference.models.transfer import is_local_peer
from noria.market.messages import MESSAGE_BYTES_MAX
from noria.market.requester import program_download
from noria.market.requester.assignment import connection
from noria.market.requester.assignment.connection import NotReachable, dial_miner
from noria.market.requester.assignment.relay_limits import RELAYED_BLOB_BYTES_MAX, RELAYED_UNITS_MAX
from noria.market.requester.status import explain
from noria.network import blob_transfer, blobs
from noria.network.config import MEBIBYTE, ProtocolSpec
from noria.node.programs.files import ProgramFiles
from noria.oracle.panel import links
from noria.oracle.panel.messages import GetRecord
from noria.oracle.panel.protocol import oracle_protocol
from noria.work.units.ids import program_id
from tests.market.requester import jobs
from tests.market.requester.fakes import PROTOCOL, ROOT, Behaviour, FakeChain, FakeMiner, key_of, truth
from tests.market.requester.job_inputs import inputs, right
from tests.network.relayed import hidden, relay_for, start
from tests.network.settings import eventually, wait

PROTOCOLS = (
    ProtocolSpec(PROTOCOL, MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX, 30),
    blobs.PROTOCOL,
    oracle_protocol(ROOT),
)
LARGE = random.Random(0).randbytes(RELAYED_BLOB_BYTES_MAX + 1)  # Compression cannot shorten it.


@pytest.fixture
async def stack():
    async with AsyncExitStack() as made:
        yield made


@pytest.fixture
async def laptop(stack):
    return await start(stack, ROOT.hex(), protocols=PROTOCOLS, listen=())


@pytest.fixture
async def home(stack):
    return await start(stack, ROOT.hex(), protocols=PROTOCOLS)


@pytest.fixture
def host(stack, laptop, monkeypatch):
    """Serve a fake miner over a real transport, for the jobs of `laptop`. Return its relays."""
    contacts = {}
    monkeypatch.setattr(jobs, "FakeNetwork", lambda *_: laptop)
    monkeypatch.setattr(FakeChain, "contact", AsyncMock(side_effect=contacts.get))

    async def serve(miner, relays=1, **limits):
        node = await start(stack, ROOT.hex(), protocols=PROTOCOLS)
        node.serve(PROTOCOL, lambda request: miner.handle(request.data, key_of(999).address, request.peer))
        started = [await relay_for(stack, node, **limits) for _ in range(relays)]
        contacts[miner.address] = replace(hidden(node), addresses=() if relays else tuple(node.addresses))
        return started

    return serve


async def test_a_silent_address_does_not_hold_up_the_relay(stack, laptop, home, monkeypatch):
    monkeypatch.setattr(connection, "DIAL_SECONDS", 3600)
    await relay_for(stack, home)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        silent = f"/ip4/127.0.0.1/tcp/{listener.getsockname()[1]}"
        async with asyncio.timeout(laptop.config.limits.handshake_seconds - 1):
            await dial_miner(laptop, replace(hidden(home), addresses=(silent,)))
    assert [info.peer for info in laptop.peers() if info.relayed] == [home.peer_id]
    assert not is_local_peer(laptop.peers(), home.peer_id)


async def test_a_failure_names_the_relay(stack, laptop, home):
    relay = await relay_for(stack, await start(stack, ROOT.hex()))
    with pytest.raises(NotReachable, match=r"nonsense.* is not a TCP .*relay at 127.0.0.1 .*no reservation"):
        await dial_miner(laptop, replace(hidden(home), relays=("nonsense", relay.addresses[0])))


async def test_relayed_work_is_limited_and_survives_its_relay(host, laptop):
    released = asyncio.Event()

    async def run(data, fuel_limit):
        if data != b"first":
            await released.wait()
        return truth(data, fuel_limit)

    miner = FakeMiner(0, Behaviour(run=run))
    relays = await host(miner, 2)
    async with jobs.running_job([miner], replicas=1) as job:
        await job.results(job.order(b"first"))
        wanted, (assignment,) = job.order(*inputs(20)), job.runner.assignments
        await eventually(lambda: assignment.room() == 0)
        assert assignment.view().ordered == RELAYED_UNITS_MAX
        assert "works through a relay" in str(explain(job.runner.view()))
        await next(relay for relay in relays if relay.statistics()["circuits_relayed"]).close()
        released.set()
        await job.results(wanted)
        right(wanted)
        assert (assignment.is_over, laptop.bans()) == (False, [])
        job.check_money()


@pytest.mark.long
async def test_an_input_and_an_output_may_be_larger_than_a_circuit(host, laptop):
    async def run(data, fuel_limit):
        return replace(truth(b"", fuel_limit), output=LARGE)

    miner = FakeMiner(0, Behaviour(run=run))
    (relay,) = await host(miner, circuit_bytes=3 * MEBIBYTE)
    async with jobs.running_job([miner], replicas=1) as job:
        await job.results(wanted := job.order(b"unit", shared=LARGE))
        assert wanted[0].future.result().output == LARGE
        assert relay.statistics()["circuits_relayed"] >= 3
        assert laptop.bans() == []


async def test_large_blobs_go_to_direct_miners(host):
    miners = [FakeMiner(0), FakeMiner(1)]
    await host(miners[0])
    await host(miners[1], relays=0)
    async with jobs.running_job(miners, replicas=1) as job:
        await job.results(job.order(b"first"))
        relayed, direct = job.runner.assignments
        await eventually(lambda: relayed.is_usable and direct.is_usable)
        wanted = job.order(*inputs(4), shared=LARGE)
        job.runner.scheduler.fill()
        replicas = [each for state in job.runner.scheduler._table.active for each in state.replicas]
        assert [each.index for each in replicas] == [direct.index] * 4
        await job.results(wanted)


async def test_a_runtime_may_be_larger_than_a_circuit(stack, home, tmp_path, monkeypatch):
    monkeypatch.setattr(blob_transfer, "PAUSE_SECONDS", 0.01)
    monkeypatch.setattr(program_download, "read_miner_addresses", AsyncMock(return_value=[0]))
    module, source, copy = bytes(10 * blobs.PIECE_BYTES), tmp_path / "source", tmp_path / "copy"
    source.write_bytes(module)
    server = blobs.BlobServer(ProgramFiles({program_id(module): source}))
    stack.callback(server.close)
    home.serve(blobs.PROTOCOL.name, server.answer)
    relay = await relay_for(stack, home, circuit_bytes=6 * blobs.PIECE_BYTES)
    access = Mock(genesis_root=ROOT, contact=AsyncMock(return_value=hidden(home)))
    await program_download.download_program(access, program_id(module), copy, Mock())
    assert copy.read_bytes() == module
    assert relay.statistics()["circuits_relayed"] >= 2


async def test_a_reporter_reaches_another_through_its_relay(stack, laptop, home, monkeypatch):
    monkeypatch.setattr(links, "read_miner_of", AsyncMock())
    home.serve(oracle_protocol(ROOT).name, AsyncMock(return_value=b"record"))
    await relay_for(stack, home)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        silent = f"/ip4/127.0.0.1/tcp/{listener.getsockname()[1]}/p2p/{home.peer_id}"
        contact = replace(hidden(home), addresses=(silent,))
        own = links.Links(Mock(genesis_root=ROOT, contact=AsyncMock(return_value=contact)), laptop)
        assert await wait(own.request(key_of(0).address, GetRecord(ROOT), 30)) == b"record"
