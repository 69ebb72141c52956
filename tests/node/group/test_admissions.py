"""A founder admits the accounts that redeem its invitations, and expels them after a revocation."""

import asyncio
from dataclasses import dataclass
from pathlib import Path

import msgspec
import pytest
from structlog.testing import capture_logs

from noria.account.funding.sponsors import read_outcome, seek_admission
from noria.bindings.members import is_member, read_objectors, retire
from noria.bindings.sending import TransactionSender
from noria.market.sponsorship import CONTEXT, Admit, Admitted, Outcome, Pending
from noria.node.group import issued as store
from noria.node.group.errors import WrongCode
from noria.node.group.issued import IssuedInvitations, id_of
from noria.node.group.payer import Payer
from noria.primitives.keys import PrivateKey
from noria.primitives.seals import TAG_BYTES, seal
from tests.contracts.miners.member_group import BEFORE_NATIVE, Group
from tests.contracts.network import accounts, address
from tests.node.group.invitation_chain import an_hour_passes

KEY, SECOND_KEY = b"k" * 32, b"s" * 32
GUEST, OTHER = PrivateKey(b"g" * 32), PrivateKey(b"o" * 32)


def sealed(request: Admit, key: bytes = KEY) -> bytes:
    return seal(key, msgspec.json.encode(request), CONTEXT)


@dataclass
class Issuer:
    """The member with this account number, which has issued both keys."""

    group: Group
    issued: IssuedInvitations
    number: int = 0

    async def ask(self, message: bytes, key: bytes = KEY) -> Outcome:
        payer, outcome = self.payer(), Pending()
        while isinstance(outcome, Pending):
            outcome = read_outcome(key, message, "0x" + (await payer.answer(message)).hex())
        return outcome

    async def redeem(self, account: PrivateKey, key: bytes = KEY) -> Outcome:
        return await self.ask(sealed(Admit.signed(account, key), key), key)

    def payer(self) -> Payer:
        return Payer(self.group, self.issued, [PrivateKey(accounts()[self.number].private_key)])

    async def transactions(self) -> int:
        return await self.group.nonce(address(self.number))


@pytest.fixture
def issuer(tmp_path: Path) -> Issuer:
    issued = IssuedInvitations(tmp_path)
    issued.add(KEY, 3_600)
    issued.add(SECOND_KEY, 3_600)
    return Issuer(Group(tmp_path / "chain"), issued)


async def test_a_repeated_request_costs_one_transaction(issuer: Issuer) -> None:
    assert await issuer.redeem(GUEST) == await issuer.redeem(GUEST) == Admitted()
    assert await is_member(issuer.group, GUEST.address)
    assert await issuer.transactions() == 1


async def test_a_request_admits_only_the_account_that_signed_it_for_this_invitation(issuer: Issuer) -> None:
    own, other = Admit.signed(GUEST, KEY), Admit.signed(OTHER, KEY)
    with pytest.raises(WrongCode):
        await issuer.ask(sealed(own)[:TAG_BYTES] + msgspec.json.encode(other))
    for signature in (own.signature, Admit.signed(OTHER, SECOND_KEY).signature, b"", bytes(65)):
        assert "has not signed" in (await issuer.ask(sealed(Admit(OTHER.address, signature)))).reason
    assert await issuer.transactions() == 0
    assert issuer.issued.accounts(id_of(KEY)) == []


@pytest.mark.parametrize("founder", [0, 1])
async def test_no_invitation_undoes_an_expulsion(issuer: Issuer, founder: int) -> None:
    issuer.group.vote(founder, "vouch", GUEST.address, False)
    before = await issuer.transactions()
    assert "has expelled" in (await issuer.redeem(GUEST)).reason
    assert await issuer.transactions() == before


async def test_an_expulsion_that_overtakes_the_admission_stands(issuer: Issuer) -> None:
    async def tip() -> int:
        if not await issuer.transactions():
            issuer.group.vote(0, "vouch", GUEST.address, False)
        return 0

    issuer.group.tip = tip
    assert "has expelled" in (await issuer.redeem(GUEST)).reason
    assert await issuer.transactions() == 2


async def test_a_refusal_gives_its_reason(issuer: Issuer, tmp_path: Path, monkeypatch) -> None:
    assert "is no founder" in (await Issuer(issuer.group, issuer.issued, 7).redeem(GUEST)).reason
    old = Issuer(Group(tmp_path / "old", BEFORE_NATIVE), issuer.issued)
    assert "lacks the fork native" in (await old.redeem(GUEST)).reason
    monkeypatch.setattr(store, "ACCOUNTS_MAX", 1)
    assert await issuer.redeem(GUEST) == await issuer.redeem(GUEST) == Admitted()
    assert "all its 1 accounts" in (await issuer.redeem(OTHER)).reason
    an_hour_passes(monkeypatch)
    assert "expired" in (await issuer.redeem(OTHER, SECOND_KEY)).reason
    assert not await is_member(issuer.group, OTHER.address)


