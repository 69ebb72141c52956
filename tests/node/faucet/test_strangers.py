"""Wallets and new miners that ask a public network's faucets."""

import asyncio
import socket
from contextlib import AsyncExitStack
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from noria.account.funding import public_faucets
from noria.account.funding.sponsors import PaymentUnconfirmed
from noria.account.providers import node_errors
from noria.account.providers.node_errors import NodeUnreachable
from noria.account.providers.rpc_access import RpcAccess
from noria.account.providers.saved_network import GroupNetwork, PublicNetwork, save_network
from noria.account.wallet import FaucetsDecline, NoFaucet, Wallet, request_funds
from noria.bindings.sending import send_transaction
from noria.cli.job.run import BUDGET
from noria.cli.wallet.funds import draw_faucet
from noria.client.job.setup import GAS_WEI, Connected, fund
from noria.datasets.owner.offer import _fund_new_account
from noria.execution.spec.parameters import mainnet_parameters
from noria.hosting.client.lease import Lease, LeaseError
from noria.market.faucet_answers import FaucetBusy, FaucetPaid, FaucetRefused
from noria.market.requester.errors import NotFunded
from noria.node import faucet
from noria.node.faucet import bond_payment
from noria.operate.miner import onboarding
from noria.operate.miner.events import EventReporter
from noria.operate.miner.onboarding import GAS_RESERVE, MinerOnboarding
from noria.operate.miner.registry.registration import with_reserve
from noria.operate.servers.child_roles import _provide
from noria.oracle.client.account import OracleAccount
from noria.primitives.amounts import parse_amount
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR
from noria.rpc import server
from tests.node.faucet.conftest import BOND_WEI, RECEIVER

CONTACT = "mailto:founders@example.org"
STRANGER = PrivateKey(b"s" * 32)


def public(*urls):
    return PublicNetwork("network.json", urls, CONTACT)


def use(founder):
    network = public(founder.url)
    save_network(GroupNetwork("open", founder.access.genesis_root, (), "", b"", public=network))


def answering(answer):
    async def respond(*_, **__):
        return answer

    return SimpleNamespace(answer=respond)


@pytest.fixture(autouse=True)
def own_folders(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))


async def test_one_payment_covers_a_first_job_and_a_refusal_names_the_contact(founder):
    use(founder)
    connected = Connected(founder.access)
    await fund(connected, Wallet(STRANGER), parse_amount(BUDGET))
    assert await founder.access.balance(STRANGER.address) == 10 * NOR > parse_amount(BUDGET) + GAS_WEI
    founder.is_current = False
    with pytest.raises(NotFunded, match=f"has 10 NOR.*no recent block.*{CONTACT}"):
        await fund(connected, Wallet(STRANGER), 50 * NOR)


async def test_the_command_reports_the_amount_really_paid(founder):
    use(founder)
    answer = await draw_faucet(founder.url, RECEIVER, 100 * NOR)
    assert (answer["amount"], answer["wei"]) == ("10 NOR", str(10 * NOR))


async def test_without_a_saved_network_the_named_nodes_faucet_pays(founder):
    async with RpcAccess(founder.url) as access:
        assert (await request_funds(access, RECEIVER, 10**9 * NOR)).wei == 10 * NOR
        founder.view.faucet = None
        with pytest.raises(NoFaucet, match="no development account"):
            await request_funds(access, RECEIVER, 10**9 * NOR)


async def test_a_wallet_passes_over_the_faucets_that_certainly_pay_nothing(founders):
    off, busy, refusing, paying = [await founders() for _ in range(4)]
    off.view.faucet = None
    busy.view.faucet = answering(FaucetBusy())
    refusing.is_current = False
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        urls = (f"http://127.0.0.1:{unused.getsockname()[1]}", off.url, busy.url, refusing.url)
        with pytest.raises(FaucetsDecline) as declined:
            await request_funds(paying.access, RECEIVER, public=public(*urls))
        payout = await request_funds(paying.access, RECEIVER, public=public(*urls, paying.url))
    for words in ("cannot reach", "has no faucet", "busy", "no recent block", CONTACT):
        assert words in str(declined.value)
    assert payout.wei == await paying.access.balance(RECEIVER) == 10 * NOR
    assert payout.result == await paying.access.result(payout.result.transaction)


