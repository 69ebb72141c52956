"""What ``noria job submit`` prints, and what the other commands of a job do for a submitted script."""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

from noria.account.jobs.chain import locate
from noria.account.jobs.closing import cancel_call
from noria.account.providers.local_network import NoNode
from noria.account.wallet import wallet_address
from noria.bindings.access import ChainAccessError
from noria.cli.shared.node_access import requester_access
from noria.cli.shared.output import CliOutput, note, warn
from noria.jail.driver.terms import ScriptRecord
from noria.market.messages import ScriptState
from noria.market.requester.journal import JobJournal, StoredJob
from noria.operate.submitted import ending, records, watching
from noria.operate.submitted.calls import fetch_calls
from noria.operate.submitted.link import link_to
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.times import format_time


def farewell(record: ScriptRecord, state: ScriptState | None, prepaid: int) -> CliOutput:
    """Tell the user that a script no longer needs this machine."""
    script = watching.script_values(record, state)
    job = record.job
    # A host counts the preparation of the jail as running.
    words = "is starting or running" if script["words"] == "is running" else script["words"]
    text = (
        f"job {job} is with {script['host_name']}, and ends by {format_time(record.grant.until)}. "
        f"The script {words}. You can leave.\n"
        f"`noria job logs {job} --follow` shows its output, and `noria job collect {job}` fetches its files."
    )
    return CliOutput(text, {"job": job, "script": script, "prepaid_wei": str(prepaid)})


async def add_scripts(jobs: list[StoredJob], rows: list[dict[str, Any]], node: str | None) -> list[str]:
    """Give the rows of submitted scripts the key ``script``, and return the remarks about them."""
    reviewed: list[ending.Reviewed] = []
    if any(map(ending.needs_attention, records.all_records(lambda _: None))):
        try:
            async with requester_access(node) as access:
                reviewed = await ending.review_scripts(access, warn)
        except (NoNode, ChainAccessError) as error:
            warn(f"the submitted scripts were not asked: {error}")
    values = {
        each.record.name: watching.script_values(each.record, each.state, each.problem) for each in reviewed
    }
    for stored, row in zip(jobs, rows, strict=True):
        if (record := records.readable_record_of(stored)) is not None:
            row["script"] = values.get(record.name) or watching.script_values(
                record, None, "it was not asked"
            )
            row["detached"] = ""
    lines = []
    for each in reviewed:
        script = values[each.record.name]
        # This command is the one that the advice names.
        if script["advice"] == watching.SETTLE:
            script = script | {"advice": ""}
        if script["advice"] or each.money or not each.record.is_settled:
            lines.append(f"{records.job_words(each.record)}: {story(script, each.money)}")
    return lines


def story(script: dict[str, Any], money: str = "") -> str:
    """Return one line with a script's state, its money and the next step."""
    # The words about the money say themselves if some is left.
    advice = "" if money and script["advice"] == watching.SETTLE else script["advice"]
    parts = [f"the script on {script['host_name']} {script['words']}", money, advice]
    return "; ".join(filter(None, parts))


async def lost_scripts(node: str | None) -> list[str]:
    """Return remarks about the scripts that hold money of the wallet, but have no record here."""
    numbers: list[int | None] = []
    if wallet_address() is not None:
        # The list of jobs has warned of a missing node.
        with suppress(NoNode, ChainAccessError):
            async with requester_access(node) as access:
                numbers = [record.job for record in await ending.unknown_records(access)]
    return [
        f"job {number} is a script that this machine has no record of: in its folder, `noria job collect "
        f"{number}` fetches its files, and after its end its money"
        for number in numbers
    ]


