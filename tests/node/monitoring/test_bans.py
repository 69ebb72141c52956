"""The node logs every ban, with advice if a peer has a different specification."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path

from structlog.testing import capture_logs

from noria.network.peers import EVENTS_CAPACITY, FOREIGN_BAN_PREFIX, PeerEventKind, PeerId, follow_peers
from noria.node.bans import BanLogger
from noria.node.full import FullNode
from noria.primitives.diagnostics.line_budget import AT_ONCE
from tests.network.memory import MemoryNetwork
from tests.network.settings import config, eventually, transport
from tests.node.monitored import follower, specified
from tests.virtual_time import run_virtually

EVENT = "peer_on_another_chain"


async def test_a_specification_mismatch_is_logged_with_advice(
    tmp_path: Path,
) -> None:
    async with transport(1, config(network="other")) as peer:
        mine = follower(specified(tmp_path / "mine", int(time.time())), bootstrap=(peer.addresses[0],))
        with capture_logs() as logged:
            async with FullNode(mine, "noria/0") as node:

                def is_logged() -> bool:
                    # The side that identifies the other first disconnects. If that was the peer, retry.
                    if any(ban.peer == node.transport.peer_id for ban in peer.bans()):
                        peer.unban(node.transport.peer_id)
                    return any(line["event"] == EVENT for line in logged)

                await eventually(is_logged)
                root = node.chain.rules.genesis_root.hex()
    line = next(line for line in logged if line["event"] == EVENT)
    assert (line["log_level"], line["peer"]) == ("warning", peer.peer_id)
    assert line["reason"] == f'{FOREIGN_BAN_PREFIX}"other", not "{root}"'
    assert "chain.json" in line["advice"]


def test_old_and_new_bans_are_logged_with_a_rate_limit() -> None:
    async def story() -> None:
        node = MemoryNetwork([], []).connect("node")
        node.ban(PeerId("early"), 60.0, "")
        watch = BanLogger(node)
        with capture_logs() as logged:
            watch.start()
            await asyncio.sleep(1)
            for number in range(3 * AT_ONCE):
                node.emit(PeerEventKind.BANNED, PeerId(f"peer {number}"))
            await asyncio.sleep(1)
            await watch.stop()
        assert [line["peer"] for line in logged[:2]] == ["early", "peer 0"]
        assert {line["event"] for line in logged} == {"peer_banned"}
        assert len(logged) <= AT_ONCE

    run_virtually(story())


def test_lost_events_make_a_follower_catch_up_and_a_closed_transport_ends_it() -> None:
    async def story() -> None:
        node, seen = MemoryNetwork([], []).connect("node"), list[str]()
        following = asyncio.create_task(
            follow_peers(node, lambda: seen.append("all"), lambda event: seen.append(event.peer))
        )
        for kinds in (
            [PeerEventKind.LAGGED],
            [PeerEventKind.CONNECTED] * (EVENTS_CAPACITY + 1),
            [PeerEventKind.CONNECTED],
        ):
            await asyncio.sleep(1)
            for kind in kinds:
                node.emit(kind, PeerId("peer"))
        await node.close()
        await asyncio.wait_for(following, 1)
        assert seen == ["all", "all", "all", "peer"]

    run_virtually(story())
