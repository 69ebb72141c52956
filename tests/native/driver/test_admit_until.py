"""For miners of release 0.7.0, a founder makes a driver's account a member while its grant lives."""

from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from noria.account.funding import sponsors
from noria.bindings.members import is_member
from noria.market.miner.grants import LIFE_SECONDS_MAX
from noria.market.sponsor_requests import AdmitUntil
from noria.market.sponsorship import Admit, Pay, Pending, Sponsor
from noria.native.driver.account import admit_for_old, make_grant
from noria.node.group import driver_admissions, payer
from noria.node.group import issued as store
from noria.node.group.issued import IssuedInvitations, id_of
from noria.node.group.payer import Payer
from tests.native.driver.group_chain import DAY, FOUNDER, HOST, OTHER, WALLET, GroupChain, Submitted

KEY = b"k" * 32
SPONSOR = Sponsor(("http://127.0.0.1:1",), KEY)


class Issuer:
    """A founder's node, whose clock runs `ahead` of the chain's. It is asked without a socket."""

    def __init__(self, path: Path) -> None:
        self.chain = GroupChain(path / "chain")
        self.issued = IssuedInvitations(path)
        self.issued.add(KEY, 3_600, note="Ada's laptop")
        self.ahead = 0
        self.requests: list[bytes] = []
        self.restart()

    def restart(self, key=FOUNDER) -> None:
        self.payer = Payer(self.chain, self.issued, [key])
        self.payer.drivers._clock = lambda: self.chain.now() + self.ahead

    async def ask(self, url: str, key: bytes, request: bytes):
        self.requests.append(request)
        outcome = Pending()
        while isinstance(outcome, Pending):
            outcome = sponsors.read_outcome(key, request, "0x" + (await self.payer.answer(request)).hex())
        return outcome

    async def admit(self, script: Submitted) -> str | None:
        return await admit_for_old(self.chain, script.key, script.grant, [SPONSOR])


@pytest.fixture
async def issuer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Issuer:
    issuer = Issuer(tmp_path)
    await issuer.chain.vote(WALLET.address, True)
    monkeypatch.setattr(sponsors, "_ask", issuer.ask)
    return issuer


@pytest.mark.parametrize("end", ["cancel", "limit", "owner", "invitation"])
async def test_the_account_is_expelled_when_its_grant_dies_and_never_returns(
    issuer: Issuer, end: str
) -> None:
    chain = issuer.chain
    script = Submitted(chain)
    account = script.key.address
    job = await script.open()
    assert await issuer.admit(script) is await issuer.admit(script) is None
    await issuer.payer.drivers.expel_due()
    assert await is_member(chain, account)
    assert issuer.issued.names("founder") == {account: "Ada's laptop"}

    if end == "cancel":
        await chain.close(WALLET, job)
    elif end == "limit":
        issuer.ahead = DAY
    elif end == "owner":
        await chain.vote(WALLET.address, False)
    else:
        issuer.issued.revoke(id_of(KEY))
    issuer.restart()
    for _ in range(2):
        await issuer.payer.drivers.expel_due()
        assert not await is_member(chain, account)
        assert len(issuer.issued.drivers()) == 1
    chain.finalise()
    await issuer.payer.drivers.expel_due()
    assert issuer.issued.drivers() == []
    if end != "invitation":
        assert "refuses" in await issuer.admit(script)
    # The wallet's admission, the driver's admission and its expulsion.
    assert await chain.nonce(FOUNDER.address) == 3 + (end == "owner")


async def test_an_owner_who_is_missing_without_a_vote_costs_the_account_only_after_a_while(
    issuer: Issuer, monkeypatch
) -> None:
    chain = issuer.chain
    script = Submitted(chain)
    await script.open()
    await issuer.admit(script)

    async def survives(*, has_owner: bool) -> bool:
        async def on_this_branch(access, account) -> bool:
            return (has_owner or account != WALLET.address) and await is_member(access, account)

        monkeypatch.setattr(driver_admissions, "is_member", on_this_branch)
        await chain.pay(OTHER, OTHER.address, 1)
        await issuer.payer.drivers.expel_due()
        issuer.ahead += driver_admissions.DOUBT_SECONDS
        return await is_member(chain, script.key.address)

    assert [await survives(has_owner=each) for each in (False, True, False, False)] == [True] * 3 + [False]


async def test_scripts_that_end_at_once_cost_the_issuer_only_so_many_votes_a_day(issuer, monkeypatch) -> None:
    monkeypatch.setattr(driver_admissions, "DAILY_MAX", 1)
    first, second = (Submitted(issuer.chain, name) for name in ("first", "second"))
    assert await issuer.admit(first) is await issuer.admit(first) is None
    assert "within a day" in await issuer.admit(second)
    issuer.ahead = DAY
    second.grant = make_grant(
        WALLET, issuer.chain.genesis_root, HOST.address, second.session, 0, 2 * DAY + int(issuer.chain.now())
    )
    assert await issuer.admit(second) is None


async def test_an_old_issuer_or_no_founder_admits_nobody_for_good(issuer: Issuer, monkeypatch) -> None:
    script = Submitted(issuer.chain)
    issuer.restart(OTHER)
    assert "no founder" in await issuer.admit(script)
    issuer.restart()
    monkeypatch.setattr(payer, "SponsorRequest", Pay | Admit)
    assert "version of noria" in await issuer.admit(script)
    assert len(issuer.requests) == 2
    assert not await is_member(issuer.chain, script.key.address)


async def test_a_request_is_no_permanent_one_and_needs_a_true_grant(issuer: Issuer) -> None:
    script = Submitted(issuer.chain)
    request = AdmitUntil.signed(script.key, script.grant, KEY)
    forged = [
        Admit(script.key.address, request.signature),
        replace(request, grant=replace(script.grant, until=script.grant.until + 1)),
        AdmitUntil.signed(WALLET, script.grant, KEY),
        AdmitUntil.signed(script.key, script.grant, b"x" * 32),
    ]
    for each in forged:
        _, outcome = await sponsors._request(SPONSOR, each)
        assert "sign" in outcome.reason, msgspec.json.encode(each)
    assert "not served" in await issuer.admit(Submitted(issuer.chain, wallet=OTHER))
    assert issuer.issued.drivers() == []


async def test_an_invitation_s_drivers_are_bounded_and_have_no_drivers(issuer: Issuer, monkeypatch) -> None:
    monkeypatch.setattr(store, "DRIVERS_MAX", 1)
    first = Submitted(issuer.chain)
    assert await issuer.admit(first) is None
    assert "not served" in await issuer.admit(Submitted(issuer.chain, "nested", first.key))
    assert "already has 1 scripts" in await issuer.admit(Submitted(issuer.chain, "second"))


async def test_neither_a_lasting_member_nor_an_endless_grant_is_recorded(issuer: Issuer) -> None:
    chain = issuer.chain
    member, endless = (Submitted(chain, name) for name in ("member", "endless"))
    await chain.vote(member.key.address, True)
    assert await issuer.admit(member) is None
    until = int(chain.now()) + LIFE_SECONDS_MAX + 1
    endless.grant = make_grant(WALLET, chain.genesis_root, HOST.address, endless.session, 0, until)
    assert "too late" in await issuer.admit(endless)
    assert issuer.issued.drivers() == []
