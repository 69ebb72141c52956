"""How one head follows from another, and why no write is applied twice."""

from __future__ import annotations

from bisect import bisect
from typing import Final

from noria.hosting.heads import Certificate, Head, Term, Write
from noria.hosting.host.events import RECENT_BYTES_MAX, Entry, Finished
from noria.primitives.hashes import blake3
from noria.primitives.types import HASH_BYTES, Address

AGE_SECONDS_MAX: Final = 300


def is_empty(write: Write) -> bool:
    """Return whether a write has no effect, so that its stamp need not be kept."""
    return not (write.request or write.update)


def admits(entry: Entry, write: Write) -> bool:
    """Return whether a write is certainly new after `entry`. A full list has forgotten the lower stamps."""
    if is_empty(write):
        return True
    if len(entry.recent) == RECENT_BYTES_MAX and write.stamp < entry.recent[:HASH_BYTES]:
        return False
    return write.time >= entry.head.time - AGE_SECONDS_MAX and entry.recent.find(write.stamp) < 0


def child(base: Entry, term: Term, members: tuple[Address, ...], write: Write, result: Finished) -> Entry:
    """Return the unsigned entry that applies or refuses a write."""
    recent = base.recent
    parent = base.head
    if not is_empty(write):
        places = range(0, len(recent), HASH_BYTES)
        at = HASH_BYTES * bisect(places, bytes(write.stamp), key=lambda at: base.recent[at : at + HASH_BYTES])
        recent = (recent[:at] + write.stamp + recent[at:])[-RECENT_BYTES_MAX:]
    head = Head(
        lease=term.lease,
        members=members,
        term=term.hash,
        counter=parent.counter + 1,
        parent=parent.hash,
        time=max(parent.time, write.time),
        roots=result.roots or parent.roots,
        write=write.stamp,
        response=write.seal(result.response if result.roots else b""),
        refusal=0 if result.roots else result.refusal,
        recent=blake3(recent),
    )
    return Entry(Certificate(head), write, recent)
