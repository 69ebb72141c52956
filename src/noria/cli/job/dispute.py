"""``noria job disputes`` and ``noria job dispute``: refunds for invalid results."""

from __future__ import annotations

import asyncio
import json
from functools import partial
from typing import Annotated, Any

import typer

from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import NodeOption, requester_access
from noria.cli.shared.output import note
from noria.client.disputes.consent import obtain_consent
from noria.client.disputes.driver import Pursuit
from noria.client.disputes.reading import OTHER_CHAIN
from noria.client.disputes.report import dispute_values
from noria.client.disputes.values import Dispute, State
from noria.client.stored_jobs.chain import read_dispute_values
from noria.client.stored_jobs.store import find_job, node_of, opened_journal, wallet_of
from noria.market.requester.journal import JobJournal, StoredJob
from noria.primitives.errors import OperationError

app = typer.Typer()


@app.command(epilog=examples("noria job disputes", "noria job disputes --json"))
def disputes(node: NodeOption = None, json_output: JsonOption = False) -> None:
    """List the invalid results of your jobs, with their refunds, deposits and cases."""
    with opened_journal() as journal:
        rows = asyncio.run(read_dispute_values(node, journal, journal.jobs(limit=-1)))
    _print(rows, json_output)
    if not rows:
        note("no disputes: your jobs have found no invalid result")


@app.command(epilog=examples("noria job dispute", "noria job dispute 12 --yes"))
def dispute(
    number: Annotated[
        int | None,
        typer.Argument(help="Job number.", metavar="JOB", min=1, show_default="the latest with evidence"),
    ] = None,
    yes: Annotated[
        bool, typer.Option("--yes", "-y", help="Publish the input and pay the deposit without asking.")
    ] = False,
    node: NodeOption = None,
    json_output: JsonOption = False,
) -> None:
    """Take a job's invalid results to the court, and collect the refund.

    A case publishes the input of one unit and needs a deposit. If the command is interrupted, run it again.
    """
    with opened_journal() as journal:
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
        found = asyncio.run(_pursue(node, journal, jobs, yes))
    _print([dispute_values(each) for each in found], json_output)
    if any(each.state is State.READY for each in found):
        raise OperationError("a new case needs your consent: run this command again with --yes")
    if not all(each.is_finished for each in found):
        raise OperationError("a refund is not possible now, for the reason above")


async def _pursue(node: str | None, journal: JobJournal, jobs: list[StoredJob], yes: bool) -> list[Dispute]:
    async with requester_access(node or node_of(jobs[0]), pays=True) as access:
        # Job numbers repeat across chains.
        stored = next((job for job in jobs if job.chain == access.genesis_root), None)
        if stored is None:
            raise OperationError(OTHER_CHAIN)
        consent = partial(obtain_consent, given=yes or None, node=node, say=note)
        return await Pursuit(access, wallet_of(stored), journal, stored, consent, note).run()


def _print(rows: list[dict[str, Any]], json_output: bool) -> None:
    if json_output:
        print(json.dumps({"disputes": rows}, indent=2))
        return
    for row in rows:
        print(
            f"job {row['job']}, miner {row['k']}: {row['state']}", *row["story"], *row["advice"], sep="\n  "
        )
