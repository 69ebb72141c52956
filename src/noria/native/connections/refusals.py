"""Tell the user which connections a call did not get. A miner's log and output only choose the messages."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from noria.jail.protocol.calls import Call
from noria.jail.protocol.notes import REFUSED, UNDELIVERED
from noria.native.reports import CallReport

SHOWN_MAX: Final = 16
"""The most names of one kind that a call's messages show, because a miner could list thousands."""
SEARCHED_BYTES: Final = 64 << 10
"""A traceback and a program's error message are at the end, so only this much of it is searched."""
FAILED_LOOKUP: Final = re.compile(
    rb"gaierror|failure in name resolution|Name or service not known|Could not resolve host|getaddrinfo E"
)
"""The words of Python, the C library, curl and Node. Libraries wrap the error, so no type identifies it."""
NOTE_START: Final = "noria: "
NO_LIST: Final = (
    "a lookup has failed, because the call has no network: add the server's name to connect=, and "
    "ask the miners' owners to allow it"
)


def add_notes(error: Exception, notes: Iterable[str]) -> None:
    """Add notes to a user's exception. A frozen one gets none, because the error about that would hide it."""
    with suppress(AttributeError, TypeError):
        for note in notes:
            error.add_note(note)


def has_failed_lookup(output: bytes, log: bytes) -> bool:
    """Return whether a failed call seems to have looked up a name in vain."""
    return any(FAILED_LOOKUP.search(text[-SEARCHED_BYTES:]) for text in (output, log))


def connection_problems(call: Call, report: CallReport) -> dict[tuple[str, str], str]:
    """Return a sentence for each refused name and each reset destination, by its kind and name."""
    if not call.connect:
        return {}
    rows = [*report.missed(REFUSED)[:SHOWN_MAX], *report.missed(UNDELIVERED)[:SHOWN_MAX]]
    return {(row.kind, row.name): row.reason for row in rows}


def failure_notes(call: Call, output: bytes, report: CallReport) -> Iterator[str]:
    """Yield the notes for the exception of a failed call."""
    for sentence in connection_problems(call, report).values():
        yield NOTE_START + sentence
    if call.connect:
        # A jail has no listener on an unlisted port, so the relay cannot report such an attempt.
        yield f"{NOTE_START}the call could connect only to {', '.join(call.connect)}"
    elif has_failed_lookup(output, report.text) or _has_missed_hub(call, output, report.text):
        yield NOTE_START + NO_LIST


def _has_missed_hub(call: Call, output: bytes, log: bytes) -> bool:
    """Return whether Hugging Face's library has failed in the offline mode of a jail without a network."""
    if "HF_HUB_OFFLINE" in dict(call.env):
        return False
    return any(b"OfflineModeIsEnabled" in text[-SEARCHED_BYTES:] for text in (output, log))
