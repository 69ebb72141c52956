"""Stops submitted scripts, and returns their money. Only the owner's machine can bring a purse home."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from noria.account.jobs.store import ELSEWHERE, opened_journal, view_of
from noria.account.providers.network_access import RequesterAccess
from noria.account.wallet import open_wallet
from noria.bindings.access import ChainAccessError
from noria.bindings.lost_branches import is_in_group
from noria.bindings.market.job_on_chain import read_job_on_chain
from noria.jail.driver.terms import KEPT_SECONDS, STOP_SECONDS, ScriptRecord
from noria.market.messages import ScriptState
from noria.market.requester.journal import DETACHED, JournalError, StoredJob
from noria.native.driver.purse import PurseError, Settled, lost_records, settle
from noria.operate.submitted import records
from noria.operate.submitted.link import PAUSE_SECONDS, HostFailed, link_to
from noria.operate.submitted.watching import read_script, read_scripts
from noria.primitives.amounts import short_amount
from noria.primitives.errors import OperationError
from noria.primitives.keys import PrivateKey
from noria.primitives.types import NOR, Hash32

REFUND_SECONDS: Final = 60.0
"""`collect` and `cancel` wait this long for the refunds, which a group pays after a few blocks."""
KILL_SECONDS: Final = 5.0
"""The time in which a host kills a script that has ignored Ctrl-C."""
REVIEW_SECONDS: Final = 30.0
"""`list` spends at most this long on one script's money."""
DUST_WEI: Final = NOR // 10_000
"""A smaller cost is only gas, whose digits would say nothing."""


@dataclass(frozen=True, slots=True)
class Reviewed:
    """A script's state, why its host could not be asked, and what has happened to its money, if anything."""

    record: ScriptRecord
    state: ScriptState | None
    problem: str
    money: str = ""


def is_over(record: ScriptRecord, state: ScriptState | None, now: float) -> bool:
    """Return whether settling can end no work. A host that is silent or lacks the script proves nothing.

    Before settling, `now` must be the chain's time, because this machine's clock may be ahead.
    """
    has_ended = record.ending is not None or (state is not None and state.phase == "ended")
    return has_ended or record.is_cancelled or record.lacks_purse or now > record.grant.until


async def return_money(
    access: RequesterAccess, record: ScriptRecord, wait_seconds: float = REFUND_SECONDS
) -> str:
    """Close a script's jobs, move what is left to the wallet, and say so. The caller holds the record's lock.

    Raises
    ------
    OperationError
        If the chain fails. The call can be repeated.
    """
    if record.is_settled:
        return _money_words(record, Settled(0, is_final=True, was_filled=not record.lacks_purse))
    key = records.owner_wallet(record).key
    try:
        settled = await settle(access, key, record, records.save_record, wait_seconds=wait_seconds)
    except (PurseError, ChainAccessError) as error:
        raise OperationError(
            f"the money of {records.job_words(record)} has not all returned ({error}): "
            "`noria job list` tries again"
        ) from error
    _note_closing(record)
    return _money_words(record, settled)


def _money_words(record: ScriptRecord, settled: Settled) -> str:
    if not settled.was_filled:
        words = "the purse has never left your wallet"
    else:
        words = f"{short_amount(record.returned)} are back in your wallet"
        # Both large amounts may look alike when they are rounded.
        if record.budget > record.returned and not settled.locked:
            cost = record.budget - record.returned
            amount = short_amount(cost) if cost >= DUST_WEI else f"less than {short_amount(DUST_WEI)}"
            words += f", and its calls and fees have taken {amount} of the purse"
            words += " (`noria job show` adds the cost of the script's own core)"
    if settled.locked:
        words += (
            f"; {short_amount(settled.locked)} are still locked, and a later `noria job list` fetches them"
        )
    return words


def _note_closing(record: ScriptRecord) -> None:
    """Hand the outer job's row to the journal's usual recovery, which leaves detached jobs alone."""
    with suppress(JournalError), opened_journal() as journal:
        stored = None if record.job is None else journal.find(record.job, Hash32(record.genesis))
        if (
            stored is not None
            and stored.state == DETACHED
            and PrivateKey(stored.session_key).address == record.session
        ):
            journal.set_state(stored.id, "closing")


