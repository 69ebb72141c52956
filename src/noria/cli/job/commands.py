"""``noria job list``, ``show``, ``explain`` and ``cancel``."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Annotated, Final

import typer

from noria.account.jobs.chain import (
    listed_jobs,
    look_up_on_chain,
    require_named,
    settle,
)
from noria.account.jobs.charges import with_chain
from noria.account.jobs.closing import cancel_job
from noria.account.jobs.progress import progress_summary, progress_values, wait_sentences
from noria.account.jobs.store import (
    audit_story,
    explain_job,
    failure_values,
    job_values,
    opened_journal,
    other_waits,
    usage_values,
)
from noria.account.machines.known import recall_names
from noria.account.providers.local_network import NoNode
from noria.bindings.access import ChainAccessError
from noria.bindings.market.job_on_chain import chain_values
from noria.cli.job import submitted
from noria.cli.job.options import CallOption, JobArgument
from noria.cli.job.report import describe_calls, describe_job, job_table, refund_notes
from noria.cli.shared.columns import fitted
from noria.cli.shared.command import JsonOption, command
from noria.cli.shared.node_access import NodeOption, requester_access, stored_job_access
from noria.cli.shared.output import CliOutput, fitted_note, fitted_warnings, warn
from noria.client.disputes.stored import read_dispute_values
from noria.market.requester.call_table import call_values, read_calls
from noria.market.requester.journal import DELETED, DETACHED
from noria.market.requester.status import Reason
from noria.operate.submitted.watching import explain_script

app = typer.Typer()
LIST_LIMIT: Final = 20


@command(app, "list", examples=["noria job list", "noria job list --all --json"])
async def list_jobs(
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
    job that only the chain knows: another machine runs it, or this machine's journal was lost. A `lingering`
    job waits for your next script, which gets its own line; the earlier line is then `adopted`.

    The text leaves retries out of the units, and calls an open job `waiting` if all its calls wait. The
    JSON counts every attempt, and calls that job `running`.

    This also returns the money of submitted scripts that have ended, and `--all` finds forgotten ones.
    """
    with fitted_warnings():
        await _list_jobs(node, everything=everything, json_output=json_output)


async def _list_jobs(node: str | None, *, everything: bool, json_output: bool) -> None:
    with opened_journal() as journal:
        jobs, chain = await listed_jobs(journal, node, 1_000_000 if everything else LIST_LIMIT, warn)
        for genesis_root in {each.chain for each in jobs}:
            recall_names(genesis_root)
        shown = [each for each in jobs if everything or each.state != DELETED]
        rows = [
            job_values(each)
            | failure_values(journal, each, warn)
            | {"other_chain": chain not in (None, each.chain)}
            for each in shown
        ]
    remarks = await submitted.add_scripts(shown, rows, node)
    if everything and chain is not None and not json_output:
        remarks += await submitted.lost_scripts(node)
    if len(rows) < len(jobs):
        fitted_note("the jobs of deleted networks are hidden: `noria job list --all` shows them")
    text = job_table([row | progress_values(each) for each, row in zip(shown, rows, strict=True)])
    CliOutput(text, {"jobs": rows}, indent=2).print(as_json=json_output)
    if json_output:
        return
    if not jobs:
        fitted_note("no jobs yet: start one with `noria job run SCRIPT --map FILE`")
    for line in [*remarks, *refund_notes(rows)]:
        fitted_note(line)


@command(app, "show", examples=["noria job show", "noria job show 12 --all --json"])
async def show(
    number: JobArgument = None,
    everything: Annotated[bool, typer.Option("--all", help=f"List more than {LIST_LIMIT} calls.")] = False,
    node: NodeOption = None,
    json_output: JsonOption = False,
) -> None:
    """Show a job's spending, miners and disputes, and its calls, the running and failed ones first."""
    with fitted_warnings():
        await _show(number, node, None if everything else LIST_LIMIT, json_output=json_output)


