"""What ``noria job collect`` does and prints for a submitted script."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from noria.batch.native.detached import is_of_command
from noria.cli.job.submitted import story
from noria.cli.shared.node_access import requester_access
from noria.cli.shared.output import CliOutput, note, warn
from noria.client.resume.folder import NAME as RESUME_NAME
from noria.jail.driver.terms import HOME_PREFIX, INTERRUPTED, ScriptRecord
from noria.operate.submitted import records, watching
from noria.operate.submitted.collecting import collect_script, recover_record
from noria.operate.submitted.placing import CollectedFiles
from noria.operate.submitted.project import some_names
from noria.primitives.errors import BadArgument, OperationError
from noria.primitives.formatting import count_of
from noria.primitives.times import format_time

FILE_FATES: Final = (
    *("written", "renamed", "stale", "beside", "spared", "unsent", "held", "aside", "folders"),
    *("modes", "wrong_modes", "removed", "stayed", "missing", "omitted"),
)
"""The fields of `CollectedFiles` that ``collect --json`` prints."""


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
        record = records.find_record(number) or await recover_record(access, number, Path.cwd())
        if record is None:
            raise BadArgument(f"job {number} is neither a script of yours nor a folder: see `noria job list`")
        if waits and not record.is_collected:
            note(f"waiting for the script's end, at most until {format_time(record.grant.until)}")
        try:
            done = await collect_script(access, record, waits=waits)
        except asyncio.CancelledError:
            note(f"interrupted: nothing is lost, and {records.command_for('collect', record)} continues")
            raise
    found = done.files
    script = watching.script_values(record, found.state, done.problem)
    lines = list(_file_lines(record, found))
    if not lines and found.state is not None and done.failure is None:
        lines.append("no new files")
    lines.append(f"job {number}: {story(script, done.money)}")
    for warning in _file_warnings(found):
        warn(warning)
    values = {"job": number, "script": script} | {name: getattr(found, name) for name in FILE_FATES}
    return CliOutput("\n".join(lines), values, failure=done.failure or _failure(record, found))


def _failure(record: ScriptRecord, found: CollectedFiles) -> OperationError | None:
    """Let a shell script notice that the files are not those of a successful run."""
    state = found.state
    if state is None:
        return OperationError("there are no files to collect")
    if state.phase == "ended" and (found.missing or found.held):
        return OperationError(f"some files are missing: repeat {records.command_for('collect', record)}")
    if watching.has_failed(state):
        return OperationError(f"the script has not succeeded: see {records.command_for('logs', record)}")
    return None


def _file_warnings(found: CollectedFiles) -> Iterator[str]:
    if found.state is not None and found.state.has_dropped_files:
        yield (
            "the script's storage was full, so the member has deleted files from before a restart, or calls' "
            "files that had no place in output= or writes=: the script's log names their folders"
        )
    if found.stale:
        yield (
            f"the script has rewritten {some_names(found.stale)}, but your copy still has the OLD content, "
            "because Python could run it: read the version that ends in .txt, and rename it to use it"
        )
    if found.held:
        yield (
            f"{some_names(found.held)} still has your OLD content, which the script did not get and may have "
            f"meant to continue. Its version is in {found.aside_folder}. Remove yours, or merge the two "
            "into it, and collect again. To continue a file, send it with --files"
        )
    if found.unsent:
        yield (
            f"the script's output has REPLACED {count_of(len(found.unsent), 'file')} that it did not get: "
            f"{some_names(found.unsent)}. If it appends to one, the earlier lines are now missing there. "
            f"The old content is in {found.before_folder}. To continue a file, send it with --files"
        )


def _file_lines(record: ScriptRecord, found: CollectedFiles) -> Iterator[str]:
    earlier = [name for name in found.aside if name.startswith(HOME_PREFIX + INTERRUPTED)]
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
        (earlier, f"written before a restart, and kept in {found.aside_folder}"),
        (
            sorted(set(others).difference(earlier)),
            f"hidden or not allowed in the project, and so kept in {found.aside_folder}",
        ),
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
