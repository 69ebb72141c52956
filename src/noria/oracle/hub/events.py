"""The events of `OracleHub` that Noria reads. A record has its fields in the ABI's order."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, TypeAlias, get_args

from noria.bindings.access import EventLog
from noria.execution.contract import OracleHub
from noria.primitives.types import Address, Hash32


@dataclass(frozen=True, slots=True)
class Reported:
    """A feed has a new round. `counted` has a bit for the position of each signer in the report."""

    feed: Address
    round: int
    value: int
    time: int
    panel: int
    counted: int
    paid: bool
    report_hash: Hash32


@dataclass(frozen=True, slots=True)
class Asked:
    """An account sent a request. `args` may be any bytes."""

    id: int
    requester: Address
    source: Hash32
    args: bytes
    callback_gas: int


@dataclass(frozen=True, slots=True)
class Answered:
    """The panel ended a request with a text, a number (32 bytes, signed) or an error."""

    id: int
    time: int
    panel: int
    counted: int
    answer: bytes
    error: bytes
    report_hash: Hash32


OracleEvent: TypeAlias = Reported | Asked | Answered

_RECORDS: Final[dict[str, type[OracleEvent]]] = {kind.__name__: kind for kind in get_args(OracleEvent)}


def topic_of(kind: type[OracleEvent]) -> Hash32:
    """Return the first topic of a kind of event."""
    return OracleHub.topic(kind.__name__)


def decode_event(log: EventLog) -> OracleEvent | None:
    """Decode a log entry; return None if it is not a well-formed `OracleEvent` of the hub."""
    event = OracleHub.event(log)
    fields = OracleHub.decode_log(log)
    if event is None or fields is None or event.name not in _RECORDS:
        return None
    return _RECORDS[event.name](*fields.values())
