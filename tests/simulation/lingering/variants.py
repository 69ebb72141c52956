"""Ways to break lingering and guards. Each invariant must catch one of them."""

from dataclasses import replace

import msgspec

from noria.account.jobs import charges, recovery
from noria.bindings.sending import TransactionSender
from noria.client.job import guard, thread
from noria.client.linger import waiting
from noria.client.linger.lingering import LingerHandover
from noria.market.requester.journal import JobJournal
from noria.market.requester.lifecycle.parking import ParkedChannel
from tests.hosting.chain import STRANGER
from tests.simulation.agents.variants import a_result_is_ordered_again


def a_claim_always_succeeds() -> None:
    claim = JobJournal.claim

    def reopen_and_claim(journal, row, **fields):
        journal._do("update jobs set state = 'running', process_start = 1 where id = ?", (row,))
        return claim(journal, row, **fields)

    JobJournal.claim = reopen_and_claim


def a_guard_overlooks_the_adoption() -> None:
    waiting._STATUS = "select 'running', wants_close, 1, updated from jobs where id = ?"
    guard._own_row = lambda order, journal: journal.with_key(order.session_key)[-1]


def a_script_promises_a_longer_wait() -> None:
    final_view = LingerHandover.final_view
    LingerHandover.final_view = lambda *arguments: msgspec.structs.replace(
        final_view(*arguments), linger_seconds=600
    )


def earlier_costs_count_again() -> None:
    restore = ParkedChannel.restore

    def restore_as_own(parked, channel, count) -> None:
        restore(parked, channel, count)
        channel.budget.earlier = 0

    ParkedChannel.restore = restore_as_own


def a_job_doubles_its_budget() -> None:
    job_config = thread.job_config
    thread.job_config = lambda connected, program, settings: job_config(
        connected, program, replace(settings, budget=2 * settings.budget)
    )


def an_adopter_cancels_itself() -> None:
    claim = JobJournal.claim

    def claim_and_cancel(journal, *arguments, **fields):
        row = claim(journal, *arguments, **fields)
        journal.ask_close(row)
        return row

    JobJournal.claim = claim_and_cancel


def a_guard_does_nothing() -> None:
    guard._own_row = lambda *_: None


def a_guard_is_never_done() -> None:
    close = guard._close

    async def close_and_go_on(*arguments) -> bool:
        await close(*arguments)
        return False

    guard._close = close_and_go_on


def recovery_finds_no_job() -> None:
    JobJournal.leftovers = lambda *_: []


def cancel_takes_closing_for_refunded() -> None:
    end = recovery.end_stored_job

    async def end_hastily(*arguments):
        _, _, number = await end(*arguments)
        return "closed", "it is over, and the rest is paid back", number

    recovery.end_stored_job = end_hastily


def each_entry_shows_the_whole_job() -> None:
    charges.is_adopted = lambda _: False


def a_payment_is_repeated() -> None:
    send_call = TransactionSender.send_call

    async def send_twice(sender, to, data, *arguments, **options):
        if not data:
            await send_call(sender, to, data, *arguments, **options)
        return await send_call(sender, to, data, *arguments, **options)

    TransactionSender.send_call = send_twice


def a_payment_carries_no_money() -> None:
    send_call = TransactionSender.send_call

    async def send_nothing(sender, to, data, value=0, **options):
        return await send_call(sender, to, data, value if data else 0, **options)

    TransactionSender.send_call = send_nothing


def a_guard_gives_money_away() -> None:
    end = guard.end_stored_job

    async def pay_and_end(access, contract, stored):
        await contract._sender.send_call(STRANGER.address, b"", 1)
        return await end(access, contract, stored)

    guard.end_stored_job = pay_and_end


VARIANTS = {
    each.__name__: each
    for each in (
        a_claim_always_succeeds,
        a_guard_overlooks_the_adoption,
        a_script_promises_a_longer_wait,
        earlier_costs_count_again,
        a_job_doubles_its_budget,
        a_result_is_ordered_again,
        an_adopter_cancels_itself,
        a_guard_does_nothing,
        a_guard_is_never_done,
        recovery_finds_no_job,
        cancel_takes_closing_for_refunded,
        each_entry_shows_the_whole_job,
        a_payment_is_repeated,
        a_payment_carries_no_money,
        a_guard_gives_money_away,
    )
}
