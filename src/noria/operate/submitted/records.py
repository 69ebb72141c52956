"""What this machine remembers of each submitted script. The folder lies beside the network's file."""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec

from noria.account.jobs.store import opened_journal
from noria.account.providers.saved_network import network_file
from noria.account.wallet import Wallet, open_wallet
from noria.jail.driver.terms import OWNER_FOLDER, RECORD_FILE, ScriptRecord, driver_name
from noria.market.requester.journal import StoredJob, journal_path
from noria.primitives.addresses import checksum_address
from noria.primitives.disk.file_lock import LocksUnsupported, try_lock
from noria.primitives.disk.files import PRIVATE, sync_folder, write_atomically
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.types import Address

LOCK_FILE: Final = "lock"
TURN_SECONDS: Final = 3600.0
"""A submission waits this long for the others of its wallet, which may be many or send large folders."""
TURN_POLL_SECONDS: Final = 0.1


class ScriptInUse(OperationError):
    """Another command is submitting, collecting or cancelling the script."""


def folder_of(name: str) -> Path:
    """Return the folder of the script with this name."""
    return network_file().parent / OWNER_FOLDER / name


def save_record(record: ScriptRecord) -> None:
    """Store a record so that it survives a power cut, or raise `OperationError`."""
    save_file(record, RECORD_FILE, msgspec.json.encode(record))


def save_file(record: ScriptRecord, name: str, data: bytes) -> None:
    """Store a file beside a record so that it survives a power cut, or raise `OperationError`."""
    path = folder_of(record.name) / name
    try:
        write_atomically(path, data, sync="folder", mode=PRIVATE, shared=True)
    except OSError as error:
        raise OperationError(f"cannot write {path} ({error.strerror}): make room, and try again") from error


@contextmanager
def new_record(record: ScriptRecord) -> Iterator[None]:
    """Make a script's folder, and store its record. No other command sees that before it is locked."""
    folder = folder_of(record.name)
    try:
        folder.mkdir(0o700, parents=True, exist_ok=True)
        sync_folder(folder.parent)
    except OSError as error:
        raise OperationError(
            f"cannot create {folder} ({error.strerror}): make room, and try again"
        ) from error
    with locked(record):
        save_record(record)
        yield


def forget_record(record: ScriptRecord) -> None:
    """Delete the folder of a script for which no money has moved."""
    shutil.rmtree(folder_of(record.name), ignore_errors=True)


def load_record(name: str) -> ScriptRecord | None:
    """Return a script's record, or None if it has none. Raise `OperationError` if it is damaged."""
    path = folder_of(name) / RECORD_FILE
    try:
        return msgspec.json.decode(path.read_bytes(), type=ScriptRecord)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, UnicodeError, msgspec.MsgspecError) as error:
        raise OperationError(f"cannot read {path} ({error}): restore it, or delete it") from error


def all_records(warn: Callable[[str], None]) -> list[ScriptRecord]:
    """Return the readable records, the oldest first."""
    records = []
    for path in folder_of("").glob(f"*/{RECORD_FILE}"):
        try:
            records.append(load_record(path.parent.name))
        except OperationError as error:
            warn(str(error))
    return sorted(filter(None, records), key=lambda record: record.created)


def record_of(stored: StoredJob) -> ScriptRecord | None:
    """Return the record of the script that a job runs, or None for any other job.

    The session key identifies the job, because its number repeats on other chains and branches.
    """
    if not folder_of("").exists():
        return None
    if stored.session_key:
        record = load_record(driver_name(PrivateKey(stored.session_key).address))
    else:
        same = (each for each in all_records(lambda _: None) if each.genesis == stored.chain)
        record = next((each for each in same if each.job == stored.number), None)
    if record is not None and record.job is None:
        record.job = stored.number
    return record


def readable_record_of(stored: StoredJob) -> ScriptRecord | None:
    """Like `record_of`, but a damaged record hides only the script, and not its job."""
    with suppress(OperationError):
        return record_of(stored)
    return None


def find_record(number: int | None) -> ScriptRecord | None:
    """Return the record of the job with this number, or of the latest job, if that runs a script."""
    if journal_path().exists():
        with opened_journal() as journal:
            stored = next(iter(journal.jobs(limit=1)), None) if number is None else journal.find(number)
        if stored is not None:
            return record_of(stored)
    # The journal lies in the state folder, which people delete more readily.
    newest_first = reversed(all_records(lambda _: None))
    return next((each for each in newest_first if number in (None, each.job)), None)


@contextmanager
def locked(record: ScriptRecord) -> Iterator[None]:
    """Keep other commands from changing a record, and bring it up to date. Raise `ScriptInUse` if one does.

    Without the lock, one command could settle a purse while another is still filling it.
    """
    with ExitStack() as stack:
        path = folder_of(record.name) / LOCK_FILE
        try:
            file = stack.enter_context(path.open("a"))
        except OSError as error:
            raise OperationError(f"cannot open {path} ({error.strerror}): repair that, and retry") from error
        with suppress(LocksUnsupported):
            if not try_lock(file):
                raise ScriptInUse(f"another command is working on {job_words(record)}: wait until it ends")
        if (latest := load_record(record.name)) is not None:
            latest.job = latest.job or record.job
            for field in record.__struct_fields__:
                setattr(record, field, getattr(latest, field))
        yield


@asynccontextmanager
async def submitting_turn(owner: Address, note: Callable[[str], None]) -> AsyncIterator[None]:
    """Exclude the wallet's other submissions, which would count on the same money, nonce and free place.

    Without the lock, one of them can fail, but no purse is paid twice.
    """
    end = time.monotonic() + TURN_SECONDS
    with ExitStack() as stack:
        with suppress(OSError):
            folder_of("").mkdir(parents=True, exist_ok=True)
            file = stack.enter_context(folder_of(f"{owner.hex()}.{LOCK_FILE}").open("a"))
            if not try_lock(file):
                note("waiting for another `noria job submit` of this wallet")
            while not try_lock(file):
                if time.monotonic() > end:
                    raise ScriptInUse(
                        "another `noria job submit` has not ended for an hour: stop it, and retry"
                    )
                await asyncio.sleep(TURN_POLL_SECONDS)
        yield


def owner_wallet(record: ScriptRecord) -> Wallet:
    """Open the user's wallet, or raise `OperationError` if another one has submitted the script."""
    wallet = open_wallet(create=False)
    if wallet.address != record.grant.owner:
        owner = checksum_address(Address(record.grant.owner))
        raise OperationError(
            f"{job_words(record)} belongs to {owner}, not to wallet {wallet}: set NORIA_WALLET to the "
            "owner's wallet folder"
        )
    return wallet


def job_words(record: ScriptRecord) -> str:
    """Name a script's job in a sentence."""
    return "the submitted script" if record.job is None else f"job {record.job}"


def command_for(verb: str, record: ScriptRecord) -> str:
    """Spell a command about a script. Without a number, only ``list`` cannot take another job for it."""
    return "`noria job list`" if record.job is None else f"`noria job {verb} {record.job}`"
