"""The money rules of a detached job. Each finished call is charged once, whatever happens."""

import itertools
import math
import shutil
import sqlite3
import statistics
import sys
from concurrent.futures import CancelledError
from contextlib import closing
from types import SimpleNamespace

import msgspec
import pytest

from noria.account.jobs import recovery
from noria.account.jobs.progress import progress_values
from noria.account.jobs.store import failure_values, job_values, usage_values
from noria.cli.job.report import describe_job
from noria.client.files.inputs.details import with_details
from noria.client.receipt_files import JobReceipt
from noria.jail.machine import Ended
from noria.market.call_usage import CallUsage
from noria.market.miner import assignment as miners_assignment
from noria.market.requester.errors import FundingUnknown, JobClosed, JobStalled, NotFunded
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle import patience, top_ups
from noria.market.requester.transfer.uploads import Uploader
from noria.native.assignment.outbox import NativeOutbox
from noria.native.detached import job
from noria.native.detached.book import OrderBook, OrderBookError
from noria.native.values.stored import store, with_values
from noria.work.files.manifest import Entry, Folder
from noria.work.files.source import FolderSource
from noria.work.units.ids import blob_id
from noria.work.units.receipts import Status
from tests.contracts.market import REQUESTER, key_of
from tests.market.lifecycle.world import ACCOUNT
from tests.market.miner.conftest import echo, modules, pinned, pool, spin  # noqa: F401
from tests.market.requester.fakes import content_of
from tests.native.detached.detached_group import group as group
from tests.native.detached.world import COST, LIMIT, DyingDatabase, until

pytestmark = pytest.mark.long


def count_lines(monkeypatch, kind, name):
    """Return a list that gets the result of each call of a method, and the number of lines that it ran."""
    method = getattr(kind, name)
    calls = []

    def counted(*arguments, **options):
        lines = itertools.count()

        def trace(*_):
            next(lines)
            return trace

        earlier = sys.gettrace()
        sys.settrace(trace)
        try:
            result = method(*arguments, **options)
        finally:
            sys.settrace(earlier)
        calls.append((result, next(lines)))
        return result

    monkeypatch.setattr(kind, name, counted)
    return calls


async def test_an_order_takes_no_more_work_in_a_long_queue(group, monkeypatch):
    chosen = count_lines(monkeypatch, NativeOutbox, "next_order")
    taken = count_lines(monkeypatch, miners_assignment.Assignment, "order")
    await group.start(1)
    await group.detach(range(64), budget=64 * LIMIT)
    # The number of looks at the queue depends on timing. A look runs 18 lines, a pass through it 500.
    assert statistics.mean(lines for attempt, lines in chosen if attempt) < 32
    accepted = [lines for refusal, lines in taken if refusal is None]
    assert accepted[-1] - accepted[0] < 32


