"""Waits until a new version's server opens its port."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from typing import Final

from noria.hosting.client.first_version import Say
from noria.hosting.client.owner import PAUSE_SECONDS
from noria.primitives.times import format_duration
from noria.services.client.hosts import ServiceHosts, Standing

ENDS_MAX: Final = 2
"""A first end may be an accident."""
PORT_SECONDS: Final = 180.0
TAKEOVER_SECONDS: Final = 150.0
"""A leader that cannot run the version gives way within this time."""
STOPPED_SECONDS: Final = 10.0
INSTALL_SECONDS: Final = 3_900.0
REPORT_SECONDS: Final = 3.0
USUAL_SECONDS: Final = 20.0
"""A server without a port needs no explanation for this long."""


@dataclass(frozen=True, slots=True)
class Failure:
    """Why no port has opened. It `is_own` if the version is to blame, so that an earlier one may work."""

    reason: str
    is_own: bool


@dataclass(frozen=True, slots=True)
class Wait:
    """What the hosts are busy with, for how many `seconds` that is normal, and the `failure` afterwards."""

    kind: str
    seconds: float
    failure: Failure


def judge(standing: Standing, number: int) -> Wait | None:
    """Return what version `number` waits for, or None once it serves."""
    status = standing.running
    problem = standing.problem
    if standing.app.is_frozen:
        return Wait("frozen", 0, Failure("it is frozen: `noria app top-up` lets it start", False))
    if status is None or status.version < number or status.phase == "standby":
        return Wait("waiting for the running host", TAKEOVER_SECONDS, Failure(problem, False))
    if status.version > number:
        return Wait("replaced", 0, Failure(f"another command has installed version {status.version}", False))
    if status.phase == "running":
        return None
    if status.restarts >= ENDS_MAX:
        return Wait("ended", 0, Failure(problem, True))
    if status.phase == "installing":
        return Wait("installing", INSTALL_SECONDS, Failure(problem, True))
    if status.phase == "paused":
        return Wait("paused", STOPPED_SECONDS, Failure(problem, False))
    if status.phase == "starting":
        reason = f"no port has opened in {format_duration(PORT_SECONDS)} ({problem})"
        return Wait("starting", PORT_SECONDS, Failure(reason, True))
    others = (each for each in standing.answers.values() if each.is_ready or each.phase == "installing")
    if not status.is_ready and any(others):
        return Wait("waiting for another host", TAKEOVER_SECONDS, Failure(problem, True))
    return Wait("stopped", STOPPED_SECONDS, Failure(problem, True))


async def await_port(hosts: ServiceHosts, number: int, report: Say) -> Failure | None:
    """Wait until version `number` serves, and report the progress. Each kind of wait has its own limit."""
    spent: dict[str, float] = {}
    told = ""
    told_at = last = time.monotonic()
    while wait := judge(standing := await hosts.standing(), number):
        now = time.monotonic()
        spent[wait.kind] = spent.get(wait.kind, 0) + now - last
        last = now
        if spent[wait.kind] >= wait.seconds:
            return wait.failure
        status = standing.running
        line = status.reason if status and status.reason and status.version == number else wait.kind
        if wait.kind == "starting" and spent[wait.kind] < USUAL_SECONDS:
            line = "starting the server"
        if line != told and (not told or now > told_at + REPORT_SECONDS):
            report(f"version {number}: {line:.500}")
            told = line
            told_at = now
        await asyncio.sleep(PAUSE_SECONDS)
    return None
