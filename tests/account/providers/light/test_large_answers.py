"""A large answer crosses a slow line, and nodes that trickle are dropped after a bounded time."""

import asyncio

import pytest

from noria.account.providers.light.nodes import LARGE_ANSWER_SECONDS, NODES, Node, Nodes
from noria.account.providers.node_errors import NodeUnreachable
from noria.light.messages import Body, GetBody, Payload, encode_message
from noria.network.light import light_protocol
from noria.network.topics import REQUEST_SECONDS
from tests.network.memory import MemoryNetwork
from tests.network.slow_line import MEGABIT, SlowLine
from tests.virtual_time import run_virtually

ROOT = bytes(32)
PEERS = [*map(str, range(NODES))]
BODY = Body([bytes(3 << 20)], [])


def connect(**line_options) -> Nodes:
    protocol = light_protocol(ROOT)
    network = MemoryNetwork([], [protocol])
    own = network.connect("own")
    SlowLine(own, **line_options)
    nodes = Nodes(own, ROOT, [], print)
    for peer in PEERS:
        network.connect(peer).serve(protocol.name, lambda request: asyncio.sleep(0, encode_message(BODY)))
        nodes.active.append(Node(peer, "", None))
    return nodes


def test_a_large_block_crosses_a_slow_line():
    async def story():
        nodes = connect(bytes_per_second=MEGABIT)
        assert await nodes.prove(GetBody(ROOT), Body, lambda body: body == BODY)
        assert len(nodes.active) == NODES

    run_virtually(story())


@pytest.mark.parametrize(("kind", "seconds"), [(Body, LARGE_ANSWER_SECONDS), (Payload, REQUEST_SECONDS)])
def test_nodes_that_trickle_are_dropped(kind, seconds):
    async def story():
        nodes = connect(tricklers=PEERS)
        asking = asyncio.create_task(nodes.prove(GetBody(ROOT), kind, bool))
        await asyncio.sleep(seconds + 1)
        assert not nodes.active
        with pytest.raises(NodeUnreachable):
            await asking

    run_virtually(story())
