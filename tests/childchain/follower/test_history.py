"""Reading the hub's logs from nodes that limit, prune, fail and reorganise."""

import pytest

from noria.bindings.access import ChainAccessError
from noria.childchain import parent_logs
from noria.childchain.hub import calls
from noria.childchain.parent import ParentHistory
from noria.childchain.parent_tables import ParentChanged
from noria.childchain.replica.store import ReplicaError
from tests.childchain.follower.world import ALICE, CHILD, MALLORY, NOR, OPERATOR, TERMS, Spy
from tests.childchain.hub.readers import read_entry


@pytest.fixture
def node(world):
    return Spy(world.access)


@pytest.fixture
async def history(world, node, tmp_path):
    opened = await ParentHistory.open(node, CHILD, tmp_path / "fixture.sqlite")
    yield opened
    opened.close()


def deposits(history):
    return [entry.value for entry in history.entries(1, 100)]


async def test_the_history_matches_the_hub_and_ignores_other_children(world, history):
    await world.parent.transact(MALLORY, calls.create_call(), TERMS.bond_min_wei)
    await world.parent.transact(ALICE, calls.deposit_call(2, ALICE.address), NOR)
    queued = await world.deposit(500 * NOR)
    (transaction,) = world.parent.chain.engine.transaction_hashes(world.parent.chain.head.hash)
    await history.sync()
    assert history.operator == OPERATOR.address
    assert history.last_batch == history.batch(1) == world.first
    assert history.entries(1, 9) == [queued.entry]
    assert history.find_entry(transaction) == 1
    assert (history.inbox_count(queued.number - 1), history.inbox_count()) == (1, 2)
    assert history.inbox_hash(2) == (await read_entry(world.access, CHILD, 1)).inbox_hash
    assert history.batch(2**200) is history.batch(2) is None
    assert history.final_count() == 0


async def test_pages_shrink_to_the_nodes_limit_and_are_read_once(world, node, history):
    served = []

    async def logs(addresses, topics, first, last):
        if last - first >= 2:
            raise ChainAccessError("response too large")
        served.extend(range(first, last + 1))
        return await world.access.logs(addresses, topics, first, last)

    node.logs = logs
    for value in range(1, 9):
        await world.deposit(value)
        if value % 4 == 0:
            await history.sync()
    assert deposits(history) == list(range(1, 9))
    assert served == list(range(history.head.number + 1))


async def test_a_node_that_serves_no_logs_is_reported(node, history):
    async def logs(*_):
        raise ChainAccessError("logs are disabled")

    node.logs = logs
    with pytest.raises(ChainAccessError, match="logs are disabled"):
        await history.sync()


@pytest.mark.long
@pytest.mark.parametrize("finality_lag", [0, 100])
@pytest.mark.parametrize("length", [0, 3, 5])
async def test_another_branch_of_any_length_replaces_the_old_one(world, history, length, finality_lag):
    world.parent.finality_lag = finality_lag
    fork = world.parent.chain.head
    for _ in range(3):
        await world.deposit(1)
        await history.sync()
    await world.revert_to(fork)
    for _ in range(length):
        await world.deposit(2)
    await history.sync()
    assert deposits(history) == [2] * length
    assert history.last_batch == world.first


async def test_a_reorganisation_during_a_query_leaves_no_trace(world, node, history):
    fork = world.parent.chain.head
    await world.deposit(1)

    async def logs(*query):
        del node.logs
        found = await world.access.logs(*query)
        await world.revert_to(fork)
        await world.deposit(2)
        return found

    node.logs = logs
    await history.sync()
    assert deposits(history) == [2]


async def test_a_log_that_another_branch_hid_is_found_at_finality(world, node, history):
    await history.sync()
    world.parent.finality_lag = 2
    challenge = await world.challenge(world.first)

    async def logs(*_):
        del node.logs
        return []

    node.logs = logs
    await history.sync()
    assert history.open_challenges() == []
    await world.parent.mine(2)
    await history.sync()
    assert history.open_challenges() == [challenge]


async def test_a_branch_is_undone_even_if_the_node_has_pruned_its_height(world, node, history):
    world.parent.finality_lag = 1
    fork = world.parent.chain.head
    await world.deposit(1)
    await history.sync()
    await world.revert_to(fork)
    await world.parent.mine(5)

    async def block(number):
        return await world.access.block(number) if number > fork.number + 3 else None

    node.block = block
    await history.sync()
    assert (deposits(history), history.last_batch) == ([], world.first)


async def test_a_gap_in_the_logs_is_refused(world, node, history):
    queued = await world.deposit()
    node.logs = lambda addresses, topics, _, last: world.access.logs(addresses, topics, queued.number, last)
    with pytest.raises(ParentChanged, match="entry 1 in place of entry 0"):
        await history.sync()


async def test_old_marks_are_dropped_and_a_deeper_rollback_still_works(world, history, monkeypatch):
    monkeypatch.setattr(parent_logs, "RECENT_BLOCKS", 2)
    heads = []
    for value in range(1, 10):
        await world.deposit(value)
        await history.sync()
        heads.append(history.head)
    assert history.database.execute("SELECT count(*) FROM marks").fetchone() == (4,)
    await world.revert_to(heads[2])
    await history.sync()
    assert deposits(history) == [1, 2, 3]


async def test_a_foreign_or_damaged_file_is_refused(world, tmp_path):
    path = tmp_path / "history"
    (await ParentHistory.open(world.access, 2, path)).close()
    with pytest.raises(ReplicaError, match="another child"):
        await ParentHistory.open(world.access, CHILD, path)
    path.write_bytes(b"damaged" * 1_000)
    with pytest.raises(ReplicaError, match="delete its folder"):
        await ParentHistory.open(world.access, CHILD, path)
