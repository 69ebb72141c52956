"""Opens the kind of session that the user's choice and the child allow."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from noria.bindings.access import ParentAccess
from noria.childchain.client.history.choice import HistoryChoice, choose_history
from noria.childchain.client.history.known_faults import folder_with_fault
from noria.childchain.client.history.replicas import open_replica
from noria.childchain.client.light.session import LightSession
from noria.childchain.client.names import KnownChild
from noria.childchain.client.session import Ask, BaseSession, Report, Session
from noria.primitives.keys import PrivateKey


@asynccontextmanager
async def open_session(
    access: ParentAccess,
    child: KnownChild,
    key: PrivateKey,
    report: Report,
    wanted: HistoryChoice,
    ask: Ask | None = None,
) -> AsyncIterator[BaseSession]:
    """Open a `LightSession` if the history is skipped and no false batch is known, or else a `Session`."""
    choice = await choose_history(access, child, wanted)
    if choice.skips and await folder_with_fault(access, child) is None:
        async with LightSession(access, child, key, report, ask=ask, wanted=wanted) as session:
            yield session
    else:
        async with open_replica(access, child, report, wanted, key.address) as replica:
            yield Session(replica, child, key, report, time.time, ask, wanted)
