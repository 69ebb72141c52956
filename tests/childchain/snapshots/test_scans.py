"""A stranger's rows in the table of preimages, and nodes whose lists never end."""

import itertools

import pytest

from noria.childchain.replica.portal_state import PortalState, PreimageKind
from noria.childchain.snapshots import preimages
from noria.childchain.snapshots.download import load_snapshot
from noria.childchain.snapshots.server import SnapshotServer
from noria.childchain.snapshots.sources import SnapshotUnavailable
from noria.primitives import rlp
from noria.primitives.types import ZERO_HASH
from tests.childchain.snapshots.nodes import Node, busy_history, contents, opened, started

pytestmark = pytest.mark.long
SCAN_ROWS = 40


@pytest.fixture
async def crowded(world, monkeypatch):
    """Return a replica with 300 former users of `Portal`, and the rows that each turn of a server reads."""
    monkeypatch.setattr(preimages, "SCAN_ROWS", SCAN_ROWS)
    source = await busy_history(world)
    for index in range(300):
        source.portal.put(PreimageKind.ACCOUNT, index.to_bytes(20))
    turns = []
    read, needs = SnapshotServer._read, PortalState.needs

    def reading(server, final, part, request):
        turns.append([part, 0])
        return read(server, final, part, request)

    def needing(state, kind, body):
        turns[-1][1] += state.engine is source.engine
        return needs(state, kind, body)

    monkeypatch.setattr(SnapshotServer, "_read", reading)
    monkeypatch.setattr(PortalState, "needs", needing)
    return source, turns


async def test_no_turn_reads_more_rows_than_the_limit(world, crowded):
    source, turns = crowded
    replica = await started(world, Node(source))
    assert max(rows for _, rows in turns) == SCAN_ROWS
    assert contents(replica) == contents(source)


async def test_an_endless_list_is_given_up_and_hides_no_honest_node(world, monkeypatch):
    monkeypatch.setattr(preimages, "SCANS_MAX", 20)
    source = await busy_history(world)
    replica = await opened(world)

    def endless():
        ends = itertools.count(1)
        return Node(
            source, "http://endless.invalid", scan=lambda _: rlp.encode([[], next(ends).to_bytes(32)])
        )

    with pytest.raises(SnapshotUnavailable, match="does not end"):
        await load_snapshot(replica, [node := endless()])
    assert node.asked.count("scan") == 20
    for end in (ZERO_HASH, b"\xff"):
        with pytest.raises(SnapshotUnavailable, match="does not advance"):
            await load_snapshot(replica, [Node(source, scan=lambda _, end=end: rlp.encode([[], end]))])
    monkeypatch.setattr(preimages, "TURN_SECONDS", 0)
    assert await load_snapshot(replica, [node := endless(), honest := Node(source)])
    assert node.asked.count("scan") == honest.asked.count("scan") < 20
