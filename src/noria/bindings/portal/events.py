"""Typed events of `Portal` on any chain.

The second topic is an id, but the letter's hash in `Arrived`, and an account in `Owed`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, TypeAlias, get_args

from noria.bindings.access import EventLog
from noria.bindings.portal.letters import Letter
from noria.execution.contract import Portal
from noria.primitives.types import Address, Hash32, Wei


@dataclass(frozen=True, slots=True)
class Asked:
    """An account sent a request. On the main chain, the id is its number in `OracleHub`."""

    id: Hash32
    requester: Address
    counter: int
    source: Hash32
    input: bytes
    callback_gas: int
    time: int
    refund_to: Address
    budget: Wei


@dataclass(frozen=True, slots=True)
class Closed:
    """A request ended on the chain that sent it. The main chain returned the value above the price before."""

    id: Hash32
    cost: Wei
    refund: Wei
    expired: bool


@dataclass(frozen=True, slots=True)
class Written:
    """The chain wrote a letter. The hash is the third topic, and the target the fourth."""

    id: Hash32
    hash: Hash32
    target: int
    letter: Letter


@dataclass(frozen=True, slots=True)
class Delivered:
    """A letter succeeded, or its first attempt failed. The hash is the third topic."""

    id: Hash32
    hash: Hash32
    success: bool


@dataclass(frozen=True, slots=True)
class Relayed:
    """A message relayer paid for a child's request on the main chain. The child is the third topic."""

    id: Hash32
    child: int
    hub_id: int
    courier: Address


@dataclass(frozen=True, slots=True)
class Arrived:
    """The main chain claimed a letter from the outbox of `child`, which is the third topic."""

    hash: Hash32
    child: int
    reward: Wei


@dataclass(frozen=True, slots=True)
class Forwarded:
    """The main chain queued a letter for a child. The hash is the third topic, and the child the fourth."""

    id: Hash32
    hash: Hash32
    child: int


@dataclass(frozen=True, slots=True)
class Owed:
    """An account refused a payment, which waits for ``collect``. Only the fork ``repairs`` logs this."""

    who: Address
    amount: Wei


StepEvent: TypeAlias = Asked | Closed | Written | Delivered | Relayed | Arrived | Forwarded
"""An event on the way of a request or a letter."""
PortalEvent: TypeAlias = StepEvent | Owed

_RECORDS: Final[dict[str, type[PortalEvent]]] = {kind.__name__: kind for kind in get_args(PortalEvent)}


def topic_of(kind: type[PortalEvent]) -> Hash32:
    """Return the first topic of a kind of event."""
    return Portal.topic(kind.__name__)


def decode_event(log: EventLog) -> PortalEvent | None:
    """Decode a log entry; return None if it is not a well-formed event of `Portal`."""
    event = Portal.event(log)
    fields = Portal.decode_log(log)
    if event is None or fields is None:
        return None
    if "letter" in fields:
        fields["letter"] = letter = Letter.decode(fields["letter"])
        if letter is None or (letter.id, letter.hash) != (fields["id"], fields["hash"]):
            return None
    return _RECORDS[event.name](**fields)


def decode_step(log: EventLog) -> StepEvent | None:
    """Decode like `decode_event`, but skip `Owed`, whose account can equal the id of a request."""
    event = decode_event(log)
    return None if isinstance(event, Owed) else event