async def test_a_revocation_expels_its_accounts_once_the_node_runs(issuer: Issuer, monkeypatch) -> None:
    monkeypatch.setattr("noria.node.group.payer.POLL_SECONDS", 0.01)
    for account, key in ((GUEST, KEY), (PrivateKey(accounts()[1].private_key), KEY), (OTHER, SECOND_KEY)):
        assert await issuer.redeem(account, key) == Admitted()
    issuer.issued.revoke(id_of(KEY))
    assert issuer.issued.accounts() == [GUEST.address]
    assert "was revoked" in (await issuer.redeem(GUEST, SECOND_KEY)).reason
    expelling = asyncio.create_task(issuer.payer().admissions.keep_expelling())
    async with asyncio.timeout(60):
        while issuer.issued.accounts():
            await asyncio.sleep(0.01)
    expelling.cancel()
    assert await read_objectors(issuer.group, GUEST.address) == [address(0)]
    assert await is_member(issuer.group, OTHER.address)


class OtherBranch(Group):
    """The same group after a split. It counts the reads of contracts."""

    calls = 0

    async def block(self, number):
        self.market.block = (await self.head()).number
        return await super().block(number)

    async def call(self, *arguments, **options):
        self.calls += 1
        return await super().call(*arguments, **options)


async def expel_all(issuer: Issuer, *accounts: PrivateKey) -> None:
    """Run the issuer's node until its chain has its votes against some accounts, and it knows that."""
    expelling = asyncio.create_task(issuer.payer().admissions.keep_expelling())
    async with asyncio.timeout(60):
        for account in accounts:
            while not await read_objectors(issuer.group, account.address) or issuer.issued.accounts():
                await asyncio.sleep(0.01)
    expelling.cancel()


async def test_a_chain_that_lacks_an_expulsion_gets_it_again(
    issuer: Issuer, tmp_path: Path, monkeypatch
) -> None:
    monkeypatch.setattr("noria.node.group.payer.POLL_SECONDS", 0.01)
    rejoined = Issuer(OtherBranch(tmp_path / "other"), IssuedInvitations(tmp_path))
    for account in (OTHER, GUEST):
        assert await issuer.redeem(account) == await rejoined.redeem(account) == Admitted()
    issuer.issued.revoke(id_of(KEY))
    await expel_all(issuer, OTHER, GUEST)
    issuer.issued.drop_expulsion(OTHER.address)  # As `noria network admit` does.
    assert "has expelled" in (await rejoined.redeem(GUEST, SECOND_KEY)).reason
    await expel_all(rejoined, GUEST)
    assert not await is_member(rejoined.group, GUEST.address)
    assert await is_member(rejoined.group, OTHER.address)


async def test_expulsions_are_read_again_only_after_a_lost_branch(issuer: Issuer, tmp_path: Path) -> None:
    chain = OtherBranch(tmp_path / "first")
    chain.vote(0, "vouch", GUEST.address, False)
    issuer.issued.note_expelled(GUEST.address)
    watching = Issuer(chain, issuer.issued).payer().admissions
    await watching._find_lost_expulsions()
    calls = chain.calls
    chain.vote(0, "vouch", OTHER.address, True)
    await watching._find_lost_expulsions()
    assert (chain.calls, issuer.issued.accounts()) == (calls, [])
    chain.market = OtherBranch(tmp_path / "second").market
    await watching._find_lost_expulsions()
    assert issuer.issued.accounts() == [GUEST.address]


async def test_a_retired_founder_is_not_admitted_admits_nobody_and_sends_no_vote(issuer: Issuer) -> None:
    assert await issuer.redeem(GUEST) == Admitted()
    retired = PrivateKey(accounts()[0].private_key)
    await retire(TransactionSender(issuer.group, retired), retired.address, True)
    assert "has retired" in (await issuer.redeem(OTHER)).reason
    assert "is a retired founder" in (await Issuer(issuer.group, issuer.issued, 1).redeem(retired)).reason
    assert "is a retired founder" in await seek_admission(issuer.group, retired, ())
    issuer.issued.revoke(id_of(KEY))
    with capture_logs() as lines:
        expelling = asyncio.create_task(issuer.payer().admissions.keep_expelling())
        async with asyncio.timeout(60):
            while not lines:
                await asyncio.sleep(0.01)
        expelling.cancel()
    assert "has retired" in lines[0]["reason"]
    assert await issuer.transactions() == 2
