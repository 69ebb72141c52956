"""Waits until a new version's server answers, and passes the owner's check."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final, TypeAlias

from noria.hosting.client.first_version import Say
from noria.hosting.client.owner import PAUSE_SECONDS
from noria.hosting.http_messages import HttpError
from noria.hosting.services.client.hosts import COPY_SECONDS_MAX, ServiceHosts, ServiceState
from noria.hosting.services.messages import ServiceStatus
from noria.primitives.errors import Error
from noria.primitives.times import format_duration

Request: TypeAlias = Callable[[str, str], Awaitable[int]]
"""Sends a method and a path to the server, and returns the status of its response or raises `HttpError`."""

ENDS_MAX: Final = 2
"""A version has failed when its server has ended this often. The first end may be an accident."""
START_SECONDS: Final = 180.0
CHECK_SECONDS: Final = 10.0
"""How long the check may fail with a status that does not ask for patience."""
NOT_READY: Final = (502, 503, 504)
"""A server gives these while it loads its data, and a proxy while it waits for a server."""
UNANSWERED: Final = (502, 504)
"""Of a gateway's own errors, only these show that the request has reached the server."""
TAKEOVER_SECONDS: Final = 150.0
"""A leader that cannot run the version gives way within this time."""
STOPPED_SECONDS: Final = 10.0
INSTALL_SECONDS: Final = 3_900.0
REPORT_SECONDS: Final = 3.0
USUAL_SECONDS: Final = 20.0
"""For this long, a server that does not answer is only reported as starting."""


@dataclass(frozen=True, slots=True)
class StartupFailure:
    """Why a newly installed version is not known to serve.

    Attributes
    ----------
    is_own
        Whether the version is to blame, so that an earlier one may work.
    answers
        Whether its server answers, and only fails the check.
    is_silent
        Whether its port is open but gives no answer. The server may be broken, slow, or deaf to the probe.
    """

    reason: str
    is_own: bool
    answers: bool = False
    is_silent: bool = False

    def describe(self, number: int) -> str:
        """Say what is known of version `number`."""
        verdict = "fails its check" if self.answers else "does not serve"
        return f"version {number} {verdict if self.is_own else 'is not known to serve'}: {self.reason:.1000}"


@dataclass(frozen=True, slots=True)
class StartupWait:
    """One reason to keep waiting for a new version, such as the installation of its packages.

    `kind` names it. If the waits of that kind add up to `seconds`, the result is the `failure`.
    """

    kind: str
    seconds: float
    failure: StartupFailure


def judge(standing: ServiceState, number: int, earlier_ends: int = 0) -> StartupWait | None:
    """Return what version `number` waits for, or None once the running host says that it serves.

    The server's `earlier_ends`, from before a restart, do not count against it.
    """
    status = standing.running
    problem = standing.problem
    if standing.app.is_frozen:
        return StartupWait(
            "frozen", 0, StartupFailure("it is frozen: `noria app top-up` lets it start", False)
        )
    if status is None or status.version < number or status.phase == "standby":
        return StartupWait("waiting for the running host", TAKEOVER_SECONDS, StartupFailure(problem, False))
    if status.version > number:
        return StartupWait(
            "replaced", 0, StartupFailure(f"another command has installed version {status.version}", False)
        )
    # The new version gets its jail only after the old server's last writes are copied.
    if status.copy_note and not status.run:
        return StartupWait("copying", COPY_SECONDS_MAX, StartupFailure(status.copy_note, False))
    # After a minute, a host reports an open port as running, although the server has never answered.
    is_silent = status.phase == "running" and status.is_slow and not status.port
    if status.phase == "running" and not is_silent:
        return None
    if status.restarts >= earlier_ends + ENDS_MAX:
        return StartupWait("ended", 0, StartupFailure(problem, True))
    if status.phase == "installing":
        return StartupWait("installing", INSTALL_SECONDS, StartupFailure(problem, True))
    if status.phase == "paused":
        return StartupWait("paused", STOPPED_SECONDS, StartupFailure(problem, False))
    if status.phase == "starting" or is_silent:
        reason = f"it has not answered in {format_duration(START_SECONDS)} ({problem})"
        return StartupWait("starting", START_SECONDS, StartupFailure(reason, True, is_silent=is_silent))
    others = (each for each in standing.answers.values() if each.is_ready or each.phase == "installing")
    # A leader that cannot run the version steps down if another host can.
    if not status.is_ready and any(others):
        return StartupWait("waiting for another host", TAKEOVER_SECONDS, StartupFailure(problem, True))
    return StartupWait("stopped", STOPPED_SECONDS, StartupFailure(problem, is_own=not status.is_copy_failing))


def answers_promptly(status: ServiceStatus | None) -> bool:
    """Return whether the running version has shown that this service answers soon after a start."""
    return status is not None and status.has_served and not status.is_slow


async def judge_check(request: Request, path: str) -> StartupWait | None:
    """Request a path once. Return what to wait for, or None if the status is below 400."""
    try:
        status = await request("GET", path)
    except HttpError as error:
        is_own = error.status in UNANSWERED
        problem = "gets no HTTP answer" if is_own else f"cannot be sent ({error})"
        failure = StartupFailure(f"GET {path} {problem}", is_own)
        return StartupWait("waiting for an answer", START_SECONDS, failure)
    if status < 400:
        return None
    failure = StartupFailure(f"GET {path} gets the status {status}", is_own=True, answers=True)
    if status in NOT_READY:
        return StartupWait(f"waiting for {path}", START_SECONDS, failure)
    return StartupWait(f"checking {path}", CHECK_SECONDS, failure)


async def await_serving(
    hosts: ServiceHosts, number: int, request: Request, check: str, report: Say, earlier_ends: int = 0
) -> StartupFailure | None:
    """Wait until version `number` answers, and any path `check` has a status below 400. Report the progress.

    Each kind of wait has its own limit.
    """
    spent: dict[str, float] = {}
    told = ""
    told_at = last = time.monotonic()
    while True:
        try:
            standing = await hosts.standing()
            status = standing.running
            wait = judge(standing, number, earlier_ends)
            if check and (wait is None or wait.failure.is_silent):
                wait = await judge_check(request, check)
        except Error as error:
            return StartupFailure(str(error), False)
        if wait is None:
            return None
        now = time.monotonic()
        spent[wait.kind] = spent.get(wait.kind, 0) + now - last
        last = now
        if spent[wait.kind] >= wait.seconds:
            return wait.failure
        line = status.reason if status and status.reason and status.version == number else wait.kind
        if wait.kind == "starting" and spent[wait.kind] < USUAL_SECONDS:
            line = "starting the server"
        elif wait.kind == "copying":
            line = wait.failure.reason
        if line != told and (not told or now > told_at + REPORT_SECONDS):
            report(f"version {number}: {line:.500}")
            told = line
            told_at = now
        await asyncio.sleep(PAUSE_SECONDS)
