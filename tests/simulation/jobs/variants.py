"""Ways to break Noria's code. Each invariant must catch one of them."""

import time
from dataclasses import replace

import msgspec

from noria.bindings.market.values import Job
from noria.client.job.thread import JobThread
from noria.client.resume import run
from noria.client.resume.record import ResultRecord
from noria.jail.miner.host import Host
from noria.jail.miner.runs import CallOrder
from noria.market.miner.payment.refunds import RefundDuty
from noria.market.requester.assignment.channel import MinerChannel
from noria.market.requester.job_contract import JobContract
from noria.market.requester.scheduling.replica_ordering import ReplicaOrdering
from noria.market.requester.scheduling.scheduler import Scheduler
from noria.native.assignment.attempts import Attempt
from noria.native.detached import scheduler as detached_scheduler
from noria.native.detached.book import OrderBook
from noria.native.detached.funding import DetachedFunding
from noria.native.detached.hiring import DetachedOpener
from noria.native.detached.payment import PrepaidPayment
from noria.native.job.placement import NativePlacement
from tests.hosting.chain import STRANGER


def paid_results_reserve_money() -> None:
    """As in release 0.4.0, which also spreads a small budget over the caps, and ignores top-ups."""
    plan = DetachedOpener.plan
    advance = DetachedFunding.advance

    async def plan_within_budget(hiring, units, budget):
        if (terms := await plan(hiring, units, budget)) is None:
            return None
        config, record = terms
        unlocked = min(record.unlocked, budget - config.plan.budget)
        return config, msgspec.structs.replace(record, unlocked=max(0, unlocked))

    def spread(funding, unpaid) -> None:
        if funding.may_lock or not funding.missing():
            advance(funding, unpaid)
            return
        lacking = {each: -each.payment.slack for each in funding._assignments if each.payment.slack < 0}
        share = funding._lifecycle.budget.available / sum(lacking.values())
        funding._raise_caps({each: int(wei * share * 0.999) for each, wei in lacking.items()})

    Attempt.is_presumed_paid = property(lambda _: False, lambda *_: None)
    detached_scheduler._reservation = lambda unit, miner: unit.work.fuel_limit * miner.budget.price
    DetachedOpener.plan = plan_within_budget
    DetachedFunding.advance = spread


def a_job_locks_the_default_budget() -> None:
    plan = DetachedOpener.plan
    DetachedOpener.plan = lambda hiring, *arguments: plan(replace(hiring, locks_budget=True), *arguments)


def a_job_doubles_its_budget() -> None:
    plan = DetachedOpener.plan
    DetachedOpener.plan = lambda hiring, units, budget: plan(hiring, units, 2 * budget)


def miners_forget_what_is_paid() -> None:
    CallOrder.mark_paid = lambda _: None


def every_replica_is_a_straggler() -> None:
    order_missing = ReplicaOrdering._order_missing

    def order_one_more(ordering, state, usable, *arguments, **options) -> bool:
        is_ordered = order_missing(ordering, state, usable, *arguments, **options)
        if state.replicas:
            for link in ordering._placement.candidates(state, usable):
                ordering._order(state, link, 0, is_drawn=False)
        return is_ordered

    ReplicaOrdering._order_missing = order_one_more
    Scheduler.tick = Scheduler.fill


def miners_send_no_refunds() -> None:
    async def step(_) -> None:
        pass

    RefundDuty.step = step


def miners_serve_nobody() -> None:
    async def serves(*_) -> bool:
        return False

    Host.serves = serves


def a_lost_connection_bans() -> None:
    MinerChannel.on_disconnected = MinerChannel.ban


def the_book_forgets_receipts() -> None:
    OrderBook.channels = lambda _: ()


def vouchers_do_not_run_ahead() -> None:
    PrepaidPayment._advance = lambda _: 0
    PrepaidPayment.is_prepaid = property(lambda it: all(one.is_accepted for one in it._assignment.pending))


def top_ups_go_astray() -> None:
    JobContract.top_up = lambda chain, _, amount: chain._sender.send_call(STRANGER.address, b"", amount)


def keys_ignore_the_arguments() -> None:
    run._key = lambda *_: bytes(32)


def results_are_not_saved() -> None:
    ResultRecord.save = lambda *_: None


def a_key_alone_names_a_job() -> None:
    """As in release 0.4.0."""
    Job.is_of = lambda job, _, session_key: job.session_key == session_key


def no_call_is_placed() -> None:
    NativePlacement._fill = lambda _: None


def closing_hangs() -> None:
    JobThread._end = lambda *_: time.sleep(1_000)


def errors_are_raw() -> None:
    def fail(*_) -> None:
        raise OSError("no reason")

    JobThread.top_up = fail


VARIANTS = {
    each.__name__: each
    for each in (
        paid_results_reserve_money,
        a_job_locks_the_default_budget,
        a_job_doubles_its_budget,
        miners_forget_what_is_paid,
        every_replica_is_a_straggler,
        miners_send_no_refunds,
        miners_serve_nobody,
        a_lost_connection_bans,
        the_book_forgets_receipts,
        vouchers_do_not_run_ahead,
        top_ups_go_astray,
        keys_ignore_the_arguments,
        results_are_not_saved,
        a_key_alone_names_a_job,
        no_call_is_placed,
        closing_hangs,
        errors_are_raw,
    )
}
