"""Keeps a service's server stopped while its owner saves the data and sends the transaction that ends it.

A command that succeeds has saved every write, or has warned of what may be missing. A command that fails
starts the server again, or says that it could not. If the command is killed, the stop runs out by itself.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from noria.bindings.access import ChainAccessError
from noria.hosting.client.hosted_app import HostedApp
from noria.hosting.client.last_backups import Flush, NotSaved
from noria.hosting.client.lease import RIVAL_BLOCKS
from noria.hosting.client.owner import PATIENCE_SECONDS, PAUSE_SECONDS, HostsFailed
from noria.hosting.client.surveys import Survey
from noria.hosting.hub.views import App, State
from noria.hosting.services.client.hosts import ServiceHosts, ServiceState
from noria.hosting.services.client.set_aside import SetAsideSaver
from noria.hosting.services.messages import RELEASE, ServiceStatus
from noria.hosting.stops import STOP_SECONDS_MAX, ServerStop
from noria.hosting.version import Update
from noria.primitives.concurrency.background import stop_tasks
from noria.primitives.errors import Error, OperationError
from noria.primitives.times import format_duration, format_time

RENEWAL_SECONDS: Final = 30
CERTAIN_SECONDS: Final = STOP_SECONDS_MAX // 2 - 60
"""How long a stop certainly lasts after a confirmed order.

