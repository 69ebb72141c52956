"""A member's invitations and its payments to their holders."""

import asyncio
import os
import secrets
import signal
import socket
import sqlite3
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest import mock
from unittest.mock import AsyncMock

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from noria._core import Engine
from noria.account.funding.sponsors import PaymentUnconfirmed, read_outcome
from noria.account.providers.saved_network import GroupNetwork, save_network
from noria.account.wallet import GroupDeclines, Wallet, faucet
from noria.bindings.access import NotANode
from noria.client.job.settings import settings_of
from noria.client.job.setup import Connected, JobProgram, fund, fund_default, fund_patiently, job_config
from noria.execution.dev.chain import DevChain
from noria.execution.spec.chain_spec import ChainSpec
from noria.market.requester.errors import FundingUnknown, NotFunded
from noria.market.requester.lifecycle import patience
from noria.market.sponsorship import CONTEXT, Declined, Outcome, Paid, Pay, Pending, Sponsor, Unconfirmed
from noria.node.group import issued as store
from noria.node.group import payer
from noria.node.group.errors import GroupError, StoreUnusable, WrongCode
from noria.node.group.issued import FILE, OWN, IssuedInvitations, id_of
from noria.node.group.payer import RESERVE, Payer
from noria.primitives.keys import PrivateKey
from noria.primitives.seals import seal
from noria.primitives.types import NOR, Address, Wei
from noria.rpc import Backend, RpcConfig, RpcServer
from noria.rpc.methods.group import group_registry
from tests.market.chains import FakeChain
from tests.node.group.invitation_chain import KEY, MEMBER, RECEIVER, Chain, an_hour_passes


def request(wei: int, key: bytes = KEY) -> bytes:
    return seal(key, msgspec.json.encode(Pay(secrets.token_bytes(16), RECEIVER, str(wei))), CONTEXT)


@dataclass
class Issuer:
    """A member with one invitation of 100 NOR."""

    issued: IssuedInvitations
    chain: Chain
    payer: Payer

    async def ask(self, message: bytes, key: bytes = KEY) -> Outcome:
        return read_outcome(key, message, "0x" + (await self.payer.answer(message)).hex())

    async def settle(self, message: bytes, key: bytes = KEY) -> Outcome:
        while isinstance(outcome := await self.ask(message, key), Pending):
            pass
        return outcome

    @property
    def sent(self) -> int:
        return sum({(each.sender, each.nonce): each.value for each in self.chain.sent}.values())

    @property
    def used(self) -> int:
        return self.issued.get(id_of(KEY)).used


@pytest.fixture
async def issuer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Issuer]:
    monkeypatch.setattr(payer, "ANSWER_SECONDS", 0.05)
    issued, chain = IssuedInvitations(tmp_path), Chain()
    issued.add(KEY, 3_600, 100 * NOR)
    made = Issuer(issued, chain, Payer(chain, issued, [MEMBER]))
    yield made
    await made.payer.stop()


async def test_an_invitation_pays_exactly_its_allowance(issuer: Issuer) -> None:
    assert isinstance(await issuer.settle(request(60 * NOR)), Paid)
    assert "has 40 NOR left" in (await issuer.settle(request(40 * NOR + 1))).reason
    assert "too little for 41 NOR" in (await issuer.settle(request(41 * NOR + 1))).reason
    assert isinstance(await issuer.settle(request(40 * NOR)), Paid)
    assert "has 0 NOR left" in (await issuer.settle(request(1))).reason
    assert issuer.sent == issuer.used == 100 * NOR
    assert {(each.sender, each.to) for each in issuer.chain.sent} == {(MEMBER.address, RECEIVER)}


