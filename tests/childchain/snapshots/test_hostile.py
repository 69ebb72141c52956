"""Servers that alter or withhold parts of a snapshot, and clients that ask too much."""

import asyncio
from types import SimpleNamespace

import pytest

from noria.childchain.replica.portal_state import PortalState, PreimageKind
from noria.childchain.snapshots import download, offers, preimages
from noria.childchain.snapshots.download import load_snapshot
from noria.childchain.snapshots.server import REQUEST_BYTES_MAX, SnapshotServer
from noria.childchain.snapshots.sources import ANSWER_BYTES_MAX, SnapshotUnavailable
from noria.network.errors import Refusal
from noria.network.state import sources
from noria.network.state.answers import OPEN_MAX, PEER_OPEN_MAX
from tests.childchain.snapshots.nodes import Node, busy_history, contents, finalised, opened, rows, started

pytestmark = pytest.mark.slow


def flip(at):
    def alter(answer):
        altered = bytearray(answer)
        altered[at] ^= 1
        return bytes(altered)

    return alter


def without(kind):
    return rows(lambda found: [row for row in found if row[0] != bytes([kind])])


LIES = [
    ("offer", lambda _: b"junk", "offer"),
    ("offer", lambda _: bytes(ANSWER_BYTES_MAX + 1), "too long"),
    ("offer", rows(lambda _: b"\x04"), "no final batch"),
    ("offer", flip(30), "no final batch"),
    ("state", flip(-1), "state"),
    ("ancestors", flip(-1), "ancestors"),
    ("offer", flip(-5), "transaction"),
    ("scan", flip(-2), "Portal's state"),
    ("scan", rows(lambda found: found * 2), "repeated"),
    ("messages", rows(lambda found: [[*row[:3], b"\x07", row[4]] for row in found]), "outbox root"),
    ("messages", rows(lambda found: [[*row[:4], row[4][1:]] for row in found]), "wrong hash"),
    ("messages", rows(lambda found: found[:1]), "wrong number"),
]


async def test_each_altered_part_is_refused_and_the_history_still_pays(world, monkeypatch):
    monkeypatch.setattr(preimages, "PAGE_PREIMAGES", 100)
    source = await busy_history(world)
    replica = await opened(world)
    for part, alter, words in LIES:
        with pytest.raises(SnapshotUnavailable, match=words):
            await load_snapshot(replica, [Node(source, **{part: alter})])
        assert (replica.engine.head.number, replica.messages()) == (0, [])
    await replica.sync()
    assert contents(replica) == contents(source)
    await world.claim(replica.message_proof(0))


async def test_an_omitted_request_or_letter_is_noticed_and_another_node_supplies_it(world, monkeypatch):
    monkeypatch.setattr(preimages, "PAGE_PREIMAGES", 100)
    source = await busy_history(world)
    for kind in (PreimageKind.REQUEST, PreimageKind.LOCAL):
        replica = await opened(world, kind.name)
        liar = Node(source, "http://liar.invalid", scan=without(kind))
        with pytest.raises(SnapshotUnavailable, match="withholds"):
            await load_snapshot(replica, [liar])
        assert await load_snapshot(replica, [liar, Node(source)])
        await replica.sync()
        assert contents(replica) == contents(source)
    # Two failed letters, two counters and a budget.
    assert PortalState(replica.engine, replica.safe.hash, 1).count(2, 2) == 5


async def test_one_honest_node_among_silent_and_lying_ones_suffices(world, monkeypatch):
    monkeypatch.setattr(offers, "GRACE_SECONDS", 0.01)
    monkeypatch.setattr(sources, "QUICK_SECONDS", 0.02)
    source = await busy_history(world)
    silent = SimpleNamespace(url="http://silent.invalid", ask=lambda *_, kind: asyncio.Event().wait())
    lies = dict.fromkeys(("state", "ancestors", "scan", "messages"), flip(-1))
    replica = await started(world, Node(source, "http://liar.invalid", **lies), Node(source), silent)
    assert contents(replica) == contents(source)


async def test_a_pending_batch_and_a_state_beyond_the_disk_are_refused(world, monkeypatch):
    source = await finalised(world)
    pending = await world.operator.commit()
    offer = offers.encode_offer(pending, source.engine.block_rlp(pending.last_hash))
    replica = await opened(world)
    with pytest.raises(SnapshotUnavailable, match="no final batch"):
        await load_snapshot(replica, [Node(source, offer=lambda _: offer)])
    monkeypatch.setattr(download, "DISK_SHARE", 2**60)
    with pytest.raises(SnapshotUnavailable, match="add space"):
        await load_snapshot(replica, [Node(source)])


async def test_a_server_refuses_bad_requests_and_floods(world):
    source = await finalised(world)
    server = SnapshotServer(source)
    block = source.final.hash
    for part in ("other", "state", "ancestors", "messages", "prefixes", "account"):
        for request in (b"", block + b"junk", bytes(REQUEST_BYTES_MAX + 1)):
            with pytest.raises(Refusal):
                await server.answer("client", part, request)
    assert await server.answer("client", "messages", block + bytes(8) + b"\xff" * 8) == b""
    for clients, served in ((1, PEER_OPEN_MAX), (100, OPEN_MAX)):
        flood = (server.answer(f"{i % clients} of {clients}", "ancestors", block) for i in range(100))
        answers = await asyncio.gather(*flood, return_exceptions=True)
        assert sum(isinstance(each, bytes) for each in answers) == served
