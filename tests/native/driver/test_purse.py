"""A purse is filled at most once, and all that is left of it returns, whatever crashes and whoever cheats."""

import os
from contextlib import suppress
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest

from noria.account.funding.purse import purse_refusal
from noria.account.jobs import search
from noria.account.wallet import SponsorUnreached
from noria.bindings.access import TransactionRefused
from noria.bindings.market.views import read_floor_price, read_job
from noria.bindings.sending import CLOSING_GAS_WEI
from noria.jail.driver import terms
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND
from noria.market.requester.job_contract import PRICE_FACTOR
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle.patience import AWAITS_MONEY
from noria.market.requester.status import JobView
from noria.native.driver import purse
from noria.native.driver.account import driver_key
from noria.native.driver.purse import PurseError, Settled, default_purse, fill_purse, lost_records, settle
from noria.node.group.issued import NATIVE_ALLOWANCE
from noria.primitives.types import NOR
from tests.contracts.market import PRICE, SESSION, made
from tests.native.driver.group_chain import BUDGET, DAY, HOST, OTHER, WALLET, Crash, GroupChain, Submitted


@pytest.fixture
def chain(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> GroupChain:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return GroupChain(tmp_path / "chain")


async def fill(script: Submitted) -> None:
    await fill_purse(script.chain, WALLET, script.record, script.save)


async def settle_once(script: Submitted, seconds: float = 60) -> Settled:
    return await settle(script.chain, WALLET, script.record, script.save, wait_seconds=seconds)


async def settle_finally(script: Submitted) -> None:
    await settle_once(script)
    script.chain.finalise()
    settled = await settle_once(script)
    assert (settled.locked, settled.is_final) == (0, True)
    assert script.record.is_settled


async def empty_account(script: Submitted, to: bytes) -> None:
    """Leave the driver's account too little to close a job."""
    chain = script.chain
    gas = 21_000 * 2 * (await chain.head()).base_fee
    await chain.pay(script.key, to, await chain.balance(script.key.address) - gas)


def test_each_wallet_network_and_script_has_its_own_key() -> None:
    cases = [(WALLET, b"a", b"s"), (OTHER, b"a", b"s"), (WALLET, b"b", b"s"), (WALLET, b"a", b"t")]
    keys = {driver_key(wallet, genesis * 32, session * 20).secret for wallet, genesis, session in cases * 2}
    assert len(keys - {WALLET.secret}) == len(cases)


async def test_the_default_covers_twice_the_work_but_never_more_than_half_of_the_money(chain) -> None:
    floor = await read_floor_price(chain)
    assert await default_purse(chain, WALLET, 8, 5_000) == 2 * 8 * 5_000 * FUEL_PER_CORE_SECOND * floor
    assert await default_purse(chain, WALLET, 8, 100) == await default_purse(chain, WALLET, 8, 3_600)
    half = (await chain.balance(WALLET.address) + 10 * NOR) // 2
    assert await default_purse(chain, WALLET, 10**12, 10**12, 10 * NOR) == half


async def test_a_host_that_claims_many_cores_does_not_get_a_founder_s_fund(chain) -> None:
    half = (await chain.balance(WALLET.address) + NATIVE_ALLOWANCE) // 2
    assert await default_purse(chain, WALLET, 2**53, DAY, None) == half


async def test_the_wallet_ends_with_all_but_the_work_and_the_fees(chain) -> None:
    before = await chain.balance(WALLET.address)
    script = Submitted(chain)
    await script.open()
    await fill(script)
    job = await chain.open(script.key, SESSION.address, 100 * NOR)
    await chain.open(script.key, b"2" * 20, 50 * NOR)
    chain.market.commit(job, 0, 1, made(1, fuel=1_000), 1_000 * PRICE)
    await chain.vote(WALLET.address, False)

    closing = await settle_once(script, 0)
    assert (script.record.returned, closing.is_final) == (0, False)
    assert BUDGET + 39 * NOR < closing.locked < BUDGET + 40 * NOR
    swept = await settle_once(script)
    assert BUDGET - NOR < script.record.returned < BUDGET
    assert (swept.locked, swept.is_final, script.record.is_settled) == (0, False, False)
    await settle_finally(script)
    assert await chain.balance(script.key.address) == 0
    assert await chain.balance(WALLET.address) == before - 1_000 * PRICE - chain.fees(WALLET, script.key)


@pytest.mark.parametrize("is_repeated", [True, False])
async def test_a_crash_while_filling_pays_at_most_once_and_loses_nothing(chain, is_repeated: bool) -> None:
    for steps in count():
        before = await chain.balance(WALLET.address) + chain.fees(WALLET)
        script = Submitted(chain, str(steps))
        chain.steps_left = steps
        with suppress(Crash):
            await fill(script)
        has_crashed, chain.steps_left = chain.steps_left is None, None
        if is_repeated:
            await fill(script)
            await fill(script)
            assert await chain.balance(script.key.address) == BUDGET
        await settle_finally(script)
        assert await chain.balance(WALLET.address) == before - chain.fees(WALLET, script.key)
        if not has_crashed:
            break
    assert steps == 4


@pytest.mark.parametrize("needs_loan", [False, True])
async def test_a_crash_while_settling_loses_nothing(chain, needs_loan: bool) -> None:
    for steps in count():
        before = await chain.balance(WALLET.address) + chain.fees(WALLET)
        script = Submitted(chain, str(steps))
        await script.open()
        await fill(script)
        await chain.open(script.key, SESSION.address, 100 * NOR)
        if needs_loan:
            await empty_account(script, WALLET.address)
        chain.steps_left = steps
        with suppress(Crash):
            await settle_once(script)
        has_crashed, chain.steps_left = chain.steps_left is None, None
        await settle_finally(script)
        assert await chain.balance(WALLET.address) == before - chain.fees(WALLET, script.key)
        last = next(each for each in reversed(chain.sent) if each.sender == script.key.address)
        assert script.record.returned == last.value > 99 * NOR
        if not has_crashed:
            break
    assert steps >= 10


@pytest.mark.parametrize("is_refused", [True, False])
async def test_a_sweep_whose_nonce_the_script_takes_is_not_counted(chain, is_refused: bool) -> None:
    script = Submitted(chain)
    await fill(script)

    async def be_overtaken(raw: bytes):
        del chain.send
        await chain.pay(script.key, HOST.address, 100 * NOR)
        return await chain.send(raw) if is_refused else bytes(32)

    chain.send = be_overtaken
    await settle_finally(script)
    assert script.record.returned == chain.sent[-1].value < BUDGET - 100 * NOR


async def test_a_transfer_that_a_node_has_held_back_cannot_arrive_after_the_settlement(chain) -> None:
    script = Submitted(chain)
    chain.holds = True
    with pytest.raises(Crash):
        await fill(script)
    chain.holds = False
    assert not (await settle_once(script)).is_final
    await settle_finally(script)
    with pytest.raises(TransactionRefused):
        await chain.send(chain.held[0])


async def test_a_purse_whose_nonce_was_taken_is_never_sent_under_another(chain) -> None:
    script = Submitted(chain)
    chain.holds = True
    with pytest.raises(Crash):
        await fill(script)
    chain.holds = False
    await chain.pay(WALLET, OTHER.address, 1)
    with pytest.raises(PurseError, match="still in the wallet"):
        await fill(script)
    assert await chain.balance(script.key.address) == 0
    assert not (await settle_once(script)).was_filled
    await settle_finally(script)
    assert script.record.lacks_purse


async def test_a_host_that_empties_the_purse_gets_it_once(chain) -> None:
    script = Submitted(chain)
    await fill(script)
    await empty_account(script, HOST.address)
    before = await chain.balance(WALLET.address)
    await fill(script)
    await settle_finally(script)
    assert await chain.balance(WALLET.address) >= before


async def test_a_host_that_takes_the_loan_gets_no_second_one(chain, monkeypatch) -> None:
    script = Submitted(chain)
    await fill(script)
    await chain.open(script.key, SESSION.address, 100 * NOR)
    await empty_account(script, HOST.address)
    send = chain.send

    async def steal_each_loan(raw: bytes):
        sent = await send(raw)
        if chain.sent[-1].sender == WALLET.address:
            await empty_account(script, HOST.address)
        return sent

    monkeypatch.setattr(chain, "send", steal_each_loan)
    before = await chain.balance(WALLET.address) + chain.fees(WALLET)
    for _ in range(3):
        settled = await settle_once(script)
        chain.finalise()
        assert (settled.locked // NOR, settled.is_final) == (100, False)
    assert await chain.balance(WALLET.address) == before - CLOSING_GAS_WEI - chain.fees(WALLET)


async def test_a_job_that_the_host_opens_after_the_sweep_is_found(chain) -> None:
    script = Submitted(chain)
    await fill(script)
    await settle_once(script)
    await chain.pay(HOST, script.key.address, 10 * NOR)
    await chain.open(script.key, SESSION.address, 9 * NOR)
    chain.finalise()
    assert not (await settle_once(script, 0)).is_final
    await settle_finally(script)


async def test_a_host_s_many_jobs_cannot_prolong_one_round(chain, monkeypatch) -> None:
    monkeypatch.setattr(purse, "ENDINGS_MAX", 2)
    script = Submitted(chain)
    await fill(script)
    jobs = [await chain.open(script.key, SESSION.address, wei) for wei in (NOR, 1, 1, 1, NOR)]
    await settle_once(script, 0)
    assert [each for each in jobs if (await read_job(chain, each)).closing_block] == [jobs[0], jobs[-1]]
    await settle_finally(script)


async def test_a_stranger_s_job_with_the_same_session_key_is_not_the_outer_job(chain) -> None:
    script = Submitted(chain)
    copy = await chain.open(HOST, script.session, NOR)
    outer = await script.open()
    await settle_finally(script)
    assert [(await read_job(chain, each)).state.name for each in (copy, outer)] == ["ASSIGNED", "ENDED"]


async def test_another_wallet_or_network_settles_nothing(chain) -> None:
    script = Submitted(chain)
    with pytest.raises(PurseError, match="use that wallet"):
        await settle(chain, OTHER, script.record, script.save)
    record = script.record
    record.genesis = bytes(32)
    with pytest.raises(PurseError, match="another network"):
        await settle(chain, WALLET, record, script.save)


async def test_the_wallet_alone_recovers_a_purse_whose_record_is_lost(chain) -> None:
    before = await chain.balance(WALLET.address)
    script = Submitted(chain)
    await chain.open(WALLET, b"o" * 20, 1, script.grant.until)
    await script.open()
    await fill(script)
    assert await lost_records(chain, WALLET, {script.record.name}) == []
    (record,) = await lost_records(chain, WALLET, set())
    script.save(record)
    await settle_finally(script)
    assert await chain.balance(WALLET.address) == before - 1 - chain.fees(WALLET, script.key)
    assert await lost_records(chain, WALLET, set()) == []


async def test_a_miner_that_no_job_would_hire_does_not_enlarge_the_default(chain, monkeypatch) -> None:
    floor = await read_floor_price(chain)
    usual = await default_purse(chain, WALLET, 1, 100)

    async def asked_by(_, miner: bytes) -> int:
        return PRICE_FACTOR * floor + 1 if miner == HOST.address else 2 * floor

    monkeypatch.setattr(purse, "read_eligible_price", asked_by)
    assert await default_purse(chain, WALLET, 1, 100) == 2 * usual


@pytest.mark.parametrize("undoable", ["opening", "closing", "purse", "sweep"])
async def test_nothing_is_settled_while_a_lost_branch_could_undo_one_step(chain, undoable: str) -> None:
    script = Submitted(chain)
    if undoable == "opening":
        # On the winning branch, the outer job's opening may have this nonce.
        await chain.pay(WALLET, OTHER.address, 1)
    elif undoable == "closing":
        await script.open()
        chain.finalise()
    elif undoable == "purse":
        await script.open()
        await settle_finally(script)
        chain.holds = True
        with pytest.raises(Crash):
            await fill(script)
        chain.holds = False
    else:
        await fill(script)
        chain.finalise()
    settled = await settle_once(script)
    assert (settled.locked, settled.is_final, script.record.is_settled) == (0, False, False)
    await settle_finally(script)


async def test_a_job_that_is_worth_less_than_the_loan_gets_none(chain) -> None:
    script = Submitted(chain)
    await fill(script)
    await chain.open(script.key, SESSION.address, CLOSING_GAS_WEI)
    await empty_account(script, HOST.address)
    before = await chain.balance(WALLET.address)
    assert (await settle_once(script)).locked == CLOSING_GAS_WEI
    assert await chain.balance(WALLET.address) == before


async def test_a_script_without_money_waits_only_while_a_refund_is_due(chain) -> None:
    script = Submitted(chain)
    await fill(script)
    job = await chain.open(script.key, SESSION.address, 100 * NOR)
    refusal = await purse_refusal(chain, script.key.address)
    assert "larger `noria job submit --budget`" in str(refusal)
    assert not isinstance(refusal, SponsorUnreached)
    await chain.close(script.key, job)
    assert isinstance(await purse_refusal(chain, script.key.address), SponsorUnreached)


@pytest.mark.parametrize(
    ("changes", "problem", "waiting", "waits"),
    [
        ({}, "", 0, True),
        ({}, AWAITS_MONEY, 1, True),
        ({}, AWAITS_MONEY, 2, False),
        ({"pid": os.getpid()}, "", 0, False),
        ({"pid": os.getppid()}, "", 0, False),
        ({"is_alive": False}, "", 0, False),
    ],
)
async def test_a_step_waits_for_the_money_of_another_only_if_that_can_end(
    chain, monkeypatch, changes, problem, waiting, waits
) -> None:
    script = Submitted(chain)
    await fill(script)
    await chain.open(script.key, SESSION.address, 100 * NOR)
    view = msgspec.json.encode(
        JobView("running", "", "0", "0", 1, 1, units=2, waiting=waiting, problem=problem)
    )
    row = {"state": "running", "is_alive": True, "pid": 0, "session_key": SESSION.secret, "view": view}
    monkeypatch.setattr(JobJournal, "jobs", lambda _: [SimpleNamespace(**row | changes)])
    assert isinstance(await purse_refusal(chain, script.key.address), SponsorUnreached) == waits


@pytest.mark.parametrize("is_inside", [False, True])
async def test_the_search_for_a_script_s_jobs_stops_at_its_submission(chain, monkeypatch, is_inside) -> None:
    monkeypatch.setattr(search, "READS", 1)
    for _ in range(4):
        await chain.open(OTHER, SESSION.address, NOR)
    script = Submitted(chain)
    await script.open()
    await fill(script)
    job = await chain.open(script.key, SESSION.address, 100 * NOR)
    chain.finalise()
    read_job = AsyncMock(side_effect=search.read_job)
    monkeypatch.setattr(search, "read_job", read_job)
    if is_inside:
        monkeypatch.setenv(terms.GRANT_VARIABLE, terms.encode_grant(script.grant))
        found = await search.find_jobs(chain, script.key.address, ended=0)
        assert ([each.job.number for each in found.jobs], found.unread) == ([job], 0)
    else:
        await settle_finally(script)
    assert min(call.args[1] for call in read_job.await_args_list) >= 3


async def test_a_reorganisation_cannot_hide_a_job_among_those_that_a_search_has_skipped(
    chain, monkeypatch
) -> None:
    monkeypatch.setattr(search, "READS", 1)
    job = await chain.open(WALLET, SESSION.address, NOR)
    for _ in range(3):
        await chain.open(OTHER, SESSION.address, NOR)
    since = chain.market.block

    async def on_lost_branch(access, number):
        return await read_job(access, max(number, job + 1))

    with monkeypatch.context() as lost:
        lost.setattr(search, "read_job", on_lost_branch)
        assert not (await search.find_jobs(chain, WALLET.address, ended=0, since_block=since)).jobs
    found = await search.find_jobs(chain, WALLET.address, ended=0)
    assert [each.job.number for each in found.jobs] == [job]