async def test_a_server_that_puts_every_call_off_has_certainly_paid_nothing(founder, monkeypatch):
    monkeypatch.setattr(node_errors, "BUSY_SECONDS", 0.01)
    monkeypatch.setattr(server, "is_local_client", lambda _: False)
    # The allowance only covers the two calls with which a client connects.
    async with AsyncExitStack() as stack:
        await founder.serve(stack, client_calls_per_second=1e-6, client_burst=2)
        with pytest.raises(FaucetsDecline, match="it is busy"):
            await request_funds(founder.access, RECEIVER, public=public(founder.url))


async def test_a_time_out_is_unknown_and_no_other_faucet_is_asked(founders, monkeypatch):
    first, second = await founders(), await founders()
    monkeypatch.setattr(faucet, "PAYMENT_SECONDS", 1.0)
    monkeypatch.setattr(faucet, "ANSWER_SECONDS", 0.2)
    first.chain.set_mining(automine=False)
    with pytest.raises(PaymentUnconfirmed, match="unknown whether"):
        await request_funds(first.access, RECEIVER, public=public(first.url, second.url))
    await first.chain.mine()
    assert await first.access.balance(RECEIVER) == 10 * NOR


async def test_a_lost_answer_is_asked_for_again_and_paid_once(founder, monkeypatch):
    ask = RpcAccess.ask

    async def lose_the_answer(self, *arguments, kind):
        await ask(self, *arguments, kind=kind)
        monkeypatch.setattr(RpcAccess, "ask", ask)
        raise NodeUnreachable("the connection is lost")

    monkeypatch.setattr(RpcAccess, "ask", lose_the_answer)
    payout = await request_funds(founder.access, RECEIVER, public=public(founder.url))
    assert payout.wei == await founder.access.balance(RECEIVER) == 10 * NOR


@pytest.mark.parametrize("wei", [str(NOR), str(10**30), "0", "-1", "1e3"])
async def test_a_payment_that_the_chain_does_not_show_is_not_reported(founder, monkeypatch, wei):
    monkeypatch.setattr(public_faucets, "CONFIRM_SECONDS", 0.05)
    founder.view.faucet = answering(FaucetPaid(wei, "0x" + "00" * 32, 0, "0x" + "00" * 32, "1"))
    with pytest.raises(PaymentUnconfirmed):
        await request_funds(founder.access, RECEIVER, public=public(founder.url))


async def test_data_sets_and_the_oracle_report_what_was_paid_or_why_not(founder):
    use(founder)
    lines = []
    await _fund_new_account(founder.access, STRANGER, lines.append)
    await OracleAccount(founder.access, STRANGER, lines.append).provide(50 * NOR)
    founder.is_current = False
    await _fund_new_account(founder.access, PrivateKey(b"t" * 32), lines.append)
    await OracleAccount(founder.access, STRANGER, lines.append).provide(50 * NOR)
    assert [line.partition(" to ")[0] for line in lines[:2]] == [
        "the faucet sent 10 NOR",
        "the faucet sent 9.9 NOR",
    ]
    assert [CONTACT in line for line in lines] == [False, False, True, True]


async def test_a_child_and_a_lease_fail_clearly_with_too_small_a_payment(founder):
    use(founder)
    with pytest.raises(OperationError, match="has 10 NOR, but needs 50 NOR"):
        await _provide(founder.access, STRANGER, 50 * NOR, "the bond", lambda _: None)
    lease = SimpleNamespace(access=founder.access, key=STRANGER, find_open=AsyncMock(return_value=None))
    with pytest.raises(LeaseError, match=r"has 19\.9 NOR.*noria wallet faucet"):
        await Lease.check_budget(lease, 50 * NOR, 1, 1)
    founder.is_current = False
    with pytest.raises(OperationError, match=CONTACT):
        await _provide(founder.access, STRANGER, 50 * NOR, "the bond", lambda _: None)
    with pytest.raises(LeaseError, match=CONTACT):
        await Lease.check_budget(lease, 50 * NOR, 1, 1)


