"""What ``noria job submit`` prints, and what the other commands of a job do for a submitted script."""

from __future__ import annotations

import asyncio
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from noria.account.jobs.chain import locate
from noria.account.providers.local_network import NoNode
from noria.account.wallet import wallet_address
from noria.batch.native.detached import is_of_command
from noria.bindings.access import ChainAccessError
from noria.cli.shared.node_access import requester_access
from noria.cli.shared.output import CliOutput, note, warn
from noria.client.resume.folder import NAME as RESUME_NAME
from noria.jail.driver.terms import ScriptRecord
from noria.market.messages import ScriptState
from noria.market.requester.journal import JobJournal, StoredJob
from noria.operate.submitted import ending, records, watching
from noria.operate.submitted.link import link_to
from noria.operate.submitted.placing import CollectedFiles
from noria.operate.submitted.project import some_names
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.formatting import count_of
from noria.primitives.times import format_time

FILE_FATES: Final = (
    *(
        "written",
        "renamed",
        "stale",
        "beside",
        "spared",
        "unsent",
        "aside",
        "folders",
        "modes",
        "wrong_modes",
    ),
    *("removed", "stayed", "missing", "omitted"),
)
"""The fields of `CollectedFiles` that ``collect --json`` prints."""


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
            lines.append(f"{records.job_words(each.record)}: {_story(script, each.money)}")
    return lines


def _story(script: dict[str, Any], money: str = "") -> str:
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


async def locate_job(journal: JobJournal, node: str | None, number: int | None) -> StoredJob:
    """Act like `locate`, but do not take a job that the user's script has opened for a stranger's."""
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
        raise BadArgument(
            f"job {number} belongs to your script {record.title}: see {records.command_for('show', record)} "
            f"and {records.command_for('logs', record)}, and `noria status` for its calls"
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
    record = records.record_of(stored)
    if record is None and not ending.may_run_script(stored):
        return None
    async with requester_access(node, pays=True) as access:
        if record is None and stored.number is not None:
            record = await ending.recover_record(access, stored.number, Path.cwd())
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
    text = f"{records.job_words(record)}: {_story(script, done.money)}"
    return CliOutput(text, {"job": record.job, "text": text, "script": script})


def number_in(argument: Path) -> int | None:
    """Return the job that the argument of `collect` names, or None if it names a folder."""
    text = str(argument)
    if not (text.isascii() and text.isdigit() and len(text) < 19):
        return None
    if not argument.exists():
        return int(text)
    if records.find_record(int(text)) is None:
        return None
    # A sweep may well have made a folder with the name of its job.
    if (argument / RESUME_NAME).exists() or is_of_command(argument):
        warn(f"collecting job {text}, not the folder of that name, which its absolute path selects")
    return int(text)


async def collect(number: int, node: str | None, *, waits: bool) -> CliOutput:
    """Fetch a script's files, and after its end also its money."""
    async with requester_access(node) as access:
        record = records.find_record(number) or await ending.recover_record(access, number, Path.cwd())
        if record is None:
            raise BadArgument(f"job {number} is neither a script of yours nor a folder: see `noria job list`")
        if waits and not record.is_collected:
            note(f"waiting for the script's end, at most until {format_time(record.grant.until)}")
        try:
            done = await ending.collect_script(access, record, waits=waits)
        except asyncio.CancelledError:
            note(f"interrupted: nothing is lost, and {records.command_for('collect', record)} continues")
            raise
    found = done.files
    script = watching.script_values(record, found.state, done.problem)
    lines = list(_file_lines(record, found))
    if not lines and found.state is not None and done.failure is None:
        lines.append("no new files")
    lines.append(f"job {number}: {_story(script, done.money)}")
    for warning in _file_warnings(found):
        warn(warning)
    values = {"job": number, "script": script} | {name: getattr(found, name) for name in FILE_FATES}
    return CliOutput("\n".join(lines), values, failure=done.failure or _failure(record, found))


def _failure(record: ScriptRecord, found: CollectedFiles) -> OperationError | None:
    """Let a shell script notice that the files are not those of a successful run."""
    state = found.state
    if state is None:
        return OperationError("there are no files to collect")
    if state.phase == "ended" and found.missing:
        return OperationError(f"some files are missing: repeat {records.command_for('collect', record)}")
    if watching.has_failed(state):
        return OperationError(f"the script has not succeeded: see {records.command_for('logs', record)}")
    return None


def _file_warnings(found: CollectedFiles) -> Iterator[str]:
    if found.stale:
        yield (
            f"the script has rewritten {some_names(found.stale)}, but your copy still has the OLD content, "
            "because Python could run it: read the version that ends in .txt, and rename it to use it"
        )
    if found.unsent:
        yield (
            f"the script's output has REPLACED {count_of(len(found.unsent), 'file')} that it did not get: "
            f"{some_names(found.unsent)}. If it appends to one, the earlier lines are now missing there. "
            f"The old content is in {found.before_folder}. To continue a file, send it with --files"
        )


def _file_lines(record: ScriptRecord, found: CollectedFiles) -> Iterator[str]:
    others = [name for name in found.aside if RESUME_NAME not in name.split("/")]
    groups = [
        (found.written, f"written to {record.project}"),
        (found.renamed, "given the suffix .txt, so that Python runs no member's code unread"),
        (found.folders, "made"),
        (found.modes, "with a changed execute bit"),
        (
            list(found.beside.values()),
            "saved under another name, because you or another job have changed yours since submit",
        ),
        (list(found.spared.values()), "saved under another name, because the script failed and lacked yours"),
        (found.wrong_modes, "without the script's execute bit, so check and use chmod"),
        (sorted(found.removed), f"removed, with backups in {found.backups}"),
        *_stayed_groups(found.stayed),
        (others, f"hidden or not allowed in the project, and so kept in {found.aside_folder}"),
        (found.missing, "not fetched, because it was changing or the member did not give it"),
    ]
    for names, fate in groups:
        if names:
            yield f"{_amount(names)} {fate}: {some_names(_without_hidden_contents(names))}"
    if len(others) < len(found.aside):
        yield f"no later run reuses the results that resume= has saved; a copy is in {found.aside_folder}"
    if found.omitted:
        yield f"left on the member, which keeps the folder for 14 days: {some_names(found.omitted)}"


def _stayed_groups(stayed: dict[str, str]) -> Iterator[tuple[list[str], str]]:
    for reason in sorted(set(stayed.values())):
        names = sorted(name for name in stayed if stayed[name] == reason)
        yield names, f"removed by the script, but still here, because {reason}"


def _amount(names: list[str]) -> str:
    folders = sum(name.endswith("/") for name in names)
    counts = (len(names) - folders, "file"), (folders, "folder")
    return " and ".join(count_of(count, noun) for count, noun in counts if count)


def _without_hidden_contents(names: list[str]) -> list[str]:
    """Name a hidden subfolder, such as that of ``resume=``, in place of its many files."""
    return list(dict.fromkeys(re.sub(r"(/\.[^/]+/).*", r"\1", name) for name in names))
