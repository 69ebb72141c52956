"""Pruning, the folders of older releases, and nodes without old blocks."""

import shutil

import pytest

from noria.account.providers.node_errors import CallFailed
from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.portal.calls import deliver_call, send_token_call
from noria.bindings.portal.letters import Letter
from noria.bindings.portal.tokens import ERC20, child_address
from noria.bindings.transactions import sign_transaction
from noria.childchain.hub import calls
from noria.childchain.hub.keepers import NamedKeeper, Roster
from noria.childchain.hub.limits import RATE_MIN
from noria.childchain.node.service import ChildConfig, open_child
from noria.childchain.replica import capacity
from noria.childchain.replica.portal_state import PreimageKind
from noria.execution.system_contracts import PORTAL
from noria.primitives.addresses import create_address
from tests.childchain.follower.world import ALICE, CHILD, NOR, OPERATOR, PAYEE, TERMS, WATCHER
from tests.childchain.operator.shop import Shop, serving
from tests.childchain.snapshots.nodes import DAY, Node, busy_history, contents, finalised, opened, started
from tests.contracts.portal.world import creation_code

pytestmark = pytest.mark.slow

RELEASED_TABLES = {
    *("identity", "marks", "operators", "entries", "letter_blocks", "batches", "finals", "challenges"),
    *("claims", "checks", "outcomes", "messages", "nodes"),
}


def as_released(replica):
    """Leave only the tables of release 0.6.0."""
    database = replica.history.database
    database.executescript("PRAGMA application_id = 0; PRAGMA user_version = 0")
    for (table,) in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
        if table not in RELEASED_TABLES:
            database.execute(f"DROP TABLE {table}")


async def withdraw_tokens(world):
    """Create a token, and commit a batch that receives 9 units and sends 5 back."""
    nonce = await world.access.nonce(WATCHER.address)
    fields = {"chain_id": world.access.chain_id, "nonce": nonce, "tip": 1, "fee": 10**10, "gas": 2_000_000}
    await world.access.send(sign_transaction(WATCHER, to=b"", value=0, data=creation_code("token"), **fields))
    await world.parent.mine()
    token = create_address(WATCHER.address, nonce)
    (queued,) = await world.parent.transact(
        WATCHER, send_token_call(CHILD, token, ALICE.address, 9), NOR, PORTAL
    )
    down = world.operator.sign(ALICE, PORTAL, 0, deliver_call(Letter.decode(queued.entry.raw)))
    up = world.operator.sign(ALICE, PORTAL, 1, send_token_call(0, child_address(token), PAYEE, 5), ahead=1)
    await world.operator.commit([down, up])
    return token


async def test_a_released_folder_migrates_before_it_prunes_and_then_serves_everything(world, monkeypatch):
    monkeypatch.setattr(capacity, "FINAL_STATES_KEPT", 0)
    source = await busy_history(world)
    token = await withdraw_tokens(world)
    await world.operator.commit(blocks=260)
    await finalised(world)
    await world.operator.commit()
    expected = contents(source)
    source.is_pruning = True
    await world.parent.advance(19 * DAY)
    await source.sync()
    source.is_pruning = False
    await world.parent.advance(DAY)
    await source.sync()
    assert (source.engine.first_block, source.history.pruned_count) == (1, 0)

    as_released(source)
    await source.close()
    source.engine.close()
    replica = await opened(world, "operator")
    replica.is_pruning = True
    await replica.sync()
    assert contents(replica) == expected
    assert replica.engine.header(replica.history.batch(6).last_hash) is None
    assert [bool(replica.history.posted(replica.history.batch(n))) for n in (1, 7, 8)] == [False, False, True]
    query = "SELECT count(*) FROM preimages WHERE kind = ?"
    assert replica.history.database.execute(query, (PreimageKind.REQUEST,)).fetchone() == (2,)

    new = await started(world, Node(replica))
    assert contents(new) == expected
    await world.claim(new.message_proof(0))
    assert await world.access.balance(PAYEE) == NOR
    *_, (message, letter) = new.sent_letters()
    await world.claim(new.message_proof(message.index))
    await world.parent.transact(ALICE, deliver_call(letter), to=PORTAL)
    assert int.from_bytes(await world.access.call(token, ERC20.encode("balanceOf", PAYEE))) == 5


async def test_pruned_bytes_return_from_the_main_chain_if_the_engine_is_lost(world):
    await finalised(world)
    last = await world.operator.commit()
    await world.parent.advance(20 * DAY)
    replica = await opened(world)
    replica.is_pruning = True
    await replica.sync()
    assert replica.history.pruned_count == 1
    await replica.close()
    shutil.rmtree(world.folder / "new/chain")
    replica = await opened(world)
    await replica.sync()
    assert (replica.safe.hash, replica.first_fault) == (last.last_hash, None)


async def test_only_a_kept_child_prunes_by_default(world):
    roster = Roster(1, (NamedKeeper(WATCHER.address, ""),))
    await world.parent.transact(OPERATOR, calls.create_kept_call(RATE_MIN, roster), TERMS.bond_min_wei)
    for child, is_kept in ((1, False), (2, True)):
        async with open_child(
            world.access, ChildConfig(child=child, folder=world.folder / str(child))
        ) as node:
            assert node.replica.is_pruning == is_kept


async def test_a_node_starts_over_rpc_and_operates(world):
    await world.operator.commit([world.withdrawal()], blocks=2)
    await finalised(world)
    await world.parent.transact(OPERATOR, calls.halt_call(CHILD))
    await world.parent.transact(WATCHER, calls.take_call(CHILD), TERMS.bond_min_wei)
    shop = Shop(world.parent, world.folder)
    empty = [Node(await opened(world))]
    async with (
        shop.node("old", key=None, policy=None, snapshot_nodes=empty) as old,
        serving(old) as first,
        RpcAccess(first.url) as peer,
        shop.node(key=WATCHER, snapshot_nodes=[peer]) as node,
        serving(node) as second,
        RpcAccess(second.url) as client,
    ):
        assert old.replica.start_batch == 0
        await shop.pay(node, ALICE, 1)
        await shop.commit(node)
        assert (await client.ask("noria_child", kind=dict))["snapshotBatch"] == 2
        assert (await client.ask("noria_messageProof", 0, kind=dict))["final"]
        assert (await client.ask("eth_feeHistory", 10, "latest", [50], kind=dict))["oldestBlock"] == "0x3"
        with pytest.raises(CallFailed, match="keeps blocks from 3"):
            await client.logs([], [], 0, 3)
