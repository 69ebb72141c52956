"""The stop of a service's server before its owner closes or restores it, as the signed head records it.

The stop is a suffix of the state's salt, so the snapshot that confirms the last copy also confirms the stop.
Every later leader starts from that head, and finds it there. A new field of the head would change the hashes
of the heads that hosts and backups store.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from noria.hosting.heads import Head
from noria.hosting.state import state_of
from noria.primitives.hashes import blake3
from noria.primitives.types import HASH_BYTES, Hash32
from noria.work.files.manifest import Folder

STOP_SECONDS_MAX: Final = 600
_AHEAD_SECONDS_MAX: Final = STOP_SECONDS_MAX + 60
"""A leader's clock may be set back between its choice of the time and its proposal."""
_TAG: Final = b"noria/stop/1"
_TIME_BYTES: Final = 8
_SUFFIX_BYTES: Final = len(_TAG) + _TIME_BYTES + HASH_BYTES


@dataclass(frozen=True, slots=True)
class ServerStop:
    """No server may start from a head whose time is before the Unix time `until`.

    `content` is the `content_id` of what was stopped. A stop thus ends with an update or with changed files,
    and means nothing in a restored backup.
    """

    until: int
    content: Hash32


def with_stop(state: Folder, update: bytes, until: int) -> Folder:
    """Return the state with a stop of this encoded update, or without any stop if `until` is 0."""
    plain = _without_stop(state)
    if not until:
        return plain
    suffix = _TAG + until.to_bytes(_TIME_BYTES) + content_id(plain, update)
    return state_of(plain.entries, plain.salt + suffix)


def stop_in(head: Head, state: Folder) -> ServerStop | None:
    """Return the stop that is in force at a head with this state.

    The head's own time decides, so all hosts and the owner agree whatever their clocks show. The leader
    confirms a head after each idle minute, so the stop ends at most that much later than `until`.
    A longer stop than an owner can order does not count, because it would bind all later leaders.
    """
    if not _has_suffix(state):
        return None
    until = int.from_bytes(state.salt[-HASH_BYTES - _TIME_BYTES : -HASH_BYTES])
    content = content_id(state, head.roots.update)
    is_in_force = head.time < until <= head.time + _AHEAD_SECONDS_MAX and state.salt.endswith(content)
    return ServerStop(until, content) if is_in_force else None


def content_id(state: Folder, update: bytes) -> Hash32:
    """Return a hash of the files and the encoded update. A stop does not change it."""
    return blake3(_without_stop(state).id + update)


def _without_stop(state: Folder) -> Folder:
    return state_of(state.entries, state.salt[:-_SUFFIX_BYTES]) if _has_suffix(state) else state


def _has_suffix(state: Folder) -> bool:
    return len(state.salt) >= _SUFFIX_BYTES and state.salt[-_SUFFIX_BYTES:].startswith(_TAG)
