"""``noria job list``, ``show``, ``explain`` and ``cancel``."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from dataclasses import replace
from typing import Annotated, Any, Final

import typer

from noria.bindings.access import ChainAccessError
from noria.bindings.market.job_on_chain import JobOnChain, chain_values
from noria.cli.shared.command import JsonOption
from noria.cli.shared.help import examples
from noria.cli.shared.node_access import NodeOption, requester_access
from noria.client.providers.local_network import NoNode
from noria.client.stored_jobs.chain import (
    listed_jobs,
    locate,
    read_dispute_values,
    read_on_chain,
    require_named,
    settle,
    with_chain,
)
from noria.client.stored_jobs.closing import await_end, close_orphaned
from noria.client.stored_jobs.store import (
    ELSEWHERE,
    FINAL_STATES,
    NETWORK_IS_GONE,
    JobArgument,
    audit_story,
    explain_job,
    failure_values,
    job_values,
    node_of,
    opened_journal,
)
from noria.market.requester.journal import DELETED, StoredJob
from noria.market.requester.status import Reason, confidentiality
from noria.primitives.formatting import short_amount
from noria.work.results.decode import printable

app = typer.Typer()
LIST_LIMIT: Final = 20


@app.command("list", epilog=examples("noria job list", "noria job list --all --json"))
def list_jobs(
    everything: Annotated[
        bool,
        typer.Option(
            "--all",
            help=f"List more than the latest {LIST_LIMIT} jobs, and those of deleted networks.",
        ),
    ] = False,
    json_output: JsonOption = False,
    node: NodeOption = None,
) -> None:
    """List the jobs of this machine and of its wallet, newest first.

    The state `left` marks an orphaned job: its process exited before the job ended. `elsewhere` marks an open
    job that only the chain knows: another machine runs it, or this machine's journal was lost.
    """
    with opened_journal() as journal:
        jobs, chain = asyncio.run(listed_jobs(journal, node, 1_000_000 if everything else LIST_LIMIT))
        rows = [
            job_values(each)
            | failure_values(journal, each)
            | {"other_chain": chain not in (None, each.chain)}
            for each in jobs
            if everything or each.state != DELETED
        ]
    if len(rows) < len(jobs):
        typer.echo("the jobs of deleted networks are hidden: `noria job list --all` shows them", err=True)
    if json_output:
        print(json.dumps({"jobs": rows}, indent=2))
        return
    if not rows:
        if not jobs:
            typer.echo("no jobs yet: start one with `noria job run SCRIPT --map FILE`", err=True)
        return
    print(f"{'job':>6}  {'state':<10} {'units':>13} {'spent':>16} {'budget':>16}  {'opened':<17} title")
    for row in rows:
        number = "-" if row["job"] is None else row["job"]
        units = f"{row['done']:,}/{row['units']:,}"
        if row["lacks_units"]:
            units = f">={units}" if row["units"] else "-"
        spent = short_amount(int(row["spent_wei"]))
        budget = short_amount(int(row["budget_wei"]))
        opened = row["created"][:16].replace("T", " ")
        line = f"{number:>6}  {row['state']:<10} {units:>13} {spent:>16} {budget:>16}  {opened:<17}"
        marks = confidentiality(row["confidential"]) + [row["native"]] * bool(row["native"])
        if row["done_but_failed"]:
            marks.append(f"{row['done_but_failed']:,} failed, first {row['first_failure']:.60}")
        if row["other_chain"] and row["state"] != DELETED:
            marks.append(f"on another chain ({row['node']})")
        print(printable("; ".join([f"{line} {row['title']}", *marks])))
    notes = {
        "closing": "returns by itself, or through `noria job cancel JOB`",
        "left": "returns by itself, or is recovered by your next job, or by `noria job cancel JOB`",
        ELSEWHERE: "stays locked: unless another machine runs them, close them with `noria job cancel JOB`",
    }
    for state, note in notes.items():
        if any(row["state"] == state and row["process"] is None and not row["other_chain"] for row in rows):
            typer.echo(f"the unspent budget of `{state}` jobs {note}", err=True)


@app.command("show", epilog=examples("noria job show", "noria job show 12 --json"))
def show(number: JobArgument = None, node: NodeOption = None, json_output: JsonOption = False) -> None:
    """Show a job's spending, progress, miners and disputes."""
    with opened_journal() as journal:
        stored = asyncio.run(locate(journal, node, number))
        disputed = asyncio.run(read_dispute_values(node, journal, [stored]))
        found, problem = asyncio.run(_read_chain(node, stored))
        stored = settle(journal, stored, found)
        values = job_values(stored) | failure_values(journal, stored)
    chain = found and chain_values(found)
    answer = values | {"chain": chain, "audits": audit_story(stored), "disputes": disputed}
    if json_output:
        print(json.dumps(answer, indent=2))
        return
    _print_job(answer)
    if problem:
        typer.echo(problem, err=True)


