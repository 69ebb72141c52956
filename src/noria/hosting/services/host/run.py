"""One jail of a service, from its start to its end: its pauses, its limits and its CPU time."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Final

from noria._core import MachineFailure
from noria.hosting.services.host.intervals import ServiceIntervals
from noria.hosting.services.jail.server import Process, ServerJail
from noria.jail.exchange import LimitReached
from noria.jail.protocol.calls import FUEL_PER_CORE_SECOND
from noria.primitives.concurrency.background import loop_time, stop_tasks
from noria.primitives.concurrency.ticks import next_tick
from noria.primitives.errors import Error
from noria.work.units.receipts import Status

PAUSED_CPU_SECONDS_MAX: Final = 1.0


class JailPaused(Error):
    """No process may start now."""


class JailRun:
    """The lifetime of one jail. It pauses and resumes the jail, enforces its limits and charges its CPU time.

    The jail runs only while `may_run` returns true. A separate task watches that, so that no slow step of the
    supervisor delays a pause. `charge` gets each unit of the jail's fuel once.

    Attributes
    ----------
    failure
        Why the jail has ended by itself.
    is_stuck
        Whether closing has failed, so that a process may have survived. The next `close` tries again.
    """

    def __init__(
        self,
        jail: ServerJail,
        may_run: Callable[[], bool],
        charge: Callable[[int], None],
        intervals: ServiceIntervals,
    ) -> None:
        self.id = secrets.token_bytes(16)
        self.jail = jail
        self.is_paused = False
        self.is_closed = False
        self.is_stuck = False
        self.failure: Exception | None = None
        self._may_run = may_run
        self._charge = charge
        self._intervals = intervals
        self._fuel = 0
        self._paused_fuel = 0
        self._lock = asyncio.Lock()
        self._ending: asyncio.Task[None] | None = None
        self._guard = asyncio.create_task(self._watch())

    async def spawn(self, command: Sequence[str], on_output: Callable[[int, bytes], None]) -> Process:
        """Start a process, or raise `JailPaused` or `MachineFailure`."""
        async with self._lock:
            if self.is_closed:
                raise MachineFailure("the jail has ended")
            if self.is_paused or not self._may_run():
                raise JailPaused("the service is paused")
            return await self.jail.spawn(command, on_output)

    async def stop(self, process: Process) -> None:
        """End a process and its descendants. A paused one can use no grace. Raises `MachineFailure`."""
        if not self.is_closed:
            await process.stop(self._intervals.grace if self._may_run() else 0)

    @asynccontextmanager
    async def standstill(self) -> AsyncIterator[None]:
        """Let no process run or start during the block."""
        async with self._lock:
            # The jail is closing, so the block must wait until its processes are dead.
            if self._ending is not None:
                await self.close()
            else:
                # A process may have woken itself during a long pause.
                self.is_paused = False
                await self._set_paused(is_paused=True)
            yield
            if not self.is_closed:
                await self._set_paused(is_paused=not self._may_run())

    async def close(self) -> None:
        """Kill all processes, and charge the rest of their time."""
        await asyncio.shield(self._end())

    def _end(self) -> asyncio.Task[None]:
        async def end() -> None:
            await stop_tasks([self._guard])
            try:
                await self.jail.close()
                self.is_stuck = False
            except BaseException:
                self.is_stuck = True
                raise
            finally:
                self._count()

        self.is_closed = True
        if self._ending is None or (self.is_stuck and self._ending.done()):
            self._ending = asyncio.create_task(end())
        return self._ending

    async def _watch(self) -> None:
        due = 0.0
        checked_fuel = 0
        try:
            while True:
                async with self._lock:
                    await self._set_paused(is_paused=not self._may_run())
                self._count()
                # A jail that uses no CPU time can hardly grow.
                if self._fuel > checked_fuel or loop_time() >= due:
                    due = loop_time() + self._intervals.rest
                    checked_fuel = self._fuel
                    await self._check()
                await next_tick(self._intervals.check)
        except Exception as error:
            self.failure = error
            self._end()

    async def _check(self) -> None:
        # A process can wake itself from a pause. The jail then ends, because the pause no longer holds it.
        if self.is_paused and self._fuel - self._paused_fuel > PAUSED_CPU_SECONDS_MAX * FUEL_PER_CORE_SECOND:
            raise LimitReached(Status.FAILED, "it kept running during a pause")
        await self.jail.check()

    async def _set_paused(self, *, is_paused: bool) -> None:
        if is_paused == self.is_paused:
            return
        try:
            await (self.jail.pause() if is_paused else self.jail.resume())
        except BaseException as error:
            # Nobody knows now which processes run.
            if isinstance(error, Exception):
                self.failure = self.failure or error
            self._end()
            raise
        self._count()
        self._paused_fuel = self._fuel
        self.is_paused = is_paused

    def _count(self) -> None:
        fuel = int(self.jail.cpu_seconds() * FUEL_PER_CORE_SECOND)
        if fuel > self._fuel:
            self._charge(fuel - self._fuel)
            self._fuel = fuel
