"""The jobs on the chain, and their money."""

from __future__ import annotations

from typing import Any, Final

from noria._core import Engine
from noria.bindings.access import ChainAccessError, EventLog
from noria.bindings.market.events import Ended, Opened, Paid, ToppedUp, decode_event, job_topic
from noria.bindings.market.job_on_chain import JobOnChain, chain_values, read_job_on_chain
from noria.bindings.market.values import JobState
from noria.bindings.market.views import read_job_count, read_rules
from noria.execution.contract import JobMarket, Settlement
from noria.execution.system_contracts import JOB_MARKET, SETTLEMENT
from noria.node.explorer.reader import SEARCHED_BLOCKS, ChainReader, numbers_before, view_word
from noria.primitives.hexes import format_data

COUNTED_MAX: Final = 1_000
PAYMENTS_MAX: Final = 50
"""A long job has a payment for each batch, so only the latest are listed."""


async def page(reader: ChainReader, before: int, count: int) -> dict[str, Any]:
    """Return the jobs below a number, newest first."""
    total = await read_job_count(reader.access)
    rules = await read_rules(reader.access)
    numbers, cursor = numbers_before(before, total, count)
    found = [await read_job_on_chain(reader.access, number, rules) for number in numbers]
    return {"total": total, "next": cursor, "jobs": [chain_values(each) for each in found if each]}


async def one(reader: ChainReader, number: int) -> dict[str, Any] | None:
    """Return a job with the figures that only its logs hold, or None if it does not exist."""
    found = await read_job_on_chain(reader.access, number)
    return None if found is None else chain_values(found) | await _history(reader, found)


async def _history(reader: ChainReader, found: JobOnChain) -> dict[str, Any]:
    """Add up a job's logs, and list its latest payments. A sum stays None unless all logs were read."""
    answer: dict[str, Any] = dict.fromkeys(("program", "budget_wei", "paid_wei", "refund_wei", "payments"))
    first = found.job.opened_block
    last = min(first + SEARCHED_BLOCKS, found.block)
    kinds = [*map(JobMarket.topic, ("Opened", "ToppedUp", "Ended")), Settlement.topic("Paid")]
    topics = [kinds, (job_topic(found.job.number),)]
    try:
        logs = await reader.access.logs([JOB_MARKET, SETTLEMENT], topics, first, last)
    except ChainAccessError:
        return answer
    budget = paid = 0
    payments = []
    for log in logs:
        match event := decode_event(log):
            case Opened():
                answer["program"] = format_data(event.program_id)
                budget = event.budget
                payments.append(_payment(log, "budget", event.budget))
            case ToppedUp():
                budget += event.amount
                payments.append(_payment(log, "top-up", event.amount))
            case Paid():
                paid += event.amount
                payments.append(_payment(log, "batch", event.amount) | {"k": event.k})
            case Ended():
                answer["refund_wei"] = str(event.refund)
                payments.append(_payment(log, "refund", event.refund))
    answer["payments"] = payments[::-1][:PAYMENTS_MAX]
    is_whole = answer["program"] and last == found.block
    if is_whole or (answer["program"] and answer["refund_wei"]):
        answer["budget_wei"] = str(budget)
    if is_whole or paid == found.committed:
        answer["paid_wei"] = str(paid)
    return answer


def _payment(log: EventLog, kind: str, wei: int) -> dict[str, Any]:
    transaction = format_data(log.transaction)
    return {"kind": kind, "amount_wei": str(wei), "block": log.block_number, "transaction": transaction}


class OpenJobs:
    """Counts the jobs that can still take work, among the newest `COUNTED_MAX`."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._closed_for_good: frozenset[int] = frozenset()

    def count(self, head: bytes, final: bytes) -> dict[str, int]:
        """Count at a head, given the hash of the final block. Reads the disk."""
        total = view_word(self._engine, head, JobMarket, "job_count", b"", 0)
        counted = frozenset(range(max(total - COUNTED_MAX, 0) + 1, total + 1))
        known = counted & self._closed_for_good
        closed = {number for number in counted - known if self._is_closed(head, number)}
        # A reorganisation can reopen a job, so it is remembered only once it is closed in the final block.
        self._closed_for_good = known | {number for number in closed if self._is_closed(final, number)}
        return {"jobs": total, "jobsCounted": len(counted), "openJobs": len(counted - known - closed)}

    def _is_closed(self, block_hash: bytes, number: int) -> bool:
        state = view_word(self._engine, block_hash, JobMarket, "job", number.to_bytes(32), 0)
        return state >= JobState.CLOSING
