"""A miner counts a driver as its owner exactly while the grant lives, against the real contracts."""

import asyncio
import sqlite3
from collections.abc import AsyncIterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from noria.bindings.access import ChainAccessError
from noria.bindings.members import is_member
from noria.bindings.sending import TransactionSender
from noria.market.miner import grants as rules
from noria.market.miner.admission import Declined
from noria.market.miner.grants import LIFE_SECONDS_MAX, MISSING_SECONDS, REMEMBERED_SECONDS, Grants
from noria.market.miner.storage.journal import open_journal
from noria.native.driver.account import make_grant
from noria.node.group.issued import FILE, IssuedInvitations
from noria.node.group.payer import Admissions
from noria.primitives.keys import PrivateKey
from tests.native.driver.group_chain import DAY, FOUNDER, HOST, OTHER, WALLET, GroupChain, Submitted


class Miner:
    """A miner's grants, with a clock that runs `ahead` of the chain's."""

    def __init__(self, chain: GroupChain, journal) -> None:
        self.chain = chain
        self.journal = journal
        self.ahead = 0
        self.is_member = partial(is_member, chain)

    async def restart(self) -> None:
        await self.journal.write(("SELECT 1", ()))
        self.grants = Grants(self.chain, self.journal, self.is_member, lambda: self.chain.now() + self.ahead)
        await self.grants.open()

    async def serves(self, script: Submitted) -> bool:
        return await self.grants.resolve(self.is_member, script.key.address)

    async def running(self, name: str = "script") -> tuple[Submitted, int]:
        script = Submitted(self.chain, name)
        job = await script.open()
        await self.grants.accept(script.grant)
        return script, job


@pytest.fixture
async def miner(tmp_path: Path) -> AsyncIterator[Miner]:
    chain = GroupChain(tmp_path / "chain")
    await chain.vote(WALLET.address, True)
    journal = await open_journal(tmp_path / "journal.sqlite", chain.genesis_root, OTHER.address)
    miner = Miner(chain, journal)
    await miner.restart()
    yield miner
    await journal.close()


def signed(miner: Miner, grant, owner: PrivateKey, account: PrivateKey, **changes):
    grant = replace(grant, owner=owner.address, account=account.address, **changes)
    digest = grant.digest(miner.chain.genesis_root)
    return replace(grant, owner_signature=owner.sign(digest), account_signature=account.sign(digest))


async def test_a_driver_counts_as_its_owner_also_after_a_restart(miner: Miner) -> None:
    assert not await miner.serves(Submitted(miner.chain))
    script, _ = await miner.running()
    await miner.grants.accept(script.grant)
    await miner.restart()
    assert await miner.serves(script)
    assert miner.grants.principal(script.key.address) == WALLET.address
    assert miner.grants.principal(WALLET.address) is None


async def test_an_account_that_release_8_has_admitted_is_expelled_and_keeps_its_grant(
    miner: Miner, tmp_path: Path
) -> None:
    script, _ = await miner.running()
    account = script.key.address
    await miner.chain.vote(account, True)
    with closing(sqlite3.connect(tmp_path / FILE)) as database, database:
        database.execute("CREATE TABLE drivers (account BLOB PRIMARY KEY, invitation TEXT, terms BLOB)")
        database.execute("INSERT INTO drivers VALUES (?, 'ada', x'')", (account,))
    issued = IssuedInvitations(tmp_path)
    assert issued.poll_expulsions() == [account]

    await Admissions(miner.chain, issued, TransactionSender(miner.chain, FOUNDER))._expel(account)
    assert not await is_member(miner.chain, account)
    assert issued.accounts() == []
    assert await miner.serves(script)


async def test_a_grant_lives_while_the_chain_lacks_its_job(miner: Miner) -> None:
    script = Submitted(miner.chain)
    await miner.chain.close(HOST, await miner.chain.open(HOST, script.session, 1))
    await miner.grants.accept(script.grant)
    assert await miner.serves(script)
    await miner.chain.close(WALLET, await script.open())
    assert not await miner.serves(script)


async def test_a_grant_whose_job_stays_missing_is_dead_until_that_returns(miner: Miner) -> None:
    script = Submitted(miner.chain)
    await miner.grants.accept(script.grant)
    miner.ahead = MISSING_SECONDS
    await miner.chain.pay(OTHER, OTHER.address, 1)
    assert "lost its job" in await miner.grants.problem(script.key.address)
    await script.open()
    assert await miner.serves(script)


async def test_a_miner_with_a_list_of_accounts_serves_no_driver_on_a_host_outside_it(miner: Miner) -> None:
    listed = {WALLET.address}

    async def is_listed(account) -> bool:
        return account in listed

    def grants_of(own: PrivateKey) -> Grants:
        return Grants(miner.chain, miner.journal, is_listed, miner.chain.now, own=own.address)

    grant = Submitted(miner.chain).grant
    with pytest.raises(Declined, match="is not in --native-for"):
        await grants_of(OTHER).accept(grant)
    await grants_of(HOST).accept(grant)
    listed.add(HOST.address)
    await grants_of(OTHER).accept(grant)


