"""Brings a submitted script's files home, by the return trip of ``writes=["."]``.

Each file is checked against its hash before it enters the project. Small ones come in batches, and the others
are downloaded beside the record, so that an interrupted download can continue.

The *ledger* says which version of each file both sides have had. A local file with another version is the
user's edit, and stays. Because each step compares hashes, a collection can be repeated or interrupted at any
point.
"""

from __future__ import annotations

import asyncio
import errno
import shutil
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import accumulate
from pathlib import Path
from typing import Final

import msgspec

from noria.account.jobs.store import opened_journal
from noria.account.providers.network_access import RequesterAccess
from noria.bindings.access import ChainAccessError
from noria.client.files.delivery.backups import digest_of
from noria.client.files.inputs.snapshot import steps_of
from noria.client.files.inputs.trees import CACHE
from noria.client.files.output import FULL, version_of
from noria.jail.driver.terms import LOG, SENT_FILE, ScriptRecord
from noria.market.messages import PIECE_BYTES_MAX, SCRIPT_BATCH_MAX, ScriptFile
from noria.market.requester.journal import JournalError
from noria.operate.submitted import records
from noria.operate.submitted.calls import fetch_calls
from noria.operate.submitted.ending import is_over, return_money, unknown_records
from noria.operate.submitted.link import (
    HostFailed,
    HostRefused,
    HostSilent,
    ScriptLink,
    link_to,
)
from noria.operate.submitted.placing import (
    FOLDER,
    CollectedFiles,
    FileVersion,
    Ledger,
    ProjectWriter,
    is_plain,
    is_program,
)
from noria.operate.submitted.records import command_for, folder_of, save_file, save_record
from noria.operate.submitted.watching import LogTooLong, log_pieces
from noria.primitives.disk.files import PRIVATE, atomic_file
from noria.primitives.errors import OperationError
from noria.primitives.formatting import memory_size
from noria.primitives.system.storage import sync_descriptor
from noria.primitives.text import one_line
from noria.primitives.types import Hash32
from noria.work.files.manifest import EMPTY_FOLDER, Folder
from noria.work.files.source import version_digest

INCOMING: Final = "incoming"
ASIDE: Final = "aside"
FILES_MAX: Final = 200_000
LIST_SECONDS: Final = 1800.0
RESERVE_BYTES: Final = 64 << 20
"""A collection leaves this much of a disk free, so that the record and the backups' journal still fit."""
FILE_SECONDS: Final = 120.0
BYTES_PER_SECOND_MIN: Final = 10_000
"""A file may take `FILE_SECONDS` and its size at this rate. The next collection continues a slower one."""
SMALL_BYTES_MAX: Final = PIECE_BYTES_MAX // 4
"""A larger file has too few neighbours in a batch to save much, and comes alone."""
DIGEST_BYTES: Final = 20
WAIT_SECONDS: Final = 2.0


def save_sent(record: ScriptRecord, folder: Folder) -> None:
    """Begin a script's ledger."""
    sent = {}
    for entry in folder.entries:
        *folders, name = entry.path.split("/")
        sent.update(dict.fromkeys(accumulate(f"{each}/" for each in folders), FOLDER))
        if name:
            is_executable = is_program(Path(record.project, entry.path))
            sent[entry.path] = FileVersion(version_digest(entry.chunks), entry.size, is_executable)
    save_file(record, SENT_FILE, msgspec.json.encode(Ledger(sent)))


async def collect_files(link: ScriptLink, record: ScriptRecord, found: CollectedFiles) -> None:
    """Fetch what a script has changed so far. After its end, also save its log, and free the host's folder.

    The caller holds the record's lock. `found` gets what has been done, also if this then fails.

    Raises
    ------
    OperationError
        If the host or a disk fails. The host then keeps everything.
    """
    folder = folder_of(record.name)
    found.state = record.ending if record.is_collected else await link.state()
    if found.state is None:
        return
    if not record.is_collected:
        try:
            await _fetch_all(link, record, found)
            if found.state.phase != "ended" or found.missing or found.held:
                return
            await _save_log(link, folder / LOG, found)
            # Collecting must also succeed if the script has removed its table of calls.
            with suppress(HostRefused, LogTooLong, JournalError), opened_journal() as journal:
                if stored := journal.find(record.job or 0, Hash32(record.genesis)):
                    await fetch_calls(link, journal, stored)
        except OSError as error:
            problem = "the disk is full" if error.errno in FULL else "a file cannot be written"
            raise OperationError(
                f"{problem} ({error}). {link.host} keeps all files: repair that, and repeat "
                f"{command_for('collect', record)}"
            ) from error
        record.ending = found.state
        # What cannot return stays until the host's own time is up, so that its owner can still hand it over.
        record.keeps_host_folder = bool(found.omitted)
        save_record(record)
        shutil.rmtree(folder / INCOMING, ignore_errors=True)
    if not record.keeps_host_folder:
        with suppress(HostFailed):
            await link.ask("delete")


