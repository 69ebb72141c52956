"""What goes into a `Member` and what comes out: its events, actions, message and durable record."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Final, TypeAlias

from msgspec import Meta, Struct

from noria.hosting.heads import (
    SEATS,
    UPDATE_BYTES_MAX,
    WRITE_BYTES_MAX,
    Certificate,
    Change,
    Head,
    Host,
    Number,
    Roots,
    Term,
    Word,
    Write,
)
from noria.primitives.types import Address, Hash32, Signature

RECENT_BYTES_MAX: Final = 1024 * 32
CHANGES_MAX: Final = 16


@dataclass(frozen=True, slots=True)
class Timing:
    """Seconds until a silent member fails, an unanswered write or probe fails one, and a seat is drawn."""

    silence: float = 10
    patience: float = 60
    vacancy: float = 600


class Entry(Struct, frozen=True, array_like=True):
    """A head, the write that made it, and the sorted latest stamps of its history."""

    certificate: Certificate
    write: Write | None = None
    recent: Annotated[bytes, Meta(max_length=RECENT_BYTES_MAX)] = b""

    @property
    def head(self) -> Head:
        """The certificate's head."""
        return self.certificate.head


class Record(Struct, frozen=True):
    """All that a host must remember of one lease.

    `entry` is the newest head, `parent` the one before, and `confirmed` the newest with all signatures.
    The host has a place in `term` if it `is_active`. `changes` are those that it has signed and that are not
    final. It lists no third host until the chain has had `draws` draws. `promise` is the digest of a draw
    of this term that the follower will never sign, and that the leader has therefore withdrawn.
    """

    term: Term
    is_active: bool = False
    entry: Entry | None = None
    parent: Entry | None = None
    confirmed: Certificate | None = None
    changes: tuple[Change, ...] = ()
    draws: int = 0
    promise: Word | None = None


class Probe(Struct, frozen=True, array_like=True):
    """Asks for a hash of the chunk of `roots` that `key` selects."""

    roots: Roots
    key: Word


class WriteName(Struct, frozen=True, array_like=True):
    """A large write without its request, which has `size_bytes`."""

    stamp: Word
    size_bytes: Annotated[int, Meta(ge=1, le=WRITE_BYTES_MAX)]
    time: Number
    nonce: Annotated[bytes, Meta(min_length=16, max_length=16)]
    update: Annotated[bytes, Meta(max_length=UPDATE_BYTES_MAX)]


class Note(Struct, frozen=True, array_like=True):
    """The only message between hosts: the sender's state, as a heartbeat and after each step.

    `head` is None if the sender has no place in `term`. `echo` repeats the receiver's `clock`, and promises
    not to drop it soon. `write` made `head`, and a joining host also gets the `recent` stamps.
    `forward` is a write for the leader. `draw` is the sender's signature for the next draw.
    `time` is its Unix time, and `promise` is from its record. `silence` is how long the echo's promise lasts.
    The `courier` sends `write_name` and `forward_name` in place of large writes.
    A sender that `is_starting` runs an update, whose start-up may take longer than a request.
    """

    term: Word
    clock: float
    echo: float | None = None
    head: Certificate | None = None
    confirmed: Certificate | None = None
    write: Write | None = None
    recent: Annotated[bytes, Meta(max_length=RECENT_BYTES_MAX)] | None = None
    forward: Write | None = None
    is_busy: bool = False
    has_copy: bool = False
    suspects: Annotated[tuple[Host, ...], Meta(max_length=SEATS)] = ()
    changes: Annotated[tuple[Change, ...], Meta(max_length=CHANGES_MAX)] = ()
    draw: Annotated[Signature, Meta(max_length=65)] | None = None
    probe: Probe | None = None
    proof: Word | None = None
    time: Number = 0
    promise: Word | None = None
    silence: Annotated[float, Meta(ge=0)] = 0
    write_name: WriteName | None = None
    forward_name: WriteName | None = None
    is_starting: bool = False


@dataclass(frozen=True, slots=True)
class Seats:
    """The contract's state in one block. `hosts` omits an empty seat. `has_paid` means rent of this lease.

    An application `is_wary` if its hosts are strangers, so that it pays for safety with longer pauses.
    """

    term: Term
    hosts: tuple[Address, ...]
    draws: int = 0
    has_paid: bool = False
    is_wary: bool = False


