"""Which of a service's earlier versions have failed, so that a rollback passes them over.

The owner's machine keeps nothing, and a host forgets at its restart whether a server has answered. The owner
therefore notes a failure in the version that replaces the failed one: its salt, which hosts keep unread, ends
with that number. The random part of a salt stays the same whenever a deployment's code is installed again.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from noria.hosting.client.first_version import Say
from noria.hosting.hub.views import App
from noria.hosting.services.client.starting import ENDS_MAX
from noria.hosting.services.messages import ServiceStatus
from noria.hosting.version import Update
from noria.primitives.errors import OperationError
from noria.primitives.types import Hash32
from noria.work.files.manifest import Folder

_RANDOM_BYTES: Final = 32
_NUMBER_BYTES: Final = 8


def has_failed(status: ServiceStatus, app: App) -> bool:
    """Return whether the running host's version has never served there, and is not just slow to start."""
    is_held_back = app.is_frozen or status.is_copy_failing
    if status.stopped_until or (is_held_back and not status.restarts):
        return False  # A host that starts or takes over meanwhile does not try the version.
    if status.has_served or status.phase == "running":  # A server may ignore the probe.
        return False
    return status.phase == "stopped" or status.restarts >= ENDS_MAX


def noting_failure(version: Folder, failed: int) -> Folder:
    """Return a version that replaces the failed one with this number, or for 0 one that has not failed."""
    salt = _deployment(version) + (failed.to_bytes(_NUMBER_BYTES) if failed else b"")
    return version if salt == version.salt else Folder(version.entries, version.chunk_bytes, salt)


async def choose_earlier(
    present: Update,
    kept: Sequence[Update],
    to: int | None,
    download: Callable[[Hash32], Awaitable[Folder]],
    report: Say,
) -> int | None:
    """Return the number of a rollback's version among the `kept`, which come newest first.

    That is `to`, or else the newest one that has other code than the present one, and has not failed. Return
    None if there is no other code, and raise `OperationError` if all of it has failed.
    """
    later = await download(present.root)
    passed = {_deployment(later)}
    failures = []
    for each in (each for each in kept if each.number < present.number):
        is_failed = later.salt[_RANDOM_BYTES:] == each.number.to_bytes(_NUMBER_BYTES)
        if each.number == to:
            if is_failed:
                report(f"warning: version {to} has failed before")
            return to
        later = await download(each.root)
        if is_failed:
            failures.append(str(each.number))
        elif to is None and _deployment(later) not in passed:
            if failures:
                report(f"passing over what has failed: version {', '.join(failures)}")
            return each.number
        passed.add(_deployment(later))
    if to is None and failures:
        failed = f"Versions {', '.join(failures)} have" if failures[1:] else f"Version {failures[0]} has"
        raise OperationError(
            f"the hosts keep no other code that has served, so version {present.number} stays. "
            f"{failed} failed: `--version NUMBER` tries a failed version again"
        )
    return to


def _deployment(version: Folder) -> bytes:
    return version.salt[:_RANDOM_BYTES].ljust(_RANDOM_BYTES, b"\0")
