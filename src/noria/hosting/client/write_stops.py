"""Keeps visitors from writing to a sandboxed application between a restore's backup and its transaction.

A closing can save late writes afterwards. A restore cannot, because the new draw empties the hosts.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from noria.hosting.client.backup_files import is_saved_here
from noria.hosting.client.first_version import Say
from noria.hosting.client.last_backups import NotSaved
from noria.hosting.client.owner import PATIENCE_SECONDS, PAUSE_SECONDS, Owner
from noria.hosting.heads import Certificate, InvalidCertificate
from noria.hosting.messages import WRITE_STOP_SECONDS, Response, StopWrites
from noria.primitives.concurrency.background import stop_tasks

RENEWAL_SECONDS: Final = WRITE_STOP_SECONDS / 4


class WriteStop:
    """Orders the stop from all hosts, renews it, and ends it if the command fails before its transaction.

    After any other failure the transaction may be under way, so the stop runs out by itself.
    """

    def __init__(self, owner: Owner, report: Say) -> None:
        self._owner = owner
        self._app = owner.app
        self._report = report
        self._certain_until = 0.0
        """The Unix time until which no host can take a write, or 0 once that has been in doubt."""

    @asynccontextmanager
    async def held(self, *, force: bool) -> AsyncIterator[None]:
        """Stop writes for a block that saves the state, and then dismisses the hosts."""
        self._report(
            "stopping writes. If this command ends before its transaction, they resume within "
            f"{WRITE_STOP_SECONDS} s"
        )
        try:
            await self._begin(force=force)
            renewing = asyncio.create_task(self._renew())
            try:
                yield
            finally:
                await stop_tasks([renewing])
        except NotSaved:
            await self._owner.ask_all(StopWrites(self._app.lease, 0), Response)
            raise
        if time.time() >= self._certain_until and not await self._is_all_saved():
            self._report(
                "warning: not all hosts have stopped, so the backup may lack the writes of the last moments"
            )

    async def _begin(self, *, force: bool) -> None:
        """Wait until the leader has stopped, and its last write is confirmed.

        Hosts that confirm nothing at all do not hinder a restore, which is the remedy for that.
        """
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            began = time.time()
            answers, faults = await self._owner.ask_all(StopWrites(self._app.lease), Response)
            leaders = {host: self._leader_in(answer) for host, answer in answers.items()}
            if any(host == leader for host, leader in leaders.items()):
                self._certain_until = 0 if faults else began + WRITE_STOP_SECONDS
                return
            is_confirming = any(leaders.values())
            if time.monotonic() > deadline or (len(answers) < 2 and not is_confirming):
                break
            await asyncio.sleep(PAUSE_SECONDS)
        if is_confirming and not force:
            raise NotSaved(
                "the leading host does not answer, but still takes writes",
                "Repeat the command. With --force, it gives up what visitors write after its backup",
            )

    def _leader_in(self, answer: Response) -> bytes | None:
        with suppress(InvalidCertificate):
            return Certificate.checked(answer.confirmed, self._app.lease, self._app.hosts).head.members[0]
        return None

    async def _renew(self) -> None:
        """Work until cancelled, because a slow download outlasts one stop."""
        while True:
            await asyncio.sleep(RENEWAL_SECONDS)
            began = time.time()
            _, faults = await self._owner.ask_all(StopWrites(self._app.lease), Response)
            if not faults and time.time() < self._certain_until:
                self._certain_until = began + WRITE_STOP_SECONDS

    async def _is_all_saved(self) -> bool:
        """Return whether the dismissed hosts still show their last state, and it is in a backup."""
        roots = (await self._owner.survey()).roots
        return roots is not None and is_saved_here(self._app.name, roots.state)
