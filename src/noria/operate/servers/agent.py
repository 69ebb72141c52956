"""Runs an agent, which lends this machine to a miner."""

from __future__ import annotations

import asyncio
import signal
import socket
import stat
import tempfile
from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from noria.cluster.agent.folders import code_folder, work_folder
from noria.cluster.agent.sandbox import SandboxRunner, agent_cache
from noria.cluster.agent.service import Agent
from noria.cluster.agent.task import AgentTaskRunner
from noria.cluster.messages import SANDBOX, Offer
from noria.cluster.native.lending import NativeLoan, lend
from noria.cluster.native.messages import NATIVE
from noria.cluster.tickets import CORES_MAX, Ticket, read_ticket
from noria.jail.machine import JailUnavailable
from noria.operate.miner.events import Event, EventReporter
from noria.primitives.concurrency.background import BackgroundTasks
from noria.primitives.errors import BadArgument
from noria.primitives.machine.availability import is_idle
from noria.primitives.machine.keep_awake import SleepInhibitor
from noria.primitives.machine.share import MEMORY_SHARE, UNIT_BYTES, check_share
from noria.primitives.system import require_linux
from noria.primitives.system.limits import total_cores, total_memory_bytes
from noria.primitives.text import one_line
from noria.work.folders import compiled_folder
from noria.work.workers import WorkerPool


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentSettings:
    """What an agent lends, and for how long. None selects the default of ``noria agent``.

    Attributes
    ----------
    ticket
        The ticket's file.
    cores
        Units to run in parallel; 0 for all cores, but at most one per GiB.
    folder, cache
        The folders for temporary files and for compiled code. Agents may share both.
    lifetime_seconds, idle_seconds
        The agent leaves after this time in all, or without work.
    hours, when_idle
        When the agent works; see `check_share`.
    keep_awake
        Whether its work keeps the machine from suspending.
    native
        What it lends to native calls, if it runs any.
    """

    ticket: Path
    cores: int = 0
    memory_bytes: int | None = None
    folder: Path | None = None
    cache: Path | None = None
    lifetime_seconds: int | None = None
    idle_seconds: int | None = None
    name: str | None = None
    hours: str | None = None
    when_idle: bool = False
    keep_awake: bool = False
    native: NativeLoan | None = None


def serve_agent(settings: AgentSettings, on_event: Callable[[Event], None]) -> None:
    """Work for a ticket's miner until a signal arrives or a time limit passes.

    Raises
    ------
    BadArgument
        If the ticket or a folder is unusable.
    AgentRefused, MinerUnreachable
        If the miner does not take the agent, or does not answer.
    NeedsLinux
        On any other system.
    """
    require_linux("an agent")
    reporter = EventReporter(on_event)
    ticket = read_ticket(settings.ticket)
    if settings.ticket.stat().st_mode & stat.S_IROTH:
        reporter.warn(f"the ticket is readable for all users: run `chmod 600 {settings.ticket}`")
    asyncio.run(_serve(ticket, settings, reporter))


async def _serve(ticket: Ticket, settings: AgentSettings, reporter: EventReporter) -> None:
    folder = _writable(settings.folder or work_folder(reporter.warn), "--dir")
    cache = _writable(settings.cache, "--cache") if settings.cache else agent_cache().resolve()
    if cache.is_relative_to(compiled_folder().resolve()):
        raise BadArgument(f"nodes run the machine code in {cache} beside their keys: choose another --cache")
    share = check_share(None, settings.hours, settings.when_idle)
    if settings.when_idle:
        await asyncio.to_thread(is_idle)
    # A batch system may grant a little less than it was asked for, which must not waste the allocation.
    memory_bytes = min(settings.memory_bytes or total_memory_bytes(), total_memory_bytes())
    if memory_bytes < (settings.memory_bytes or 0):
        reporter.warn(
            f"--memory is above this process's limit, so the agent lends {memory_bytes >> 20:,} MiB"
        )
    offer = Offer(
        name=one_line(settings.name or socket.gethostname())[:64],
        cores=settings.cores or min(total_cores(), max(1, memory_bytes // UNIT_BYTES), CORES_MAX),
        memory_bytes=memory_bytes,
    )
    async with AsyncExitStack() as stack:
        cache = stack.enter_context(code_folder(cache, folder, reporter.warn))
        pool = WorkerPool(offer.cores, cache=cache, niceness=share.niceness)
        stack.push_async_callback(asyncio.to_thread, pool.close, cancel_queued=True, stop_running=True)
        runners: dict[str, AgentTaskRunner] = {SANDBOX: SandboxRunner(pool, offer)}
        if settings.native is not None:
            lent = (
                offer
                if settings.memory_bytes
                else replace(offer, memory_bytes=int(MEMORY_SHARE * memory_bytes))
            )
            try:
                runner, offer = stack.enter_context(lend(settings.native, lent, folder, cache))
            except JailUnavailable as error:
                reporter.warn(f"this agent runs only sandbox units, because {error}")
            except ValueError as error:
                raise BadArgument(str(error)) from None
            else:
                runners[NATIVE] = runner
                if runner.connection_problem:
                    reporter.warn(f"this agent offers no connections: {runner.connection_problem}")
        agent = Agent(
            ticket,
            offer,
            runners,
            folder,
            lifetime_seconds=settings.lifetime_seconds,
            idle_seconds=settings.idle_seconds,
            availability=share.availability,
            on_event=lambda text: reporter.report("agent", text, message=text),
        )
        if settings.keep_awake:
            tasks = BackgroundTasks("keep-awake")
            stack.push_async_callback(tasks.stop)
            tasks.spawn(SleepInhibitor(agent.is_busy, reporter.warn).run())
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            # `nohup` asks to outlive the terminal.
            if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
                asyncio.get_running_loop().add_signal_handler(number, agent.leave)
        reason = await agent.run()
    reporter.report("ended", f"The agent has left, because {reason}.", message=reason)


def _writable(folder: Path, flag: str) -> Path:
    try:
        folder = folder.expanduser().resolve()
        folder.mkdir(0o700, parents=True, exist_ok=True)
        tempfile.TemporaryFile(dir=folder).close()
    except OSError as error:
        raise BadArgument(f"{folder} cannot be written: {error.strerror}; choose another {flag}") from error
    return folder
