"""Rebuilding a child from the main chain."""

import shutil
import sqlite3
from contextlib import closing
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from noria._core import StoreFull, StoreLocked, rlp_decode, rlp_encode
from noria.bindings.sending import TransactionSender
from noria.childchain.follower.waits import message_wait
from noria.childchain.hub.periods import window_end
from noria.childchain.messages import OUTBOX_DEPTH, MerkleTree, Message
from noria.childchain.parent_tables import ParentChanged
from noria.childchain.replica.chain import Replica
from noria.childchain.replica.checks import read_gateway, summary_fault
from noria.childchain.replica.outbox import Outbox
from noria.childchain.replica.schema import MIGRATIONS
from noria.primitives.disk.databases import run_script
from tests.childchain.follower.world import ALICE, CHILD, NOR, OPERATOR, PAYEE, TERMS, Spy

pytestmark = pytest.mark.slow


async def test_a_new_replica_gives_paths_that_the_hub_pays(world):
    second = await world.operator.commit([world.withdrawal(ahead=i) for i in range(3)], blocks=2)
    third = await world.operator.commit([world.withdrawal(ahead=i) for i in range(2)])
    await world.finalize(world.first, second)
    replica = await world.replica()
    assert (replica.engine.head.hash, replica.final.hash) == (third.last_hash, second.last_hash)
    assert [replica.message_proof(i).is_final for i in range(5)] == [True] * 3 + [False] * 2
    assert [replica.message_proof(i) for i in (-1, 5, 2**200)] == [None] * 3
    await world.finalize(third)
    for index in (0, 2, 3, 4):
        await world.claim(replica.message_proof(index))
    await replica.sync()
    assert await world.access.balance(PAYEE) == 4 * NOR
    assert replica.messages(sender=ALICE.address, to=PAYEE, unclaimed=True) == [replica.message(1)]
    assert replica.messages(sender=PAYEE) == []
    assert (await world.access.result(replica.history.claimed_in(0))).ok


async def test_a_block_is_final_only_when_its_finalisation_is(world):
    world.parent.finality_lag = 1
    await world.finalize(world.first)
    replica = await world.replica()
    assert replica.final.number == 0
    await world.parent.mine()
    await replica.sync()
    assert replica.final.hash == world.first.last_hash


async def test_each_entry_has_an_outcome(world):
    for raw in (b"junk", world.withdrawal(), world.withdrawal(2)):
        await world.force(raw)
    replica = await world.replica()
    assert replica.outcome(1) is None
    batch = await world.operator.commit()
    await replica.sync()
    assert [replica.outcome(i).left_out is None for i in range(4)] == [True, False, True, False]
    assert replica.outcome(3).left_out == "nonce-too-low"
    assert (replica.outcome(3).block_number, replica.outcome(3).block_hash) == (batch.last, batch.last_hash)


async def test_a_reorganisation_replaces_blocks_and_messages(world):
    fork = world.parent.chain.head
    await world.operator.commit([world.withdrawal(ahead=i) for i in range(4)])
    replica = await world.replica()
    await world.revert_to(fork)
    await replica.sync()
    assert (replica.engine.head.hash, replica.messages()) == (world.first.last_hash, [])
    await world.finalize(world.first, await world.operator.commit([world.withdrawal(5)]))
    await replica.sync()
    await world.claim(replica.message_proof(0))
    assert await world.access.balance(PAYEE) == 5


async def test_an_unchanged_batch_does_not_vouch_for_the_one_before_it(world):
    fork, operator = world.parent.chain.head, world.operator
    second, second_blocks = await operator.draft()
    await operator.post(second, second_blocks)
    third = await operator.draft()
    committed = await operator.post(*third)
    replica = await world.replica()
    await world.parent.chain.revert_to(fork.hash)  # Unlike the world's method, this keeps the block times.
    operator.sender = TransactionSender(world.access, OPERATOR)
    await operator.post(replace(second, outbox_root=b"\x01" * 32), second_blocks)
    assert await operator.post(*third) == committed
    await replica.sync()
    assert (replica.fault.batch.n, replica.safe_count) == (2, 1)


async def test_a_restart_repeats_only_the_interrupted_batch(world):
    replica = await world.replica()
    await world.operator.commit(blocks=5)
    last = await world.operator.commit([world.withdrawal()], blocks=2)

    def commit(block, make_head):
        if block.header.number == last.last:
            raise StoreFull("the disk is full")
        replica.engine.real.commit(block, make_head=make_head)

    replica.engine.commit = commit
    with pytest.raises(StoreFull):
        await replica.sync()
    assert (replica.fault, replica.messages()) == (None, [])
    restarted = await world.replica(access=Spy(world.access))
    assert restarted.engine.used.count("execute_child") == 2
    assert "logs" not in restarted.access.used
    assert (restarted.safe.hash, len(restarted.messages())) == (last.last_hash, 1)