@app.command("explain", epilog=examples("noria job explain", "noria job explain 12"))
def explain(number: JobArgument = None, node: NodeOption = None, json_output: JsonOption = False) -> None:
    """Explain a job's state, or why it is waiting.

    Typical reasons: insufficient funds, no miner at this price, all miners busy, or miners not drawn yet.
    """
    with opened_journal() as journal:
        stored = asyncio.run(locate(journal, node, number))
        failures = failure_values(journal, stored)
    found = None
    with suppress(NoNode, ChainAccessError):
        found, _ = asyncio.run(_read_chain(node, stored))
    explanation = explain_job(with_chain(stored, found), found)
    if count := failures["done_but_failed"]:
        text = f"{count:,} of the finished units failed. The first: {failures['first_failure']}"
        explanation = replace(explanation, reasons=(*explanation.reasons, Reason("units-failed", text)))
    if json_output:
        reasons = [{"name": reason.name, "message": reason.message} for reason in explanation.reasons]
        print(
            json.dumps({"job": stored.number, "summary": explanation.summary, "reasons": reasons}, indent=2)
        )
    else:
        print(explanation)


@app.command("cancel", epilog=examples("noria job cancel", "noria job cancel 12"))
def cancel(number: JobArgument = None, node: NodeOption = None, json_output: JsonOption = False) -> None:
    """Cancel a job and recover its unspent budget.

    The miners stop and receive the amount they have earned. If a process is still running the job, it fails
    with an error. An orphaned job is closed directly on chain. So is a job of the wallet that this machine's
    journal lacks, but only if you give its number: another machine may be running it.
    """
    with opened_journal() as journal:
        stored = asyncio.run(locate(journal, node, number))
        require_named(stored, number)
        if stored.state == DELETED:
            text = f"job {stored.number} {NETWORK_IS_GONE}"
        elif stored.state in FINAL_STATES:
            text = f"job {stored.number} is already {stored.state}"
        elif stored.is_alive:
            journal.ask_close(stored.id)
            text = await_end(journal, stored)
        else:
            text = asyncio.run(close_orphaned(node, journal, stored))
    print(json.dumps({"job": stored.number, "text": text}) if json_output else text)


async def _read_chain(node: str | None, stored: StoredJob) -> tuple[JobOnChain | None, str]:
    """Return the job's on-chain state, or None and the reason why it is unavailable."""
    if stored.state == DELETED:
        return None, f"the job {NETWORK_IS_GONE}"
    try:
        async with requester_access(node or node_of(stored)) as access:
            found = await read_on_chain(access, stored)
    except (NoNode, ChainAccessError) as error:
        if node is not None:
            raise
        return None, f"on-chain state unavailable: {error}"
    if found is None:
        other = f"{stored.node} does not have this job: it follows a different chain"
        return None, "" if stored.number is None else other
    return found, ""


def _print_job(answer: dict[str, Any]) -> None:

    def row(name: str, value: object) -> None:
        print(f"{name + ':':<11} {printable(str(value))}")

    row("job", "not opened" if answer["job"] is None else answer["job"])
    row("state", answer["state"] + (f", {answer['problem']}" if answer.get("problem") else ""))
    row("title", answer["title"])
    for line in confidentiality(answer["confidential"]):
        row("enclaves", line)
    if answer["native"]:
        row("checks", answer["native"])
    row("opened", f"{answer['created']} by {answer['requester']}")
    row(
        "budget",
        f"{short_amount(int(answer['spent_wei']))} of {short_amount(int(answer['budget_wei']))} spent",
    )
    ends = [f"{answer[name]:,} {name}" for name in ("stopped", "failed") if answer[name]]
    if answer["done_but_failed"]:
        ends.insert(0, f"{answer['done_but_failed']:,} of them failed")
    least = "at least " if answer["lacks_units"] else ""
    if answer["units"] or not least:
        row("units", ", ".join([f"{least}{answer['done']:,} of {answer['units']:,} done", *ends]))
        row("fuel", f"{least}{answer['fuel']:,}")
    if answer["first_failure"]:
        row("failure", answer["first_failure"])
    chain = answer["chain"]
    if chain is not None:
        row(
            "on chain",
            f"{chain['state']}, opened in block {chain['opened_block']} (head {chain['head_block']})",
        )
    on_chain = {assignment["k"]: assignment for assignment in chain["places"]} if chain else {}
    for assignment in answer.get("places", []):
        line = f"{assignment['units']:,} units, {short_amount(int(assignment['earned_wei']))} earned"
        if charged := on_chain.pop(assignment["k"], None):
            line += f", {short_amount(int(charged['committed_wei']))} on chain"
        line += f"; {assignment['state']}" + (f", {assignment['reason']}" if assignment["reason"] else "")
        row(f"miner {assignment['k']}", f"{assignment['miner']} {line}")
    for k, charged in on_chain.items():
        row(f"miner {k}", f"{charged['miner']} {short_amount(int(charged['committed_wei']))} on chain")
    if answer["audits"]:
        row("checks", "; ".join(answer["audits"]))
    for each in answer["disputes"]:
        row("dispute", f"\n{'':12}".join(each["story"] + each["advice"]))
