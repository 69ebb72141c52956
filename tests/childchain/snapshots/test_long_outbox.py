"""Replicas that skip the old messages of others, and downloads of the whole outbox that are interrupted."""

import random
import shutil
from contextlib import suppress
from types import SimpleNamespace

import pytest

from noria._core import InvalidProof
from noria.bindings.portal import calls as portal_calls
from noria.childchain.client.errors import StateUnknown
from noria.childchain.client.history.old_withdrawals import read_all, read_own
from noria.childchain.client.holdings import CLAIM_GAS, GAS_PRICE_MIN_WEI, Holdings
from noria.childchain.hub import calls
from noria.childchain.hub.periods import answer_end
from noria.childchain.snapshots import account, download, outbox, prefixes
from noria.childchain.snapshots.download import load_snapshot
from noria.childchain.snapshots.sources import SnapshotUnavailable
from noria.consensus.wire import InvalidMessage
from noria.execution.system_contracts import GATEWAY, PORTAL
from noria.primitives import rlp
from tests.childchain.follower.world import ALICE, MALLORY, NOR, OPERATOR, PAYEE, TERMS
from tests.childchain.snapshots.nodes import Node, contents, finalised, flood, opened, rows, started

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def short_pages(world, monkeypatch):
    monkeypatch.setattr(download, "SHORT_OUTBOX", 4)
    monkeypatch.setattr(outbox, "PAGE_MESSAGES", 16)
    monkeypatch.setattr(prefixes, "PAGE_PREFIXES", 2)
    monkeypatch.setattr(account, "PAGE_LISTED", 2)
    monkeypatch.setattr(account, "SCAN_ROWS", 10)