async def test_expired_revoked_and_unknown_invitations_get_nothing(
    issuer: Issuer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Attack: a leaked invitation to a group.

    It expires, has an allowance and can be revoked.
    """
    for message in (request(1, b"x" * 32), request(1)[:-2] + b"9}", b""):
        with pytest.raises(WrongCode):
            await issuer.ask(message)
    an_hour_passes(monkeypatch)
    assert "expired at" in (await issuer.settle(request(1))).reason
    assert issuer.issued.revoke(id_of(KEY)).used == 0
    with pytest.raises(WrongCode):
        await issuer.ask(request(1))
    assert issuer.chain.sent == []


async def test_an_old_copy_of_the_store_revives_a_revoked_invitation(issuer: Issuer, tmp_path: Path) -> None:
    copy = (tmp_path / FILE).read_bytes()
    issuer.issued.revoke(id_of(KEY))
    with pytest.raises(WrongCode):
        await issuer.ask(request(NOR))
    (tmp_path / FILE).write_bytes(copy)
    assert isinstance(await issuer.settle(request(NOR)), Paid)


@pytest.mark.parametrize("stays_in_log", [False, True])
async def test_a_poll_opens_only_a_changed_store(issuer: Issuer, tmp_path: Path, stays_in_log: bool) -> None:
    store = issuer.issued
    store.redeem(store.get(id_of(KEY)), MEMBER.address)
    os.utime(tmp_path / FILE, (1, 1))
    assert store.poll_expulsions() == []
    with mock.patch("sqlite3.connect", side_effect=AssertionError):
        assert store.poll_expulsions() == []
    with closing(sqlite3.connect(tmp_path / FILE)) as reader:
        if stays_in_log:
            reader.execute("SELECT * FROM accounts").fetchall()
        IssuedInvitations(tmp_path).revoke(id_of(KEY))
        assert store.poll_expulsions() == store.poll_expulsions() == [MEMBER.address]


async def test_a_revocation_stops_a_request_that_was_already_admitted(issuer: Issuer) -> None:
    async def balance(_: Address) -> int:
        issuer.issued.revoke(id_of(KEY))
        return 1_000 * NOR

    issuer.chain.balance = balance
    with suppress(WrongCode):
        assert "revoked" in (await issuer.settle(request(NOR))).reason
    await issuer.payer._tasks.wait()
    assert (issuer.issued.all(), issuer.chain.sent) == ([], [])


async def test_a_repeated_request_is_paid_once_also_after_a_restart(issuer: Issuer) -> None:
    message = request(10 * NOR)
    outcomes = await asyncio.gather(*(issuer.settle(message) for _ in range(4)))
    issuer.payer = Payer(issuer.chain, issuer.issued, [MEMBER])
    assert {*outcomes} == {await issuer.settle(message)}
    assert outcomes[0].result.transaction == issuer.chain.sent[0].hash
    assert issuer.sent == issuer.used == 10 * NOR


async def test_simultaneous_requests_share_the_allowance(issuer: Issuer) -> None:
    outcomes = await asyncio.gather(*(issuer.settle(request(30 * NOR)) for _ in range(12)))
    assert sorted(type(each).__name__ for each in outcomes) == ["Declined"] * 9 + ["Paid"] * 3
    assert issuer.sent == issuer.used == 90 * NOR


_KILLED = """
import asyncio, os, sys
from pathlib import Path
from noria.node.group import payer
from noria.node.group.issued import IssuedInvitations
from noria.node.group.payer import Payer
from tests.node.group.invitation_chain import MEMBER, Chain

class Killing(Chain):
    async def send(self, raw):
        os.kill(os.getpid(), 9)

payer.ANSWER_SECONDS = 100
killed = Payer(Killing(), IssuedInvitations(Path(sys.argv[1])), [MEMBER])
asyncio.run(killed.answer(bytes.fromhex(sys.argv[2])))
"""


@pytest.mark.long
async def test_a_payment_counts_if_the_issuer_is_killed_while_it_sends(
    issuer: Issuer, tmp_path: Path
) -> None:
    message = request(60 * NOR)
    command = [sys.executable, "-c", _KILLED, tmp_path, message.hex()]
    done = await asyncio.to_thread(subprocess.run, command, cwd=Path(__file__).parents[3], timeout=120)
    assert done.returncode == -signal.SIGKILL
    assert isinstance(await issuer.settle(message), Unconfirmed)
    assert "has 40 NOR left" in (await issuer.settle(request(60 * NOR))).reason
    assert issuer.chain.sent == []


@pytest.mark.long
async def test_a_payment_whose_nonce_is_taken_is_not_signed_again(issuer: Issuer) -> None:
    issuer.chain.has_halted = True
    settling = asyncio.create_task(issuer.settle(request(60 * NOR)))
    await issuer.chain.until_watched()
    issuer.chain.waiting.clear()
    issuer.chain.blocks.append([SimpleNamespace(sender=MEMBER.address, nonce=0, hash=b"other")])
    await issuer.chain.mine()
    assert isinstance(await settling, Unconfirmed)
    assert issuer.sent == issuer.used == 60 * NOR


async def test_an_issuer_without_money_keeps_its_reserve_and_the_allowance(issuer: Issuer) -> None:
    issuer.chain.balance_wei, issuer.chain.has_halted = 50 * NOR + RESERVE, True
    first = asyncio.create_task(issuer.settle(request(30 * NOR)))
    await issuer.chain.until_sent(1)
    assert "can spare 20 NOR, too little for 30 NOR" in (await issuer.settle(request(30 * NOR))).reason
    await issuer.chain.mine()
    assert isinstance(await first, Paid)
    assert issuer.used == 30 * NOR


async def test_a_payment_that_the_node_refuses_for_lack_of_money_is_not_counted(issuer: Issuer) -> None:
    async def send(raw: bytes) -> None:
        issuer.chain.balance_wei, issuer.chain.money = 0, False
        await FakeChain.send(issuer.chain, raw)

    issuer.chain.send = send
    assert isinstance(await issuer.settle(request(30 * NOR)), Declined)
    assert issuer.used == 0


async def test_an_old_fund_pays_while_it_has_money(issuer: Issuer) -> None:
    old = PrivateKey(b"f" * 32)
    issuer.payer = Payer(issuer.chain, issuer.issued, [old, MEMBER])
    for issuer.chain.rich in ((old.address, MEMBER.address), (MEMBER.address,)):
        await issuer.settle(request(NOR))
    assert [each.sender for each in issuer.chain.sent] == [old.address, MEMBER.address]


async def test_the_counts_of_payments_and_invitations_are_bounded(
    issuer: Issuer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store, "PAYMENTS_MAX", 1)
    monkeypatch.setattr(store, "INVITATIONS_MAX", 2)
    own = issuer.issued.own_key()
    assert isinstance(await issuer.settle(request(1)), Paid)
    assert "all its 1 payments" in (await issuer.settle(request(1))).reason
    for _ in range(2):
        assert isinstance(await issuer.settle(request(500 * NOR, own), own), Paid)
    issuer.issued.add(b"2" * 32)
    with pytest.raises(GroupError, match="--revoke"):
        issuer.issued.add(b"3" * 32)
    an_hour_passes(monkeypatch)
    issuer.issued.add(b"3" * 32)
    assert [each.id for each in issuer.issued.all()] == [OWN, id_of(b"2" * 32), id_of(b"3" * 32)]


async def test_the_store_is_private_and_a_damaged_one_pays_nothing(issuer: Issuer, tmp_path: Path) -> None:
    assert (tmp_path / FILE).stat().st_mode & 0o777 == 0o600
    assert "kkk" not in repr([issuer.issued.all(), Sponsor(("",), KEY)])
    (tmp_path / FILE).write_bytes(b"rubbish" * 1_000)
    with pytest.raises(StoreUnusable, match="delete it"):
        await issuer.ask(request(1))


@pytest.mark.long
@settings(max_examples=40, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(
    st.integers(0, 130),
    st.integers(0, 9),
    st.binary(max_size=9) | st.sampled_from([b"9" * 57, b"-", b"[" * 5_000]),
)
def test_damaged_messages_cause_only_named_errors(
    tmp_path_factory: pytest.TempPathFactory, at: int, cut: int, new: bytes
) -> None:
    def damaged(data: bytes) -> bytes:
        return data[:at] + new + data[at + cut :]

    async def scenario() -> None:
        issued, chain = IssuedInvitations(tmp_path_factory.mktemp("member")), Chain()
        issued.add(KEY, allowance=NOR)
        issuer = Issuer(issued, chain, Payer(chain, issued, [MEMBER]))
        with suppress(WrongCode):
            assert isinstance(
                await issuer.settle(seal(KEY, damaged(request(NOR)[32:]), CONTEXT)), Paid | Declined
            )
        assert issuer.sent <= NOR

    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        runner.run(scenario())
    answer = seal(KEY, damaged(msgspec.json.encode(Declined("no" * 40))), b"asked").hex()
    for text in ("0x" + answer, damaged(answer.encode()).decode(errors="replace")):
        with suppress(NotANode):
            assert isinstance(read_outcome(KEY, b"asked", text), Declined)
    with pytest.raises(NotANode):
        read_outcome(KEY, b"another request", "0x" + answer)


# ---------------------------------------------------------------- the wallet's side


@pytest.fixture
async def url(issuer: Issuer, engine: Engine, spec: ChainSpec) -> AsyncIterator[str]:
    async with (
        DevChain(engine, spec) as chain,
        RpcServer(Backend(chain, "test"), RpcConfig(port=0), group_registry(None, issuer.payer)) as server,
    ):
        yield server.http_url


@pytest.fixture
def closed() -> Iterator[str]:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{unused.getsockname()[1]}"


async def test_a_wallet_asks_each_sponsor_and_gives_all_reasons(
    issuer: Issuer, url: str, closed: str
) -> None:
    asked = [Sponsor((closed,), KEY), Sponsor((url,), b"x" * 32), Sponsor((closed, url), KEY)]
    result = await faucet(issuer.chain, RECEIVER, sponsors=asked)
    assert (result.transaction, issuer.sent) == (issuer.chain.sent[0].hash, 100 * NOR)
    with pytest.raises(
        GroupDeclines, match=r"may be off; .* revoked; .* has 0 NOR left.*noria network invite"
    ):
        await faucet(issuer.chain, RECEIVER, sponsors=[*asked[:2], Sponsor((url,), KEY)])


async def test_a_wallet_asks_nobody_else_after_an_unconfirmed_payment(issuer: Issuer, url: str) -> None:
    issuer.chain.has_halted = True
    asking = asyncio.create_task(
        faucet(issuer.chain, RECEIVER, Wei(NOR), sponsors=[Sponsor((url,), KEY)] * 2)
    )
    await issuer.chain.until_sent(1)
    await issuer.payer.stop()
    with pytest.raises(PaymentUnconfirmed, match="noria wallet balance"):
        await asking
    assert issuer.sent == NOR


async def test_a_job_takes_the_rest_of_an_allowance_and_then_explains_the_shortfall(
    issuer: Issuer, url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    save_network(GroupNetwork("uni", Chain.genesis_root, (url,), "line", b"", sponsor=Sponsor((url,), KEY)))
    laptop = Wallet(PrivateKey(b"l" * 32))
    await fund(Connected(issuer.chain), laptop, Wei(60 * NOR))
    assert 60 * NOR < issuer.sent < 100 * NOR
    with pytest.raises(NotFunded, match=r"budget of 60 NOR.*allowance has .*noria network use"):
        await fund(Connected(issuer.chain), laptop, Wei(60 * NOR))


async def test_a_default_budget_gives_way_to_a_small_allowance(
    issuer: Issuer, url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    save_network(GroupNetwork("uni", Chain.genesis_root, (url,), "line", b"", sponsor=Sponsor((url,), KEY)))
    laptop = Wallet(PrivateKey(b"l" * 32))
    assert await fund_default(Connected(issuer.chain), laptop, Wei(120 * NOR)) == 60 * NOR
    assert await fund_default(Connected(issuer.chain), laptop, Wei(120 * NOR)) == 12 * NOR
    with pytest.raises(NotFunded, match="noria network use"):
        await fund_default(Connected(issuer.chain), laptop, Wei(1200 * NOR))


@pytest.fixture
def laptop(issuer: Issuer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Wallet:
    """An empty wallet in a group, which has saved no sponsor yet."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(patience, "RETRY_SECONDS", 0.01)
    issuer.chain.is_group = True
    return Wallet(PrivateKey(b"l" * 32))


def use(*urls: str, key: bytes = KEY) -> None:
    save_network(GroupNetwork("uni", Chain.genesis_root, urls, "line", b"", sponsor=Sponsor(urls, key)))


async def test_only_a_sponsor_that_does_not_answer_leaves_the_funding_unknown(
    issuer: Issuer, url: str, closed: str, laptop: Wallet
) -> None:
    for urls, expected in (((), NotFunded), ((closed,), FundingUnknown), ((closed, url), NotFunded)):
        if urls:
            use(*urls)
        with pytest.raises(NotFunded) as raised:
            await fund(Connected(issuer.chain), laptop, Wei(500 * NOR))
        assert raised.type is expected


async def test_a_wallet_in_a_group_takes_little_more_than_it_needs(
    issuer: Issuer, url: str, laptop: Wallet
) -> None:
    use(url, key=issuer.issued.own_key())
    await fund(Connected(issuer.chain), laptop, Wei(300 * NOR))
    assert issuer.sent == 401 * NOR


async def test_an_opening_waits_for_its_sponsor_but_not_after_a_refusal(
    issuer: Issuer, url: str, closed: str, laptop: Wallet
) -> None:
    warnings = asyncio.Queue()
    settings = settings_of(None, {}, warns_of_waits=True)
    opening = partial(fund_patiently, Connected(issuer.chain), laptop, warn=warnings.put_nowait)
    use(closed)
    async with asyncio.timeout(60):
        waiting = asyncio.create_task(opening(settings))
        assert "keeps asking" in await warnings.get()
        with pytest.raises(FundingUnknown):
            await opening(replace(settings, patience_seconds=0.01))
        use(url)
        while not (await asyncio.wait([waiting], timeout=0.02))[0]:
            await issuer.chain.mine()
        assert (waiting.result(), issuer.sent) == (2 * NOR, 100 * NOR)
        with pytest.raises(NotFunded, match="has 0 NOR left"):
            await opening(settings)


async def test_a_native_job_opens_with_what_the_wallet_has_while_its_sponsor_is_off(
    issuer: Issuer, closed: str, laptop: Wallet
) -> None:
    use(closed)
    issuer.chain.rich = (laptop.address,)
    issuer.chain.balance_wei = 100 * NOR
    settings = replace(settings_of("10000 NOR", {}, warns_of_waits=True), may_lower_budget=True)
    assert await fund_patiently(Connected(issuer.chain), laptop, settings, pytest.fail) == 50 * NOR


@pytest.mark.parametrize(
    ("budget", "is_group", "expected"), [(None, True, True), ("2 NOR", True, False), (None, False, False)]
)
async def test_only_a_group_s_job_without_a_budget_tops_itself_up(
    budget: str | None, is_group: bool, expected: bool
) -> None:
    facts = SimpleNamespace(number=lambda _: 1, parameters={})
    access = SimpleNamespace(is_group=is_group, facts=facts, genesis_root=Chain.genesis_root, url="")
    connected = SimpleNamespace(access=access, domain=None, floor_price=AsyncMock(return_value=1))
    settings = settings_of(budget, {"replicas": 1}, warns_of_waits=True)
    config = await job_config(connected, JobProgram(bytes(32), False, None), settings)
    assert (config.tops_up, config.plan.budget) == (expected, 2 * NOR)


async def test_the_line_of_a_moved_fund_names_the_remedy() -> None:
    with pytest.raises(GroupDeclines, match=r"has moved to its members.*noria network invite"):
        await faucet(Chain(), RECEIVER, fund_key=b"f" * 32)