async def test_a_folder_has_one_user_and_survives_the_loss_of_its_blocks(world, tmp_path):
    for _ in range(2):
        async with await Replica.open(world.access, CHILD, tmp_path / "own") as replica:
            with pytest.raises(StoreLocked):
                await Replica.open(world.access, CHILD, tmp_path / "own")
            await replica.sync()
            assert replica.engine.account(replica.engine.head.hash, ALICE.address).balance == 10 * NOR
        shutil.rmtree(tmp_path / "own" / "chain")


async def test_a_wrong_anchor_from_the_node_is_not_the_operators_fault(world):
    replica = await world.replica(access=Spy(world.access))
    await world.operator.commit()
    replica.access.raw_header = lambda _: world.access.raw_header(0)
    with pytest.raises(ParentChanged, match="anchor"):
        await replica.sync()
    assert replica.fault is None


async def test_the_operator_does_not_execute_its_blocks_again(world):
    replica = world.operator.replica
    replica.engine.used.clear()
    await world.operator.commit([world.withdrawal()], blocks=3)
    assert "execute_child" not in replica.engine.used
    assert (replica.safe_count, len(replica.messages())) == (2, 1)


@pytest.mark.long
@pytest.mark.parametrize(
    ("field", "value"),
    [(0, bytes(32)), (1, b"\x01"), (1, b"\xff" * 8), (2, PAYEE), (4, [b""]), (4, [[[b"nested"]]])],
)
async def test_the_first_false_block_is_found_even_if_its_hash_is_stored(world, field, value):
    batch, posted = await world.operator.draft(blocks=3)
    fields = rlp_decode(posted[1])
    fields[field] = value
    batch = await world.operator.post(batch, [posted[0], rlp_encode(fields), posted[2]])
    for replica in (await world.replica(), world.operator.replica):
        assert (replica.fault.batch, replica.fault.index) == (batch, 1)
        assert replica.engine.head.hash == world.first.last_hash


async def test_a_batch_that_swallows_a_deposit_is_false(world):
    batch, (posted,) = await world.operator.draft()
    queued = await world.deposit()
    fields = rlp_decode(posted)
    fields[3] = b"\x01"
    batch = await world.operator.post(
        replace(batch, inbox=2, inbox_hash=queued.inbox_hash), [rlp_encode(fields)]
    )
    replica = await world.replica()
    assert (replica.fault.batch, replica.outcome(1)) == (batch, None)
    state = read_gateway(world.operator.replica.engine, batch.last_hash)
    assert summary_fault(batch, batch.last_hash, state).kind == "inbox"


async def test_a_later_root_pays_if_nobody_challenged_a_false_one(world):
    batch, posted = await world.operator.draft([world.withdrawal()])
    batch = await world.operator.post(replace(batch, outbox_root=b"\x01" * 32), posted)
    in_window, replica = world.parent.chain.head, await world.replica()
    await world.parent.pass_deadline(window_end(TERMS, batch))
    await world.finalize(world.first, batch, await world.operator.commit())
    await replica.sync()
    await world.claim(replica.message_proof(0))
    assert await world.access.balance(PAYEE) == NOR
    await world.revert_to(in_window)
    await replica.sync()
    assert replica.fault.batch == batch


async def test_a_false_block_is_never_followed_even_if_it_is_final(world):
    loot = await world.operator.steal("mint", PAYEE, NOR)
    await world.finalize(world.first, loot.batch)
    await world.claim(loot)
    assert await world.access.balance(PAYEE) == NOR
    replica = await world.replica()
    assert replica.final.hash == replica.safe.hash == world.first.last_hash
    assert "nobody challenged it in time" in message_wait(replica, 0).reason


@settings(max_examples=25, deadline=None)
@given(st.lists(st.tuples(st.integers(0, 20), st.integers(1, 12)), min_size=1, max_size=4))
def test_stored_paths_equal_those_of_a_tree_in_memory_after_any_rollbacks(rounds):
    with closing(sqlite3.connect(":memory:")) as database:
        run_script(database, MIGRATIONS[1])
        outbox, leaves = Outbox(database), []
        for value, (kept, added) in enumerate(rounds):
            del leaves[kept:]
            for _ in range(added):
                message = Message(len(leaves), PAYEE, 2**256 - 1, PAYEE, value)
                outbox.put(message)
                leaves.append(message.leaf)
        assert outbox.find(range(message.index, len(leaves)), None, None, False, 9) == [message]
        for count in (len(leaves), len(leaves) // 2):
            tree = MerkleTree(OUTBOX_DEPTH, leaves[:count])
            assert all(outbox.path(index, count) == tree.path(index) for index in range(count))
