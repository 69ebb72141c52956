"""States and large inputs arrive over a slow line, and a peer that trickles gives way to an honest one."""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from noria.consensus.certificates.large_inputs import CHUNK_BYTES_MAX
from noria.consensus.validity import InputMissing
from noria.network.state import messages
from noria.network.state.download import REQUESTS_MAX
from noria.network.state.sources import Sources
from noria.network.topics import protocol_specs
from noria.node.sync.input_transfer import DOWNLOAD_SECONDS, InputTransfer
from noria.primitives.concurrency.background import loop_time
from noria.work.units.ids import blob_id
from tests.chain.harness import PARAMETERS
from tests.network.memory import MemoryNetwork
from tests.network.slow_line import MEGABIT, SlowLine
from tests.node.networked import TOPICS
from tests.virtual_time import run_virtually

PEERS = [*map(str, range(16))]
ROUNDS = 8


async def download_state(peers, **line_options):
    network = MemoryNetwork([], messages.protocol_specs(bytes(32)))
    protocol = messages.protocols(bytes(32)).state
    part = bytes(messages.PARTS_BYTES_MAX)
    for peer in peers:
        network.connect(peer).serve(protocol, lambda request: asyncio.sleep(0, part))
    own = network.connect("own")
    SlowLine(own, **line_options)
    sources = Sources(own, lambda: peers, 30)

    async def fetch_parts():
        for _ in range(ROUNDS):
            await sources.fetch(protocol, b"", len)

    await asyncio.gather(*(fetch_parts() for _ in range(REQUESTS_MAX)))
    assert not own.scores
    return loop_time()


@pytest.mark.long
@pytest.mark.parametrize("count", [pytest.param(4, marks=pytest.mark.soak), 16])
def test_a_state_arrives_from_peers_that_share_a_slow_line(count):
    seconds = run_virtually(download_state(PEERS[:count], bytes_per_second=MEGABIT))
    assert seconds < 1.5 * ROUNDS * REQUESTS_MAX * messages.PARTS_BYTES_MAX / MEGABIT


@pytest.mark.parametrize(("count", "seconds_max"), [(3, 15), (15, 180)])
def test_tricklers_do_not_hold_up_a_state(count, seconds_max):
    assert run_virtually(download_state(PEERS[: count + 1], tricklers=PEERS[:count])) < seconds_max


def test_an_input_in_range_sync_leaves_a_trickler_and_resumes_on_a_slow_line():
    chunks = {blob_id(each): each for each in (bytes([n]) * CHUNK_BYTES_MAX for n in range(32))}
    tricklers = set()

    async def story():
        network = MemoryNetwork([], protocol_specs(TOPICS, PARAMETERS))
        for peer in PEERS:
            network.connect(peer).serve(TOPICS.chunk, lambda request: asyncio.sleep(0, chunks[request.data]))
        own = network.connect("own")
        line = SlowLine(own, MEGABIT, tricklers)
        penalties = Mock()
        inputs = InputTransfer(own, TOPICS.chunk, Mock(store=Mock(chunk=lambda name: None)), penalties)
        block = SimpleNamespace(chunk_ids=tuple(chunks), is_from_range=True, root=b"", source=PEERS[0])
        asyncio.get_running_loop().call_later(40, tricklers.add, PEERS[0])
        with pytest.raises(InputMissing):
            await inputs.fetch(block)
        assert 40 < loop_time() < 40 + 2 * DOWNLOAD_SECONDS
        block.source = PEERS[1]
        assert await inputs.fetch(block) == tuple(chunks.values())
        assert line.bytes < 1.2 * len(chunks) * CHUNK_BYTES_MAX
        assert not penalties.mock_calls

    run_virtually(story())