async def flooded(world, batches=3):
    """Finalise batches, each with a withdrawal of Alice amid a stranger's gifts of 1 wei to her."""
    operator = world.operator
    await operator.commit([operator.sign(ALICE, MALLORY.address, NOR)])
    for _ in range(batches):
        gifts = [flood(operator, MALLORY, ALICE.address, count, i) for i, count in enumerate((13, 6))]
        await operator.commit([gifts[0], world.withdrawal(NOR // 10), gifts[1]])
    return await finalised(world)


async def customer(world, *nodes, name="new", owner=ALICE.address):
    """Open or update a replica as a command does."""
    replica = name if not isinstance(name, str) else await opened(world, name)
    replica.kept.directory = SimpleNamespace(given=nodes)
    await load_snapshot(replica, nodes, may_skip_messages=True)
    await replica.sync()
    await read_own(replica, owner)
    return replica


def unclaimed(replica, owner=ALICE.address):
    return Holdings(replica, owner).unclaimed()


async def test_a_customer_takes_only_its_own_messages_and_the_hub_pays_them(world):
    operator = world.operator
    await flooded(world)
    gift = calls.send_call(0, ALICE.address)
    await operator.commit(
        [
            operator.sign(MALLORY, GATEWAY, account.DUST_WEI, gift),
            operator.sign(MALLORY, GATEWAY, NOR // 10, gift, ahead=1),
            operator.sign(MALLORY, PORTAL, 1, portal_calls.send_call(0, ALICE.address, b"junk", 0), ahead=2),
            operator.sign(ALICE, PORTAL, 1, portal_calls.send_call(0, PAYEE, b"hers", 0)),
        ]
    )
    source = await finalised(world)
    for index in (13, 63):
        await world.claim(source.message_proof(index))
    await operator.commit([world.withdrawal()])
    replica = await customer(world, node := Node(source))
    assert [each.index for each in replica.messages()] == [33, 53, 61, 63, 64]
    assert (replica.skipped_messages, replica.message(0), replica.first_fault) == (range(64), None, None)
    assert [letter.data for _, letter in replica.sent_letters()] == [b"hers"]
    assert "messages" not in node.asked
    await source.sync()
    assert unclaimed(replica) == unclaimed(source)
    await finalised(world)
    for each in unclaimed(replica):
        await world.claim(replica.message_proof(each.index))
    assert account.DUST_WEI == CLAIM_GAS * GAS_PRICE_MIN_WEI

    assert await read_all(replica, print)
    assert (contents(replica), list(replica.skipped_messages)) == (contents(source), [])


async def test_a_second_jump_and_a_second_account_find_their_messages(world):
    source = await flooded(world, 1)
    replica = await customer(world, Node(source))
    await world.operator.commit([world.withdrawal()])
    await replica.sync()
    await flooded(world, 2)
    await customer(world, Node(source), name=replica, owner=PAYEE)
    found = unclaimed(replica, PAYEE)
    assert len(found) == 4
    for each in found:
        await world.claim(replica.message_proof(each.index))
    assert len(replica.messages()) == 4
    assert await Node(replica).server.answer("client", "offer", replica.engine.genesis_hash) == b""


async def test_a_node_from_a_snapshot_serves_customers(world):
    source = await flooded(world)
    middle = await opened(world, "middle")
    await load_snapshot(middle, [Node(source)])
    await middle.sync()
    assert contents(middle) == contents(source)
    replica = await customer(world, Node(middle))
    assert replica.messages() == unclaimed(source)


async def test_one_honest_list_suffices_and_false_lists_are_refused(world):
    source = await flooded(world)
    hider = Node(source, "http://hider.invalid", account=lambda _: rlp.encode([[], bytes([60])]))
    replica = await customer(world, hider)
    assert (unclaimed(replica), replica.skipped_messages) == ([], range(60))
    gift = [b"", outbox.encode_message(source.message(0), b""), b"".join(source.outbox.path(0, 60))]
    for lie in (
        lambda _: rlp.encode([[], b"\1"]),
        lambda _: rlp.encode([[], bytes([61])]),
        rows(lambda found: [gift, *found]),
        rows(lambda found: found * 2),
        rows(lambda found: [[index, [*row[:3], b"\7", b""], path] for index, row, path in found]),
    ):
        with pytest.raises(StateUnknown, match="60 old withdrawals"):
            await customer(world, Node(source, account=lie), name=replica)
    assert replica.messages() == []
    with pytest.raises(StateUnknown, match="--no-skip-history"):
        await read_all(await customer(world, Node(source, messages=lambda _: b""), name=replica), print)
    await customer(world, hider, Node(source), name=replica)
    assert replica.messages() == unclaimed(source)


async def test_a_false_final_root_is_found_and_a_false_tree_is_refused(world):
    source = await flooded(world)
    liar = Node(source, prefixes=rows(lambda found: [[stop, hashes[::-1]] for stop, hashes in found]))
    replica = await customer(world, liar, name="deceived")
    assert (contents(replica), replica.first_fault) == (contents(source), None)
    loot = await world.operator.steal("outbox-root", PAYEE, NOR)
    await finalised(world)
    await flooded(world, 1)
    replica = await customer(world, Node(source))
    assert str(replica.first_fault).startswith(f"batch {loot.batch.n} is false")


async def test_a_removed_batch_leaves_no_message_among_the_skipped_ones(world):
    removed = await world.operator.commit([world.withdrawal()])
    replica = await opened(world)
    await replica.sync()
    await world.parent.pass_deadline(answer_end(TERMS, await world.challenge(removed)))
    await world.parent.transact(ALICE, calls.slash_call(removed, 0, world.first))
    await world.finalize(world.first)
    await world.parent.transact(OPERATOR, calls.take_call(1), TERMS.bond_min_wei)
    await world.operator.replica.sync()
    source = await flooded(world, 1)
    await customer(world, Node(source), name=replica)
    assert replica.messages() == unclaimed(source)


@pytest.mark.parametrize("is_reset", [False, True])
async def test_an_interrupted_download_continues_unless_its_goal_is_no_longer_final(world, is_reset):
    fork = world.parent.chain.head
    source = await flooded(world)
    replica = await opened(world)
    node = Node(source, messages=lambda answer: answer if node.asked.count("messages") <= 3 else b"")
    with pytest.raises(SnapshotUnavailable):
        await load_snapshot(replica, [node])
    await replica.close()
    if is_reset:
        await world.revert_to(fork)
        await world.parent.advance(1)
        await world.operator.commit([world.withdrawal()])
    await flooded(world, 1)
    replica = await opened(world)
    node = Node(source)
    assert await load_snapshot(replica, [node])
    await replica.sync()
    assert (contents(replica), replica.first_fault) == (contents(source), None)
    assert node.asked.count("messages") == 2


@pytest.mark.parametrize("has_skipped", [False, True])
async def test_a_replica_that_has_lost_its_blocks_accuses_no_true_root(world, has_skipped):
    source = await flooded(world, 2)
    replica = await opened(world)
    if has_skipped:
        await read_all(await customer(world, Node(source), name=replica), print)
    else:
        await replica.sync()
        await flooded(world, 1)
        assert await load_snapshot(replica, [Node(source)])
    await replica.close()
    shutil.rmtree(world.folder / "new" / "chain")
    replica = await customer(world, Node(source))
    assert (replica.first_fault, unclaimed(replica)) == (None, unclaimed(source))


async def test_a_node_still_serves_after_an_older_release_has_moved_it(world):
    source = await flooded(world, 1)
    middle = await started(world, Node(source), name="middle")
    middle.outbox.mark_whole(5)  # Release 0.7.0 takes all messages, and leaves this record as it was.
    assert not middle.skipped_messages
    assert unclaimed(await customer(world, Node(middle))) == unclaimed(source)


async def test_damaged_answers_are_refused_with_named_errors(world):
    source = await flooded(world, 2)
    indices = range(40)
    request = outbox.encode_range(indices)
    root = source.outbox.root(40)
    roots = [source.outbox.root(20), root]
    server = Node(source).server
    choice = random.Random(0)
    for part, tail, verify in (
        ("prefixes", b"", lambda data: prefixes._verify(indices, source.outbox.path(0, 0), roots, data)),
        ("account", PAYEE, lambda data: account._verify(PAYEE, indices, root, data)[0]),
    ):
        answer = await server.answer("client", part, request + tail)
        assert len(true := verify(answer)) == 2
        for _ in range(500):
            at = choice.randrange(min(len(answer), choice.choice((12, 100, 10_000))))
            with suppress(InvalidProof, InvalidMessage):
                assert verify(answer[:at] + choice.randbytes(choice.randrange(3)) + answer[at + 1 :]) == true
