"""Keeps one version's server running: starts it, awaits its first answer, and starts it again if it ends."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from noria.hosting.services.host.decisions import choose_port
from noria.hosting.services.host.intervals import ServiceIntervals
from noria.hosting.services.host.log import ServiceLog
from noria.hosting.services.host.run import JailPaused, JailRun
from noria.hosting.services.jail.server import Process
from noria.hosting.services.probe import Probe
from noria.hosting.services.settings import ServiceSettings
from noria.primitives.backoff import Backoff
from noria.primitives.concurrency.background import loop_time

SLOW_SECONDS: Final = 60.0
"""After this time, an open port counts as running, because a server may ignore the probe."""
KILLED: Final = -9
STARTING: Final = "the server is starting"


@dataclass(slots=True)
class ServerInstance:
    """One start of the server. `ended` gives its exit code, and `ports` are those that were open last."""

    run: JailRun
    process: Process
    ended: asyncio.Task[int]
    started_at: float = field(default_factory=loop_time)
    port: int = 0
    ports: list[int] | None = None
    probing: asyncio.Future[None] | None = None
    has_answered: bool = False


class ServerProcess:
    """Keeps one version's server running in a jail: it starts it, finds its port, probes it and restarts it.

    The supervisor calls `tend` in each step. The public attributes are those of `ServiceStatus`, except for
    `is_failing`, which says that the server has ended or has an ambiguous port, so that waiting may not help.
    """

    def __init__(
        self, settings: ServiceSettings, probe: Probe | None, log: ServiceLog, intervals: ServiceIntervals
    ) -> None:
        self.instance: ServerInstance | None = None
        self.reason = STARTING
        self.is_failing = False
        self.restarts = 0
        self.exit_code: int | None = None
        self.has_served = False
        self.is_slow = False
        self._settings = settings
        self._probe = probe
        self._log = log
        self._backoff = Backoff(intervals.restart, intervals.restart_max)

    @property
    def port(self) -> int:
        """The port of a server that runs and has answered, or 0."""
        return self.open_port if self.instance and self.instance.has_answered else 0

    @property
    def is_running(self) -> bool:
        """Whether the server has answered, or has an open port and `is_slow`."""
        return bool(self.open_port if self.is_slow else self.port)

    @property
    def open_port(self) -> int:
        """The port of a server that runs, or 0. Visitors get it, because it may answer only their paths."""
        instance = self.instance
        return instance.port if instance and not (instance.ended.done() or instance.run.is_closed) else 0

    async def tend(self, run: JailRun) -> None:
        """Take the next step. Raises `MachineFailure`."""
        instance = self.instance
        if instance is None:
            if loop_time() >= self._backoff.due:
                await self._start(run)
        elif instance.ended.done():
            self._forget()
            code = instance.ended.result()
            how = f"signal {-code}" if code < 0 else f"exit code {code}"
            self.note_end(code, f"the server has ended with {how}")
        elif not instance.port:
            await self._find_port(instance)
        elif not instance.has_answered:
            self._await_answer(instance)

    def note_end(self, exit_code: int, reason: str) -> None:
        """Count an end that nobody has asked for, and delay the next start."""
        self.restarts += 1
        self.exit_code = exit_code
        self.reason = reason
        self.is_failing = True
        self._backoff.delay(loop_time())
        self._log.remark(f"{reason}; it starts again in {self._backoff.pause:g} s")

    async def stop(self) -> None:
        """End the server and its descendants. Raises `MachineFailure`."""
        instance = self.instance
        self._forget()
        if instance is not None:
            self.reason = STARTING
            self.is_failing = False
            await instance.run.stop(instance.process)

    def _forget(self) -> None:
        if self.instance and self.instance.probing:
            self.instance.probing.cancel()
        self.instance = None

    async def _start(self, run: JailRun) -> None:
        with suppress(JailPaused):
            process = await run.spawn(self._settings.command, self._log.write)
            self.instance = ServerInstance(run, process, asyncio.create_task(process.wait()))
            self.reason = STARTING
            self.is_failing = False

    async def _find_port(self, instance: ServerInstance) -> None:
        """Choose when two looks agree, because a server with several ports opens one after another."""
        ports = await instance.run.jail.ports(instance.process)
        is_steady = ports == instance.ports
        instance.ports = ports
        if not is_steady:
            return
        instance.port, reason = choose_port(self._settings.port, ports)
        self.is_failing = len(set(ports)) > 1 and not self._settings.port
        if ports and reason != self.reason:
            self._log.remark(reason or f"the server listens on port {instance.port}")
        self.reason = reason
        if instance.port:
            self._await_answer(instance)

    def _await_answer(self, instance: ServerInstance) -> None:
        """Probe in the background, because the supervisor's steps must not wait for a server."""
        if self._probe is not None:
            if instance.probing is None:
                connect = partial(instance.run.jail.connect, instance.port)
                instance.probing = asyncio.ensure_future(self._probe(connect))
            if not instance.probing.done():
                self.reason = f"the server listens on port {instance.port}, but has given no HTTP answer"
                self.is_slow |= loop_time() > instance.started_at + SLOW_SECONDS
                return
            instance.probing.result()
        instance.has_answered = self.has_served = True
        self.reason = ""
