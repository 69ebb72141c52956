"""Fetch a detached job's results into its folder, without its script."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from noria.account.providers.rpc_access import ChainFacts
from noria.account.providers.saved_network import node_for
from noria.account.wallet import open_wallet
from noria.client.job.settings import JobOptions, settings_of
from noria.client.resume.folder import ResumeFolder, open_folder
from noria.market.requester.status import JobView
from noria.native.detached.book import JobRecord, OrderBook
from noria.native.detached.option import BOOK
from noria.native.detached.thread import DetachedThread
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import BadArgument
from noria.primitives.types import Address, Hash32


@dataclass(frozen=True, slots=True)
class CollectSummary:
    """What `collect` has fetched from a detached job's miners, and what remains there.

    Attributes
    ----------
    fetched, saved, remaining
        The new results, all results that wait for the script, and the calls that are still at miners.
    failures
        How many of the saved results are failed attempts.
    view
        The job's last snapshot.
    absences
        A message for each miner that has calls, but did not answer.
    node
        The node that was asked, unless it is the default one.
    """

    fetched: int
    saved: int
    remaining: int
    failures: int
    view: JobView
    absences: list[str]
    node: str | None = None


def collect(
    path: Path,
    node: str | None,
    *,
    waits: bool,
    forgotten: Sequence[Address],
    on_connected: Callable[[str, ChainFacts], None] = lambda *_: None,
    output_dir: Path | None = None,
) -> CollectSummary:
    """Save the finished results, order the lost calls again, and close the job if nothing is left.

    `on_connected` gets the node and its chain before anything is paid. For `output_dir`, see
    `DetachedThread`.

    Raises
    ------
    BadArgument
        If the folder has no detached job, or a `forgotten` miner has none of its calls.
    ResumeError, JobError, NoNode, WalletError, ChainAccessError
        If the folder, the job or the network is unavailable.
    """
    with closing(open_folder(path, create=False)) as folder:
        record, before = _prepare(folder, forgotten)
        plan = record.parked.plan
        options = JobOptions(
            node=node or node_for(Hash32(record.chain), record.node),
            replicas=1,
            max_price=plan.max_price,
            public=False,
            logs=False,
            wallet=open_wallet(create=False),
            title=f"collect {(output_dir or folder.path).name}",
        )
        settings = settings_of(plan.budget, options, warns_of_waits=True)
        thread = DetachedThread(settings, path, record.seconds, collects=True, output_dir=output_dir)
        try:
            on_connected(thread.url, thread.facts)
            absences = thread.collect(waits=waits)
        finally:
            thread.close(wait=True, cancel_queued=False, stop_running=False)
        with closing(OrderBook(folder.private / BOOK)) as book:
            saved = book.result_count()
            remaining = sum(book.order_counts().values())
            return CollectSummary(
                saved - before, saved, remaining, book.failure_count(), thread.view(), absences, settings.node
            )


def _prepare(folder: ResumeFolder, forgotten: Sequence[Address]) -> tuple[JobRecord, int]:
    """Give up the forgotten miners. Return the folder's job, and the number of its results."""
    with closing(OrderBook(folder.private / BOOK)) as book:
        if (record := book.job()) is None:
            raise BadArgument(f"{folder.path} has no detached job: start one with NativeExecutor(detach=…)")
        if unknown := set(forgotten) - book.order_counts().keys():
            raise BadArgument(f"--forget: {checksum_address(min(unknown))} has no calls of this job")
        for miner in forgotten:
            book.forget(miner)
        return record, book.result_count()
