"""A customer's new machine knows only a kept child's number, and finds its data at the keepers' URLs."""

from dataclasses import replace

import pytest

from noria.childchain.client.completion import claim
from noria.childchain.client.deposits import await_deposit, deposit
from noria.childchain.client.errors import ChildError, ClaimRefused, DepositRefused, StateUnknown
from noria.childchain.client.forcing import sign_forced
from noria.childchain.client.history.choice import HistoryChoice
from noria.childchain.client.history.folders import whole_folder
from noria.childchain.client.keepers.directory import NETWORKS_VARIABLE
from noria.childchain.client.status import read_status
from noria.childchain.hub import calls
from noria.cli.child.status import _rows
from noria.execution.system_contracts import GATEWAY
from noria.portal.client import tokens
from noria.portal.client.delivery import deliver
from noria.portal.client.leaving import leave
from noria.primitives.types import NOR
from tests.childchain.client.conftest import own_data_folder as own_data_folder
from tests.childchain.client.shop import FRIEND
from tests.childchain.keepers.market import market as market
from tests.childchain.operator.shop import ALICE
from tests.portal.client.token_moves import on_main

pytestmark = pytest.mark.slow


async def test_a_deposit_needs_a_permitted_node_with_the_state_but_no_history(market, monkeypatch):
    async with market.customer() as customer:
        await deposit(customer, NOR, FRIEND, keepers_hash=market.roster.hash)
        assert not whole_folder(market.child).exists()
        monkeypatch.delenv(NETWORKS_VARIABLE)
        with pytest.raises(DepositRefused, match=f"is unknown.*{NETWORKS_VARIABLE}=127.0.0.1"):
            await deposit(customer, NOR, FRIEND, keepers_hash=market.roster.hash)


async def test_a_deposit_checks_the_blocks_if_the_keeper_knows_a_false_root(market):
    await market.operator.steal("outbox-root", FRIEND, NOR)
    await market.finalise()
    await market.commit(withholds=True)
    async with market.customer() as customer:
        with pytest.raises(DepositRefused, match="false batch"):
            await deposit(customer, NOR, FRIEND, keepers_hash=market.roster.hash)


async def test_a_new_machine_leaves_with_money_and_tokens_through_one_keeper(market, tmp_path, monkeypatch):
    token = await market.bring_tokens()
    await market.finalise()
    await market.commit(market.operator.sign(ALICE, FRIEND, 30 * NOR))
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "new machine"))
    before = await market.parent.access.balance(ALICE.address)
    async with market.customer() as customer:
        session = await customer.rebuilt()
        assert session.replica.start_batch > 0
        assert (await leave(session)).departure.problems == ()
    assert await on_main(session, token, ALICE.address) == 10**12
    assert 69 * NOR < await market.parent.access.balance(ALICE.address) - before < 70 * NOR
    async with market.customer(HistoryChoice(skips=False)) as session:
        assert (session.replica.start_batch, session.replica.missing) == (0, None)


async def test_withheld_blocks_are_unknown_and_stop_what_depends_on_them(market):
    async with market.customer() as customer:
        sent = await deposit(customer, NOR, FRIEND, keepers_hash=market.roster.hash)
        await market.commit(withholds=True)
        nonce = await customer.access.nonce(ALICE.address)
        with pytest.raises(DepositRefused, match="kept batch 2 are missing"):
            await deposit(customer, NOR, FRIEND, allow_contract=True, keepers_hash=market.roster.hash)
        session = await customer.rebuilt()
        with pytest.raises(StateUnknown):
            await leave(session)
        with pytest.raises(StateUnknown):
            sign_forced(session, FRIEND, NOR, b"")
        with pytest.raises(ClaimRefused, match=r"^it is unknown whether.*a keeper is back.*--child-node$"):
            await claim(customer)
        with pytest.raises(ChildError, match=r"are missing.*what was sent stays valid"):
            await await_deposit(session, sent)
        status = await read_status(session.replica, market.child, ALICE.address, session.now())
    assert await customer.access.nonce(ALICE.address) == nonce
    assert (status.fault, status.deposit_room) == (None, 0)
    rows = dict(_rows(status, {}))
    assert rows["blocks"].startswith("UNKNOWN")
    assert rows["balance"].startswith("unknown")
    assert market.roster.hash.hex() in rows["keepers"]
    assert "can steal" in rows["trust"]
    assert "lacks a batch" in rows["deposits"]
    assert rows["price"].startswith("unknown")
    for first, verdict in ((2, "true since batch 2"), (3, "none checked")):
        assert verdict in dict(_rows(replace(status, unchecked=None, true_since=first), {}))["blocks"]


async def test_withdrawals_before_a_withheld_batch_are_still_paid(market):
    token = await market.bring_tokens()
    await market.commit(market.operator.sign(ALICE, GATEWAY, NOR, calls.send_call(0, FRIEND)))
    async with market.customer() as customer:
        market.is_operating = True
        sent = await tokens.withdraw(await customer.rebuilt(), token, "1", FRIEND, forced=True)
        market.is_operating = False
        await market.commit(withholds=True)
        await claim(customer, wait=True)
        await deliver(await customer.rebuilt(), sent.id, forced=True)
    assert await customer.access.balance(FRIEND) == NOR
    assert await on_main(customer, token, FRIEND) == 10**6