async def _fetch_all(link: ScriptLink, record: ScriptRecord, found: CollectedFiles) -> None:
    ledger = _load_ledger(record)
    delivery = ProjectWriter(record, ledger, found)
    there, gone = _compare(await _host_files(link, found), ledger, found)
    changed = {name: each for name, each in sorted(there.items()) if each.digest != ledger.shared(name)}
    wanted = {name: version for name, version in changed.items() if version != FOLDER}
    try:
        # Removals come first, because a file may have become a folder. The backups keep what is removed.
        # In this order, a folder follows its contents.
        for name in sorted(gone, reverse=True):
            delivery.remove(name)
        lacking = {name: each for name, each in wanted.items() if not delivery.has(name, each)}
        _require_room(Path(record.project), sum(each.size for each in lacking.values()))
        for batch in _batches(lacking):
            _require_room(Path(record.project), sum(each.size for each in batch.values()))
            contents = await _read_small(link, batch)
            for name in delivery.add_new(batch, contents):
                path = folder_of(record.name) / INCOMING / batch[name].digest
                path.parent.mkdir(exist_ok=True)
                if name in contents:
                    path.write_bytes(contents[name])
                if await _download(link, name, batch[name], path):
                    delivery.put(name, batch[name], path)
                else:
                    found.missing.append(name)
                path.unlink(missing_ok=True)
        filled = {step for name in there for step in steps_of(name)[:-1]}
        for name, version in sorted(there.items()):
            if version == FOLDER and name in changed:
                delivery.add_folder(name, is_empty=name[:-1] not in filled)
            elif name not in changed and version.is_executable != ledger.is_executable(name):
                delivery.change_mode(name, version)
        delivery.recall_unsent()
    finally:
        delivery.close()
        # The ledger follows the files. If it lags behind, the next collection finds them already in place.
        save_file(record, SENT_FILE, msgspec.json.encode(ledger))


def _load_ledger(record: ScriptRecord) -> Ledger:
    path = folder_of(record.name) / SENT_FILE
    try:
        return msgspec.json.decode(path.read_bytes(), type=Ledger)
    except FileNotFoundError:
        # Without it, no local file is known to be unedited, so none that was sent is removed.
        return Ledger({})
    except (UnicodeError, msgspec.MsgspecError) as error:
        raise OperationError(f"{path} is damaged ({error}): delete it, and collect again") from error


async def _host_files(link: ScriptLink, found: CollectedFiles) -> list[ScriptFile]:
    """Return the files and folders of the host's copy that differ from the sent ones."""
    listed: list[ScriptFile] = []
    end = time.monotonic() + LIST_SECONDS
    while True:
        answer = await link.ask("files", offset=len(listed))
        if not listed:
            found.omitted += map(one_line, answer.omitted)
        listed += answer.files
        if answer.next_offset is None:
            return listed
        if not answer.files or len(listed) > FILES_MAX or time.monotonic() > end:
            raise HostFailed(f"{link.host} lists more than {FILES_MAX:,} files, or lists them too slowly")


def _compare(
    listed: list[ScriptFile], ledger: Ledger, found: CollectedFiles
) -> tuple[dict[str, FileVersion], list[str]]:
    """Return what the host's copy is known to have, and what both sides have had but it now lacks."""
    omitted = {file.path for file in listed if file.is_omitted}

    def is_known(name: str) -> bool:
        return omitted.isdisjoint(["", *steps_of(name)])

    there = {name: version for name, version in ledger.sent.items() if is_known(name)}
    for file in listed:
        if file.is_omitted or CACHE in file.path.split("/"):
            continue
        if not is_plain(file.path.removesuffix("/")):
            found.omitted.append(f"the name {file.path!r:.200} is not allowed")
        elif file.is_deleted:
            there.pop(file.path, None)
        elif file.path.endswith("/"):
            there[file.path] = FOLDER
        elif file.hash is not None:
            there[file.path] = FileVersion(file.hash[:DIGEST_BYTES].hex(), file.size, file.is_executable)
    absent = {*ledger.sent, *ledger.collected} - there.keys()
    return there, [name for name in absent if ledger.shared(name) and is_known(name)]