# ---------------------------------------------------------------- miners


def new_miner(founder, events):
    chain = SimpleNamespace(name="open", is_public=True, parameters=None)
    return MinerOnboarding(
        SimpleNamespace(access=founder.access, spec=chain),
        SimpleNamespace(account=STRANGER, key=None),
        None,
        SimpleNamespace(chain=chain, fund=None, sponsors=(), public=public(founder.url)),
        EventReporter(events.put_nowait),
    )


def test_a_bond_payment_is_what_a_new_miner_waits_for():
    minimum = mainnet_parameters().bond_min_wei
    assert bond_payment(minimum) == with_reserve(minimum) + GAS_RESERVE == 51_002 * NOR


async def test_a_new_miner_gets_a_bond_and_one_that_lacks_only_gas_takes_none(founders):
    founder = await founders(bonds=1)
    events = asyncio.Queue()
    miner = new_miner(founder, events)
    await miner._fund(0)
    await miner._fund(BOND_WEI)
    assert [events.get_nowait().values["wei"] for _ in range(2)] == [str(2 * NOR), str(BOND_WEI)]
    assert events.empty()


@pytest.mark.parametrize("cause", ["refusal", "part", "unknown"])
async def test_a_miner_without_its_bond_prints_the_contact_and_waits(founders, monkeypatch, cause):
    monkeypatch.setattr(onboarding, "POLL_SECONDS", 0.01)
    founder = await founders(bonds=0 if cause == "refusal" else 1)
    if cause == "unknown":
        founder.view.faucet = answering("nonsense")
    events = asyncio.Queue()
    missing = 2_002 * NOR - (BOND_WEI if cause == "part" else 0)
    async with asyncio.timeout(30), asyncio.TaskGroup() as tasks:
        tasks.create_task(new_miner(founder, events)._fund(2_000 * NOR))
        words = {"refusal": "no bond left", "part": "received 1", "unknown": "unknown whether"}
        assert words[cause] in (await events.get()).text
        waiting = await events.get()
        assert CONTACT in waiting.text
        assert waiting.values["missing_wei"] == str(missing)
        await send_transaction(founder.access, founder.key, STRANGER.address, b"", value=missing)
        assert (await events.get()).name == "funded"


async def test_a_waiting_miner_asks_again_after_a_refusal(founder, monkeypatch):
    monkeypatch.setattr(onboarding, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(onboarding, "ASK_AGAIN_SECONDS", 0)
    refusals = asyncio.Semaphore(0)
    real = founder.view.faucet

    async def refuse(*_, **__):
        refusals.release()
        return FaucetRefused("its node has no recent block")

    founder.view.faucet = SimpleNamespace(answer=refuse)
    events = asyncio.Queue()
    async with asyncio.timeout(10), asyncio.TaskGroup() as tasks:
        tasks.create_task(new_miner(founder, events)._fund(BOND_WEI - GAS_RESERVE))
        for _ in range(3):
            await refusals.acquire()
        founder.view.faucet = real
    names = [events.get_nowait().name for _ in range(events.qsize())]
    assert names == ["warning", "unfunded", "faucet", "funded"]
    assert await founder.access.balance(STRANGER.address) == BOND_WEI


@pytest.mark.parametrize("cause", ["part", "unknown"])
async def test_a_waiting_miner_takes_no_second_bond(founder, monkeypatch, cause):
    monkeypatch.setattr(onboarding, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(onboarding, "ASK_AGAIN_SECONDS", 0)
    answer = founder.view.faucet.answer if cause == "part" else answering("nonsense").answer
    founder.view.faucet = SimpleNamespace(answer=AsyncMock(side_effect=answer))
    events = asyncio.Queue()
    async with asyncio.timeout(30), asyncio.TaskGroup() as tasks:
        tasks.create_task(new_miner(founder, events)._fund(2_000 * NOR))
        while (await events.get()).name != "unfunded":
            pass
        await send_transaction(founder.access, founder.key, STRANGER.address, b"", value=2_002 * NOR)
    assert founder.view.faucet.answer.await_count == 1
