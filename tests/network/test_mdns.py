"""Peers find each other by multicast. They run in the lab, so that no packet reaches a real network."""

import sys

import pytest

from tests.fixtures import REPOSITORY
from tests.lab.wiring import Lab, missing_requirement

PEER = """
import asyncio, sys
from tests.network.settings import config, eventually, transport

async def main():
    async with transport(int(sys.argv[1]), config(mdns=True, listen=("/ip4/0.0.0.0/tcp/0",))) as node:
        await eventually(node.peers)
        print(node.peer_id, "found", node.peers()[0].peer, flush=True)
        await asyncio.Event().wait()

asyncio.run(main())
"""


@pytest.mark.long
def test_peers_on_the_local_network_find_each_other(tmp_path) -> None:
    if reason := missing_requirement(firewalls=False):
        pytest.skip(reason)
    with Lab(tmp_path) as lab:
        peers = []
        for number in (1, 2):
            machine = lab.add(f"peer{number}", f"10.77.0.{10 + number}")
            machine.environment["PYTHONPATH"] = str(REPOSITORY)
            peers.append(machine.start("a peer", sys.executable, "-c", PEER, str(number)))
        one, two = (peer.line_with(" found ").split(" found ") for peer in peers)
    assert one == two[::-1]
