"""Confidential assignments, on a real worker process with a simulated machine."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from noria.market.messages import CONFIDENTIAL_DETAILS, KEY_MISSING, Attest, key_upload
from noria.market.miner.confidential import KEYS_MAX
from noria.work.units.ids import ProgramId
from noria.work.units.sealing import JobKey
from tests.enclave.enclaves import crash
from tests.market.miner.confidential_hire import KEY, Client, hired
from tests.market.miner.world import Miner, Requester, declined
from tests.work.modules import turns

PLENTY = 10**14


async def test_a_signed_result_outlives_its_enclave_and_its_node(miner: Miner, echo: ProgramId) -> None:
    async with hired(miner, echo) as client:
        unit, signer = client.sealed(0, b"a diagnosis"), miner.enclave.signer
        assert await client.order(unit, voucher=PLENTY) == [(0, KEY_MISSING)]
        await client.send_key()
        assert await client.order(unit) == []
        await client.collect_all(1)
        before = client.results.pop(0)

        await crash(miner.enclave)
        await miner.restart()
        await client.hello(details=CONFIDENTIAL_DETAILS)
        assert await client.order(unit, client.sealed(1, b"")) == [(1, KEY_MISSING)]
        await client.collect_all(1)
        assert client.results[0] == before
        assert client.signer(0) == signer != miner.enclave.signer
        assert KEY.unseal_output(client.receipt(before).unit_id, before.output) == b"a diagnosis"
        assert before.weight == 0


@pytest.mark.long
async def test_a_confidential_job_is_paid_and_credited(miner: Miner, echo: ProgramId) -> None:
    async with hired(miner, echo) as client:
        await client.send_key()
        await client.order(client.sealed(0, b"a diagnosis"), voucher=PLENTY)
        await client.collect_all(1)
        miner.chain.close()
        (assignment,) = miner.service.status().assignments
        await miner.wait_until(lambda: assignment.credited)

        assert assignment.credited == client.results[0].fuel
        assert assignment.paid == assignment.record.earned
        assert (miner.chain.calls, miner.work.roots()) == (["settle"], [])


@pytest.mark.long
async def test_a_crash_is_free_and_does_not_touch_ordinary_jobs(miner: Miner, spin: ProgramId) -> None:
    async with hired(miner, spin) as client:
        await client.send_key()
        endless = [client.sealed(number, turns(2**62), 5 * 10**12) for number in range(4)]
        assert await client.order(*endless, voucher=PLENTY) == []
        miner.chain.open(2, program=spin)
        ordinary = Requester(miner, spin, job=2)
        await ordinary.hello()
        await ordinary.order(ordinary.unit(0, turns(1)), voucher=PLENTY)
        await ordinary.collect_all(1)

        outdated = await client.wrapped()
        await crash(miner.enclave)
        while len(client.failures) < len(endless):
            assert (await client.collect()).earned == "0"
        assert set(client.failures.values()) <= {"machine", KEY_MISSING}
        assert await declined(client.send_key(outdated)) == "key-refused"
        await client.send_key()
        await client.order(client.sealed(4, turns(1), key=JobKey.generate()), client.sealed(5, turns(1)))
        await client.collect_all(1)
        assert client.failures[4] == KEY_MISSING
        assert client.signer(5) == miner.enclave.signer


@pytest.mark.long
async def test_bad_terms_and_keys_are_declined(miner: Miner, echo: ProgramId) -> None:
    assert await declined(miner.ask(Attest())) == "no-enclave"
    assert await declined(Client(miner, echo).open()) == "no-enclave"
    async with hired(miner, echo) as client:
        assert await declined(Client(miner, echo, job=2).open(public=True)) == "wrong-terms"
        assert await declined(Client(miner, echo, job=3).open(directed=False)) == "wrong-terms"
        miner.chain.open(4, program=echo)
        ordinary = Client(miner, echo, job=4)
        await ordinary.hello()
        assert await declined(ordinary.send_key()) == "malformed"
        assert await declined(client.send_key(bytes(79))) == "malformed"
        assert await declined(client.send_key(bytes(80))) == "key-refused"
        assert await declined(miner.ask(key_upload(1, 0, await client.wrapped()), "stranger")) == "no-session"
        for _ in range(KEYS_MAX):
            wrapped = await client.wrapped()
            await client.send_key(wrapped)
            await client.send_key(wrapped)
        assert await declined(client.send_key()) == "key-refused"


async def test_ordinary_results_need_no_enclave_column(miner: Miner, echo: ProgramId, tmp_path: Path) -> None:
    miner.chain.open(program=echo)
    client = Requester(miner, echo)
    await client.hello()
    await client.order(client.unit(0, b"x"), voucher=PLENTY)
    await client.collect_all(1)
    before = client.results.pop(0)
    assert "enclave" not in msgspec.to_builtins(before)
    await miner.stop()
    with closing(sqlite3.connect(tmp_path / "journal.sqlite")) as journal:
        journal.executescript("ALTER TABLE receipt DROP COLUMN enclave; PRAGMA user_version = 1")
    await miner.start()
    await client.hello()
    await client.collect_all(1)
    assert client.results[0] == before
