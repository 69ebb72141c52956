"""A miner's earnings by day."""

import sqlite3
import time
from contextlib import closing

from noria.market.miner.payment.days import DaySums, add_block
from noria.market.miner.storage.journal import open_journal
from noria.market.miner.storage.journal_records import update_income
from tests.compatibility.make_stored import make_miner_journal
from tests.compatibility.stored import CHAIN, MINERS

EARNED, PAID = (wei * 10**6 // (10**6 + 3) for wei in (2**65, 2**64))
"""The miner's part of each stored assignment, without the royalty."""
STORED = DaySums(2 * EARNED, 2 * PAID, EARNED - PAID, gas=1_200, fuel=1_800, units=6)


async def total(journal, count):
    days, unpaid = await journal.by_day(count, 0)
    assert len(days) == count
    return DaySums(*map(sum, zip(*days.values(), strict=True))), unpaid


async def test_every_wei_is_paid_lost_or_still_owed(tmp_path):
    await make_miner_journal(tmp_path / "journal")
    journal = await open_journal(tmp_path / "journal", CHAIN, MINERS[0])
    assert await total(journal, 2) == (STORED, EARNED - PAID)
    assert (await journal.by_day(1, 1_000))[1] == EARNED - PAID - (EARNED - PAID) // 10
    [ended] = await journal.assignments(limit=1)
    ended.state = "open"
    block = add_block(int(time.time()), 2**70 + 1)
    await journal.write(update_income(ended), update_income(ended), block, block)
    assert await total(journal, 2) == (
        STORED._replace(lost=0, blocks=2, reward=2**71 + 2),
        2 * (EARNED - PAID),
    )
    await journal.close()


async def test_a_journal_without_days_counts_each_job_once_for_its_first_day(tmp_path):
    path = tmp_path / "journal"
    await make_miner_journal(path)
    with closing(sqlite3.connect(path)) as released, released:
        released.executescript("DROP TABLE day; PRAGMA user_version = 1")
        released.execute("UPDATE place SET paid = paid, opened = ?", (int(time.time()) - 5 * 86_400,))
    for _ in range(2):
        journal = await open_journal(path, CHAIN, MINERS[0])
        assert [(await total(journal, count))[0] for count in (3, 9)] == [DaySums(), STORED]
        await journal.close()