async def _show(number: int | None, node: str | None, count: int | None, *, json_output: bool) -> None:
    with opened_journal() as journal:
        stored = await submitted.locate_job(journal, node, number, for_calls=True)
        recall_names(stored.chain)
        disputed = await read_dispute_values(node, journal, [stored], requester_access)
        found, problem = await look_up_on_chain(node, stored, requester_access)
        stored = settle(journal, stored, found)
        values = job_values(stored) | failure_values(journal, stored, warn)
        values["usage"] = usage_values(journal, stored)
        await submitted.update_calls(journal, stored, node)
        counts, rows = read_calls(journal, stored, count=count)
    values |= {"call_states": counts, "call_table": list(map(call_values, rows))}
    values |= {"chain": found and chain_values(found), "audits": audit_story(stored), "disputes": disputed}
    values |= await submitted.script_of(stored, node)
    text = describe_job(values | progress_values(stored) | {"waits": wait_sentences(stored)})
    if rows and not json_output:
        text += "\n\n" + describe_calls(values, is_cut=len(rows) == count)
    CliOutput(text, values, indent=2).print(as_json=json_output)
    if problem and not json_output:
        fitted_note(problem)


@command(app, "explain", examples=["noria job explain", "noria job explain 12"])
async def explain(number: JobArgument = None, node: NodeOption = None) -> CliOutput:
    """Explain a job's state, or why it is waiting.

    Typical reasons: insufficient funds, no miner at this price, all miners busy, or miners not drawn yet.
    Each waiting native call has its reason, and its latest start if the time limits give one.
    """
    with fitted_warnings():
        return await _explain(number, node)


async def _explain(number: int | None, node: str | None) -> CliOutput:
    with opened_journal() as journal:
        stored = await submitted.locate_job(journal, node, number)
        recall_names(stored.chain)
        failures = failure_values(journal, stored, warn)
        others = other_waits(journal, stored) if number is None else ()
    found = None
    with suppress(NoNode, ChainAccessError):
        found, _ = await look_up_on_chain(node, stored, requester_access)
    shown = with_chain(stored, found)
    explanation = explain_job(shown, found)
    if count := failures["done_but_failed"]:
        text = f"{count:,} of the finished units failed. The first: {failures['first_failure']}"
        explanation = replace(explanation, reasons=(*explanation.reasons, Reason("units-failed", text)))
    if script := (await submitted.script_of(stored, node)).get("script"):
        explanation = explain_script(script)
    if any(reason.name == DETACHED for reason in explanation.reasons):
        # The journal of a detached job is out of date, and its machines are not asked here.
        text = "In a group, `noria status` shows which of its calls run, and why the others wait."
        explanation = replace(explanation, reasons=(*explanation.reasons, Reason("see-status", text)))
    explanation = replace(explanation, reasons=(*explanation.reasons, *others))
    reasons = [{"name": reason.name, "message": reason.message} for reason in explanation.reasons]
    values = {"job": stored.number, "summary": explanation.summary, "reasons": reasons}
    lines = fitted(explanation.summary if script else progress_summary(shown))
    for reason in explanation.reasons:
        lines += fitted(reason.message, "- ")
    return CliOutput("\n".join(lines), values, indent=2)


@command(app, "cancel", examples=["noria job cancel", "noria job cancel 12 --line 7"])
async def cancel(number: JobArgument = None, call: CallOption = None, node: NodeOption = None) -> CliOutput:
    """Cancel a job and recover its unspent budget, or cancel one of its calls.

    The miners stop and receive the amount they have earned. If a process is still running the job, it fails
    with an error. An orphaned job is closed directly on chain. So is a job of the wallet that this machine's
    journal lacks, but only if you give its number: another machine may be running it. A submitted script
    first gets Ctrl-C, and its files can still be collected.
    """
    with opened_journal() as journal:
        stored = await submitted.locate_job(journal, node, number, for_calls=call is not None)
        if call is not None:
            text = await submitted.cancel_one(journal, stored, node, call)
            return CliOutput(text, {"job": stored.number, "text": text})
        require_named(stored, number)
        if (output := await submitted.cancel(stored, node)) is not None:
            return output
        text = await cancel_job(node, journal, stored, stored_job_access)
    return CliOutput(text, {"job": stored.number, "text": text})
