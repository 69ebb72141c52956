"""Reads a submitted script's state and log from its host, or from this machine once they are collected."""

from __future__ import annotations

import asyncio
import codecs
import re
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from typing import Any, Final

from noria.bindings.access import ChainAccess
from noria.jail.driver.terms import KEPT_SECONDS, LOG, ScriptRecord
from noria.market.messages import ScriptState
from noria.market.requester.machine_names import machine_name
from noria.market.requester.status import Explanation, Reason
from noria.operate.submitted.link import HostFailed, HostSilent, ScriptLink, link_to
from noria.operate.submitted.records import command_for, folder_of
from noria.primitives.addresses import checksum_address
from noria.primitives.errors import OperationError
from noria.primitives.text import log_text, one_line
from noria.primitives.times import format_iso_time, format_time
from noria.primitives.types import Address

FOLLOW_SECONDS: Final = 1.0
SILENT_SECONDS: Final = 900.0
"""`--follow` outlasts a restart of the host, but not a night without it."""
LOG_BYTES_MAX: Final = 256 << 20
LOG_SECONDS_MAX: Final = 1800.0
"""These two bound one reading of a log, which a hostile host could otherwise prolong for ever."""
PIECE_BYTES: Final = 1 << 20
SETTLE: Final = "`noria job list` returns any money that is left"


class LogTooLong(HostFailed):
    """The host has not reached the end of a log within the limits."""


def state_words(record: ScriptRecord, state: ScriptState | None) -> str:
    """Say what a script does, as the host tells it. None means that the host does not have it."""
    if state is None:
        if record.lacks_purse and record.is_settled:
            return "was not submitted, because `noria job submit` did not finish"
        if record.lacks_purse:
            return "is not submitted: `noria job submit` is still sending it, or has failed"
        return "is not there: its machine has deleted or lost it"
    words = _phase_words(record, state)
    if state.starts > 1:
        words += f" (it has started {state.starts:,} times)"
    return words


def _phase_words(record: ScriptRecord, state: ScriptState) -> str:
    reason = one_line(state.reason)
    if state.phase == "ended":
        code = "" if state.exit_code is None else f" with exit code {state.exit_code}"
        return f"has ended{code}" + (reason and f": {reason}")
    if record.is_cancelled:
        return "was cancelled, and is being stopped"
    if state.phase == "stored":
        return "waits to start" + (reason and f": {reason}")
    return "is running" if state.is_funded else "runs, but its machine does not see its money on the chain"


def has_failed(state: ScriptState) -> bool:
    """Return whether a script has ended in any other way than by itself and with exit code 0."""
    return state.phase == "ended" and (state.exit_code != 0 or bool(state.reason))


def script_values(record: ScriptRecord, state: ScriptState | None, problem: str = "") -> dict[str, Any]:
    """Return a script's JSON values. With a `problem`, the host could not be asked, and `state` is unused."""
    known = record.ending if problem else state
    host = Address(record.host)
    if known is None and problem:
        words = f"{'was cancelled' if record.is_cancelled else 'is in an unknown state'}: {problem}"
    else:
        words = state_words(record, known)
    return {
        "name": record.name,
        "command": record.title,
        "project": record.project,
        "host": checksum_address(host),
        "host_name": machine_name(host),
        "phase": known.phase if known else "unknown" if problem else "missing",
        "state": _state_name(record, known),
        "exit_code": known.exit_code if known else None,
        "starts": known.starts if known else None,
        "words": words,
        "advice": _advice(record, known, is_asked=not problem),
        "until": format_iso_time(record.grant.until),
        "purse_wei": str(0 if record.purse_nonce is None else record.budget),
        "returned_wei": str(record.returned),
        "is_collected": record.is_collected,
        "is_settled": record.is_settled,
    }


def _state_name(record: ScriptRecord, state: ScriptState | None) -> str:
    """Return the word that lists show in place of the job's state."""
    if record.is_cancelled:
        return "cancelled"
    if state is not None and state.phase == "ended":
        return "failed" if has_failed(state) else "finished"
    return "failed" if record.lacks_purse and record.is_settled else "submitted"


