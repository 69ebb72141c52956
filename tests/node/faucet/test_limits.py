"""A faucet's limits hold against strangers who flood its RPC server."""

import asyncio
import shutil
import time
from collections import Counter
from dataclasses import replace

import pytest

from noria.account.providers.rpc_access import RpcAccess
from noria.bindings.sending import send_transaction
from noria.execution.accounts import Keystore, dev_accounts
from noria.execution.system_contracts import MINER_REGISTRY
from noria.node import faucet, faucet_ledger
from noria.node.config import NodeConfig
from noria.node.errors import InvalidSetting
from noria.node.faucet import PENDING_MAX, RESERVE_WEI
from noria.node.faucet_ledger import BUCKET_WEI, DAY_SECONDS, FaucetLedger, LedgerUnusable
from noria.primitives.types import NOR, Address
from tests.node.faucet.conftest import BOND_WEI, RECEIVER
from tests.node.monitored import specified
from tests.node.served import PASSWORD, served

ID = "0x" + "ab" * 32
CLIENT = "198.51.100.7"
CALL = ["0x" + RECEIVER.hex(), str(10**24)]


def stranger(number):
    return f"2001:db8:{number:x}::1"


def statuses(answers):
    return Counter(answer["status"] for answer in answers)


def paid(answers):
    return [int(answer["wei"]) for answer in answers if answer["status"] == "paid"]


def rows(founder):
    return founder.ledger._database.query("SELECT count(*) FROM payments")[0][0]