async def cancel_script(
    access: RequesterAccess, record: ScriptRecord, note: Callable[[str], None], warn: Callable[[str], None]
) -> Reviewed:
    """Give a script Ctrl-C, wait for its end, and return its money. Its files stay with the host.

    The jobs close last, because that kills the script without warning. A silent host is not waited for.
    """
    with records.locked(record):
        state = record.ending
        problem = ""
        async with link_to(access, record) as link:
            try:
                state = state or await link.state()
                if state is not None and state.phase != "ended":
                    _mark_cancelled(record)
                    await link.ask("stop")
                    note(f"the script gets Ctrl-C, and has {STOP_SECONDS} s to end")
                end = time.monotonic() + STOP_SECONDS + KILL_SECONDS
                while state is not None and state.phase != "ended" and time.monotonic() < end:
                    await asyncio.sleep(PAUSE_SECONDS)
                    state = await link.state()
            except HostFailed as error:
                problem = str(error)
                warn(f"{error}, so the script gets no Ctrl-C: closing its jobs ends it and its calls")
        if state is None or state.phase != "ended":
            _mark_cancelled(record)
        return Reviewed(record, state, problem, await return_money(access, record))


def _mark_cancelled(record: ScriptRecord) -> None:
    """Let a later command finish a cancellation that is interrupted."""
    record.is_cancelled = True
    records.save_record(record)


async def review_scripts(access: RequesterAccess, warn: Callable[[str], None]) -> list[Reviewed]:
    """Ask about the wallet's unfinished scripts in this network, and return the money of the ended ones."""
    owner = open_wallet(create=False).address
    own = [
        each
        for each in records.all_records(warn)
        if (each.genesis, each.grant.owner) == (access.genesis_root, owner)
    ]
    unfinished = [each for each in own if needs_attention(each)]
    answers = await read_scripts(access, unfinished)
    now = (await access.head()).timestamp
    found = []
    # The wallet signs some of the transactions, so the scripts take turns.
    for record, answer in zip(unfinished, answers, strict=True):
        state, problem = answer
        money = ""
        try:
            with records.locked(record):
                if state is None and not problem:
                    # Its submission may have ended since the host was asked.
                    state, problem = await read_script(access, record)
                if is_over(record, state, now) and not record.is_settled:
                    async with asyncio.timeout(REVIEW_SECONDS):
                        money = await return_money(access, record, 0)
        except records.ScriptInUse:
            pass
        except (OperationError, TimeoutError) as error:
            warn(str(error) or f"the money of {records.job_words(record)} has not returned in time")
        found.append(Reviewed(record, state, problem, money))
    return found


def needs_attention(record: ScriptRecord) -> bool:
    """Return whether a script may still hold money, or files that its owner has not collected."""
    is_kept = time.time() < record.grant.until + KEPT_SECONDS
    return not record.is_settled or (is_kept and not (record.is_collected or record.lacks_purse))


def may_run_script(stored: StoredJob) -> bool:
    """Return whether a job without a record may be a script's, because that record is lost or elsewhere."""
    view = view_of(stored)
    return stored.state == ELSEWHERE or bool(view and view.detached and view.detached.is_script)


async def unknown_records(access: RequesterAccess) -> list[ScriptRecord]:
    """Rebuild from the chain the records of the wallet's scripts that hold money, but have none here."""
    known = {each.name for each in records.all_records(lambda _: None)}
    return await lost_records(access, open_wallet(create=False).key, known) if is_in_group(access) else []


async def opener_of(access: RequesterAccess, number: int) -> ScriptRecord | None:
    """Return the record of the script that has opened a job, if this machine has submitted it."""
    if (found := await read_job_on_chain(access, number)) is None:
        return None
    own = (each for each in records.all_records(lambda _: None) if each.genesis == access.genesis_root)
    return next((each for each in own if each.grant.account == found.job.requester), None)
