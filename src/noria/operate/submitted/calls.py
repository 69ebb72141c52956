"""Copies a submitted script's table of calls from its host into this machine's journal."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import msgspec

from noria.jail.driver.terms import CALLS_FILE, HOME_PREFIX
from noria.market.requester.call_table import UNFINISHED, ListedCall, write_calls
from noria.market.requester.journal import JobJournal, StoredJob, opened
from noria.operate.submitted.link import ScriptLink
from noria.operate.submitted.watching import log_pieces

_ROW: Final = msgspec.json.Decoder(ListedCall)


async def fetch_calls(link: ScriptLink, journal: JobJournal, stored: StoredJob) -> None:
    """Give a script's job the rows that have changed since the last time, or raise `HostFailed`."""
    # The state comes first, so that the rows of an ended script are complete. A job that is known only from
    # the chain has no key, and no place in the journal.
    if not stored.session_key or (state := await link.state()) is None:
        return
    with opened(journal.path) as database:
        # The job's own call is the script itself.
        database.execute("delete from calls where job = ? and not copied_bytes", (stored.id,))
        query = "select coalesce(max(copied_bytes), 0) from calls where job = ?"
        (position,) = database.execute(query, (stored.id,)).fetchone()
    rest = b""
    async for piece in log_pieces(link, position, HOME_PREFIX + CALLS_FILE):
        *lines, rest = (rest + piece).split(b"\n")
        rows: list[ListedCall] = []
        for line in lines:
            position += len(line) + 1
            # A power cut may have torn the line.
            with suppress(ValueError):
                rows.append(msgspec.structs.replace(_ROW.decode(line), copied_bytes=position))
            if not line:
                write_calls(journal.path, stored.id, rows)
                write_calls(journal.path, stored.id, rows := [], is_new_start=True)
        write_calls(journal.path, stored.id, rows)
    if state.phase == "ended":
        with opened(journal.path) as database:
            change = f"update calls set state = 'unknown' where job = ? and state in {UNFINISHED}"
            database.execute(change, (stored.id,))
