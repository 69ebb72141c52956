"""What the pages show of a submitted script. They poll, so its host is asked only now and then."""

from __future__ import annotations

import asyncio
import math
import time
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from noria.bindings.access import ChainAccessError
from noria.jail.driver.terms import LOG, ScriptRecord
from noria.market.messages import ScriptState
from noria.market.requester.journal import StoredJob
from noria.operate.submitted.link import link_to
from noria.operate.submitted.records import folder_of, readable_record_of
from noria.operate.submitted.watching import LogText, log_pieces, script_values
from noria.operate.web.upstream import Upstream
from noria.primitives.errors import OperationError

FRESH_SECONDS: Final = 5.0
ASK_SECONDS: Final = 3.0
"""Longest time for which a host may delay a page. A long log is read further at the next poll."""
TAIL_BYTES: Final = 32 << 10


@dataclass(slots=True)
class _Sighting:
    """A host's latest answers. `tail` is the end of the first `offset` bytes of the log."""

    state: ScriptState | None = None
    problem: str = "it was not asked"
    tail: bytes = b""
    offset: int = 0
    asked_at: float = -math.inf
    asking: asyncio.Lock = field(default_factory=asyncio.Lock)


_SIGHTINGS: Final[dict[str, _Sighting]] = {}


def known_script(stored: StoredJob) -> dict[str, Any] | None:
    """Return the values of a job's script without asking its host, or None for another job."""
    if (record := readable_record_of(stored)) is None:
        return None
    seen = _SIGHTINGS.get(record.name) or _Sighting()
    return script_values(record, seen.state, seen.problem)


async def refresh_script(upstream: Upstream, stored: StoredJob) -> list[str] | None:
    """Ask a script's host if that is due, and return the log's latest lines. Return None for another job."""
    if (record := readable_record_of(stored)) is None:
        return None
    seen = _SIGHTINGS.setdefault(record.name, _Sighting())
    async with seen.asking:
        if record.is_collected:
            with suppress(OSError), (folder_of(record.name) / LOG).open("rb") as file:
                file.seek(max(0, file.seek(0, 2) - TAIL_BYTES))
                seen.tail = file.read()
            seen.state = record.ending
        elif time.monotonic() > seen.asked_at + FRESH_SECONDS:
            await _ask(upstream, record, seen)
            seen.asked_at = time.monotonic()
    return LogText().of(seen.tail).splitlines()


async def _ask(upstream: Upstream, record: ScriptRecord, seen: _Sighting) -> None:
    problem = "its machine has not answered in time"
    try:
        async with (
            asyncio.timeout(ASK_SECONDS),
            upstream.connected() as access,
            link_to(access, record) as link,
        ):
            seen.state = await link.state()
            problem = ""
            if seen.state is not None:
                async for piece in log_pieces(link, seen.offset):
                    seen.offset += len(piece)
                    seen.tail = (seen.tail + piece)[-TAIL_BYTES:]
    except TimeoutError:
        pass
    except (OperationError, ChainAccessError) as error:
        problem = problem and str(error)
    seen.problem = problem