def _require_room(folder: Path, size: int) -> None:
    free = shutil.disk_usage(folder).free
    if size and size + RESERVE_BYTES > free:
        sizes = f"{memory_size(size + RESERVE_BYTES)} are needed, and {memory_size(free)} are free"
        raise OSError(errno.ENOSPC, sizes, str(folder))


def _batches(files: Mapping[str, FileVersion]) -> Iterator[dict[str, FileVersion]]:
    """Divide files, in their order, so that the small ones of each part fit in one answer."""
    batch: dict[str, FileVersion] = {}
    batch_bytes = 0
    for name, version in files.items():
        size = version.size if version.size <= SMALL_BYTES_MAX else 0
        if len(batch) == SCRIPT_BATCH_MAX or batch_bytes + size > PIECE_BYTES_MAX:
            yield batch
            batch, batch_bytes = {}, 0
        batch[name] = version
        batch_bytes += size
    if batch:
        yield batch


async def _read_small(link: ScriptLink, batch: Mapping[str, FileVersion]) -> dict[str, bytes]:
    """Return those small files that one request gives in their listed versions."""
    names = tuple(name for name, version in batch.items() if version.size <= SMALL_BYTES_MAX)
    try:
        contents = (await link.ask("read-many", paths=names)).contents if names else ()
    except HostRefused:
        return {}
    # A running script may have appended to a file since it was listed.
    listed = ((name, data[: batch[name].size]) for name, data in zip(names, contents, strict=False))
    return {name: data for name, data in listed if version_of(data) == batch[name].digest}


async def _download(link: ScriptLink, name: str, version: FileVersion, path: Path) -> bool:
    """Continue or begin a file's download. Return False if the host does not give that version."""
    end = time.monotonic() + FILE_SECONDS + version.size / BYTES_PER_SECOND_MIN
    with path.open("ab") as file:
        is_continued = file.tell() > 0
        _require_room(path.parent, max(0, version.size - file.tell()))
        while (rest := version.size - file.tell()) > 0:
            try:
                data = (await link.ask("read", name, file.tell())).data
            except HostRefused:
                return False
            if not data:
                return False
            # A running script may have appended to the file since it was listed.
            file.write(data[:rest])
            if time.monotonic() > end:
                raise HostFailed(f"{link.host} sends {name!r} too slowly: repeat the command to continue")
        file.flush()
        sync_descriptor(file.fileno())
    if await asyncio.to_thread(digest_of, path) == version.digest:
        return True
    path.unlink()
    # A power cut may have damaged the earlier part.
    return is_continued and await _download(link, name, version, path)


async def _save_log(link: ScriptLink, path: Path, found: CollectedFiles) -> None:
    with atomic_file(path, sync="folder", mode=PRIVATE) as file:
        try:
            async for piece in log_pieces(link):
                file.write(piece)
        except LogTooLong as error:
            found.omitted.append(str(error))


@dataclass(frozen=True, slots=True)
class CollectedScript:
    """The files of one collection, the words about the money, the host's `problem`, and any failure."""

    files: CollectedFiles
    money: str = ""
    problem: str = ""
    failure: OperationError | None = None


async def collect_script(access: RequesterAccess, record: ScriptRecord, *, waits: bool) -> CollectedScript:
    """Fetch a script's files, with `waits` after its end. If it is over, also return its money.

    The money returns even if the files cannot, because it needs no host.
    """
    found = CollectedFiles(None, records.folder_of(record.name) / ASIDE)
    problem = money = ""
    failure = None
    async with link_to(access, record) as link:
        # This wait needs no lock, so the user can still cancel the script. Its time limit bounds it.
        while waits and not is_over(record, None, time.time()):
            with suppress(HostSilent):
                if (state := await link.state()) is None or state.phase == "ended":
                    break
            await asyncio.sleep(WAIT_SECONDS)
        with records.locked(record):
            try:
                await collect_files(link, record, found)
            except OperationError as error:
                failure = error
                problem = "" if found.state else str(error)
            try:
                if is_over(record, found.state, (await access.head()).timestamp):
                    money = await return_money(access, record)
            except (OperationError, ChainAccessError) as error:
                failure = failure or OperationError(str(error))
    return CollectedScript(found, money, problem, failure)


async def recover_record(access: RequesterAccess, number: int, project: Path) -> ScriptRecord | None:
    """Rebuild the record of a job that runs a script and still has a purse, from the wallet and the chain.

    Nothing tells what was sent, so every file that exists in `project` counts as the user's edit.
    """
    record = next((each for each in await unknown_records(access) if each.job == number), None)
    if record is not None:
        record.project = str(project)
        with records.new_record(record):
            save_sent(record, EMPTY_FOLDER)
    return record
