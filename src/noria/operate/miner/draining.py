"""Lets miners finish their running work before they stop.

A miner rests only while the command keeps asking for it, so no end of the command can leave it resting.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress
from typing import Final

from noria.bindings.access import ChainAccessError
from noria.market.messages import DRAIN_SECONDS, MachineActivity
from noria.market.requester.assignment.connection import NotReachable
from noria.operate.miner.local_miner import LocalMiner
from noria.operate.miner.owner import OwnerLink, owner_link
from noria.operate.reports import Progress, Report
from noria.primitives.errors import Error, OperationError
from noria.primitives.formatting import count_of
from noria.primitives.times import format_duration

POLL_SECONDS: Final = 0.5
DELIVERY_SECONDS: Final = 60.0
"""How long a drain waits while nobody fetches results. A sleeping laptop must not keep a machine up."""
SILENCE_SECONDS: Final = 120.0
"""How long a node may fail to answer. A machine that is full of calls can swap for a minute."""


async def drain(miners: Sequence[LocalMiner], limit_seconds: float, report: Report, began: float) -> None:
    """Wait until running miners have no running work. They rest for `DRAIN_SECONDS` more.

    The limit counts from `began`, a reading of `time.monotonic`.

    Raises
    ------
    OperationError
        If a node does not answer, or work still runs at the limit. The miners then work again.
    """
    try:
        async with AsyncExitStack() as stack:
            links = [await stack.enter_async_context(owner_link(miner)) for miner in miners]
            await drain_links(links, limit_seconds, report, began)
    except Error as error:
        raise OperationError(
            f"{error}. No node was stopped: repeat the command to wait again, or leave out --drain"
        ) from error


async def drain_links(links: Sequence[OwnerLink], limit_seconds: float, report: Report, began: float) -> None:
    """Do as `drain`, with open connections."""
    try:
        await _until_idle(links, limit_seconds, report, began)
    except BaseException:
        await _rest(links, 0)
        raise


@contextmanager
def resting(miners: Sequence[LocalMiner]) -> Iterator[None]:
    """Renew the rest of drained miners from a thread, until their nodes stop or the block ends."""
    has_begun = threading.Event()
    has_ended = threading.Event()

    async def renew() -> None:
        async with AsyncExitStack() as stack:
            links = [await stack.enter_async_context(owner_link(miner)) for miner in miners]
            has_begun.set()
            while not await asyncio.to_thread(has_ended.wait, POLL_SECONDS):
                await _rest(links, DRAIN_SECONDS)
            await _rest(links, 0)

    def run() -> None:
        # After a failure, the last drain before the stop waits for any call that has started.
        with suppress(Error):
            asyncio.run(renew())
        has_begun.set()

    thread = threading.Thread(target=run, name="resting", daemon=True)
    thread.start()
    try:
        # A later connection could reach the restarted node, which must not rest.
        has_begun.wait(DRAIN_SECONDS)
        yield
    finally:
        has_ended.set()
        thread.join(DRAIN_SECONDS)


async def _rest(links: Sequence[OwnerLink], seconds: int) -> None:
    for link in links:
        with suppress(Error):
            await link.drain(seconds)


async def _ask_patiently(links: Sequence[OwnerLink], deadline: float) -> list[MachineActivity]:
    end = min(deadline, time.monotonic() + SILENCE_SECONDS)
    while True:
        try:
            return [await link.drain(DRAIN_SECONDS) for link in links]
        except (NotReachable, ChainAccessError):
            if time.monotonic() >= end:
                raise
        await asyncio.sleep(POLL_SECONDS)


async def _until_idle(links: Sequence[OwnerLink], limit_seconds: float, report: Report, began: float) -> None:
    progress = Progress(report)
    limit = format_duration(limit_seconds)
    last_busy = time.monotonic()
    last_reads = 0
    while True:
        found = await _ask_patiently(links, began + limit_seconds)
        now = time.monotonic()
        if (reads := sum(each.reads for each in found)) != last_reads:
            last_reads = reads
            last_busy = now
        is_late = now - began >= limit_seconds
        # A submitted script has no cores. It runs for days, and starts again with the node.
        if running := sum(job.running.count for each in found for job in each.jobs if job.running.cores):
            calls = count_of(running, "running call")
            if is_late:
                raise OperationError(f"the --drain-timeout of {limit} has passed with {calls}")
            progress(f"draining: waiting for {calls}, at most {limit} in all")
            last_busy = now
        elif not any(each.undelivered for each in found):
            return
        elif is_late or now - last_busy >= DELIVERY_SECONDS:
            report("warning", "requesters have not fetched all results, so some calls may run again")
            return
        else:
            progress("draining: waiting until the last results are fetched")
        await asyncio.sleep(POLL_SECONDS)
