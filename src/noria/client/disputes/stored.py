"""Finds the stored jobs that have caught a miner, and reads their disputes."""

from __future__ import annotations

from itertools import groupby
from typing import Any

from noria.account.jobs.chain import Connect
from noria.account.jobs.store import find_job, node_of
from noria.account.providers.local_network import NoNode
from noria.account.providers.network_access import RequesterAccess
from noria.bindings.access import ChainAccessError
from noria.client.disputes.reading import OTHER_CHAIN, read_disputes, unread_disputes
from noria.client.disputes.report import dispute_values
from noria.client.disputes.values import Dispute
from noria.market.requester.journal import JobJournal, StoredJob
from noria.primitives.errors import OperationError
from noria.primitives.text import one_line


async def read_dispute_values(
    node: str | None, journal: JobJournal, jobs: list[StoredJob], connect: Connect
) -> list[dict[str, Any]]:
    """Return the disputes of some jobs as JSON values. Without a node, they have only the journal's part."""
    found: list[Dispute] = []
    accusing = (job for job in jobs if journal.evidence(job.id))
    for name, group in groupby(accusing, key=lambda job: node or node_of(job)):
        left = list(group)
        try:
            async with connect(name) as access:
                while left:
                    found += await read_disputes(access, left[0], journal.evidence(left[0].id))
                    del left[0]
        except (NoNode, ChainAccessError) as error:
            for job in left:
                found += unread_disputes(journal.evidence(job.id), one_line(str(error)))
    return [dispute_values(each) for each in found]


def jobs_with_evidence(journal: JobJournal, number: int | None) -> list[StoredJob]:
    """Return the jobs that have found an invalid result, newest first. A `number` selects among them.

    Raises
    ------
    OperationError
        If there is no such job.
    """
    find_job(journal, number)
    jobs = [
        job for job in journal.jobs(limit=-1) if number in (None, job.number) and journal.evidence(job.id)
    ]
    if not jobs:
        name = "your jobs have" if number is None else f"job {number} has"
        raise OperationError(
            f"nothing to dispute: {name} found no invalid result. The court refunds a job only if a "
            "replica or an audit has caught a miner; `noria example court` shows such a case"
        )
    return jobs


def first_on_chain(access: RequesterAccess, jobs: list[StoredJob]) -> StoredJob:
    """Return the first job that ran on this chain, or raise `OperationError`. Numbers repeat on others."""
    stored = next((job for job in jobs if job.chain == access.genesis_root), None)
    if stored is None:
        raise OperationError(OTHER_CHAIN)
    return stored