# ---------------------------------------------------------------- events


@dataclass(frozen=True, slots=True)
class Tick:
    """Comes at least as often as `Member.next_tick` asks, with the Unix time and 32 secret random bytes."""

    time: float
    entropy: bytes


@dataclass(frozen=True, slots=True)
class View:
    """The application in the newest block, and in the final one if it exists there."""

    latest: Seats
    final: Seats | None


@dataclass(frozen=True, slots=True)
class Received:
    """A note from an authenticated host."""

    sender: Address
    note: Note


@dataclass(frozen=True, slots=True)
class Submit:
    """A gateway's or the owner's write. It gets at most one `Reply`."""

    write: Write


@dataclass(frozen=True, slots=True)
class Read:
    """Asks where to run a read. It gets one `Serve` with this ticket."""

    ticket: int


@dataclass(frozen=True, slots=True)
class Finished:
    """Answers a `Run`. Without `roots` there is no result, and a leader refuses the write with `refusal`."""

    roots: Roots | None
    response: bytes = b""
    refusal: int = 503


@dataclass(frozen=True, slots=True)
class Caught:
    """A repeated read has shown that `host` has signed a wrong response."""

    host: Address


@dataclass(frozen=True, slots=True)
class Leaving:
    """A service's leader stops. It `is_awaited` while it has writes that no other host has."""

    host: Address
    is_awaited: bool


@dataclass(frozen=True, slots=True)
class RelayLost:
    """The member has lost the relay that was its only route to `host`, a service's leader."""

    host: Address


@dataclass(frozen=True, slots=True)
class Supplied:
    """A host outside the members has fetched chunks from this one. A whole copy has `total_bytes`."""

    host: Address
    size_bytes: int
    total_bytes: int


@dataclass(frozen=True, slots=True)
class Proved:
    """Answers a `Prove`. Without a digest, a chunk is missing."""

    task: Prove
    digest: Hash32 | None


# ---------------------------------------------------------------- actions


@dataclass(frozen=True, slots=True)
class Store:
    """Save the record and the last run's chunks in one synced transaction, before any later action."""

    record: Record


@dataclass(frozen=True, slots=True)
class Send:
    """Send a note once. It may be lost, late or repeated."""

    to: Address
    note: Note


@dataclass(frozen=True, slots=True)
class Run:
    """Fetch from other hosts what is missing of `roots` and of an update, and apply the write at `time`.

    One run is open at a time, and `Finished` must answer it. An empty write, or none, only fetches. Only a
    run that `may_refuse` has a deadline and a budget.
    """

    roots: Roots
    write: Write | None
    time: int
    may_refuse: bool = False


@dataclass(frozen=True, slots=True)
class Abort:
    """End the open run soon. `Finished` still answers it once, without roots unless it was complete."""


@dataclass(frozen=True, slots=True)
class Prove:
    """Hash the probe's key, the address `host` and the chunk that the key selects."""

    probe: Probe
    host: Address


@dataclass(frozen=True, slots=True)
class Draw:
    """Call the contract's ``draw``. Like a `Change`, the action repeats while the newest block lacks it."""

    term: Term
    draws: int
    evicted: Address
    signatures: dict[Address, Signature]


@dataclass(frozen=True, slots=True)
class Reply:
    """The end of a submitted write. Without a certificate, the write may or may not happen.

    If it `is_turned_away`, this host has neither kept it nor passed it on.
    """

    stamp: Hash32
    certificate: Certificate | None = None
    response: bytes = b""
    is_turned_away: bool = False


@dataclass(frozen=True, slots=True)
class Serve:
    """Run a read at this confirmed head, if there is one. Unless it `is_stale`, the read is linearizable."""

    ticket: int
    certificate: Certificate | None
    is_stale: bool


Event: TypeAlias = (
    Tick | View | Received | Submit | Read | Finished | Caught | Leaving | RelayLost | Supplied | Proved
)
Action: TypeAlias = Store | Send | Run | Abort | Prove | Change | Draw | Reply | Serve