async def locate_job(
    journal: JobJournal, node: str | None, number: int | None, *, for_calls: bool = False
) -> StoredJob:
    """Act like `locate`, but do not take a job that the user's script has opened for a stranger's.

    The script's own job has the table of such a job's calls, and so stands in for it `for_calls`.
    """
    try:
        return await locate(journal, node, number, warn)
    except BadArgument:
        record = None
        if number is not None and number < 2**63 and records.all_records(lambda _: None):
            with suppress(NoNode, ChainAccessError):
                async with requester_access(node) as access:
                    record = await ending.opener_of(access, number)
        if record is None:
            raise
        if for_calls and record.job is not None:
            note(f"job {number} belongs to your script, which is job {record.job}")
            return await locate(journal, node, record.job, warn)
        raise BadArgument(
            f"job {number} belongs to your script {record.title}: see {records.command_for('show', record)} "
            f"and {records.command_for('logs', record)}"
        ) from None


async def script_of(stored: StoredJob, node: str | None) -> dict[str, Any]:
    """Return the further JSON values of a job if it runs a script, and otherwise none."""
    if (record := records.record_of(stored)) is None:
        return {}
    try:
        async with requester_access(node) as access:
            state, problem = await watching.read_script(access, record)
    except (NoNode, ChainAccessError) as error:
        state = None
        problem = str(error)
    return {"script": watching.script_values(record, state, problem), "detached": ""}


async def update_calls(journal: JobJournal, stored: StoredJob, node: str | None) -> None:
    """Fetch the table of calls of a job that runs a script. Warn if only an earlier copy is left."""
    if (record := records.record_of(stored)) is not None and not record.is_collected:
        try:
            async with requester_access(node) as access, link_to(access, record) as link:
                await fetch_calls(link, journal, stored)
        except (NoNode, ChainAccessError, OperationError) as error:
            warn(f"the calls are those of the last contact: {error}")


async def cancel_one(journal: JobJournal, stored: StoredJob, node: str | None, selector: str) -> str:
    """Cancel one call of a job, which may run a script."""
    if (record := records.record_of(stored)) is None or record.is_collected:
        return await cancel_call(journal, stored, selector)
    async with requester_access(node) as access, link_to(access, record) as link:

        async def ask(key: str) -> None:
            await link.ask("cancel", key)
            await fetch_calls(link, journal, stored)

        await fetch_calls(link, journal, stored)
        return await cancel_call(journal, stored, selector, ask)


def logs(record: ScriptRecord, node: str | None, *, follows: bool, as_json: bool) -> None:
    """Print a script's output. If it `follows`, raise `OperationError` unless the script has succeeded."""

    def write(text: str) -> None:
        if as_json and text:
            CliOutput("", {"unit": None, "label": record.title, "log": text}).print(as_json=True)
        elif text:
            sys.stdout.write(text)
            sys.stdout.flush()

    async def read() -> ScriptState | None:
        async with requester_access(node) as access, link_to(access, record) as link:
            return await watching.read_log(link, write, warn, follows=follows)

    if record.is_collected:
        for text in watching.saved_log(record):
            write(text)
    state = record.ending if record.is_collected else asyncio.run(read())
    words = f"the script {watching.state_words(record, state)}"
    if follows and (state is None or watching.has_failed(state)):
        raise OperationError(words)
    note(words)


async def cancel(stored: StoredJob, node: str | None) -> CliOutput | None:
    """Cancel a job if it runs a script, and otherwise return None."""
    # This loads all the code for files, which `noria job list` must not wait for.
    from noria.operate.submitted.collecting import recover_record

    record = records.record_of(stored)
    if record is None and not ending.may_run_script(stored):
        return None
    async with requester_access(node, pays=True) as access:
        if record is None and stored.number is not None:
            record = await recover_record(access, stored.number, Path.cwd())
        if record is None:
            return None
        try:
            done = await ending.cancel_script(access, record, note, warn)
        except asyncio.CancelledError:
            note(
                f"interrupted: repeat {records.command_for('cancel', record)} to stop it and return its money"
            )
            raise
    script = watching.script_values(record, done.state, done.problem)
    text = f"{records.job_words(record)}: {story(script, done.money)}"
    return CliOutput(text, {"job": record.job, "text": text, "script": script})
