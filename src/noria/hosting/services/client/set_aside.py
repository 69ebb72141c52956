"""Fetches the data that former leaders have set aside, as backups, and names those that give none."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from functools import partial

from noria.bindings.access import ChainAccess
from noria.hosting.client.backups import Backup, LeaseTerms
from noria.hosting.client.first_version import Say
from noria.hosting.client.hosted_app import HostedApp
from noria.hosting.client.last_backups import NotSaved
from noria.hosting.client.owner import ANSWER_SECONDS, PAUSE_SECONDS, HostsFailed, Owner, download_folders
from noria.hosting.heads import Certificate, Head, Roots
from noria.hosting.hub.views import App, read_tenure
from noria.hosting.services.client.hosts import FAULTS, ServiceHosts, ServiceState, describe
from noria.hosting.services.messages import Aside, GetLeft, Left
from noria.hosting.version import InvalidVersion, Update
from noria.market.requester.machine_names import machine_name
from noria.primitives.times import format_untrusted_time
from noria.primitives.types import Address
from noria.work.files.manifest import InvalidFolder
from noria.work.units.ids import BlobId


class SetAsideSaver:
    """Downloads the data that former leaders have set aside into the current folder, each only once.

    A closing or a restore uses it, because only those hosts have the writes that a takeover has lost. With
    `force`, a failed download is only a warning.
    """

    def __init__(self, hosted: HostedApp, hosts: ServiceHosts, *, force: bool) -> None:
        self._hosted = hosted
        self._hosts = hosts
        self._force = force
        self._saved_at: dict[Address, int] = {}
        self._named_at: dict[Address, int] = {}
        self._cleared: set[tuple[Address, bytes]] = set()
        """The hosts that had nothing more to set aside, with the hash of the term in which they said so."""

    async def save(self) -> ServiceState:
        """Save what the answering miners have set aside, or raise `NotSaved`. Return their answers.

        It warns of data that they keep, but cannot give.
        """
        standing = await self._hosts.standing(with_former=True)
        for host, status in standing.answers.items():
            if status.left_at not in (0, self._saved_at.get(host)):
                await self._save_all_of(standing.app, host)
                self._saved_at[host] = status.left_at
            if status.oversized_at not in (0, self._named_at.get(host)):
                self._hosted.report(f"warning: {describe_oversized(host, status.oversized_at)}")
                self._named_at[host] = status.oversized_at
            if not status.has_data and status.phase in ("standby", "installing"):
                self._cleared.add((host, standing.app.term.hash))
        return standing

    async def save_or_warn(self) -> None:
        """Do what `save` does, and name each former leader whose data may be missing.

        It waits a moment for these, because a host that has just been replaced still has to set it aside.
        """
        deadline = time.monotonic() + ANSWER_SECONDS
        while (missing := await self._missing(standing := await self.save())) and time.monotonic() < deadline:
            await asyncio.sleep(PAUSE_SECONDS)
        for host in missing:
            reason = standing.faults.get(host, "it has not set its data aside yet")
            self._hosted.report(
                f"warning: {machine_name(host)} may have run the server before a takeover, and gives no "
                f"data now ({reason:.200}). It alone would have the last writes of that time, and keeps them "
                f"for a week: when it is back, `noria app status {standing.app.name}` shows how to save them"
            )

    async def _missing(self, standing: ServiceState) -> list[Address]:
        """Return the former leaders that have not yet said, in this term, that they hold nothing more."""
        app = standing.app
        former = await former_leaders(self._hosts.access, standing)
        # A reorganisation can undo a takeover for some blocks, and so show the replaced leader again.
        latest = (await self._hosted.owner(app).survey()).latest
        if latest and latest.head.members[:1] != app.term.members[:1]:
            former |= set(app.hosts) - {latest.head.members[0]}
        return sorted(host for host in former if (host, app.term.hash) not in self._cleared)

    async def _save_all_of(self, app: App, host: Address) -> None:
        try:
            await save_here(self._hosted, app, host, await list_set_aside(self._hosts, host))
        except HostsFailed as error:
            if not self._force:
                raise NotSaved(str(error), "With --force, the command gives up that data") from error
            self._hosted.report(f"warning: {error}")


def describe_oversized(host: Address, moved_at: int) -> str:
    """Say how to get data that a host has set aside at a Unix time, and that no backup can hold."""
    return (
        f"{machine_name(host)} has data of {format_untrusted_time(moved_at)} that is too large for a "
        "copy, so no backup has it. For a week, that machine's owner finds it in a folder `oversized` below "
        "the node's folder"
    )


async def former_leaders(access: ChainAccess, standing: ServiceState) -> set[Address]:
    """Return the miners that may have led the service in the last week, before its present leader.

    If no answering host has seen all of those terms, any miner that had a seat in this lease may have.
    """
    app = standing.app
    if app.term.number == 0:
        return set()
    current = (each for each in standing.answers.values() if each.term == app.term.hash)
    lists = [each.former_leaders for each in current if each.former_leaders is not None]
    if lists:
        found = {host for each in lists for host in each if host in app.allowed}
    else:
        tenures = {miner: await read_tenure(access, app.id, miner) for miner in app.allowed}
        found = {miner for miner, tenure in tenures.items() if tenure and tenure.lease == app.lease}
    return found - {app.term.members[0]}


async def save_here(hosted: HostedApp, app: App, host: Address, folders: Sequence[Aside]) -> None:
    """Save these folders of a host in the current folder, or raise `HostsFailed`."""
    for each in folders:
        path = hosted.save_here(await fetch_set_aside(hosted.owner(app), host, each, hosted.report))
        hosted.report(f"saved the data that {machine_name(host)} had set aside in {path}")


async def list_set_aside(hosts: ServiceHosts, host: Address) -> list[Aside]:
    """Return all that a host has set aside, newest first, or raise `HostsFailed`."""
    try:
        left = await hosts.ask(host, GetLeft(), Left)
    except FAULTS as error:
        raise _none_given(host, error) from error
    return [left, *left.earlier]


async def fetch_set_aside(owner: Owner, host: Address, left: Aside, report: Say) -> Backup:
    """Return a backup whose head no host has signed, or raise `HostsFailed`."""
    app = owner.app
    try:
        update = Update.decode(left.update)
        if not update.is_native:
            raise InvalidVersion("its version is no service")
        roots = [BlobId(update.root), BlobId(left.state)]
        (version, state), chunks = await download_folders(partial(owner.chunks_of, host), *roots)
    except (InvalidVersion, InvalidFolder) as error:
        raise _none_given(host, error) from None
    if not update.is_from(app.lease, app.owner):
        report("warning: this data is from before a restore, so only that host vouches for its code")
    folders = Roots(version.id, state.id, state.id, 0, left.update)
    head = Head(app.lease, (host, host), time=min(left.time, 1 << 33), roots=folders)
    return Backup(Certificate(head), version, state, chunks, LeaseTerms.of(app))


def _none_given(host: Address, error: Exception) -> HostsFailed:
    return HostsFailed(f"{machine_name(host)} gives no set-aside data: {describe(error):.300}")
