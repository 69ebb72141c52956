"""What a lingering job stores, and the rules for leaving a job and for adopting one."""

from __future__ import annotations

import asyncio
from collections.abc import Container
from dataclasses import replace
from typing import Final

import msgspec

from noria.bindings.court.views import read_conviction
from noria.bindings.market.values import ChainAssignment, JobState
from noria.bindings.market.views import read_eligible_price
from noria.bindings.sending import CLOSING_GAS_WEI
from noria.market.requester.assignment.state import AssignmentState
from noria.market.requester.job import JobRunner
from noria.market.requester.job_config import JobConfig
from noria.market.requester.job_contract import JobContract
from noria.market.requester.lifecycle.parking import ParkedJob
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address, Wei

FORMAT: Final = 1
UNUSED_PART: Final = 4
"""A job lingers only if its unused caps hold at most the budget divided by this.

Money cannot leave a cap, so the next script could spend that part only on these very miners.
"""


class LingerState(msgspec.Struct, frozen=True):
    """What the journal stores of a lingering job, so that the next script can continue it.

    `terms` comes from `terms_of`, `opened_at` is a Unix time, and `caps` has each miner's cap in wei.
    """

    terms: bytes
    opened_at: float
    caps: tuple[int, ...]
    job: ParkedJob


def terms_of(config: JobConfig, max_price: int | None) -> bytes:
    """Return the settings that two scripts must have in common to share a job.

    `max_price` is the user's own value or None, because the default moves with the floor price.
    """
    plan = msgspec.to_builtins(replace(config.plan, share=Wei(0), max_price=max_price or 0))
    # The outcome of the draw is no setting: an adopter accepts the miners that the job has.
    del plan["drawn"], plan["spares"]
    terms = [FORMAT, plan, config.sample, config.audit, config.may_grow, config.rules, config.court]
    # Only the lot adds terms, so that a job of release 0.4.0 counts as one with ``choose="best"``.
    if config.choose == "lot":
        discards_dearest = config.draw is not None and config.draw.floor is not None
        terms += [config.choose, discards_dearest]
    return msgspec.json.encode(terms)


def linger_state_of(runner: JobRunner, terms: bytes, opened_at: float) -> LingerState:
    """Return the state to store for a job that has no `reason_not_to_linger`."""
    channels = tuple(each.parked() for each in runner.assignments)
    job = msgspec.structs.replace(runner.lifecycle.parked(), channels=channels)
    return LingerState(terms, opened_at, tuple(each.budget.cap for each in runner.assignments), job)


def reason_not_to_linger(runner: JobRunner) -> str:
    """Return why a job that has ended must close; empty if it may linger."""
    view = runner.view()
    budget = runner.budget
    if not runner.is_at_rest:
        return "it was interrupted, or the chain may still change it"
    if view.failed or view.stopped or view.substituted:
        return "its miners have not finished all units"
    if view.invalid or runner.scheduler.counts.disputes:
        return "its miners have disagreed"
    if budget.total != runner.lifecycle.config.plan.budget:
        return "it was topped up"
    if sum(each.cap - each.received for each in budget.assignments.values()) * UNUSED_PART > budget.total:
        return "too much of its budget is bound to single miners"
    if view.balance is not None and int(view.balance) < CLOSING_GAS_WEI:
        return "the wallet may lack the gas to close it later"
    return next(filter(None, map(_assignment_blocking_reason, runner.assignments)), "")


def _assignment_blocking_reason(assignment: AssignmentState) -> str:
    budget = assignment.budget
    if not assignment.is_clean:
        return "a miner is lost or has open business"
    # The court's cover is per miner and job, so all scripts share it. Leave the next one at least half.
    if budget.cover is not None and 2 * budget.received >= budget.cover:
        return "it has used half of what the court refunds"
    return ""


async def reason_not_to_adopt(
    snapshot: LingerState, config: JobConfig, chain: JobContract, banned: Container[Address]
) -> str:
    """Return why a program with equal terms must open its own job; empty if it may adopt this one."""
    parked = snapshot.job
    budget = config.plan.budget
    job, rows, balance = await asyncio.gather(
        chain.job(parked.number), chain.assignments(parked.number), chain.balance()
    )
    key = PrivateKey(parked.session_key).address
    if job is None or job.state is not JobState.ASSIGNED or not job.is_of(chain.requester, key):
        return "it is closed or reverted"
    hired = [(row.miner, row.price + job.royalty, row.cap) for row in rows]
    if hired != [
        (each.miner, each.price, cap) for each, cap in zip(parked.channels, snapshot.caps, strict=True)
    ]:
        return "its miners, prices or caps have changed"
    spent = [each.earlier.wei for each in parked.channels if each.earlier is not None]
    # The job must hold what earlier scripts have spent, plus this script's whole budget. It holds its free
    # money and its caps, which include that spending. The wallet pays the difference later.
    refill = sum(spent) + budget - job.free - sum(snapshot.caps)
    if refill < 0:
        return "it holds more than the budget"
    if balance < refill + CLOSING_GAS_WEI:
        return "the wallet cannot refill it"
    # A job that names its miners cannot draw another one when a miner's cover is used up.
    if config.plan.named and config.cover is not None and max(spent) + budget > config.cover.rules.cover:
        return "the court would not cover the budget"
    if any(each.miner in banned or each.price > config.plan.max_price for each in parked.channels):
        return "a miner is banned or too dear"
    if not all(await asyncio.gather(*(_is_in_good_standing(row, config, chain) for row in rows))):
        return "a miner is convicted, or can no longer be drawn"
    return ""


async def _is_in_good_standing(row: ChainAssignment, config: JobConfig, chain: JobContract) -> bool:
    if config.cover is not None and await read_conviction(chain.access, row.job, row.k) is not None:
        return False
    return bool(config.plan.named) or await read_eligible_price(chain.access, row.miner) is not None
