"""Keeps the data of the leases that a group's chain has lost, for their owners.

Versions and heads are signed for one lease, so no host can continue them under another. Each application and
owner get a store of their own here, which only the machine's owner deletes. Its size needs no limit, because
only a lost branch adds to it.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import closing
from pathlib import Path
from typing import Final

import structlog

from noria.hosting.host.content import first_chunks
from noria.hosting.host.events import Record
from noria.hosting.host.store import AppStore
from noria.hosting.messages import (
    CHUNKS_MAX,
    RESCUED_MAX,
    Chunks,
    GetRescued,
    Rescued,
    RescuedState,
    decode,
    encode,
)
from noria.hosting.version import Update
from noria.primitives.disk.files import sync_folder
from noria.primitives.types import Address, Hash32
from noria.work.units.ids import BlobId

STATES: Final = "rescued"

_log = structlog.get_logger(__name__)


def newest_state(record: Record) -> RescuedState | None:
    """Return the newest state that a host has signed. The others may have confirmed it unseen."""
    heads = [each.head for each in (record.confirmed, record.entry) if each and each.head.roots.update]
    if not heads:
        return None
    head = max(heads, key=lambda each: each.counter)
    return RescuedState(head.lease, head.roots.update, BlobId(head.roots.state), head.time)


class RescueFolder:
    """A host's folder of rescued states. Its methods raise `sqlite3.Error` or `OSError`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._added: set[RescuedState] = set()
        self._lock = asyncio.Lock()

    def has(self, state: RescuedState) -> bool:
        """Return whether this process has added a state."""
        return state in self._added

    def is_lost(self, lease: Hash32) -> bool:
        """Return whether this process has rescued a state of a lease."""
        return any(each.lease == lease for each in self._added)

    async def add(self, app: Hash32, source: AppStore, state: RescuedState) -> bool:
        """Copy a state and its version from an application's store. Return False if it `has` that one."""
        if self.has(state):
            return False
        path = self._path(app, source.record("owner") or b"")
        async with self._lock:
            await asyncio.to_thread(_copy, source, path, state)
        self._added.add(state)
        _log.warning("app_rescued", file=str(path), advice="its owner gets the data with `noria app rescue`")
        return True

    async def add_if_lost(self, app: Hash32, source: AppStore, state: RescuedState) -> None:
        """Add what a service has written since its last copy, if that copy's lease was rescued."""
        if self.is_lost(state.lease):
            await self.add(app, source, state)

    def take_folder(self, app: Hash32, service: Path) -> None:
        """Keep a rescued service's folder from deletion, if it still has files that no copy holds."""
        has_files = any(service.glob("data/*")) or any(service.glob("oversized/*"))
        if has_files and any(self._folder.glob(f"{app.hex()}-*.sqlite")):
            self.keep(app, service)

    def keep(self, app: Hash32, folder: Path) -> Path:
        """Move a rescued service's folder here, and return its new path."""
        kept = folder.rename(self._folder / f"{app.hex()}-{time.time_ns()}")
        _log.warning("service_folder_rescued", folder=str(kept))
        return kept

    async def answer(self, app: Hash32, owner: Address, asked: GetRescued) -> Rescued | Chunks:
        """Answer an account about its own data, or raise `Refusal`."""
        if not (path := self._path(app, owner)).exists():
            return Rescued(())
        async with self._lock:
            return await asyncio.to_thread(_read, path, asked)

    def _path(self, app: Hash32, owner: bytes) -> Path:
        return self._folder / f"{app.hex()}-{owner.hex()}.sqlite"


def _copy(source: AppStore, path: Path, state: RescuedState) -> None:
    with closing(AppStore(path)) as target:
        if state in (states := _states_in(target)):
            return
        for folder in map(source.folder, (Update.decode(state.update).root, state.state)):
            missing = target.missing(folder.chunks)
            for at in range(0, len(missing), CHUNKS_MAX):
                target.save({chunk: source.read(chunk) for chunk in missing[at : at + CHUNKS_MAX]})
            target.save({folder.id: folder.manifest})
        target.save({}, {STATES: encode((*states, state))})
    sync_folder(path.parent)
    sync_folder(path.parent.parent)


def _read(path: Path, asked: GetRescued) -> Rescued | Chunks:
    with closing(AppStore(path)) as store:
        if asked.ids:
            return Chunks(tuple(first_chunks(store, asked.ids).values()))
        return Rescued(_states_in(store)[-RESCUED_MAX:])


def _states_in(store: AppStore) -> tuple[RescuedState, ...]:
    return decode(store.record(STATES) or encode(()), tuple[RescuedState, ...])