A leader renews a stop only when less than half of it is left, and the hosts' clocks may differ by a minute.
"""
RELEASE_SECONDS: Final = 90.0
"""How long a failed command tries to start the server again. It outlasts the stall that has failed it."""
INTERRUPTED_SECONDS: Final = 5.0
WAY_BACK: Final = "starts again by itself within 11 minutes of its last copy, or at once with `noria deploy`"
"""A stop lasts ten minutes, and ends with the next head after them."""


class StopSession:
    """Keeps the service `app` stopped while one command saves its data and then closes or restores it.

    It orders the stop, renews it, and releases it if the command fails. After the transaction, it checks that
    the stop has lasted. With `force`, it continues without a fresh copy.

    Attributes
    ----------
    update
        The newest version that the hosts have shown since the stop, if any.
    """

    def __init__(self, hosted: HostedApp, hosts: ServiceHosts, app: App, *, force: bool) -> None:
        self.update: Update | None = None
        self._hosted = hosted
        self._hosts = hosts
        self._app = app
        self._force = force
        self._saver = SetAsideSaver(hosted, hosts, force=force)
        self._session = secrets.token_bytes(16)
        self._has_ordered = False
        self._has_given_up = False
        """Whether it goes on without a fresh copy. The owner has then been told of the missing writes."""
        self._has_lapsed = False
        """Whether the hosts showed no stop after the last copy. A renewal would hide that a server ran."""
        self._ordered_at = 0.0
        """The Unix time of the last order that a leader has confirmed. It counts this machine's sleep."""
        self._flushed: tuple[Survey, ServerStop | None] | None = None
        """The hosts' answers after the last copy. From then on, the transaction may be under way."""

    @asynccontextmanager
    async def held(self) -> AsyncIterator[Flush]:
        """Stop the server for a block that calls the flush, and then sends the transaction."""
        await self._saver.save()
        self._hosted.report(
            "stopping the server, and copying its data. If this command is killed, repeat it. Unless it has "
            f"sent its transaction, the server also {WAY_BACK}"
        )
        try:
            await self._stop()
            renewing = asyncio.create_task(self._renew())
            try:
                yield self._flush
            finally:
                await stop_tasks([renewing])
        except Error as error:
            if words := await self._undo(error):
                raise OperationError(words) from error
            raise
        except asyncio.CancelledError:
            await self._undo_interruption()
            raise
        await self._warn_of_later_writes()

    async def restart(self) -> ServiceStatus:
        """Stop the server, copy its data, and end the stop. Return the running host's earlier status."""
        standing = await self._await_leader()
        if standing.copy_blocking_reason or not standing.running:
            reason = standing.copy_blocking_reason or standing.problem
            raise OperationError(f"the server cannot restart ({reason:.500}), so nothing has changed")
        self._hosted.report("stopping the server, and copying its data")
        try:
            unstopped = await self._order()
            unreleased = await self._release(RELEASE_SECONDS)
        except asyncio.CancelledError:
            await self._undo_interruption()
            raise
        if unreleased is None:
            raise OperationError(f"another command has closed or restored {self._app.name} meanwhile")
        if unreleased:
            raise OperationError(f"the server may still be stopped ({unreleased:.300}), and then {WAY_BACK}")
        if unstopped:
            see = f"see `noria app status {self._app.name}`"
            raise OperationError(f"the server is not known to have restarted ({unstopped:.500}): {see}")
        return standing.running

    # ------------------------------------------------------------ stopping

    async def _stop(self) -> None:
        """Stop the server, and bring its data into a confirmed copy."""
        standing = await self._await_leader()
        if standing.app.lease == self._app.lease:
            self._app = standing.app
        if not (problem := standing.copy_blocking_reason or await self._order()):
            return
        if not self._force:
            raise NotSaved(
                f"no fresh copy: {problem:.500}",
                "With --force, the command gives up what was written since the last copy: first save that "
                f"copy with `noria app backup {self._app.name} FILE.tar`",
            )
        if not self._has_given_up:
            await warn_of_age(self._hosted, standing, problem)
        self._has_given_up = True

    async def _await_leader(self) -> ServiceState:
        """Wait for a leader that can take a copy. A forced command waits only once."""
        deadline = time.monotonic() + (0 if self._has_given_up else PATIENCE_SECONDS)
        while (standing := await self._hosts.standing()).copy_blocking_reason and time.monotonic() < deadline:
            await asyncio.sleep(PAUSE_SECONDS)
        return standing

    async def _order(self) -> str:
        """Have the leader stop the server or renew its stop. Return why it has not, or nothing."""
        began = time.time()
        self._has_ordered = True
        if not (problem := await self._hosts.take_copy(STOP_SECONDS_MAX, self._session, self._hosted.report)):
            self._ordered_at = began
        return problem

    async def _renew(self) -> None:
        """Work until cancelled, because a slow download outlasts one stop."""
        while True:
            await asyncio.sleep(RENEWAL_SECONDS)
            await self._order()

    async def _flush(self) -> None:
        """Make sure that the confirmed copy is the last, although an update may have ended the stop."""
        await self._stop()
        await self._saver.save_or_warn()
        survey = await self._hosted.survey(self._app)
        self.update = survey.update
        stop = None
        with suppress(HostsFailed):
            stop = await self._hosted.owner(self._app).stop_of(survey)
            self._has_lapsed = stop is None and survey.is_known
        self._flushed = survey, stop

    # ------------------------------------------------------------ after the transaction

    async def _warn_of_later_writes(self) -> None:
        survey = await self._hosted.owner(self._app).survey()
        self.update = survey.update or self.update
        if not self._has_given_up and (self._has_lapsed or not await self._has_held(survey)):
            self._hosted.report(
                "warning: the stop may have ended before the transaction, so the backup may lack the "
                f"server's last writes: {self._recovery_advice}"
            )

    async def _has_held(self, survey: Survey) -> bool:
        """Return whether no server has run between the last copy and the transaction."""
        assert self._flushed
        before, stop = self._flushed
        last = survey.latest
        # After a restore, the hosts soon forget the heads. The stop then has to be young enough.
        is_young = time.time() < self._ordered_at + CERTAIN_SECONDS
        if not (last and before.latest and last.head.counter >= before.latest.head.counter):
            return is_young
        try:
            found = await self._hosted.owner(self._app).stop_of(survey)
        except HostsFailed:
            return is_young
        is_same = found is not None and (stop is None or found.content == stop.content)
        return is_same and (survey.is_known or is_young)

    # ------------------------------------------------------------ after a failure

    async def _undo(self, error: Error) -> str:
        """Start the server again. Return a message that replaces that of `error`, or nothing to keep it."""
        if not self._has_ordered:
            return ""
        # The transaction follows the flush. Only `NotSaved` proves that the command has ended before it.
        may_have_sent = self._flushed is not None and not isinstance(error, NotSaved)
        if may_have_sent:
            await self._await_blocks()
        problem = await self._release(RELEASE_SECONDS)
        words = f"{error.reason}. {error.remedy}" if isinstance(error, NotSaved) else str(error)
        if problem is None:
            return f"{words}. The chain shows {self._app.name} as closed or restored: repeat the command"
        if problem:
            words += f". The server may still be stopped ({problem:.300}), and then {WAY_BACK}"
        elif may_have_sent:
            words += ". The server starts again"
        else:
            return ""
        if may_have_sent:
            advice = self._recovery_advice
            words += f". If the transaction still takes effect, the backup lacks later writes: {advice}"
        return words

    async def _undo_interruption(self) -> None:
        """After Ctrl-C, start the server again unless the transaction may be under way."""
        if self._flushed:
            self._hosted.report(
                "the server may still be stopped, and the transaction that dismisses its hosts may be under "
                f"way: repeat the command, or see `noria app status {self._app.name}`"
            )
        elif self._has_ordered and await self._release(INTERRUPTED_SECONDS):
            self._hosted.report(f"the server may still be stopped, and then {WAY_BACK}")

    async def _await_blocks(self) -> None:
        """Give a transaction that was sent the time to reach a block, before a server takes writes again."""
        access = self._hosts.access
        with suppress(ChainAccessError, TimeoutError):
            async with asyncio.timeout(PATIENCE_SECONDS):
                head = await access.head()
                last = head.number + RIVAL_BLOCKS
                while head.number < last:
                    head = await access.wait_head(head.number, PATIENCE_SECONDS)

    async def _release(self, seconds: float) -> str | None:
        """End the stop. Return an empty string on success, or else why the stop may still hold.

        Return None if the chain shows the service as closed or restored, so that there is no server to start.
        """
        problem = "the hosts do not answer"
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    try:
                        app = await self._hosted.lease.read()
                    except Error as error:
                        problem = str(error)
                    else:
                        if app.state != State.OPEN or app.lease != self._app.lease:
                            return None
                        if not (problem := await self._hosts.take_copy(RELEASE, self._session)):
                            return ""
                    await asyncio.sleep(PAUSE_SECONDS)
        return problem

    @property
    def _recovery_advice(self) -> str:
        return (
            f"hosts keep such data for a week, and `noria app status {self._app.name}` shows how to save it"
        )


async def warn_of_age(hosted: HostedApp, standing: ServiceState, problem: str) -> None:
    """Say how old the last copy is. Hosts also confirm heads without one, so a head gives a bound."""
    if standing.running and (taken := standing.running.copied_at):
        age = f"is {format_duration(time.time() - taken)} old"
    elif confirmed := (await hosted.owner(standing.app).survey()).confirmed:
        last = confirmed.head.time
        age = (
            f"is at least {format_duration(time.time() - last)} old, and normally from at most a minute "
            f"before {format_time(last)}, or ten if the service was idle"
        )
    else:
        age = "has an unknown age"
    hosted.report(f"warning: no fresh copy ({problem:.500}). The last one {age}; later writes are missing")
