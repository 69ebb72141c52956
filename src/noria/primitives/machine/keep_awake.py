"""Keeps a machine from suspending while it works: ``--keep-awake``.

An *inhibitor* is a lock that a program holds while its command runs. That command is ``cat`` on a pipe from
this process, so the lock ends with this process, even after SIGKILL.

Before systemd 257, logind ignores a lock if the same user's desktop asks to suspend, so GNOME's session gets
a lock too. Neither lock covers ``idle``, which would keep the screen unlocked and defeat ``--when-idle``.
"""

from __future__ import annotations

import asyncio
import math
import os
import subprocess
import time
from asyncio.subprocess import Process
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from noria.primitives.errors import OperationError
from noria.primitives.machine.availability import ANSWER_SECONDS, CHECK_SECONDS
from noria.primitives.text import one_line

REASON: Final = "Calls are running"
LOGIND: Final = ("systemd-inhibit", "--what=sleep", "--mode=block", "--who=Noria", f"--why={REASON}", "cat")
GNOME: Final = (
    "gnome-session-inhibit",
    "--inhibit",
    "suspend",
    "--app-id",
    "Noria",
    "--reason",
    REASON,
    "cat",
)
LINGER_SECONDS: Final = 60
"""A desktop may suspend as soon as the lock ends, so the lock outlasts the gaps between a job's calls."""
RENEW_SECONDS: Final = 300
"""A new login needs a new lock. This is well below the 15 or 20 minutes after which GNOME suspends."""
_PROBE: Final = b"held\n"


class InhibitorRefused(OperationError):
    """The system gives no lock against suspension."""

    def __str__(self) -> str:
        return (
            f"--keep-awake cannot keep this machine awake ({one_line(self.args[0])[:200]}): it needs "
            "systemd-logind and a polkit rule that grants you org.freedesktop.login1.inhibit-block-sleep. "
            "Your login at the machine's own screen replaces that rule, except for a --system unit"
        )


def inhibitor_problem() -> str:
    """Return why logind refuses this process a lock at present. The text is empty if it grants one."""
    try:
        done = subprocess.run(
            LOGIND,
            input=b"",
            capture_output=True,
            timeout=ANSWER_SECONDS,
            start_new_session=True,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(InhibitorRefused(str(error)))
    return str(InhibitorRefused(done.stderr.decode(errors="replace"))) if done.returncode else ""


class SleepInhibitor:
    """Holds the locks while `is_busy`. It calls `warn` with each new `problem`."""

    def __init__(self, is_busy: Callable[[], bool], warn: Callable[[str], object]) -> None:
        self._is_busy = is_busy
        self._warn = warn
        self._holders: dict[tuple[str, ...], Process] = {}
        self._busy_at = -math.inf
        self._renewal_due = -math.inf
        self.problem = ""

    async def run(self) -> None:
        """Follow the work until cancelled. A trial at the start shows a refusal before any call suffers."""
        try:
            await self._renew()
            while True:
                await self.update(time.monotonic())
                await asyncio.sleep(CHECK_SECONDS)
        finally:
            await self._release()

    async def update(self, now: float) -> None:
        """Take, renew or release the locks."""
        if self._is_busy():
            self._busy_at = now
        is_needed = now - self._busy_at < LINGER_SECONDS
        is_due = now >= self._renewal_due
        # A refusal is tried again without work too, so that its warning ends.
        should_renew = is_due if self.problem else is_needed and (is_due or not self._is_held())
        if should_renew:
            self._renewal_due = now + RENEW_SECONDS
            await self._renew()
        if not is_needed:
            await self._release()

    def _is_held(self) -> bool:
        return LOGIND in self._holders and self._holders[LOGIND].returncode is None

    async def _renew(self) -> None:
        problem = ""
        # This lock outlasts a logout, after which polkit would refuse a new one.
        if not self._is_held():
            try:
                await self._replace(LOGIND)
            except InhibitorRefused as error:
                problem = str(error)
        if problem and problem != self.problem:
            self._warn(problem)
        self.problem = problem
        # Many machines have no session of GNOME.
        with suppress(InhibitorRefused):
            await self._replace(GNOME)

    async def _replace(self, command: tuple[str, ...]) -> None:
        earlier = self._holders.get(command)
        self._holders[command] = await _hold(command)
        if earlier is not None:
            await _end(earlier)

    async def _release(self) -> None:
        while self._holders:
            await _end(self._holders.popitem()[1])


async def _hold(command: tuple[str, ...]) -> Process:
    """Return a process that holds a lock, or raise `InhibitorRefused`."""
    pipe = subprocess.PIPE
    # A system unit belongs to no session, so it is not told where its user's GNOME listens.
    env = {"DBUS_SESSION_BUS_ADDRESS": f"unix:path=/run/user/{os.getuid()}/bus", **os.environ}
    try:
        # Without a terminal, polkit asks for no password.
        holder = await asyncio.create_subprocess_exec(
            *command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, env=env, start_new_session=True
        )
    except OSError as error:
        raise InhibitorRefused(f"{command[0]}: {error.strerror}") from error
    try:
        await _await_echo(holder)
    except BaseException:
        await _end(holder)
        raise
    return holder


async def _await_echo(holder: Process) -> None:
    assert holder.stdin is not None
    assert holder.stdout is not None
    if not holder.stdin.is_closing():
        holder.stdin.write(_PROBE)
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            await holder.stdout.readuntil(_PROBE)
    except asyncio.IncompleteReadError as error:
        raise InhibitorRefused(error.partial.decode(errors="replace")) from error
    except (OSError, asyncio.LimitOverrunError) as cause:
        raise InhibitorRefused(f"no answer in {ANSWER_SECONDS:g} s") from cause


async def _end(holder: Process) -> None:
    assert holder.stdin is not None
    holder.stdin.close()
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            await holder.wait()
    except TimeoutError:
        with suppress(ProcessLookupError):
            holder.kill()
