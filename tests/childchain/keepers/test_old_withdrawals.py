"""A new machine leaves a kept child that has a stranger's old withdrawals, through a keeper that may hide."""

import asyncio
import json
import os

import pytest

from noria.bindings.access import ChainAccessError
from noria.bindings.portal.calls import send_token_call
from noria.childchain.client import claims
from noria.childchain.client.errors import StateUnknown
from noria.childchain.client.history.folders import snapshot_folder
from noria.childchain.client.keepers.directory import NETWORKS_VARIABLE
from noria.childchain.client.status import read_status
from noria.childchain.client.tokens import read_tokens
from noria.childchain.hub.calls import send_call
from noria.childchain.replica.outbox import Outbox
from noria.childchain.snapshots import download, server, sources
from noria.cli.child.status import _rows
from noria.execution.system_contracts import GATEWAY, PORTAL
from noria.portal.client.delivery import deliver
from noria.portal.client.leaving import leave
from noria.primitives.hexes import format_data
from noria.primitives.types import NOR
from noria.rpc import Backend, RpcConfig, RpcServer
from tests.childchain.client.conftest import own_data_folder as own_data_folder
from tests.childchain.client.shop import FRIEND
from tests.childchain.keepers.market import market as market
from tests.childchain.keepers.shop import call_method, url_of
from tests.childchain.operator.shop import ALICE
from tests.childchain.snapshots.nodes import flood
from tests.cli.command import noria
from tests.portal.client.token_moves import on_main

pytestmark = pytest.mark.long


@pytest.fixture
async def flooded(market, monkeypatch):
    """Return the market after 40 withdrawals of 1 wei, and then one of Alice."""
    monkeypatch.setattr(download, "SHORT_OUTBOX", 8)
    own = market.operator.sign(ALICE, GATEWAY, 30 * NOR, send_call(0, ALICE.address), ahead=1)
    await market.commit(flood(market.operator, ALICE, FRIEND, 40), own)
    await market.finalise()
    return market


def hide(monkeypatch):
    monkeypatch.setattr(Outbox, "involving", lambda *_: [])


async def send_tokens(market, folder, monkeypatch):
    """Finalise a transfer of tokens to the main chain, move to a new machine, and return the transfer."""
    token = await market.bring_tokens()
    (local,) = (await read_tokens(market.operator.replica, ALICE.address)).local.values()
    call = send_token_call(0, local, ALICE.address, 10**12)
    await market.commit(market.operator.sign(ALICE, PORTAL, 1, call, 1_000_000))
    await market.commit()
    await market.finalise()
    monkeypatch.setenv("XDG_DATA_HOME", str(folder / "new machine"))
    (transfer,) = (await read_tokens(market.operator.replica, ALICE.address)).transfers
    assert transfer.token.address == token
    return transfer


async def test_a_new_machine_gets_its_old_money_and_tokens_without_the_messages_of_others(
    flooded, tmp_path, monkeypatch
):
    sent = await send_tokens(flooded, tmp_path, monkeypatch)
    async with flooded.customer() as customer:
        session = await customer.rebuilt()
        departure = (await leave(session)).departure
        assert [each.index for each in session.replica.messages()] == [40, 41, 42]
    assert ([each.message.index for each in departure.claims], departure.problems) == ([40, 42], ())
    assert await on_main(session, sent.token.address, ALICE.address) == 10**12


async def test_leaving_admits_its_doubt_and_reads_everything_before_it_finds_nothing(flooded, monkeypatch):
    hide(monkeypatch)
    async with flooded.customer() as customer:
        session = await customer.rebuilt()
        found = await read_status(session.replica, session.child, ALICE.address, session.now())
        assert "41 old withdrawals" in dict(_rows(found, {}))["unread"]
        first = (await leave(session)).departure
        assert [each.message.index for each in first.claims] == [41]
        assert "`noria child status 1 --all-withdrawals`" in first.doubt
        with monkeypatch.context() as patch:
            patch.setattr(sources, "PATIENCE_SECONDS", 0.2)
            patch.setattr(server, "answer_messages", lambda *_: b"")
            with pytest.raises(StateUnknown, match="41 old withdrawals"):
                await leave(session)
        second = (await leave(session)).departure
    assert ([each.message.value for each in second.claims], second.doubt) == ([30 * NOR], None)


@pytest.mark.parametrize("index", [None, 7])
async def test_a_claim_reads_everything_if_its_withdrawal_is_not_listed(flooded, monkeypatch, index):
    hide(monkeypatch)
    async with flooded.customer() as customer:
        (paid,) = await claims.claim(await customer.rebuilt(), index)
    assert paid.message.index == (index or 40)


async def test_status_shows_what_is_unread_and_its_option_reads_it(flooded):
    async with flooded.customer() as customer:
        await customer.rebuilt()

    def status(*options):
        machine = {name: os.environ[name] for name in ("XDG_DATA_HOME", NETWORKS_VARIABLE)}
        arguments = ("child", "status", "1", "--account", format_data(ALICE.address), "--json", *options)
        found = json.loads(noria(*arguments, environment=machine | {"NORIA_NODE": main.http_url}).stdout)
        return found["unread_withdrawals"], len(found["withdrawals"])

    async with RpcServer(Backend(flooded.parent.chain, "noria/test"), RpcConfig(port=0)) as main:
        assert await asyncio.to_thread(status) == (41, 1)
        assert await asyncio.to_thread(status, "--all-withdrawals") == (0, 1)


async def test_a_node_on_a_customers_folder_loads_the_skipped_messages_or_admits_their_lack(
    flooded, monkeypatch
):
    async with flooded.customer() as customer:
        await customer.rebuilt()
    shop = flooded.shop
    folder = snapshot_folder(flooded.child)
    questions = [("noria_unclaimedMessages", format_data(FRIEND)), ("noria_messageProof", "0x7")]
    with monkeypatch.context() as patch:
        patch.setattr(sources, "PATIENCE_SECONDS", 0.05)
        async with shop.node(folder, key=None, policy=None) as node:
            for question in questions:
                with pytest.raises(ChainAccessError, match="lacks 41 old messages"):
                    await call_method(node, *question, kind=object)
            assert (await call_method(node, "noria_messageProof", hex(40), kind=dict))["final"]
    shop.directory.given = [shop.directory.named(url_of(0))]
    async with shop.node(folder, key=None, policy=None) as node:
        for question in questions:
            expected = await call_method(shop.keepers[0], *question, kind=object)
            assert await call_method(node, *question, kind=object) == expected


async def test_a_letter_that_is_not_listed_is_delivered_without_a_wait(flooded, tmp_path, monkeypatch):
    sent = await send_tokens(flooded, tmp_path, monkeypatch)
    hide(monkeypatch)
    earlier = len(flooded.steps)
    async with flooded.customer() as customer:
        session = await customer.rebuilt()
        assert (await deliver(session, sent.id, forced=True)).is_done
    assert not any("waiting for a batch" in str(step) for step in flooded.steps[earlier:])
    assert await on_main(session, sent.token.address, ALICE.address) == 10**12
