"""Disputes the invalid results of a job that has just ended."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from functools import partial

from noria.account.providers.network_access import open_requester_access
from noria.account.wallet import Wallet
from noria.client.disputes.consent import obtain_consent
from noria.client.disputes.driver import Pursuit
from noria.client.disputes.reading import read_disputes
from noria.client.disputes.report import advice, story
from noria.client.disputes.values import DisputeError
from noria.market.requester.journal import JobJournal
from noria.primitives.concurrency.loop_thread import LoopThread
from noria.primitives.text import mask_unprintable


def dispute_after_job(
    node: str | None, wallet: Wallet, job_row: int, *, consent: bool | None, say: Callable[[str], None]
) -> None:
    """Pursue a job's disputes to their end, and tell the outcome. See `obtain_consent` for `consent`.

    A failure is told and not raised, because it must not cost the user the job's results.
    """

    def tell(line: str) -> None:
        say(mask_unprintable(line))

    async def pursue() -> None:
        with closing(JobJournal()) as journal:
            [stored] = (job for job in journal.jobs(limit=-1) if job.id == job_row)
            access = await open_requester_access(node, tell)
            try:
                if consent is False:
                    disputes = await read_disputes(access, stored, journal.evidence(job_row))
                else:
                    decide = partial(obtain_consent, given=consent, node=node, say=tell)
                    disputes = await Pursuit(access, wallet, journal, stored, decide, tell).run()
            finally:
                await access.close()
        for dispute in disputes:
            for line in story(dispute) + advice(dispute):
                tell(line)

    try:
        with closing(LoopThread()) as thread:
            thread.run(pursue)
    except DisputeError as error:
        tell(f"the dispute has stopped: {error}")
    except Exception as error:
        tell(f"the dispute has stopped: {error}; `noria job disputes` shows how to continue")