async def test_a_job_without_a_budget_prepays_exactly_its_calls_until_a_script_sets_one(group):
    await group.start(1)
    group.tops_up = True
    async with group.client(range(3), budget=LIMIT // 2) as client:
        await client.can_leave()
        assert client.runner.job.lifecycle.budget.total == 3 * LIMIT
    group.tops_up = False
    async with group.client(range(4), budget=LIMIT) as client:
        await client.is_kept_by("cannot prepay")


async def test_a_job_without_a_budget_leaves_no_default_budget_to_a_later_script(group):
    await group.start(1)
    group.tops_up = True
    async with group.client([0]) as client:
        await client.can_leave()
        record = await client.runner._opener.with_budget(client.runner.job.record, 100 * LIMIT)
        assert record.unlocked == 0


async def test_a_budget_stays_the_limit_for_a_later_script_without_one(group):
    await group.start(1)
    await group.detach([0], budget=LIMIT)
    group.tops_up = True
    async with group.client(range(2)) as client:
        await client.is_kept_by("cannot prepay")
        await client.runner._next_job()
        assert await client.runner._budget() == LIMIT


async def test_a_job_without_a_budget_waits_for_its_sponsor_until_it_refuses(group, monkeypatch):
    failures = [NotFunded("revoked"), FundingUnknown("off"), FundingUnknown("off")]

    async def obtain(*_):
        raise failures.pop() if len(failures) > 1 else failures[0]

    for module in (patience, top_ups):
        monkeypatch.setattr(module, "RETRY_SECONDS", 0.1)
    monkeypatch.setattr(top_ups.AutomaticTopUps, "_obtain", obtain)
    await group.start(1)
    group.tops_up = True
    async with group.client([0], budget=LIMIT // 2) as client:
        await client.until(lambda: (group.world.chain.mine(), client.errors)[1])
        assert "revoked" in str(client.errors[0])


async def test_a_retry_takes_a_collected_attempt_out_of_the_failures(group):
    def failed():
        journal = group.world.journal
        return failure_values(journal, journal.jobs()[0], print)["done_but_failed"]

    await group.start(1)
    await group.detach(range(2))
    group.machines[0].runs[0].settle(Ended(Status.FAILED, b"exit code 1", b"", 10))
    async with group.client([0]) as client:
        await client.ended()
    assert failed() == 1
    async with group.client() as later:
        later.submit([2], retry_of=client.results[0].replicas[0].receipt)
        await later.can_leave()
    assert failed() == 0
    shown = progress_values(group.world.journal.jobs()[0])
    assert (shown["done"], shown["units"], shown["retried"]) == (0, 2, 1)


async def test_a_retry_is_dealt_to_a_miner_on_which_it_has_not_failed(group):
    await group.start(4, 1)
    async with group.client([0]) as client:
        await client.can_leave()
        client.submit([1], failed_on=(group.miners[0].address,))
        await client.until(lambda: sum(len(each.runs) for each in group.machines) == 2)
    assert [len(each.runs) for each in group.machines] == [1, 1]


async def test_job_show_sums_the_usage_that_later_scripts_collect(group):
    await group.start(1)
    await group.detach(range(2))
    for number, usage in enumerate([CallUsage(300 << 20, 1.5), CallUsage(None, 2)]):
        async with group.client([number]) as client:
            group.machines[0].runs[number].settle(Ended(Status.FAILED, b"exit code 1", usage.line(), 10))
            await client.ended()
    journal = group.world.journal
    job = journal.jobs()[0]
    values = job_values(job) | failure_values(journal, job, print)
    values |= {"chain": None, "audits": [], "disputes": []}
    assert "memory:     not reported" in describe_job(values)
    text = describe_job(values | {"usage": usage_values(journal, job)})
    assert "at least 300 MiB at the peak" in text
    assert "3.50 s in 2 measured runs" in text


async def test_a_large_value_outlasts_its_script_until_the_job_is_over(group):
    await group.start(1)
    value = store([b"value"])
    await group.detach([0], folder=with_values(None, [value]))
    [(path, _)] = value.places.values()
    path.unlink()
    with closing(OrderBook(group.folder)) as book:
        [order] = book.orders()
        book.save_job(msgspec.structs.replace(book.job(), is_over=True))
        assert content_of(order.unit.work.folder) == b"value"
        book.drop_order(order.unit.call.nonce)
        book.save_job(book.job())
    assert not (group.folder / "values").exists()


async def test_a_restarted_miner_gets_its_lost_calls_and_files_without_the_script(group, tmp_path):
    (tmp_path / "data").write_bytes(b"data")
    chunk = blob_id(b"data")
    folder = FolderSource(Folder([Entry("data", 4, (chunk,))]), {chunk: (tmp_path / "data", 0)})
    await group.start(1)
    group.machines[0].file = b"picture"
    await group.detach(range(5), folder=with_details(folder, b'{"data":[1,false]}', 100))
    group.machines[0].finish(2)
    await group.released(2)
    await group.stop(0)
    # The miner has lost its orders.
    with closing(sqlite3.connect(next(group.world.folder.glob("*/journal.sqlite")))) as journal, journal:
        journal.execute("DELETE FROM stored_order")
    await group.miners[0].start()
    group.finish()
    async with group.client() as client:
        await client.until(lambda: client.book.result_count() == 5)
        assert group.sides()[0].record.voucher_total == 5 * LIMIT
    assert await group.charged() == 5
    async with group.client(range(5)) as client:
        await client.has_all()
        for result in client.results.values():
            assert content_of(result.files) == b"picture"
            result.release()
        assert (client.book.result_count(), list(client.book.spools.iterdir())) == (0, [])


@pytest.mark.parametrize("is_forgotten", [False, True])
async def test_the_calls_of_an_absent_miner_move_only_if_the_user_says_so(group, monkeypatch, is_forgotten):
    await group.start(1, 1)
    await group.detach(range(4))
    group.finish()
    await group.released(4)
    await group.stop(0)
    monkeypatch.setattr(job, "BLOCKED_SECONDS", 0.0)
    async with group.client(range(4), patience=0.3) as client:
        await client.ended()
    assert [type(each) for each in client.errors.values()] == [JobStalled] * 2
    assert "2 prepaid calls" in str(client.errors[0])
    assert "noria job collect sweep --forget 0x" in str(client.errors[0])
    assert (await group.state(), len(group.machines[1].runs)) == ("ASSIGNED", 2)
    if is_forgotten:
        with closing(OrderBook(group.folder)) as book:
            book.forget(group.miners[0].address)
    await group.miners[0].start()
    await group.collect(range(4))
    assert await group.charged() == (6 if is_forgotten else 4)
    assert any("has charged 2 NOR more" in each for each in group.warnings) == is_forgotten


@pytest.mark.parametrize(("moment", "orders", "voucher"), [(2, 0, 0), (4, 1, 0), (6, 1, LIMIT)])
async def test_a_full_disk_sends_no_order_voucher_or_acknowledgement(group, moment, orders, voucher):
    group.final_block = 0
    await group.start(1)
    async with group.client([0]) as client:
        DyingDatabase(client.book, moment)
        if voucher:
            await client.is_kept_by("not final")
            group.finish()
        await client.ended()
    assert isinstance(client.errors[0], OrderBookError)
    (side,) = group.sides()
    assert (len(side.known()), side.record.voucher_total, await group.state()) == (
        orders,
        voucher,
        "ASSIGNED",
    )


async def test_later_calls_use_the_rest_of_the_voucher(group):
    await group.start(1)
    async with group.client(range(3)) as client:
        await client.can_leave()
        group.machines[0].finish(3)
        await client.has_all()
        client.submit(range(3, 6))
        await client.can_leave()
    assert group.sides()[0].record.voucher_total == 3 * COST + 3 * LIMIT


async def test_you_cannot_leave_until_budget_window_and_finality_allow_it(group, monkeypatch):
    monkeypatch.setattr(miners_assignment, "NATIVE_WINDOW", 3)
    await group.start(1)
    group.final_block = 0
    async with group.client(range(4), budget=2 * LIMIT) as client:
        await client.is_kept_by('cannot prepay 2 calls: executor.top_up("200 NOR")')
        await client.runner.top_up(2 * LIMIT)
        await client.is_kept_by("1 calls wait for room")
        group.machines[0].finish(1)
        await client.is_kept_by("not final")
        group.final_block = None
        await client.can_leave()
        assert (client.held.calls, client.held.waiting) == (3, 0)
    group.final_block = 0
    assert (await group.detach(range(4))).calls == 3


async def test_a_full_miner_is_prepaid_only_for_the_calls_that_it_takes(group, monkeypatch):
    await group.start(1, 1)
    async with group.client(range(2)) as client:
        await client.can_leave()
        monkeypatch.setattr(job, "BLOCKED_SECONDS", 0.1)
        group.sides()[0].window = 1
        client.submit(range(2, 6))
        await client.can_leave()
    assert [each.record.voucher_total for each in group.sides()] == [LIMIT, 5 * LIMIT]


async def test_stopping_only_leaves_and_withdrawing_cancels(group):
    await group.start(1)
    async with group.client(range(3)) as client:
        await client.can_leave()
        client.runner.stop(client.units[0])
        assert isinstance(client.errors[0], CancelledError)
        client.cable.is_plugged = False
        client.runner.withdraw(b"1")
    assert list(group.sides()[0].units) == [1, 2, 3]
    assert (await group.detach([0, 2])).calls == 2
    await group.collect([0, 2])
    assert (await group.state(), await group.charged()) == ("CLOSING", 2)


async def test_a_miner_that_ignores_a_cancellation_gets_no_higher_voucher(group, monkeypatch):
    await group.start(1)
    async with group.client([0]) as client:
        await client.can_leave()
        (side,) = group.sides()
        (miner,) = client.runner.job._assignments
        with monkeypatch.context() as patch:
            patch.setattr(miners_assignment.Assignment, "cancel", lambda *_: [])
            client.runner.stop(client.units[0])
            client.runner.withdraw(b"0")
            client.submit([1, 2])
            await client.until(lambda: [each.is_accepted for each in miner.pending] == [True, True])
            assert miner.inbox.next_poll().allow is None
            assert miner.budget.allowed == side.record.voucher_total == LIMIT
        await client.can_leave()
    assert side.record.voucher_total == 2 * LIMIT


async def test_a_cancelled_job_fails_its_program_and_collecting_restarts_nothing(group):
    await group.start(1)
    async with group.client(range(4)) as client:
        await client.can_leave()
        group.world.journal.ask_close(1)
        await client.ended()
        client.submit([4])
        await client.ended()
    assert [type(each) for each in client.errors.values()] == [JobClosed] * 5
    await until(lambda: not group.sides()[0].units)
    group.finish()
    async with group.client(collects=True) as client:
        await client.until(lambda: client.runner.is_idle)
    assert "4 of its calls have no result" in group.warnings[0]
    assert (await group.charged(), len(group.machines[0].runs), len(group.budgets)) == (0, 1, 1)


async def test_job_recovery_leaves_the_job_alone_until_its_deadline(group, monkeypatch):
    await group.start(1)
    await group.detach([0])
    await group.stop(0)
    wallet = SimpleNamespace(key=key_of(REQUESTER), address=ACCOUNT)
    monkeypatch.setattr(recovery, "time", SimpleNamespace(time=lambda: math.inf))
    for state in ("ASSIGNED", "CLOSING"):
        await recovery.close_orphaned_jobs(group.world.chain, wallet, group.world.journal, True)
        assert await group.state() == state
        group.pass_deadline()


async def test_a_unit_that_the_book_lacks_goes_to_the_miner_that_has_kept_it(group, tmp_path):
    await group.start(1, 1)
    await group.detach([0, 1])
    group.finish()
    await group.released(2)
    group.folder = tmp_path / "another"
    await group.collect([1, 0])
    assert await group.charged() == 2


async def test_a_barred_miner_serves_its_kept_result_and_lets_a_lost_call_move(group, tmp_path):
    await group.start(1)
    await group.detach([0, 1])
    group.machines[0].runs[0].settle(Ended(Status.FAILED, b"exit code 1", b"", 10))
    await until(lambda: len(group.machines[0].runs) == 2)
    group.folder = tmp_path / "another"
    async with group.client([1]) as client:
        await client.until(
            lambda: client.runner.job and any(each.pending for each in client.runner.job._assignments)
        )
        (miner,) = client.runner.job._assignments
        (attempt,) = miner.pending
        await client.until(lambda: attempt.is_accepted)
        assert attempt.is_kept
        miner.on_not_taken(attempt, "owner-ended", "a demo")
        assert miner.is_closing
        assert not attempt.unit.attempts
        client.submit([0])
        await client.until(lambda: 0 in client.results)


async def test_a_lost_journal_loses_nothing(group, tmp_path):
    await group.start(1)
    await group.detach(range(2))
    with closing(JobJournal(tmp_path / "new.sqlite")) as group.world.journal:
        async with group.client() as brief:
            pass
        assert (group.world.journal.jobs()[0].state, int(brief.held.prepaid)) == ("detached", 2 * LIMIT)
        await group.collect(range(2))
        assert (len(group.budgets), await group.charged()) == (1, 2)


async def test_an_old_copy_of_the_folder_neither_bans_nor_acknowledges(group, tmp_path):
    await group.start(1)
    await group.detach([0])
    original = group.folder
    copy = shutil.copytree(original, tmp_path / "copy")
    await group.detach([0, 1])
    group.finish()
    await group.released(2)
    group.folder = copy
    async with group.client([0, 1]) as client:
        await client.is_kept_by("old copy")
    group.folder = original
    await group.collect([0, 1])
    assert await group.charged() == 2


async def test_an_old_copy_acknowledges_no_result_that_the_greeting_left_out(group, tmp_path, monkeypatch):
    await group.start(1)
    await group.detach([0])
    copy = shutil.copytree(group.folder, tmp_path / "copy")
    await group.detach([0, 1])
    group.finish()
    await group.released(2)
    (side,) = group.sides()
    monkeypatch.setattr(miners_assignment.Assignment, "known", lambda _: [1])
    group.folder = copy
    async with group.client([0]) as client:
        await client.until(lambda: client.runner.job and client.runner.lifecycle.roster.everyone)
        (miner,) = client.runner.lifecycle.roster.everyone
        await client.until(lambda: miner.channel.is_over or 2 not in side.results)
        assert "old copy" in miner.channel.reason
    assert 2 in side.results


@pytest.mark.parametrize("lost", ["padding", "file"])
async def test_a_lost_result_is_reported_counted_and_run_again(group, lost):
    await group.start(1, 1)
    setattr(group.machines[0], lost, b" " * 300_000)
    await group.detach([0])
    group.finish()
    await group.released(1)
    group.machines[0].runs[0].spool.unlink()
    async with group.client([0]) as client:
        await client.has_all()
        assert sum(len(each.receipts) for each in client.book.channels()) == 2
    (warning,) = group.warnings
    assert "has lost a paid result" in warning
    assert await group.charged() == 2


async def test_many_large_outputs_arrive(group):
    await group.start(2)
    group.machines[0].padding = b" " * 300_000
    await group.detach(range(10))
    group.finish()
    await group.released(10)
    assert len(await group.collect(range(10))) == 10


async def test_a_damaged_book_is_named_and_leaves_the_job_open(group, tmp_path):
    await group.start(1)
    await group.detach([0])
    original = group.folder
    for place in ("job.record", "channels.id", "channels.allowed", "orders.unit", "inputs.data"):
        group.folder = shutil.copytree(original, tmp_path / place)
        table, column = place.split(".")
        async with group.client([0]) as client:
            client.book._database.query(f"update {table} set {column} = x'7b00ff'")
            await client.ended()
        assert isinstance(client.errors[0], OrderBookError), place
    assert await group.state() == "ASSIGNED"


@pytest.mark.parametrize("is_same_process", [False, True])
async def test_a_missing_input_file_does_not_forfeit_a_paid_result(
    group, tmp_path, monkeypatch, is_same_process
):
    async def lacks_all(self, folder, **options):
        await ask_miner(self, folder, **options)
        return dict(folder.chunks)

    def source(name):
        return FolderSource(Folder([Entry("data", 4, (chunk,))]), {chunk: (tmp_path / name, 0)})

    (tmp_path / "data").write_bytes(b"data")
    chunk = blob_id(b"data")
    await group.start(1)
    await group.detach([0], folder=source("data"))
    await group.detach([1])
    group.finish()
    await group.released(2)
    await group.stop(0)
    group.pass_deadline()
    await group.miners[0].start()
    (tmp_path / "data").rename(tmp_path / "moved")
    ask_miner = Uploader.open_folder
    monkeypatch.setattr(Uploader, "open_folder", lacks_all)
    script = {"payload": b"the same code, with a comment", "folder": source("moved")}
    async with group.client(collects=True) as client:
        await client.until(lambda: client.book.result_count() and client.runner.job.is_empty)
        if is_same_process:
            client.submit([0], **script)
            await client.has_all()
    await group.collect([0, 1], **script)
    assert await group.charged() == 2
    assert "Restore the file" in group.warnings[0]


async def test_a_client_without_the_script_masks_the_secrets_of_its_orders(group):
    await group.start(1)
    await group.detach([0], secrets=("zircon",))
    await until(lambda: group.machines[0].runs)
    group.machines[0].runs[0].settle(Ended(Status.FAILED, b"no zircon", b"key zircon", 10))
    async with group.client(collects=True) as client:
        await client.until(client.book.result_count)
        result = client.book.result(b"0")
    assert result.output == b"no ******"
    assert result.log.startswith(b"key ******")
    assert JobReceipt("call", result).output_id == blob_id(b"no zircon")