@pytest.mark.parametrize("end", ["cancel", "limit", "owner", "host"])
async def test_a_dead_grant_gives_nothing_even_if_its_account_is_a_member(miner: Miner, end: str) -> None:
    chain = miner.chain
    await chain.vote(OTHER.address, True)
    script = Submitted(chain)
    grant = signed(miner, script.grant, WALLET, script.key, host=OTHER.address)
    job = await script.open()
    await miner.grants.accept(grant)
    await chain.vote(script.key.address, True)
    if end == "cancel":
        await chain.close(WALLET, job)
    elif end == "limit":
        miner.ahead = DAY
    else:
        await chain.vote((WALLET if end == "owner" else OTHER).address, False)
    for _ in range(2):
        assert not await miner.serves(script)
        assert miner.grants.principal(script.key.address) is None
        with pytest.raises(Declined, match="may not work here"):
            await miner.grants.accept(grant)
        await miner.restart()


async def test_a_host_can_change_no_term_and_use_no_grant_of_another_network(miner: Miner) -> None:
    script = Submitted(miner.chain)
    grant = script.grant
    forged = [make_grant(WALLET, bytes(32), HOST.address, script.session, 0, grant.until)]
    changes = {"host": OTHER.address, "session": bytes(20), "since_block": 10**6, "until": grant.until + 1}
    for name, value in changes.items():
        resigned = signed(miner, grant, WALLET, script.key, **{name: value})
        forged.append(replace(resigned, owner_signature=grant.owner_signature))
    forged.append(replace(grant, owner_signature=grant.account_signature))
    # A member claims a colleague's account as its driver, to use up that colleague's rights.
    claimed = signed(miner, grant, HOST, WALLET)
    forged.append(replace(claimed, account_signature=claimed.owner_signature))
    forged.append(signed(miner, grant, WALLET, WALLET))
    for each in forged:
        with pytest.raises(Declined, match="wrong-signature"):
            await miner.grants.accept(each)
    assert not await miner.serves(script)


async def test_a_driver_gets_no_second_owner_and_has_no_drivers(miner: Miner) -> None:
    script, _ = await miner.running()
    await miner.chain.vote(script.key.address, True)
    with pytest.raises(Declined, match="another grant"):
        await miner.grants.accept(signed(miner, script.grant, HOST, script.key))
    with pytest.raises(Declined, match="owner is not served"):
        await miner.grants.accept(signed(miner, script.grant, script.key, PrivateKey.generate()))


async def test_a_throwaway_wallet_and_an_endless_grant_are_refused(miner: Miner) -> None:
    with pytest.raises(Declined, match="owner is not served"):
        await miner.grants.accept(Submitted(miner.chain, wallet=PrivateKey.generate()).grant)
    script = Submitted(miner.chain)
    until = int(miner.chain.now()) + LIFE_SECONDS_MAX + 1
    with pytest.raises(Declined, match="too late"):
        await miner.grants.accept(signed(miner, script.grant, WALLET, script.key, until=until))
    assert await miner.journal.grants() == []


async def test_an_owner_s_grants_are_bounded_and_a_displaced_one_stays_dead(
    miner: Miner, monkeypatch
) -> None:
    monkeypatch.setattr(rules, "GRANTS_MAX", 2)
    first, _ = await miner.running("first")
    second, job = await miner.running("second")
    third = Submitted(miner.chain, "third")
    with pytest.raises(Declined, match="already has 2 scripts"):
        await miner.grants.accept(third.grant)
    await miner.chain.close(WALLET, job)
    await miner.grants.accept(third.grant)
    with pytest.raises(Declined, match="closed"):
        await miner.grants.accept(second.grant)
    assert [await miner.serves(each) for each in (first, second, third)] == [True, False, True]
    assert len(await miner.journal.grants()) == 2
    miner.ahead = DAY + REMEMBERED_SECONDS + 1
    await miner.restart()
    await miner.restart()
    assert await miner.journal.grants() == []


async def test_an_unreadable_chain_keeps_the_last_verdict_but_not_past_the_limit(miner, monkeypatch) -> None:
    script, _ = await miner.running()

    async def fail():
        raise ChainAccessError("away")

    monkeypatch.setattr(miner.chain, "head", fail)
    assert await miner.serves(script)
    with pytest.raises(ChainAccessError):
        await miner.grants.accept(Submitted(miner.chain, "new").grant)
    miner.ahead = DAY
    assert not await miner.serves(script)


async def test_a_cancellation_outlives_a_restart_and_the_loss_of_its_branch(
    miner: Miner, monkeypatch
) -> None:
    script, job = await miner.running()
    await miner.chain.close(WALLET, job)
    assert not await miner.serves(script)
    await miner.restart()
    monkeypatch.setattr(rules, "search_job", lambda *_, **__: asyncio.sleep(0))
    assert not await miner.serves(script)


async def test_a_list_of_accounts_does_not_save_an_expelled_host(miner: Miner) -> None:
    script = Submitted(miner.chain)
    grants = Grants(miner.chain, miner.journal, lambda _: asyncio.sleep(0, True), miner.chain.now)
    with pytest.raises(Declined, match="is no member"):
        await grants.accept(signed(miner, script.grant, WALLET, script.key, host=OTHER.address))
