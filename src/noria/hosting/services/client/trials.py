"""Has the miners install a version's packages before anything is paid or stopped."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection, Sequence
from typing import Final

from noria.hosting.client.first_version import Say
from noria.hosting.client.owner import PAUSE_SECONDS
from noria.hosting.heads import SEATS
from noria.hosting.hub.views import App
from noria.hosting.services.client.consent import NoHosts, listed
from noria.hosting.services.client.hosts import FAULTS, ServiceHosts, describe
from noria.hosting.services.client.starting import INSTALL_SECONDS, REPORT_SECONDS
from noria.hosting.services.messages import PackagesTried, TryPackages
from noria.hosting.services.settings import ServiceSettings
from noria.network.errors import RequestRefused
from noria.primitives.concurrency.background import stop_tasks
from noria.primitives.types import Address

SILENCE_SECONDS: Final = 30.0
OPTION: Final = "With `noria deploy`, the option is --packages NAME==VERSION, or --packages NAME@source"


async def try_on_members(
    hosts: ServiceHosts, members: Sequence[Address], settings: ServiceSettings, report: Say
) -> list[Address]:
    """Return the members that have not failed, once three have the packages. Raise `NoHosts` below three."""
    trial = _PackageTrialPoller(hosts, settings, report)
    await trial.run(members, lambda: len(trial.done) >= SEATS or len(members) - len(trial.failed) < SEATS)
    found = [each for each in members if each not in trial.failed]
    if len(found) < SEATS:
        raise NoHosts(
            f"a service needs three members that can install its packages, so nothing was paid: "
            f"{listed(trial.failed)}\n{OPTION}"
        )
    if len(trial.done) < SEATS and trial.unknown:
        report(f"warning: these miners try the packages only after the payment: {listed(trial.unknown)}")
    return found


async def try_on_seated(hosts: ServiceHosts, app: App, settings: ServiceSettings, report: Say) -> None:
    """Let the running host install while the old server runs. Raise `NoHosts` if no host can take the update.

    A host that fails gives way to one that has not, so one success is enough. So is a host that answers but
    is too busy to try, or the silence of the running host: their outcome is not known.
    """
    if not settings.packages:
        return
    trial = _PackageTrialPoller(hosts, settings, report)
    leader = app.term.members[:1]
    expelled = await hosts.expelled(app)
    members = [each for each in app.hosts if each not in expelled]
    await trial.run(members, lambda: not trial.done.isdisjoint(leader))
    if trial.failed and not (trial.done or trial.declined or trial.unknown.keys() & leader):
        raise NoHosts(
            f"the hosts cannot install this version's packages, so nothing has changed: "
            f"{listed(trial.failed)}\n{OPTION}"
        )
    if trial.failed:
        report(f"warning: these hosts cannot install the packages: {listed(trial.failed)}")


class _PackageTrialPoller:
    """Has several miners try a version's packages, and polls each until its outcome is known.

    It sorts them into `done`, `failed` and `unknown`, the last two with reasons. `declined` holds those of
    the unknown ones that have answered with a refusal, unlike the silent ones.
    """

    def __init__(self, hosts: ServiceHosts, settings: ServiceSettings, report: Say) -> None:
        self.done: set[Address] = set()
        self.failed: dict[Address, str] = {}
        self.unknown: dict[Address, str] = {}
        self.declined: set[Address] = set()
        self._hosts = hosts
        self._settings = settings
        self._report = report
        self._told: set[str] = set()
        self._told_at = time.monotonic()

    async def run(self, miners: Collection[Address], is_decided: Callable[[], bool]) -> None:
        """Follow each miner in a task of its own, so that a silent one delays no other."""
        tasks = [asyncio.create_task(self._follow(each)) for each in miners if self._settings.packages]
        pending = set(tasks)
        try:
            while pending and not is_decided():
                ended, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                for task in ended:
                    task.result()
        finally:
            await stop_tasks(tasks)

    async def _follow(self, miner: Address) -> None:
        begun = heard = time.monotonic()
        while time.monotonic() < begun + INSTALL_SECONDS:
            try:
                tried = await self._hosts.ask(miner, TryPackages(self._settings), PackagesTried)
            except FAULTS as error:
                if isinstance(error, RequestRefused):
                    self.unknown[miner] = f"it declines to try now ({error})"
                    self.declined.add(miner)
                    return
                if time.monotonic() > heard + SILENCE_SECONDS:
                    self.unknown[miner] = describe(error)
                    return
            else:
                heard = time.monotonic()
                if tried.problem:
                    self.failed[miner] = tried.problem
                    return
                if tried.is_done:
                    self.done.add(miner)
                    return
                self._tell(tried.note)
            await asyncio.sleep(PAUSE_SECONDS)
        self.failed[miner] = "the installation takes too long"

    def _tell(self, note: str) -> None:
        if note and note not in self._told and time.monotonic() > self._told_at + REPORT_SECONDS:
            self._report(f"the miners are {note:.300}")
            self._told.add(note)
            self._told_at = time.monotonic()
