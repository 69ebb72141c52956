"""Fetches the data that a former leader has set aside, as a backup."""

from __future__ import annotations

from noria.hosting.client.backups import Backup
from noria.hosting.client.first_version import Say
from noria.hosting.client.owner import HostsFailed, Owner
from noria.hosting.heads import Certificate, Head, Roots
from noria.hosting.version import VERSION_BYTES_MAX, InvalidVersion, Update
from noria.primitives.addresses import checksum_address
from noria.primitives.types import Address
from noria.services.client.hosts import FAULTS, ServiceHosts, describe
from noria.services.messages import Aside, GetLeft, Left
from noria.work.files.manifest import Folder, InvalidFolder
from noria.work.units.ids import BlobId


async def list_set_aside(hosts: ServiceHosts, host: Address) -> list[Aside]:
    """Return all that a host has set aside, newest first, or raise `HostsFailed`."""
    try:
        left = await hosts.ask(host, GetLeft(), Left)
    except FAULTS as error:
        raise _none_given(host, error) from None
    return [left, *left.earlier]


async def fetch_set_aside(owner: Owner, host: Address, left: Aside, report: Say) -> Backup:
    """Return a backup whose head no host has signed, or raise `HostsFailed`."""
    app = owner.app
    try:
        update = Update.decode(left.update)
        if not update.is_native:
            raise InvalidVersion("its version is no service")
        roots = [BlobId(update.root), BlobId(left.state)]
        manifests = await owner.chunks_of(host, list(dict.fromkeys(roots)))
        version, state = (Folder.parse(manifests[root], bytes_max=VERSION_BYTES_MAX) for root in roots)
    except (InvalidVersion, InvalidFolder) as error:
        raise _none_given(host, error) from None
    chunks = await owner.chunks_of(host, [*{**state.chunks, **version.chunks}])
    if any(len(chunks[each]) != size for folder in (version, state) for each, size in folder.chunks.items()):
        raise HostsFailed(f"{checksum_address(host)} has sent a file of the wrong size")
    if not update.is_from(app.lease, app.owner):
        report("warning: this data is from before a restore, so only that host vouches for its code")
    folders = Roots(version.id, state.id, state.id, 0, left.update)
    head = Head(app.lease, (host, host), time=min(left.time, 1 << 33), roots=folders)
    return Backup(Certificate(head), version, state, chunks)


def _none_given(host: Address, error: Exception) -> HostsFailed:
    return HostsFailed(f"{checksum_address(host)} gives no set-aside data: {describe(error):.300}")