def _advice(record: ScriptRecord, state: ScriptState | None, *, is_asked: bool) -> str:
    if record.is_collected or record.lacks_purse:
        return "" if record.is_settled else SETTLE
    if record.is_cancelled or (state is not None and state.phase == "ended"):
        days = KEPT_SECONDS // 86_400
        return f"{command_for('collect', record)} fetches its files, which stay {days} days after its end"
    if state is None and not is_asked:
        return (
            f"its files stay on {machine_name(Address(record.host))}, and {command_for('collect', record)} "
            f"fetches them when that answers. {command_for('cancel', record)} works without it"
        )
    return (
        f"{command_for('collect', record)} fetches its files so far, and {command_for('cancel', record)} "
        f"stops it; it ends by {format_time(record.grant.until)}"
    )


def explain_script(script: dict[str, Any]) -> Explanation:
    """Turn `script_values` into the explanation of the script's job."""
    reasons = [Reason("submitted", f"{script['advice']}.")] if script["advice"] else []
    if script["phase"] == "running":
        reasons.append(
            Reason("see-status", "`noria job show` lists its calls, and `noria status` says why some wait.")
        )
    summary = f"The script on {script['host_name']} {script['words']}."
    return Explanation(summary, tuple(reasons))


async def read_script(access: ChainAccess, record: ScriptRecord) -> tuple[ScriptState | None, str]:
    """Return a script's state, and why the host could not be asked, if so."""
    return (await read_scripts(access, [record]))[0]


async def read_scripts(
    access: ChainAccess, records: Sequence[ScriptRecord]
) -> list[tuple[ScriptState | None, str]]:
    """Act like `read_script`. A host takes few connections from one address, so its scripts take turns."""
    turns: defaultdict[bytes, asyncio.Lock] = defaultdict(asyncio.Lock)
    silences: dict[bytes, str] = {}

    async def read(record: ScriptRecord) -> tuple[ScriptState | None, str]:
        if record.is_collected:
            return record.ending, ""
        async with turns[record.host]:
            if record.host in silences:
                return None, silences[record.host]
            try:
                async with link_to(access, record) as link:
                    return await link.state(), ""
            except OperationError as error:
                if isinstance(error, HostSilent):
                    silences[record.host] = str(error)
                return None, str(error)

    return await asyncio.gather(*map(read, records))


async def log_pieces(link: ScriptLink, offset: int = 0, path: str = "") -> AsyncIterator[bytes]:
    """Yield the log, or a file that grows like one, from a byte to its present end, or raise `HostFailed`."""
    last = offset + LOG_BYTES_MAX
    end = time.monotonic() + LOG_SECONDS_MAX
    while True:
        answer = await link.ask("read" if path else "log", path, offset)
        offset += len(answer.data)
        yield answer.data
        if answer.next_offset is None or not answer.data:
            return
        if offset >= last or time.monotonic() > end:
            raise LogTooLong(f"the log on {link.host} is too long, and ends here after {offset:,} bytes")


class LogText:
    """Turns the pieces of a log into text that is safe for a terminal. A character may span two pieces."""

    def __init__(self) -> None:
        self._decoder = codecs.getincrementaldecoder("utf-8")("replace")

    def of(self, piece: bytes) -> str:
        """Return the next text. A progress line that an earlier piece has begun continues on a new line."""
        return log_text(re.sub(r"\A\r(?!\n)", "\n", self._decoder.decode(piece)))


def saved_log(record: ScriptRecord) -> Iterator[str]:
    """Yield the text of a collected script's log."""
    text = LogText()
    path = folder_of(record.name) / LOG
    try:
        with path.open("rb") as file:
            while piece := file.read(PIECE_BYTES):
                yield text.of(piece)
    except OSError as error:
        raise OperationError(f"cannot read the collected log {path}: {error.strerror}") from error


async def read_log(
    link: ScriptLink, write: Callable[[str], None], warn: Callable[[str], None], *, follows: bool
) -> ScriptState | None:
    """Write the log, and if it `follows`, all further lines until the script ends. Return its last state."""
    text = LogText()
    offset = 0
    silent_since = None
    while True:
        try:
            # The state comes first, so that the log of an ended script is complete.
            if (state := await link.state()) is None:
                return None
            async for piece in log_pieces(link, offset):
                offset += len(piece)
                write(text.of(piece))
            if not follows or state.phase == "ended":
                return state
            silent_since = None
        except HostSilent as error:
            if not follows or time.monotonic() > (silent_since or time.monotonic()) + SILENT_SECONDS:
                raise
            if silent_since is None:
                silent_since = time.monotonic()
                warn(f"{error}: waiting for it")
        await asyncio.sleep(FOLLOW_SECONDS)