@pytest.mark.parametrize(
    "spellings",
    [
        (CLIENT, f"::ffff:{CLIENT}", f"203.0.113.9, {CLIENT}"),
        ("2001:db8:1::1", "2001:db8:1:ffff::2", "2001:DB8:1:7::3"),
    ],
)
async def test_a_client_gets_five_payments_a_day_however_it_asks(founder, spellings):
    batches = await asyncio.gather(*(founder.batch(name, *[CALL] * 10) for name in spellings * 3))
    answers = [answer for batch in batches for answer in batch]
    assert statuses(answers) == {"paid": 5, "refused": 85}
    assert sorted(paid(answers), reverse=True) == [n * NOR // 100 for n in (1000, 990, 980, 970, 960)]
    assert await founder.access.balance(RECEIVER) == sum(paid(answers))
    assert rows(founder) == 5
    assert (await founder.ask(stranger(2), NOR))["wei"] == str(NOR)

    founder.seconds = DAY_SECONDS - 1
    assert "5 payments" in (await founder.ask(spellings[0]))["reason"]
    founder.seconds = DAY_SECONDS
    assert (await founder.ask(spellings[0]))["wei"] == str(10 * NOR)
    assert rows(founder) == 1


@pytest.mark.long
async def test_a_crowd_shrinks_the_payments_and_gets_less_than_the_bucket(founder):
    """Attack: strangers drain a faucet, or fill its disk.

    A bucket, counts for each client and a least cost bound the payments and the ledger. A crowd can still
    take all that it gives.
    """
    amounts = []
    for number in range(100):
        amounts += paid(await founder.batch(stranger(number), *[CALL] * 6))
    assert amounts == sorted(amounts, reverse=True)
    assert BUCKET_WEI - 10 * NOR < sum(amounts) == await founder.access.balance(RECEIVER) < BUCKET_WEI
    # A job's default budget is 2 NOR, and a wallet keeps 1 NOR for gas.
    assert sum(amount >= 3 * NOR for amount in amounts) == 120
    await founder.start()
    assert "nearly emptied" in (await founder.ask(CLIENT))["reason"]
    founder.seconds = DAY_SECONDS / 2
    assert 5 * NOR < int((await founder.ask(CLIENT))["wei"]) < 5.1 * NOR


async def test_requests_for_dust_from_any_number_of_clients_leave_a_bounded_ledger(founder, monkeypatch):
    monkeypatch.setattr(faucet_ledger, "COST_WEI_MIN", 8 * NOR)
    for number in range(300):
        founder.seconds = number * 60
        await founder.ask(stranger(number), 1)
    # The share falls below the cost after 200 NOR, and five hours add 208 NOR.
    assert 45 < rows(founder) == len(founder.ledger._counts) == await founder.sent() < 55


async def test_bonds_are_one_for_a_client_and_few_in_total_for_ever(founder):
    answers = await asyncio.gather(*(founder.ask(stranger(n // 6), 10**24, "bond") for n in range(12)))
    assert paid(answers) == [BOND_WEI] * 2
    founder.seconds = 400 * DAY_SECONDS
    await founder.ask(CLIENT)
    await founder.start()
    assert "already given" in (await founder.ask(stranger(0), 10**24, "bond"))["reason"]
    answers = await asyncio.gather(*(founder.ask(stranger(n), 10**24, "bond") for n in range(2, 14)))
    assert paid(answers) == [BOND_WEI]
    founder.bonds = 4
    await founder.start()
    assert paid([await founder.ask(stranger(n), 50 * NOR, "bond") for n in (20, 21)]) == [50 * NOR]


async def test_a_request_is_paid_once_through_repetitions_and_restarts(founder):
    answers = await asyncio.gather(*(founder.ask(stranger(n), NOR, "wallet", ID) for n in range(20)))
    await founder.start()
    answers.append(await founder.ask(CLIENT, NOR, "wallet", ID))
    assert answers == [answers[0]] * 21
    assert await founder.access.balance(RECEIVER) == int(answers[0]["wei"]) == NOR


async def test_a_kill_at_the_moment_of_sending_repeats_no_payment(founder, tmp_path, monkeypatch):
    send = founder.access.send
    (tmp_path / "killed").mkdir()

    async def copy_the_files_and_send(raw):
        for file in tmp_path.glob(f"{founder.path.name}*"):
            shutil.copy(file, tmp_path / "killed")
        monkeypatch.undo()
        return await send(raw)

    monkeypatch.setattr(founder.access, "send", copy_the_files_and_send)
    await founder.ask(CLIENT, BOND_WEI, "bond", ID)
    founder.path = tmp_path / "killed" / founder.path.name
    await founder.start()
    assert (await founder.ask(CLIENT, BOND_WEI, "bond", ID))["status"] == "unknown"
    assert (await founder.ask(CLIENT, BOND_WEI, "bond"))["status"] == "refused"
    assert await founder.access.balance(RECEIVER) == BOND_WEI


async def test_neither_the_wall_clock_nor_a_restart_refills_anything(founder, monkeypatch):
    await founder.batch(CLIENT, *[CALL] * 5)
    now = time.time()
    for days in (400, -400):
        monkeypatch.setattr(time, "time", lambda days=days: now + days * DAY_SECONDS)
        # A monotonic clock begins anywhere after a reboot.
        await founder.stop()
        founder.seconds = days * DAY_SECONDS
        await founder.start()
        assert (await founder.ask(CLIENT))["status"] == "refused"
    assert int((await founder.ask(stranger(1)))["wei"]) == 951 * NOR // 100


async def test_running_time_without_requests_counts_after_a_restart(founder, monkeypatch):
    await founder.batch(CLIENT, *[CALL] * 5)
    monkeypatch.setattr(faucet, "SAVE_SECONDS", 0.01)
    await founder.start()
    founder.seconds = DAY_SECONDS
    async with asyncio.timeout(20):
        while rows(founder):
            await asyncio.sleep(0.01)
    await founder.start()
    assert (await founder.ask(CLIENT))["wei"] == str(10 * NOR)


async def test_a_full_disk_pays_nothing_and_uses_up_nothing(founder):
    await founder.ask(stranger(0), NOR)
    database = founder.ledger._database
    database.query("PRAGMA max_page_count = 1")
    # The file cannot grow, and each new entry needs room.
    database.query(
        "CREATE TEMP TRIGGER grow AFTER INSERT ON payments BEGIN "
        "REPLACE INTO bucket VALUES (1, 0, zeroblob(99999)); END"
    )
    answers = await founder.batch(CLIENT, *[CALL] * 8, *[[*CALL, "bond"]] * 8)
    assert {answer["reason"] for answer in answers} == {"it cannot record the payment on its disk"}
    assert await founder.sent() == 1
    database.query("DROP TRIGGER grow")
    assert paid(await founder.batch(CLIENT, CALL, [*CALL, "bond"])) == [999 * NOR // 100, BOND_WEI]


def test_a_damaged_ledger_is_not_taken_for_a_new_one(tmp_path):
    (tmp_path / "ledger").write_bytes(b"damaged" * 1_000)
    with pytest.raises(LedgerUnusable, match="restore the file"):
        FaucetLedger(tmp_path / "ledger", 3, BOND_WEI)


async def test_a_recipients_code_gets_no_gas(founder):
    assert "no contracts" in (await founder.ask(CLIENT, to=MINER_REGISTRY))["reason"]
    assert await founder.sent() == 0
    precompile = Address((1).to_bytes(20))
    answers = [await founder.ask(CLIENT, to=precompile) for _ in range(8)]
    assert statuses(answers) == {"refused": 8}
    assert await founder.sent() == 5
    assert founder.chain.head.gas_used == 21_000


async def test_a_flood_leaves_the_miner_its_gas(founder, monkeypatch):
    """Attack: a faucet's clients starve its miner of gas or nonces.

    The faucet keeps a reserve, limits its waiting payments, and gives a recipient's code no gas.
    """
    account = founder.key.address
    spare = await founder.access.balance(account) - RESERVE_WEI - 25 * NOR
    await send_transaction(founder.access, founder.key, Address(b"s" * 20), b"", value=spare)
    monkeypatch.setattr(faucet, "ANSWER_SECONDS", 0.02)
    founder.chain.set_mining(automine=False)
    for number in range(6):
        await founder.ask(stranger(number))
        # The next faucet must know of the payments that still wait for a block.
        async with asyncio.timeout(20):
            while await founder.sent() < 1 + min(number + 1, 2):
                await asyncio.sleep(0.01)
        await founder.start()
    await founder.chain.mine()
    assert await founder.access.balance(RECEIVER) == 1_990 * NOR // 100
    assert await founder.access.balance(account) >= RESERVE_WEI


async def test_a_flood_leaves_the_miner_its_nonces_while_no_block_comes(founder, monkeypatch):
    monkeypatch.setattr(faucet, "ANSWER_SECONDS", 0.02)
    founder.chain.set_mining(automine=False)
    answers = await asyncio.gather(*(founder.ask(stranger(n)) for n in range(70)))
    assert statuses(answers) == {"pending": PENDING_MAX, "busy": 70 - PENDING_MAX}
    async with asyncio.timeout(20):
        while await founder.sent() < PENDING_MAX:
            await asyncio.sleep(0.01)
    monkeypatch.setattr(faucet, "ANSWER_SECONDS", 30)
    await founder.start()
    assert await founder.ask(CLIENT) == {"status": "busy"}

    founder.chain.set_mining(automine=True)
    own = [founder.sender.send_call(Address(b"s" * 20), b"", 1) for _ in range(10)]
    await own.pop()
    done = await asyncio.gather(*own, *(founder.ask(stranger(n)) for n in range(100, 105)))
    assert statuses(done[9:]) == {"paid": 5}
    assert await founder.access.mined_nonce(founder.key.address) == PENDING_MAX + 15


async def test_an_outdated_node_and_dear_gas_pay_nothing(founder):
    founder.is_current = False
    assert "no recent block" in (await founder.ask(CLIENT))["reason"]
    founder.is_current = True
    founder.chain.choose(base_fee=10**12)
    await founder.chain.mine()
    assert "too expensive" in (await founder.ask(CLIENT))["reason"]
    assert await founder.sent() == 0


async def test_bad_arguments_are_rejected(founder):
    calls = (
        [CALL[0]],
        [CALL[0], "0"],
        [CALL[0], "-1"],
        ["0x12", "1"],
        [*CALL, "stake"],
        [*CALL, "bond", "0x"],
    )
    assert {answer["code"] for answer in await founder.batch(CLIENT, *calls)} == {-32602}
    with pytest.raises(InvalidSetting, match="needs a miner"):
        NodeConfig(faucet=True)


@pytest.mark.long
async def test_a_miners_node_pays_from_its_account(tmp_path):
    Keystore(tmp_path / "keys", scrypt_n=2).import_key(dev_accounts()[0].private_key, PASSWORD)
    config = specified(tmp_path / "miner", int(time.time()))
    config = replace(config, miner_account_keystore=tmp_path / "keys", job_workers=1, faucet=True)
    async with served(config) as (node, url), RpcAccess(url) as access:
        answer = await access.ask("noria_faucet", *CALL, kind=dict)
        while answer["status"] == "pending":
            answer = await access.ask("noria_faucet", *CALL, "wallet", answer["id"], kind=dict)
        assert await node.access.balance(RECEIVER) == int(answer["wei"]) == 10 * NOR
