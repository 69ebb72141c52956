"""A node that returns while its peer still holds the old connection, as after a power cut or a move."""

from __future__ import annotations

import pytest

from noria.network.transport import Verdict
from tests.network.settings import config, connected, eventually, publish_until_heard, transport


@pytest.mark.long
async def test_a_returning_node_can_publish_once_its_old_connection_has_ended() -> None:
    async with connected(config(), config()) as (peer, old):
        peer.subscribe("votes", lambda message: Verdict.ACCEPT)
        await eventually(lambda: peer.peers()[0].connected_seconds > 2)
        before = peer.peers()[0].address
        async with transport(2, config(peer.addresses[0])) as new:
            await eventually(lambda: any(info.agent for info in new.peers()))
            await old.close()
            await publish_until_heard(new, "votes", b"vote")
            await eventually(lambda: peer.statistics()["messages_accepted"] == 1)
            assert peer.peers()[0].address != before
